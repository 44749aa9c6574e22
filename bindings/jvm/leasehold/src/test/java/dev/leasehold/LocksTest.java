package dev.leasehold;

import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.api.Test;

class LocksTest {
  @Test
  void aLockExcludesOthersUntilItIsClosed() throws Exception {
    try (Leasehold locks = Leasehold.connect("memory:")) {
      try (Guard guard = locks.lock("a").acquire()) {
        assertThat(locks.lock("a").tryAcquireAsync().get()).isEmpty();
      }
      assertThat(locks.lock("a").tryAcquire()).isPresent();
    }
  }
}
