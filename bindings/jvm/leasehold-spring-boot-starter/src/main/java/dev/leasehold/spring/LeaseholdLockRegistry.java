package dev.leasehold.spring;

import dev.leasehold.InvalidArgumentException;
import dev.leasehold.JavaLock;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdLock;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.integration.util.CheckedCallable;
import org.springframework.integration.util.CheckedRunnable;

/**
 * Spring Integration's {@code LockRegistry}. Its locks are renewed while they are held, and it
 * keeps nothing for the others, so it needs neither renewal nor expiry calls.
 *
 * <p>It implements the raw interface, which is generic only from version 7. That erases the types
 * of the inherited {@code executeLocked}, so it has typed overloads.
 */
@SuppressWarnings("rawtypes")
public final class LeaseholdLockRegistry implements LockRegistry {
  private final Function<String, LeaseholdLock> locks;

  /** Uses each key as a lock's name. */
  public LeaseholdLockRegistry(Leasehold locks) {
    this(locks::lock);
  }

  /** Lets {@code locks} choose the name and the options for each key. */
  public LeaseholdLockRegistry(Function<String, LeaseholdLock> locks) {
    this.locks = Objects.requireNonNull(locks, "locks");
  }

  /**
   * {@return a reentrant lock, whose {@link JavaLock#guard} has the fencing token} From Spring
   * Integration 7, it is also a {@code DistributedLock}.
   *
   * @throws InvalidArgumentException unless the key is a string
   */
  @Override
  public JavaLock obtain(Object key) {
    if (key instanceof String name) {
      return RegistryLock.of(locks.apply(name));
    }
    throw new InvalidArgumentException(
        "a lock's key must be a String, not " + key.getClass().getName(),
        "convert it to a string that is the same in every process");
  }

  /** Runs {@code work} under the lock. */
  public <E extends Throwable> void executeLocked(String key, CheckedRunnable<E> work)
      throws E, InterruptedException {
    executeLocked(key, callable(work));
  }

  /** Runs {@code work} under the lock, if that is free within {@code wait}. */
  public <E extends Throwable> void executeLocked(
      String key, Duration wait, CheckedRunnable<E> work)
      throws E, InterruptedException, TimeoutException {
    executeLocked(key, wait, callable(work));
  }

  /** Returns the result of {@code work} under the lock. */
  public <T extends @Nullable Object, E extends Throwable> T executeLocked(
      String key, CheckedCallable<T, E> work) throws E, InterruptedException {
    JavaLock lock = obtain(key);
    lock.lockInterruptibly();
    return callAndUnlock(lock, work);
  }

  /** Returns the result of {@code work} under the lock, if that is free within {@code wait}. */
  public <T extends @Nullable Object, E extends Throwable> T executeLocked(
      String key, Duration wait, CheckedCallable<T, E> work)
      throws E, InterruptedException, TimeoutException {
    JavaLock lock = obtain(key);
    if (!lock.tryLock(wait.toMillis(), TimeUnit.MILLISECONDS)) {
      throw new TimeoutException("lock \"%s\" was not acquired within %s".formatted(key, wait));
    }
    return callAndUnlock(lock, work);
  }

  private static <T extends @Nullable Object, E extends Throwable> T callAndUnlock(
      JavaLock lock, CheckedCallable<T, E> work) throws E {
    try {
      return work.call();
    } finally {
      lock.unlock();
    }
  }

  private static <E extends Throwable> CheckedCallable<Boolean, E> callable(
      CheckedRunnable<E> work) {
    return () -> {
      work.run();
      return true;
    };
  }
}
