package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;

import dev.leasehold.JavaLock;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import java.time.Duration;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.support.locks.LockRegistry;

/** Code that was written for the Redis and JDBC registries of Spring Integration 7. */
class DistributedLockTest {
  private static final Duration TTL = Duration.ofMinutes(7);

  static class Service {
    @Autowired LockRegistry<DistributedLock> registry;
  }

  @Test
  void theRegistrysLocksAreDistributedLocks() {
    new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
        .withPropertyValues("leasehold.url=memory:")
        .withUserConfiguration(Service.class)
        .run(context -> {
          DistributedLock lock = context.getBean(Service.class).registry.obtain("a");
          lock.lock(TTL);
          assertThat(((JavaLock) lock).guard().ttl()).isEqualTo(TTL);
          var rival = new FutureTask<>(() -> lock.tryLock(Duration.ofMillis(20), TTL));
          new Thread(rival).start();
          assertThat(rival.get()).isFalse();
          lock.unlock();
          assertThat(lock.tryLock(Duration.ZERO, TTL.multipliedBy(2))).isTrue();
          assertThat(((JavaLock) lock).guard().ttl()).hasMinutes(14);
          lock.unlock();
        });
  }
}
