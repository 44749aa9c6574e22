package dev.leasehold.jdbc;

import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** Changes what {@link Fences#claim} does. */
public final class ClaimOption {
  /**
   * Accepts a MySQL transaction that has begun under REPEATABLE READ. You guarantee that it has
   * read nothing yet.
   */
  public static final ClaimOption SKIP_ISOLATION_CHECK = new ClaimOption(null);

  private static final Duration DEFAULT_IDLE_TIMEOUT = Duration.ofMinutes(15);

  /** PostgreSQL counts it in milliseconds, with 31 bits. */
  private static final Duration MAX_IDLE_TIMEOUT = Duration.ofDays(24);

  private final @Nullable Duration idleTimeout;

  private ClaimOption(@Nullable Duration idleTimeout) {
    this.idleTimeout = idleTimeout;
  }

  /**
   * Sets how long the transaction may be idle before PostgreSQL ends it. A paused holder can block
   * its successor's claim for that long. Other databases ignore it.
   *
   * @throws InvalidArgumentException unless it is between 1 ms and 24 days
   */
  public static ClaimOption idleTimeout(Duration timeout) {
    if (timeout.compareTo(Duration.ofMillis(1)) < 0 || timeout.compareTo(MAX_IDLE_TIMEOUT) > 0) {
      throw new InvalidArgumentException(
          "the idle timeout must be between 1 ms and 24 days, not " + timeout,
          "give the longest pause between two statements of the transaction");
    }
    return new ClaimOption(timeout);
  }

  /** The last idle timeout among {@code options}. */
  static Optional<Duration> idleTimeoutOf(List<ClaimOption> options) {
    return options.stream()
        .flatMap(it -> Optional.ofNullable(it.idleTimeout).stream())
        .reduce((first, last) -> last);
  }

  static Duration defaultIdleTimeout(Guard guard) {
    return Collections.max(List.of(DEFAULT_IDLE_TIMEOUT, guard.ttl()));
  }
}
