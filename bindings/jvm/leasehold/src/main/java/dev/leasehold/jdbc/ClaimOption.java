package dev.leasehold.jdbc;

import dev.leasehold.InvalidArgumentException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/** Changes what {@link Fences#claim} does. */
public final class ClaimOption {
  /**
   * Accepts a MySQL transaction that has begun under REPEATABLE READ. You guarantee that it has
   * read nothing yet.
   */
  public static final ClaimOption SKIP_ISOLATION_CHECK = new ClaimOption("checkIsolation", false);

  /** PostgreSQL counts it in milliseconds, with 31 bits. */
  private static final Duration MAX_IDLE_TIMEOUT = Duration.ofDays(24);

  private final String name;
  private final Object value;

  private ClaimOption(String name, Object value) {
    this.name = name;
    this.value = value;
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
    return new ClaimOption("idleTimeout", timeout);
  }

  /** The options as the native library takes them. The last of each kind counts. */
  static Map<String, Object> byName(ClaimOption... options) {
    Map<String, Object> values = new HashMap<>();
    for (ClaimOption it : options) {
      values.put(it.name, it.value);
    }
    return values;
  }
}
