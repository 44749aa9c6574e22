package dev.leasehold;

import dev.leasehold.Holds.Hold;
import java.time.Duration;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A distributed lock as a reentrant {@link Lock}, from {@link LeaseholdLock#asJavaLock}.
 *
 * <p>The thread that locks it owns it. Views of one client with the same names, type and weight
 * share their hold count. A thread cannot hold one name through two different locks, such as its
 * write lock and its read lock.
 *
 * <p>Unlike a local lock, it can be lost. Re-entry and the last {@link #unlock} then throw {@link
 * LockLostException}. Once {@link #isHeldByCurrentThread} has returned false as often as the hold
 * count, the thread can acquire the lock afresh without unlocking. Every method that locks can also
 * throw {@link StoreUnavailableException}.
 */
public class JavaLock implements Lock {
  /** The longest wait that there is. */
  private static final Duration NO_LIMIT = Duration.ofDays(365);

  private final Request request;
  private final Holds holds;
  private final Set<String> names;

  /** For a subclass that adapts the view to a framework's interface. */
  protected JavaLock(LeaseholdLock lock) {
    request = lock.request;
    holds = request.connection().holds;
    names = Set.copyOf(request.names());
    if (has("any")) {
      throw new InvalidArgumentException(
          "a Lock cannot say which name it got", "use run or acquire, and ask the guard");
    }
  }

  /**
   * Waits for the lock, whatever the client's default wait is. It keeps its place in the queue if
   * it is interrupted.
   *
   * @throws LockBusyException if the lock has a wait of its own, and that times out
   * @throws IllegalStateException if it has none, and this thread would wait for itself
   */
  @Override
  public void lock() {
    if (!reenter()) {
      refuseSelfDeadlock();
      enter(acquisition().awaitUninterruptibly());
    }
  }

  @Override
  public void lockInterruptibly() throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    } else if (!reenter()) {
      refuseSelfDeadlock();
      enter(acquisition().await());
    }
  }

  @Override
  public boolean tryLock() {
    return reenter() || enterIfGranted(request.tryAcquire().awaitUninterruptibly());
  }

  @Override
  public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    } else if (reenter()) {
      return true;
    } else if (time <= 0) {
      return enterIfGranted(request.tryAcquire().await());
    }
    try {
      enter(request.with("wait", Duration.ofNanos(unit.toNanos(time))).acquire().await());
      return true;
    } catch (LockBusyException busy) {
      return false;
    }
  }

  /**
   * Lowers the hold count, and releases the lock when it reaches zero.
   *
   * @throws LockLostException if this call released the lock, and it had been lost
   * @throws IllegalMonitorStateException if this thread has not locked it
   */
  @Override
  public void unlock() {
    Hold hold = hold();
    // The frame that leaves may be one that was told, and the others must still be.
    hold.informed = Math.max(0, hold.informed - 1);
    if (--hold.count == 0) {
      holds.remove(key(), hold);
      try {
        hold.guard.close();
      } catch (LockLostException lost) {
        hold.section.report(lost);
        throw lost;
      }
    }
  }

  /** Not supported. */
  @Override
  public Condition newCondition() {
    throw new UnsupportedOperationException("a distributed lock has no conditions");
  }

  /**
   * {@return this thread's guard, for its fencing token or to check the lock}
   *
   * @throws IllegalMonitorStateException if this thread has not locked it
   */
  public Guard guard() {
    return hold().guard;
  }

  /** {@return whether this thread has locked it, and has not lost it since} */
  public boolean isHeldByCurrentThread() {
    Hold hold = holds.get(key());
    if (hold != null && !hold.guard.isHeld()) {
      if (hold.informed < hold.count && ++hold.informed == hold.count) {
        // It takes the place of the last unlock, so the thread's later work is not under the lock.
        hold.section.leave();
        hold.guard.endExclusion();
      }
      return false;
    }
    return hold != null;
  }

  @Override
  public String toString() {
    return "JavaLock" + request.names();
  }

  private boolean reenter() {
    Hold hold = holds.get(key());
    if (hold == null) {
      return false;
    } else if (hold.informed == hold.count) {
      // Any earlier, a frame that knows of no loss could write its stale read with the new token.
      Logs.LOG.warn("lock {} was lost and not unlocked; this thread acquires it afresh", names);
      holds.remove(key(), hold);
      hold.guard.skipCommitChecks();
      // It waits, so that a non-blocking attempt does not meet the lost hold in the store.
      try {
        hold.guard.close();
      } catch (LockLostException expected) {
        // The thread has been told.
      }
      return false;
    }
    hold.guard.check();
    hold.count++;
    return true;
  }

  private Call<Guard> acquisition() {
    return (has("wait") ? request : request.with("wait", NO_LIMIT)).acquire();
  }

  private void refuseSelfDeadlock() {
    // The store refuses a semaphore on a lock's name by itself.
    if (has("permits") || has("wait")) {
      return;
    }
    for (String name : names) {
      if (holds.blocksCurrentThread(name)) {
        throw new IllegalStateException(
            ("this thread would wait for itself, because it holds \"%s\" through another read lock,"
                    + " write lock or multi-lock; unlock that first, or use the same lock for both")
                .formatted(name));
      }
    }
  }

  private boolean has(String option) {
    return request.options().values().containsKey(option);
  }

  private void enter(Guard guard) {
    boolean expires =
        has("atMost")
            || has("progressWithin")
            || request.options().values().getOrDefault("renew", true).equals(false);
    holds.add(key(), guard, !expires && !has("permits"));
  }

  private boolean enterIfGranted(Optional<Guard> guard) {
    guard.ifPresent(this::enter);
    return guard.isPresent();
  }

  private Hold hold() {
    Hold hold = holds.get(key());
    if (hold == null) {
      throw new IllegalMonitorStateException("this thread has not locked " + request.names());
    }
    return hold;
  }

  private Holds.Key key() {
    Object weight = request.options().values().getOrDefault("weight", 1);
    return new Holds.Key(Thread.currentThread(), names, request.mode(), weight);
  }
}
