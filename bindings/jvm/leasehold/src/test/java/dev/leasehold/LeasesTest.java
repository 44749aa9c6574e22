package dev.leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import org.junit.jupiter.api.Test;

class LeasesTest extends Fixture {
  @Test
  void anotherClientAdoptsALeaseWithTheSameToken() throws Exception {
    Guard guard = locks.lock("a").acquire();
    Lease lease = guard.intoLease();
    guard.close();
    assertThat(guard.isHeld()).isFalse();
    assertThat(lease.toString()).doesNotContain(lease.encode());
    try (Guard adopted = client(it -> it).adopt(Lease.decode(lease.encode()))) {
      assertThat(adopted.fencingToken()).isEqualTo(guard.fencingToken());
      assertThat(failure(locks.adoptAsync(lease))).isInstanceOf(LockBusyException.class);
    }
    assertThat(failure(locks.adoptAsync(lease))).isInstanceOf(LockLostException.class);
  }

  @Test
  void aHandOverOnAnInterruptedThreadReleases() throws Exception {
    Guard guard = locks.lock("a").acquire();
    Thread.currentThread().interrupt();
    assertThatThrownBy(guard::intoLease).isInstanceOf(InterruptedException.class);
    assertThat(guard.isHeld()).isFalse();
    untilFree("a");
  }

  @Test
  void aLeaseIsRenewedAndReleasedWithoutAdoption() throws Exception {
    Lease lease = locks.renew(locks.lock("a").acquire().intoLeaseAsync().get(), ofHours(1));
    assertThat(locks.inspect("a").holders().get(0).remaining().orElseThrow())
        .isGreaterThan(ofMinutes(30));
    locks.releaseAsync(locks.renewAsync(lease).get()).get();
    assertThatThrownBy(() -> locks.renew(lease)).isInstanceOf(LockLostException.class);
  }

  @Test
  void anAdoptionFollowsItsRenewalPolicy() throws Exception {
    Lease lease = locks.lock("a").withTtl(ofHours(1)).acquire().intoLease();
    Guard adopted = locks.adopt(lease, Renewal.atMost(ofSeconds(1)));
    until(() -> !adopted.isHeld());
  }
}
