package dev.leasehold;

import java.time.Duration;

/** How {@link Leasehold#adopt(Lease, Renewal)} renews the lock that it takes over. */
public final class Renewal {
  final Options options;

  private Renewal(Options options) {
    this.options = options;
  }

  /** Renews until the guard is closed. This is the default. */
  public static Renewal always() {
    return new Renewal(Options.NONE);
  }

  /** Lets the lock expire after its TTL unless it is extended. */
  public static Renewal never() {
    return new Renewal(Options.NONE.with("renew", false));
  }

  /** Loses the lock after this long. */
  public static Renewal atMost(Duration maximumHold) {
    return new Renewal(Options.NONE.with("atMost", maximumHold));
  }

  /** Renews only while {@link Guard#progress} is called this often. */
  public static Renewal progressWithin(Duration interval) {
    return new Renewal(Options.NONE.with("progressWithin", interval));
  }
}
