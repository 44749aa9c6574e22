package dev.leasehold.shedlock;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofSeconds;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.Guard;
import java.time.Clock;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.KeepAliveLockProvider;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class MigrationTest extends Fixture {
  private final List<String> oldCalls = new ArrayList<>();
  private boolean oldIsAvailable = true;
  private final MigratingLockProvider both =
      new MigratingLockProvider(it -> oldLock("lock", it), provider);
  private final ScheduledExecutorService renewals = Executors.newSingleThreadScheduledExecutor();
  private final KeepAliveLockProvider keptAlive =
      new KeepAliveLockProvider(it -> oldLock("lock", it), renewals);

  @AfterEach
  void reset() {
    renewals.shutdownNow();
    ClockProvider.setClock(Clock.systemUTC());
  }

  @Test
  void bothLocksAreTakenExtendedAndReleased() throws Exception {
    SimpleLock lock = both.lock(job(HOUR)).orElseThrow().extend(HOUR, ZERO).orElseThrow();
    assertThat(isFree()).isFalse();
    lock.unlock();
    assertThat(isFree()).isTrue();
    assertThat(oldCalls).containsExactly("lock", "extend", "unlock");
  }

  @Test
  void anOldNodeExcludesIt() throws Exception {
    oldIsAvailable = false;
    assertThat(both.lock(job(HOUR))).isEmpty();
    assertThat(isFree()).isTrue();
  }

  @Test
  void theOldLockIsReleasedIfTheNewOneIsBusyOrFails() throws Exception {
    try (Guard newNode = locks.lock("job").acquire()) {
      assertThat(both.lock(job(HOUR))).isEmpty();
    }
    assertThatThrownBy(() -> afterOldLock(locks::close).lock(job(HOUR)))
        .isInstanceOf(LockException.class);
    assertThat(oldCalls).containsExactly("lock", "unlock", "lock", "unlock");
  }

  @Test
  void aNodeThatCannotUseTheNewStoreLeavesTheOldLockAlone() {
    var days = ofSeconds(200_000);
    assertThatThrownBy(() -> both.lock(new LockConfiguration(Instant.now(), "job", days, days)))
        .isInstanceOf(LockException.class);
    locks.close();
    assertThatThrownBy(() -> both.lock(job(HOUR))).isInstanceOf(LockException.class);
    assertThat(oldCalls).isEmpty();
  }

  @Test
  void aFailureOrAnInterruptAfterTheOldLockEndsItsMinimumHold() {
    var task = new LockConfiguration(Instant.now(), "job", HOUR, HOUR);
    assertThat(afterOldLock(Thread.currentThread()::interrupt).lock(task)).isEmpty();
    assertThat(Thread.interrupted()).isTrue();
    assertThatThrownBy(() -> afterOldLock(locks::close).lock(task))
        .isInstanceOf(LockException.class);
    assertThat(oldCalls).containsExactly("lock", "extend", "unlock", "lock", "extend", "unlock");
  }

  private MigratingLockProvider afterOldLock(Runnable event) {
    return new MigratingLockProvider(
        configuration -> {
          event.run();
          return oldLock("lock", configuration);
        },
        provider);
  }

  @Test
  void anOldLockThatHasExpiredMeanwhileIsNeitherUsedNorUnlocked() throws Exception {
    var late = new MigratingLockProvider(it -> oldLock("lock", it), provider.withKeepAlive(true));
    assertThat(late.lock(job(ZERO))).isEmpty();
    assertThat(oldCalls).containsExactly("lock");
    assertThat(isFree()).isTrue();
  }

  @Test
  void timeSpentOnTheNewLockIsGivenBackToTheOldOne() throws Exception {
    ClockProvider.setClock(new JumpingClock());
    both.lock(job(HOUR)).orElseThrow().unlock();
    assertThat(oldCalls).containsExactly("lock", "extend", "unlock");
  }

  @Test
  void anOldLockThatIsKeptAliveIsUnlockedAfterALongRun() {
    var wrapped = new MigratingLockProvider(keptAlive::lock, provider.withKeepAlive(true));
    SimpleLock lock = wrapped.lock(job(ofSeconds(50))).orElseThrow();
    ClockProvider.setClock(Clock.offset(Clock.systemUTC(), HOUR));
    lock.unlock();
    assertThat(oldCalls).containsExactly("lock", "unlock");
  }

  @Test
  void anOldLockThatIsKeptAliveOutlastsTheWaitForTheNewOne() {
    ClockProvider.setClock(new JumpingClock());
    new MigratingLockProvider(keptAlive, provider).lock(job(ofSeconds(50))).orElseThrow().unlock();
    assertThat(oldCalls).containsExactly("lock", "unlock");
  }

  /** Jumps by a minute once the new lock is held. */
  private final class JumpingClock extends Clock {
    @Override
    public Instant instant() {
      try {
        return Instant.now().plusSeconds(isFree() ? 0 : 60);
      } catch (Exception failure) {
        throw new AssertionError(failure);
      }
    }

    @Override
    public ZoneId getZone() {
      return ZoneOffset.UTC;
    }

    @Override
    public Clock withZone(ZoneId zone) {
      return this;
    }
  }

  @Test
  void afterHalfAnExtensionTheOtherLockIsStillReleased() throws Exception {
    SimpleLock lock = both.lock(job(HOUR)).orElseThrow();
    oldIsAvailable = false;
    assertThat(lock.extend(HOUR, ZERO)).isEmpty();
    lock.unlock();
    assertThat(isFree()).isTrue();

    oldIsAvailable = true;
    oldCalls.clear();
    lock = both.lock(job(HOUR)).orElseThrow();
    LeaseholdLockProvider.currentGuard().close();
    assertThat(lock.extend(HOUR, ZERO)).isEmpty();
    lock.unlock();
    assertThat(oldCalls).containsExactly("lock", "extend", "unlock");
  }

  private Optional<SimpleLock> oldLock(String call, LockConfiguration configuration) {
    oldCalls.add(call);
    SimpleLock lock =
        new AbstractSimpleLock(configuration) {
          @Override
          protected void doUnlock() {
            oldCalls.add("unlock");
          }

          @Override
          protected Optional<SimpleLock> doExtend(LockConfiguration next) {
            return oldLock("extend", next);
          }
        };
    return Optional.of(lock).filter(it -> oldIsAvailable);
  }
}
