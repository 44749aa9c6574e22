package dev.leasehold.internal;

import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** Looks into the arguments and results of an application. */
public final class Containers {
  private Containers() {}

  /**
   * {@return the elements of an array, an {@code Optional} or one of the JDK's collections or maps,
   * or else the value itself} Nulls are left out.
   */
  public static List<?> contents(@Nullable Object value) {
    return switch (value) {
      case null -> List.of();
      case Object[] elements -> Arrays.stream(elements).filter(Objects::nonNull).toList();
      case Optional<?> it -> it.stream().toList();
      case Collection<?> it when ownsItsElements(it) -> contents(it.toArray());
      case Map<?, ?> it when ownsItsElements(it) -> contents(it.values().toArray());
      default -> List.of(value);
    };
  }

  /** Reading another library's collection, or a view that may wrap one, can query a database. */
  private static boolean ownsItsElements(Object container) {
    String type = container.getClass().getName();
    return type.startsWith("java.util.")
        && !type.startsWith("java.util.ReverseOrder")
        && (!type.contains("$")
            || type.startsWith("java.util.Arrays$")
            || type.startsWith("java.util.ImmutableCollections$")
            || type.startsWith("java.util.Collections$Singleton"));
  }
}
