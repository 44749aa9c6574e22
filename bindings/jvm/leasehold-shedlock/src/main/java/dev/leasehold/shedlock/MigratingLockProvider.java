package dev.leasehold.shedlock;

import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.Optional;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.KeepAliveLockProvider;
import org.jspecify.annotations.Nullable;

/**
 * Takes the locks of two providers, so that it excludes nodes that use either. Nodes with only the
 * old provider must never run beside nodes with only the new one.
 *
 * <p>Its locks can be extended if those of the old provider can. If they are neither extensible nor
 * kept alive, a run is skipped when the new provider has spent over five seconds confirming another
 * machine's crash.
 *
 * <p>A node that cannot use the new store fails before it takes the old lock, so that another node
 * runs the task.
 */
public final class MigratingLockProvider implements ExtensibleLockProvider {
  private static final Duration NEGLIGIBLE = Duration.ofSeconds(5);

  private final LockProvider oldProvider;
  private final LeaseholdLockProvider newProvider;

  /** Locks with {@code oldProvider} first, and unlocks in reverse. */
  public MigratingLockProvider(LockProvider oldProvider, LeaseholdLockProvider newProvider) {
    this.oldProvider = Objects.requireNonNull(oldProvider, "oldProvider");
    this.newProvider = Objects.requireNonNull(newProvider, "newProvider");
  }

  @Override
  public Optional<SimpleLock> lock(LockConfiguration configuration) {
    if (!newProvider.probe(configuration)) {
      return Optional.empty();
    }
    Optional<SimpleLock> oldLock = oldProvider.lock(configuration);
    if (oldLock.isEmpty()) {
      return oldLock;
    }
    boolean isKeptAlive = oldProvider instanceof KeepAliveLockProvider;
    Instant until = isKeptAlive ? Instant.MAX : configuration.getLockAtMostUntil();
    var old = new OldLock(oldLock.get(), until);
    Instant began = ClockProvider.now();
    Optional<SimpleLock> newLock = Optional.empty();
    boolean hasBoth = false;
    boolean runsElsewhere = false;
    try {
      newLock = newProvider.lock(configuration);
      runsElsewhere = newLock.isEmpty() && !Thread.currentThread().isInterrupted();
      // Confirming a crash takes a TTL, which the task must not lose from its lockAtMostFor.
      boolean mustRenew = !isKeptAlive && ClockProvider.now().isAfter(began.plus(NEGLIGIBLE));
      hasBoth =
          newLock.isPresent() && !old.hasExpired() && (!mustRenew || old.renew(configuration));
    } finally {
      if (!hasBoth) {
        newLock.ifPresent(SimpleLock::unlock);
        // After an expiry, some providers would remove the next node's lock.
        if (!old.hasExpired()) {
          old.abandon(configuration, runsElsewhere);
        }
      }
    }
    return hasBoth ? newLock.map(it -> new Both(old, it)) : Optional.empty();
  }

  private static final class OldLock {
    /** Null after a failed extension, which makes ShedLock's own locks unusable. */
    private @Nullable SimpleLock lock;

    private Instant until;

    OldLock(SimpleLock lock, Instant until) {
      this.lock = lock;
      this.until = until;
    }

    boolean hasExpired() {
      return !ClockProvider.now().isBefore(until);
    }

    boolean extend(Duration lockAtMostFor, Duration lockAtLeastFor) {
      if (lock != null) {
        Instant next = ClockProvider.now().plus(lockAtMostFor);
        lock = lock.extend(lockAtMostFor, lockAtLeastFor).orElse(null);
        until = next;
      }
      return lock != null;
    }

    /** Restarts {@code lockAtMostFor}, if the provider can. The minimum hold keeps its end. */
    boolean renew(LockConfiguration configuration) {
      Duration hold = Duration.between(ClockProvider.now(), configuration.getLockAtLeastUntil());
      try {
        return extend(configuration.getLockAtMostFor(), hold.isNegative() ? Duration.ZERO : hold);
      } catch (UnsupportedOperationException notExtensible) {
        return false;
      }
    }

    /** Unlocks without a run. Unless another node runs the task, it also ends the minimum hold. */
    void abandon(LockConfiguration configuration, boolean runsElsewhere) {
      // A connection pool refuses a thread that is interrupted.
      boolean wasInterrupted = Thread.interrupted();
      try {
        if (!runsElsewhere && !configuration.getLockAtLeastFor().isZero()) {
          extend(configuration.getLockAtMostFor(), Duration.ZERO);
        }
      } catch (UnsupportedOperationException notExtensible) {
        // The minimum hold stays.
      } finally {
        try {
          unlock();
        } finally {
          if (wasInterrupted) {
            Thread.currentThread().interrupt();
          }
        }
      }
    }

    void unlock() {
      if (lock != null) {
        lock.unlock();
      }
    }
  }

  private static final class Both implements SimpleLock {
    private final OldLock oldLock;
    private final SimpleLock newLock;
    private boolean isValid = true;

    Both(OldLock oldLock, SimpleLock newLock) {
      this.oldLock = oldLock;
      this.newLock = newLock;
    }

    @Override
    public void unlock() {
      requireValid();
      isValid = false;
      try {
        newLock.unlock();
      } finally {
        // Even after lockAtMostFor, as ShedLock does: the old provider may be renewing its lock.
        oldLock.unlock();
      }
    }

    @Override
    public Optional<SimpleLock> extend(Duration lockAtMostFor, Duration lockAtLeastFor) {
      requireValid();
      if (!oldLock.extend(lockAtMostFor, lockAtLeastFor)) {
        return Optional.empty();
      }
      Optional<SimpleLock> extended = newLock.extend(lockAtMostFor, lockAtLeastFor);
      if (extended.isEmpty()) {
        return extended;
      }
      isValid = false;
      return Optional.of(new Both(oldLock, extended.get()));
    }

    private void requireValid() {
      if (!isValid) {
        throw new IllegalStateException("the lock has already been unlocked or extended");
      }
    }
  }
}
