package dev.leasehold;

import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** The wait timed out while others held the lock, or competed for it. */
public final class LockBusyException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  private final @Nullable String holder;

  LockBusyException(Details details, @Nullable String holder) {
    super(details);
    this.holder = holder;
  }

  /** {@return a description of the holder, if the store gave one} */
  public Optional<String> holder() {
    return Optional.ofNullable(holder);
  }
}
