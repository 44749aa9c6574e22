package dev.leasehold.shedlock;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdException;
import dev.leasehold.LeaseholdLock;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Objects;
import java.util.Optional;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;

/**
 * A ShedLock provider whose tasks get a fencing token and learn of a loss. As with ShedLock's own
 * providers, a lock that is not unlocked stays taken for {@code lockAtMostFor}. On Redlock and
 * ZooKeeper, it is free one TTL after its last renewal.
 *
 * <p>It is immutable and thread-safe. Each {@code with…} method returns a copy.
 */
public final class LeaseholdLockProvider implements ExtensibleLockProvider {
  /** Innermost first. The references are weak, because ShedLock allows callers never to unlock. */
  private static final ThreadLocal<Deque<WeakReference<Run>>> RUNS =
      ThreadLocal.withInitial(ArrayDeque::new);

  private final Leasehold locks;
  private final Settings settings;

  /** What the {@code with…} methods set. */
  record Settings(boolean keepAlive, boolean interruptOnLoss, boolean fastRecovery) {}

  /** Uses the client's prefix, TTL and label. */
  public LeaseholdLockProvider(Leasehold locks) {
    this(Objects.requireNonNull(locks, "locks"), new Settings(false, false, false));
  }

  private LeaseholdLockProvider(Leasehold locks, Settings settings) {
    this.locks = locks;
    this.settings = settings;
  }

  /**
   * {@return the guard of the innermost task on this thread, for its fencing token or to check the
   * lock}
   *
   * @throws IllegalStateException if this thread runs no task under this type of provider
   */
  public static Guard currentGuard() {
    for (WeakReference<Run> reference : RUNS.get()) {
      Run run = reference.get();
      if (run != null && !run.isUnlocked()) {
        return run.guard;
      }
    }
    throw new IllegalStateException(
        "this thread holds no lock of a LeaseholdLockProvider; call currentGuard() in a"
            + " @SchedulerLock method that is invoked through its Spring proxy");
  }

  /**
   * Keeps a running task's lock beyond {@code lockAtMostFor}, so a slow run never overlaps with the
   * next. A task that hangs then keeps its lock until its process ends.
   */
  public LeaseholdLockProvider withKeepAlive(boolean keepAlive) {
    return new LeaseholdLockProvider(
        locks, new Settings(keepAlive, settings.interruptOnLoss(), settings.fastRecovery()));
  }

  /** Interrupts a task when its lock is lost, or when it exceeds {@code lockAtMostFor}. */
  public LeaseholdLockProvider withInterruptOnLoss(boolean interrupt) {
    return new LeaseholdLockProvider(
        locks, new Settings(settings.keepAlive(), interrupt, settings.fastRecovery()));
  }

  /**
   * Frees a crashed node's lock after the client's TTL or {@code lockAtLeastFor}, whatever {@code
   * lockAtMostFor} is. In return, an outage that outlasts the TTL can admit a second node.
   */
  public LeaseholdLockProvider withFastRecovery(boolean fastRecovery) {
    return new LeaseholdLockProvider(
        locks, new Settings(settings.keepAlive(), settings.interruptOnLoss(), fastRecovery));
  }

  /**
   * Acquires the lock unless a live node has it. It never queues, but can block as {@link
   * dev.leasehold.LeaseholdLock#tryAcquireConfirmingExpiry} does.
   *
   * @return nothing if the lock is busy, or if the thread is interrupted
   * @throws LockException if the store is unavailable or does not support the configuration
   */
  @Override
  public Optional<SimpleLock> lock(LockConfiguration configuration) {
    long requested = System.nanoTime();
    try {
      return describe(configuration)
          .tryAcquireConfirmingExpiry(
              settings.fastRecovery() ? Duration.ZERO : configuration.getLockAtMostFor())
          .map(guard -> start(guard, configuration, requested));
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
      return Optional.empty();
    } catch (LeaseholdException failure) {
      throw new LockException(failure);
    }
  }

  /** Fails as {@link #lock} would if the store is unusable, and returns false on an interrupt. */
  boolean probe(LockConfiguration configuration) {
    try {
      locks.inspect(describe(configuration).names().getFirst());
      return true;
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
      return false;
    } catch (LeaseholdException failure) {
      throw new LockException(failure);
    }
  }

  private LeaseholdLock describe(LockConfiguration configuration) {
    return locks.lock(configuration.getName()).withAtLeast(configuration.getLockAtLeastFor());
  }

  private SimpleLock start(Guard guard, LockConfiguration configuration, long requested) {
    var run = new Run(locks, guard, configuration.getName(), settings, requested);
    Deque<WeakReference<Run>> runs = RUNS.get();
    runs.removeIf(it -> Optional.ofNullable(it.get()).map(Run::isUnlocked).orElse(true));
    runs.push(new WeakReference<>(run));
    return run.start(configuration.getLockAtMostFor());
  }
}
