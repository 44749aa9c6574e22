package dev.leasehold;

import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** The base class of Leasehold's exceptions. Its message ends with the hint, if there is one. */
public class LeaseholdException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** The error codes, which all languages share. */
  public enum Code {
    /** The store did not respond, and may have performed the request. */
    AMBIGUOUS,
    /** The lock is held. */
    BUSY,
    /** The client is closed. */
    CLOSED,
    /** The request contradicts how others use the name. */
    CONFLICT,
    /** The lock is in such demand that every write lost to a concurrent one. */
    CONTENDED,
    /** The store refused the credentials, or they lack a permission. */
    DENIED,
    /** Leasehold has a bug. */
    INTERNAL,
    /** A name, URL or option has a value that is not allowed. */
    INVALID,
    /** The lock is no longer held. */
    LOST,
    /** The store's reply made no sense. */
    PROTOCOL,
    /** The store cannot be reached or did not respond in time. */
    UNAVAILABLE,
    /** The store or the platform lacks a feature. */
    UNSUPPORTED
  }

  private final Code code;
  private final @Nullable String hint;
  private final @Nullable String lock;
  private final boolean isRetryable;

  /** What every exception has. */
  record Details(
      Code code, String message, @Nullable String hint, @Nullable String lock, boolean retryable) {}

  LeaseholdException(Details details) {
    super(details.message() + (details.hint() == null ? "" : "; hint: " + details.hint()));
    code = details.code();
    hint = details.hint();
    lock = details.lock();
    isRetryable = details.retryable();
  }

  /** {@return the type of failure} */
  public Code code() {
    return code;
  }

  /** {@return what to do about it} */
  public Optional<String> hint() {
    return Optional.ofNullable(hint);
  }

  /** {@return the name of the lock concerned} */
  public Optional<String> lock() {
    return Optional.ofNullable(lock);
  }

  /** {@return whether the same call may succeed later} */
  public boolean isRetryable() {
    return isRetryable;
  }
}
