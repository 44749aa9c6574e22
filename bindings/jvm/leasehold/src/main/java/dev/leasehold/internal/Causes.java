package dev.leasehold.internal;

import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** Walks the chain of an exception's causes. */
public final class Causes {
  private Causes() {}

  /** {@return {@code failure} and its causes} The chain is cut off, because it can be a cycle. */
  public static List<Throwable> of(@Nullable Throwable failure) {
    return Stream.iterate(failure, Objects::nonNull, Throwable::getCause).limit(20).toList();
  }
}
