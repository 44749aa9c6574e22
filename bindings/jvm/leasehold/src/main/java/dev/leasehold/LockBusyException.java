package dev.leasehold;

import java.util.Optional;
import java.util.OptionalLong;
import org.jspecify.annotations.Nullable;

/** The wait timed out while others held the lock, or competed for it. */
public final class LockBusyException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  private final @Nullable String holder;
  private final @Nullable String label;
  private final @Nullable String host;
  private final @Nullable Long pid;

  LockBusyException(Details details, Json failure) {
    super(details);
    holder = Failures.text(failure, "holder");
    label = Failures.text(failure, "label");
    host = Failures.text(failure, "host");
    pid = failure.get("pid").optional(Json::number).orElse(null);
  }

  /** {@return a description of the holder, if the store gave one} */
  public Optional<String> holder() {
    return Optional.ofNullable(holder);
  }

  /** {@return the holder's label, if the holder is known} */
  public Optional<String> label() {
    return Optional.ofNullable(label);
  }

  /** {@return the name of the holder's host, if the holder is known} */
  public Optional<String> host() {
    return Optional.ofNullable(host);
  }

  /** {@return the holder's process id, if the holder is known} */
  public OptionalLong pid() {
    return pid == null ? OptionalLong.empty() : OptionalLong.of(pid);
  }
}
