package dev.leasehold.shedlock;

import dev.leasehold.Leasehold;
import java.time.Duration;
import java.time.Instant;
import java.util.UUID;
import java.util.concurrent.Callable;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.AfterEach;

/** A provider on the memory store. */
abstract class Fixture {
  static final Duration HOUR = Duration.ofHours(1);
  static final Duration MOMENT = Duration.ofMillis(20);

  final Leasehold locks = Leasehold.builder("memory:").prefix(UUID.randomUUID() + ":").build();
  final LeaseholdLockProvider provider = new LeaseholdLockProvider(locks);

  @AfterEach
  void close() {
    locks.close();
  }

  static LockConfiguration job(Duration atMost) {
    return job("job", atMost);
  }

  static LockConfiguration job(String name, Duration atMost) {
    return new LockConfiguration(Instant.now(), name, atMost, Duration.ZERO);
  }

  final boolean isFree() throws InterruptedException {
    return locks.inspect("job").holders().isEmpty();
  }

  /** The timers share a thread, so all that are due earlier have then fired. */
  final void awaitTimers(Duration delay) {
    provider.lock(job("timer", delay)).orElseThrow();
    until(() -> locks.inspect("timer").holders().isEmpty());
  }

  static void until(Callable<Boolean> condition) {
    Awaitility.await().pollInterval(MOMENT).atMost(Duration.ofSeconds(20)).until(condition);
  }
}
