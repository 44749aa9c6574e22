package dev.leasehold.shedlock;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import dev.leasehold.Guard;
import dev.leasehold.Lease;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdException;
import dev.leasehold.LockLostException;
import dev.leasehold.internal.CriticalSection;
import dev.leasehold.shedlock.LeaseholdLockProvider.Settings;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * One run of a task, from its grant to its unlock. A timer enforces {@code lockAtMostFor}, because
 * a lock's own maximum hold cannot be extended.
 */
final class Run {
  private static final Logger LOG = LoggerFactory.getLogger(LeaseholdLockProvider.class);
  private static final ScheduledExecutorService TIMERS = timers();
  private static final Duration LONGEST_LEASE = Duration.ofDays(1);

  final Guard guard;
  private final CriticalSection section;
  private final Leasehold locks;
  private final String name;
  private final Settings settings;
  private final Thread worker = Thread.currentThread();

  /** Before the grant, so that a hold which the store counts from that never ends early. */
  private final long requested;

  /** The only lock that may still be used, or null after the unlock. */
  private volatile @Nullable SimpleLock current;

  private @Nullable ScheduledFuture<?> timer;
  private boolean hasInterrupted;

  /** Where an extension's {@code lockAtLeastFor} ends, counted from the request. */
  private Duration extendedHold = Duration.ZERO;

  Run(Leasehold locks, Guard guard, String name, Settings settings, long requested) {
    this.locks = locks;
    this.guard = guard;
    section = CriticalSection.enter(guard);
    this.name = name;
    this.settings = settings;
    this.requested = requested;
  }

  SimpleLock start(Duration lockAtMostFor) {
    var lock = new Handle();
    install(lock, lockAtMostFor);
    if (settings.interruptOnLoss()) {
      // Not `onLost`, which needs the client's executor: the task itself may have filled that.
      daemon(this::interruptAfterLoss).start();
    }
    return lock;
  }

  boolean isUnlocked() {
    return current == null;
  }

  /** ShedLock replaces its lock at each extension. */
  private final class Handle implements SimpleLock {
    @Override
    public void unlock() {
      synchronized (Run.this) {
        requireCurrent();
        current = null;
        section.leave();
        cancelTimer();
        if (hasInterrupted && Thread.currentThread().equals(worker)) {
          var _ = Thread.interrupted();
        }
        release();
      }
    }

    /** After an empty result this lock stays usable, because ShedLock still unlocks it. */
    @Override
    public Optional<SimpleLock> extend(Duration lockAtMostFor, Duration lockAtLeastFor) {
      var terms = new LockConfiguration(ClockProvider.now(), name, lockAtMostFor, lockAtLeastFor);
      synchronized (Run.this) {
        requireCurrent();
        if (!hold(terms)) {
          return Optional.empty();
        }
        var next = new Handle();
        install(next, terms.getLockAtMostFor());
        return Optional.of(next);
      }
    }

    @SuppressWarnings("ReferenceEquality")
    private void requireCurrent() {
      if (current != this) {
        throw new IllegalStateException("lock " + name + " has already been unlocked or extended");
      }
    }
  }

  private synchronized void install(SimpleLock lock, Duration lockAtMostFor) {
    cancelTimer();
    Duration hold = crashHold(lockAtMostFor);
    if (!settings.keepAlive()) {
      long delay = NANOSECONDS.convert(lockAtMostFor);
      timer = TIMERS.schedule(this::expireIfDue, delay, NANOSECONDS);
    } else if (!hold.isZero()) {
      // As ShedLock's KeepAliveLockProvider does. After a failure, the usual renewals go on.
      Runnable prolong =
          () -> {
            var _ = guard.extendAsync(hold);
          };
      long half = hold.toNanos() / 2;
      timer = TIMERS.scheduleAtFixedRate(prolong, half, half, NANOSECONDS);
    }
    current = lock;
  }

  /** How long the lock must outlast its renewals, or zero if the TTL does. */
  private Duration crashHold(Duration lockAtMostFor) {
    return settings.fastRecovery()
            || !hasMinimumHolds()
            || lockAtMostFor.compareTo(guard.ttl()) <= 0
        ? Duration.ZERO
        : Collections.min(List.of(lockAtMostFor, LONGEST_LEASE));
  }

  private boolean hasMinimumHolds() {
    return !locks.store().matches("(?i)(redlock|zookeeper).*");
  }

  /** Returns whether the lock is still held. */
  private boolean hold(LockConfiguration terms) {
    Duration span = terms.getLockAtLeastFor();
    expireIfDue();
    try {
      guard.check();
      Duration afterACrash = Collections.max(List.of(span, crashHold(terms.getLockAtMostFor())));
      if (afterACrash.compareTo(guard.ttl()) > 0) {
        guard.extend(afterACrash);
      }
      extendedHold = age().plus(span);
      return true;
    } catch (LockLostException lost) {
      return false;
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
      throw new LockException(interrupted);
    } catch (LeaseholdException failure) {
      throw new LockException(failure);
    }
  }

  private synchronized void expireIfDue() {
    if (!settings.keepAlive() && timer != null && timer.getDelay(NANOSECONDS) <= 0) {
      cancelTimer();
      if (!guard.isHeld()) {
        // A release would hide the loss from the checks of the task's commits.
        return;
      }
      // Its commits must pass, or a slow task would never finish.
      section.leave();
      LOG.error(
          "task {} has exceeded lockAtMostFor, so its lock is released and another run may overlap"
              + " with it; raise lockAtMostFor, or turn on keep-alive",
          name);
      interrupt();
      extendedHold = Duration.ZERO;
      release();
    }
  }

  /** Never throws, which would hide the task's own exception. */
  private void release() {
    boolean wasInterrupted = Thread.interrupted();
    try {
      if (extendedHold.compareTo(age()) > 0 && guard.isHeld()) {
        releaseAfterHold();
      } else {
        guard.close();
      }
    } catch (LockLostException lost) {
      LOG.error("task {} lost its lock, so another run may have overlapped with it", name, lost);
    } catch (LeaseholdException failure) {
      LOG.warn("the lock of task {} was not released cleanly", name, failure);
    } catch (InterruptedException interrupted) {
      wasInterrupted = true;
    }
    if (wasInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  /** The hold outlasts a shutdown of the client, and does not delay it. */
  private void releaseAfterHold() throws InterruptedException {
    if (hasMinimumHolds()) {
      guard.holdAtLeast(extendedHold);
      guard.close();
      return;
    }
    Lease lease = guard.intoLease();
    Duration rest = extendedHold.minus(age());
    Lease kept = rest.compareTo(guard.ttl()) > 0 ? locks.renew(lease, rest) : lease;
    Runnable release =
        () -> {
          var _ = locks.releaseAsync(kept); // if it fails, the lease expires
        };
    var _ = TIMERS.schedule(release, rest.toNanos(), NANOSECONDS);
  }

  private void interruptAfterLoss() {
    try {
      guard.awaitLoss().ifPresent(_ -> interrupt());
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private synchronized void interrupt() {
    if (settings.interruptOnLoss() && !isUnlocked() && !hasInterrupted) {
      hasInterrupted = true;
      worker.interrupt();
    }
  }

  private void cancelTimer() {
    if (timer != null) {
      timer.cancel(false);
      timer = null;
    }
  }

  private Duration age() {
    return Duration.ofNanos(System.nanoTime() - requested);
  }

  private static Thread daemon(Runnable task) {
    return Thread.ofPlatform()
        .name("leasehold-shedlock")
        .daemon()
        .inheritInheritableThreadLocals(false)
        .unstarted(task);
  }

  /** Its thread exists only while a timer is pending. */
  private static ScheduledExecutorService timers() {
    var timers = new ScheduledThreadPoolExecutor(1, Run::daemon);
    timers.setRemoveOnCancelPolicy(true);
    timers.setKeepAliveTime(10, SECONDS);
    timers.allowCoreThreadTimeOut(true);
    return timers;
  }
}
