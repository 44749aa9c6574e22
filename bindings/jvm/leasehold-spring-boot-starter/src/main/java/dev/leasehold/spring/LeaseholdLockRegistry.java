package dev.leasehold.spring;

import dev.leasehold.InvalidArgumentException;
import dev.leasehold.JavaLock;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdLock;
import java.util.Objects;
import java.util.function.Function;
import org.springframework.integration.support.locks.LockRegistry;

/**
 * Spring Integration's {@code LockRegistry}. Its locks are renewed while they are held, and it
 * keeps nothing for the others, so it needs neither renewal nor expiry calls.
 */
@SuppressWarnings("rawtypes") // the interface is generic only from version 7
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
   * {@return a reentrant lock, whose {@link JavaLock#guard} has the fencing token}
   *
   * @throws InvalidArgumentException unless the key is a string
   */
  @Override
  public JavaLock obtain(Object key) {
    if (key instanceof String name) {
      return locks.apply(name).asJavaLock();
    }
    throw new InvalidArgumentException(
        "a lock's key must be a String, not " + key.getClass().getName(),
        "convert it to a string that is the same in every process");
  }
}
