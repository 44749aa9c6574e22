package dev.leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowableOfType;

import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.Flow;
import org.junit.jupiter.api.Test;

class LocksTest extends Fixture {
  @Test
  void aLockExcludesOthersUntilItIsClosedAndTokensRise() throws Exception {
    LeaseholdLock lock = locks.lock("a").withTtl(ofSeconds(40));
    Guard first = lock.acquire();
    assertThat(first.ttl()).isEqualTo(ofSeconds(40));
    assertThat(first.remaining()).isPositive().isLessThan(ofSeconds(40));
    assertThat(lock.tryAcquire()).isEmpty();
    assertThat(lock.tryAcquireAsync().get()).isEmpty();
    new Task<>(Executors.callable(first::close)).get(); // a guard belongs to no thread
    first.close();
    assertThat(first.isHeld()).isFalse();
    assertThat(catchThrowableOfType(LockLostException.class, first::check).reason())
        .isEqualTo(LockLostException.Reason.RELEASED);
    assertThat(lock.tryAcquire().orElseThrow().fencingToken()).isGreaterThan(first.fencingToken());
  }

  @Test
  void aWaiterStartsOnAShortLeaseAndExtendsIt() {
    LeaseholdLock lock = locks.lock("a").withTtl(ofMinutes(10));
    // A stalled thread can miss the first 100 ms.
    until(() -> {
      Guard first = lock.acquire();
      CompletableFuture<Guard> waiter = lock.acquireAsync();
      untilWaiting("a", 1);
      first.close();
      try (Guard guard = waiter.get()) {
        boolean isShort = guard.remaining().toSeconds() < 9;
        until(() -> guard.remaining().toMinutes() > 8);
        return isShort;
      }
    });
  }

  @Test
  void aTimeoutNamesTheHolder() throws Exception {
    locks.lock("a").withLabel("importer").acquire();
    LeaseholdLock lock = locks.lock("a").withWait(ofMillis(20));
    var busy = catchThrowableOfType(LockBusyException.class, lock::acquire);
    assertThat(busy.holder().orElseThrow()).contains("importer");
    assertThat(busy.lock()).contains("a");
    assertThat(busy.isRetryable()).isTrue();
    assertThat(failure(lock.acquireAsync())).isInstanceOf(LockBusyException.class);
  }

  @Test
  void readersShareAndASemaphoreCounts() throws Exception {
    for (LeaseholdLock lock : List.of(locks.readLock("r"), locks.semaphore("s", 2))) {
      lock.acquire();
      assertThat(lock.tryAcquire()).isPresent();
    }
    assertThat(locks.lock("r").tryAcquire()).isEmpty();
    assertThat(locks.semaphore("s", 2).tryAcquire()).isEmpty();
    assertThatThrownBy(locks.semaphore("s", 3)::tryAcquire)
        .isInstanceOf(LockConflictException.class);
    assertThat(locks.list("").stream().flatMap(it -> it.holders().stream()).map(Holder::mode))
        .containsExactly(
            Holder.Mode.SHARED, Holder.Mode.SHARED, Holder.Mode.PERMIT, Holder.Mode.PERMIT);
  }

  @Test
  void aCallTakesAnyOneOfSeveralNames() throws Exception {
    LeaseholdLock gpus = locks.lockAny("a", "b");
    assertThat(List.of(gpus.acquire().name(), gpus.acquire().name())).containsOnly("a", "b");
    assertThat(gpus.tryAcquire()).isEmpty();
    assertThatThrownBy(() -> locks.lockAny("a", "a")).hasMessageContaining("twice");
    assertThatThrownBy(gpus::asJavaLock).isInstanceOf(InvalidArgumentException.class);
  }

  @Test
  void aRateLimitCountsWeights() throws Exception {
    LeaseholdLock mails = locks.semaphore("s", 5).withAtLeast(ofHours(1));
    mails.withWeight(3).acquire().close();
    assertThat(mails.withWeight(3).tryAcquire()).isEmpty();
    mails.withWeight(2).acquire().close();
    assertThat(mails.tryAcquire()).isEmpty();
    assertThatThrownBy(() -> mails.withWeight(6)).hasMessageContaining("6 of 5");
  }

  @Test
  void aViewWithAnotherWeightIsNoReentry() {
    LeaseholdLock pool = locks.semaphore("s", 2);
    assertThat(pool.asJavaLock().tryLock()).isTrue();
    assertThat(pool.withWeight(2).asJavaLock().tryLock()).isFalse();
  }

  @Test
  void aHolderHasFields() throws Exception {
    locks.lock("a").withLabel("a; b").acquire();
    Holder holder = locks.inspect("a").holders().getFirst();
    assertThat(holder.label()).contains("a; b");
    assertThat(holder.pid()).hasValue(ProcessHandle.current().pid());
    assertThatThrownBy(locks.lock("a").withWait(ofHours(0))::acquire)
        .isInstanceOfSatisfying(
            LockBusyException.class,
            it ->
                assertThat(List.of(it.label(), it.host(), it.pid()))
                    .containsExactly(holder.label(), holder.host(), holder.pid()));
    assertThat(holder.host()).isPresent();
  }

  @Test
  void aMultiLockHasATokenForEachName() throws Exception {
    Guard both = locks.lockAll("a", "b").acquire();
    assertThat(both.fencingTokens()).containsOnlyKeys("a", "b");
    assertThatThrownBy(both::fencingToken).hasMessageContaining("fencingTokens()");
    assertThatThrownBy(both::intoLease).isInstanceOf(InvalidArgumentException.class);
    both.check();
    assertThat(locks.lockAll(Set.of("b", "c")).tryAcquire()).isEmpty();
    both.close();
    assertThat(locks.lockAll(Set.of("b", "c")).tryAcquire()).isPresent();
  }

  @Test
  void aMinimumHoldOutlastsTheRelease() throws Exception {
    locks.lock("a").withAtLeast(ofHours(1)).acquire().close();
    Holder kept = locks.inspectAsync("a").get().holders().get(0);
    assertThat(kept.kind()).isEqualTo(Holder.Kind.KEPT);
    assertThat(kept.remaining().orElseThrow()).isBetween(ofMinutes(55), ofMinutes(61));
  }

  @Test
  void eachRenewalPolicyEndsTheHold() throws Exception {
    Leasehold memory = client("memory:", it -> it.defaultTtl(ofSeconds(1)));
    var guards =
        List.of(
            memory.lock("a").withRenew(false).acquire(),
            memory.lock("b").withAtMost(ofSeconds(1)).acquire(),
            memory.lock("c").withProgressWithin(ofSeconds(1)).acquire());
    until(() -> guards.stream().noneMatch(Guard::isHeld));
    assertThatThrownBy(guards.get(2)::progress).isInstanceOf(LockLostException.class);
  }

  @Test
  void anExtensionRaisesTheValidity() throws Exception {
    Guard guard = locks.lock("a").withRenew(false).acquire();
    guard.extend(ofMinutes(10));
    assertThat(guard.remaining()).isGreaterThan(ofMinutes(5));
    guard.extendAsync(ofHours(1)).get();
    assertThat(guard.remaining()).isGreaterThan(ofMinutes(30));
  }

  @Test
  void workRunsUnderTheLockAndItsExceptionPassesThrough() throws Exception {
    LeaseholdLock lock = locks.lock("a");
    assertThat(lock.<Optional<Guard>, IOException>call(guard -> lock.tryAcquire())).isEmpty();
    var problem = new IOException("disk full");
    assertThatThrownBy(() ->
            lock.run(guard -> {
              throw problem;
            }))
        .isSameAs(problem);
    assertThat(failure(lock.callAsync(guard -> CompletableFuture.failedFuture(problem))))
        .isSameAs(problem);
    assertThat(failure(lock.callAsync(guard -> null))).isInstanceOf(NullPointerException.class);
    assertThatThrownBy(() -> lock.call(guard -> new CompletableFuture<>()))
        .hasMessageContaining("callAsync");
    untilFree("a");
  }

  @Test
  void asynchronousWorkHoldsTheLockUntilItsStageCompletes() throws Exception {
    var stage = new CompletableFuture<String>();
    var started = new CompletableFuture<Guard>();
    CompletableFuture<String> result =
        locks
            .lock("a")
            .callAsync(guard -> {
              started.complete(guard);
              return stage;
            });
    until(() -> stage.getNumberOfDependents() > 0);
    assertThat(locks.lock("a").tryAcquire()).isEmpty();
    stage.complete("sent");
    assertThat(result.get()).isEqualTo("sent");
    assertThat(started.get().isHeld()).isFalse();
  }

  @Test
  void namesCrossTheBoundaryUnchanged() throws Exception {
    List<String> names = List.of("?", "a\"b\\c", "é", "😀", "😁");
    for (String name : names) {
      assertThat(locks.lock(name).tryAcquire().orElseThrow().fencingTokens())
          .containsOnlyKeys(name);
    }
    assertThat(locks.listAsync("").get()).extracting(LockStatus::name).hasSameElementsAs(names);
  }

  @Test
  void aForgottenGuardWarnsAndStaysHeld() throws Exception {
    locks.lock("closed").acquire().close();
    locks.lock("forgotten").acquire();
    until(() -> {
      System.gc();
      return log.stream().anyMatch(it -> it.contains("[forgotten] was garbage-collected"));
    });
    assertThat(log).noneMatch(it -> it.contains("[closed]"));
    assertThat(locks.lock("forgotten").tryAcquire()).isEmpty();
  }

  @Test
  void callRefusesAResultThatWouldRunAfterTheRelease() {
    Flow.Publisher<String> lazy = subscriber -> {};
    assertThatThrownBy(() -> locks.lock("a").call(guard -> lazy))
        .isInstanceOf(InvalidArgumentException.class)
        .hasMessageContaining("callAsync");
    untilFree("a");
  }
}
