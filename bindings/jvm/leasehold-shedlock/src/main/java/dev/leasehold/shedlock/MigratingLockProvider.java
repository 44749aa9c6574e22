package dev.leasehold.shedlock;

import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.jspecify.annotations.Nullable;

/**
 * Takes the locks of two providers, so that it excludes nodes that use either. Nodes with only the
 * old provider must never run beside nodes with only the new one.
 *
 * <p>Its locks can be extended if those of the old provider can.
 */
public final class MigratingLockProvider implements ExtensibleLockProvider {
  private final LockProvider oldProvider;
  private final LeaseholdLockProvider newProvider;

  /** Locks with {@code oldProvider} first, and unlocks in reverse. */
  public MigratingLockProvider(LockProvider oldProvider, LeaseholdLockProvider newProvider) {
    this.oldProvider = Objects.requireNonNull(oldProvider, "oldProvider");
    this.newProvider = Objects.requireNonNull(newProvider, "newProvider");
  }

  @Override
  public Optional<SimpleLock> lock(LockConfiguration configuration) {
    Optional<SimpleLock> oldLock = oldProvider.lock(configuration);
    if (oldLock.isEmpty()) {
      return oldLock;
    }
    Optional<SimpleLock> newLock = Optional.empty();
    boolean hasExpired;
    try {
      newLock = newProvider.lock(configuration);
    } finally {
      // The new provider may have blocked. An expired lock must not be unlocked either, because
      // some providers would remove the next node's.
      hasExpired = !ClockProvider.now().isBefore(configuration.getLockAtMostUntil());
      if (newLock.isEmpty() && !hasExpired) {
        oldLock.get().unlock();
      }
    }
    if (hasExpired) {
      newLock.ifPresent(SimpleLock::unlock);
      return Optional.empty();
    }
    return newLock.map(it -> new Both(oldLock.get(), it));
  }

  private static final class Both implements SimpleLock {
    /** Null after a failed extension, which makes ShedLock's own locks unusable. */
    private @Nullable SimpleLock oldLock;

    private final SimpleLock newLock;
    private boolean isValid = true;

    Both(SimpleLock oldLock, SimpleLock newLock) {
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
        Optional.ofNullable(oldLock).ifPresent(SimpleLock::unlock);
      }
    }

    @Override
    public Optional<SimpleLock> extend(Duration lockAtMostFor, Duration lockAtLeastFor) {
      requireValid();
      if (oldLock != null) {
        oldLock = oldLock.extend(lockAtMostFor, lockAtLeastFor).orElse(null);
      }
      if (oldLock == null) {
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
