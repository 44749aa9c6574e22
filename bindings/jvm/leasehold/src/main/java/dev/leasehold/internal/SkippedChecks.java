package dev.leasehold.internal;

import dev.leasehold.Guard;
import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;

/** The guards on which {@link Guard#skipCommitChecks} was called. */
public final class SkippedChecks {
  private static final Set<Guard> GUARDS =
      Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

  private SkippedChecks() {}

  /** Exempts {@code guard} for the rest of its life. */
  public static void add(Guard guard) {
    GUARDS.add(guard);
  }

  /** {@return whether commits ignore {@code guard}} */
  public static boolean contains(Guard guard) {
    return GUARDS.contains(guard);
  }
}
