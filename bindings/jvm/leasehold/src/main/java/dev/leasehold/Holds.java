package dev.leasehold;

import dev.leasehold.internal.CriticalSection;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;

/** What each thread holds through one client's {@link JavaLock}s. */
final class Holds {
  private static final long WATCH_INTERVAL_NANOS = 500_000_000;

  record Key(Thread thread, Set<String> names, Mode mode, Object weight) {}

  private record Name(Thread thread, String name) {}

  /** Only its thread uses the counts. */
  static final class Hold {
    final Guard guard;
    final CriticalSection section;
    long count = 1;

    /** How many of the counted frames {@code isHeldByCurrentThread} has told of the loss. */
    long informed;

    private Hold(Guard guard) {
      this.guard = guard;
      section = CriticalSection.enter(guard);
    }
  }

  private final Map<Key, Hold> holds = new ConcurrentHashMap<>();

  /** The guards that block their own thread's other requests until it unlocks them. */
  private final Map<Name, Guard> blockers = new ConcurrentHashMap<>();

  private boolean isWatching;

  @Nullable Hold get(Key key) {
    return holds.get(key);
  }

  boolean blocksCurrentThread(String name) {
    Guard guard = blockers.get(new Name(Thread.currentThread(), name));
    return guard != null && guard.isHeld();
  }

  boolean remove(Key key, Hold hold) {
    hold.section.leave();
    key.names().forEach(it -> blockers.remove(new Name(key.thread(), it), hold.guard));
    return holds.remove(key, hold);
  }

  synchronized void add(Key key, Guard guard, boolean blocksUntilUnlocked) {
    if (blocksUntilUnlocked) {
      key.names().forEach(it -> blockers.put(new Name(key.thread(), it), guard));
    }
    holds.put(key, new Hold(guard));
    if (!isWatching) {
      Threads.POOL.execute(this::watch);
      isWatching = true;
    }
  }

  /** The lock of a thread that has ended stays held, because it may have left work to others. */
  private void watch() {
    do {
      LockSupport.parkNanos(WATCH_INTERVAL_NANOS);
      holds.forEach((key, hold) -> {
        if (!key.thread().isAlive() && remove(key, hold) && hold.guard.isHeld()) {
          Logs.LOG.warn(
              "thread {} has ended without unlocking {}; the lock stays held until the client"
                  + " is closed or the process exits",
              key.thread().getName(),
              key.names());
        }
      });
    } while (keepsWatching());
  }

  private synchronized boolean keepsWatching() {
    isWatching = holds.values().stream().anyMatch(it -> it.guard.isHeld());
    return isWatching;
  }
}
