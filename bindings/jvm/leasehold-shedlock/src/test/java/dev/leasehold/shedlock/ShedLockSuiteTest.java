package dev.leasehold.shedlock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import dev.leasehold.Leasehold;
import java.time.Duration;
import java.util.UUID;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Tag;

/** ShedLock's own suite. It sleeps and then looks, so it needs an idle machine. */
@Tag("deep")
class ShedLockSuiteTest {
  @Nested
  class OnRedis extends Suite {
    OnRedis() {
      super("LEASEHOLD_TEST_URL");
    }
  }

  @Nested
  class OnPostgres extends Suite {
    OnPostgres() {
      super("LEASEHOLD_TEST_POSTGRES");
    }
  }

  abstract static class Suite extends AbstractExtensibleLockProviderIntegrationTest {
    private final Leasehold locks;

    Suite(String variable) {
      locks = Leasehold.builder(System.getenv(variable)).prefix(UUID.randomUUID() + ":").build();
    }

    @BeforeEach
    void connect() {
      await().atMost(Duration.ofMinutes(1)).ignoreExceptions().untilAsserted(locks::ping);
    }

    @AfterEach
    void close() {
      locks.close();
    }

    @Override
    protected ExtensibleLockProvider getLockProvider() {
      return new LeaseholdLockProvider(locks);
    }

    @Override
    protected void assertUnlocked(String name) {
      assertThat(locks.inspectAsync(name).join().holders()).isEmpty();
    }

    @Override
    protected void assertLocked(String name) {
      assertThat(locks.inspectAsync(name).join().holders()).hasSize(1);
    }
  }
}
