package dev.leasehold.spring;

import dev.leasehold.JavaLock;
import dev.leasehold.LeaseholdLock;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.util.ClassUtils;

/** A lock of the registry. Spring Integration's endpoints unlock inside a poller's transaction. */
class RegistryLock extends JavaLock {
  private static final boolean HAS_DISTRIBUTED_LOCK =
      ClassUtils.isPresent(
          "org.springframework.integration.support.locks.DistributedLock",
          RegistryLock.class.getClassLoader());

  private RegistryLock(LeaseholdLock lock) {
    super(lock);
  }

  static JavaLock of(LeaseholdLock lock) {
    return HAS_DISTRIBUTED_LOCK ? Distributed.create(lock) : new RegistryLock(lock);
  }

  @Override
  public void unlock() {
    PendingCommit.allowRelease(guard());
    super.unlock();
  }

  /** Spring Integration 6 lacks the interface, and never loads this class. */
  private static final class Distributed extends RegistryLock implements DistributedLock {
    private final LeaseholdLock lock;

    private Distributed(LeaseholdLock lock) {
      super(lock);
      this.lock = lock;
    }

    static JavaLock create(LeaseholdLock lock) {
      return new Distributed(lock);
    }

    @Override
    public void lock(Duration ttl) {
      lock.withTtl(ttl).asJavaLock().lock();
    }

    @Override
    public boolean tryLock(Duration wait, Duration ttl) throws InterruptedException {
      long nanos = TimeUnit.NANOSECONDS.convert(wait);
      return lock.withTtl(ttl).asJavaLock().tryLock(nanos, TimeUnit.NANOSECONDS);
    }
  }
}
