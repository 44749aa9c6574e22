package dev.leasehold;

import static java.util.concurrent.TimeUnit.DAYS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

class JavaLockTest extends Fixture {
  @AutoClose private final Leasehold untimed = Leasehold.connect("memory:");
  private final JavaLock lock = locks.lock("a").asJavaLock();

  @Test
  void viewsOfOneNameShareTheCountOfTheirThread() throws Exception {
    lock.lock();
    JavaLock same = locks.lock("a").withLabel("inner").asJavaLock();
    assertThat(same.tryLock()).isTrue();
    same.lockInterruptibly();
    assertThat(same.guard()).isSameAs(lock.guard());
    assertThatThrownBy(lock::newCondition).isInstanceOf(UnsupportedOperationException.class);
    assertThat(locks.readLock("a").asJavaLock().tryLock()).isFalse();
    assertThat(
            new Task<>(() -> lock.tryLock(20, MILLISECONDS) || lock.isHeldByCurrentThread()).get())
        .isFalse();
    assertThat(failure(new Task<>(Executors.callable(lock::unlock))))
        .isInstanceOf(IllegalMonitorStateException.class);
    lock.unlock();
    lock.unlock();
    assertThat(lock.isHeldByCurrentThread()).isTrue();
    same.unlock();
    assertThatThrownBy(lock::unlock).isInstanceOf(IllegalMonitorStateException.class);
    assertThat(new Task<>(() -> lock.tryLock(Long.MAX_VALUE, DAYS)).get()).isTrue();
  }

  @Test
  void lockKeepsItsPlaceAndTheInterruptFlag() throws Exception {
    lock.lock();
    var first =
        new Task<>(() -> {
          lock.lock();
          return Thread.interrupted();
        });
    untilWaiting("a", 1);
    var second =
        new Task<>(() -> {
          lock.lockInterruptibly();
          return true;
        });
    untilWaiting("a", 2);
    first.thread.interrupt();
    lock.unlock();
    assertThat(first.get(60, SECONDS)).isTrue();
    second.thread.interrupt();
    assertThat(failure(second)).isInstanceOf(InterruptedException.class);
  }

  @Test
  void reentryAndTheLastUnlockReportALoss() throws Exception {
    lock.lock();
    lock.lock();
    revoke("a");
    lock.guard().awaitLoss();
    assertThat(lock.isHeldByCurrentThread()).isFalse();
    assertThatThrownBy(lock::tryLock).isInstanceOf(LockLostException.class);
    lock.unlock();
    assertThatThrownBy(lock::unlock).isInstanceOf(LockLostException.class);
    assertThat(lock.tryLock(0, SECONDS)).isTrue();
    lock.guard().check();
  }

  @Test
  void aThreadAcquiresAfreshOnceEveryFrameHasBeenToldOfTheLoss() throws Exception {
    lock.lock();
    lock.lock();
    long stale = lock.guard().fencingToken();
    revoke("a");
    lock.guard().awaitLoss();
    for (int frame = 0; frame < 2; frame++) {
      assertThatThrownBy(lock::lock).isInstanceOf(LockLostException.class);
      assertThat(lock.isHeldByCurrentThread()).isFalse();
    }
    assertThat(lock.tryLock()).isTrue();
    assertThat(lock.guard().fencingToken()).isGreaterThan(stale);
    assertThat(log).anyMatch(it -> it.contains("acquires it afresh"));
    lock.unlock();
    untilFree("a");
  }

  @Test
  void anInnerFrameThatIsToldAndUnlocksDoesNotSpeakForTheOuterOne() throws Exception {
    lock.lock();
    lock.lock();
    revoke("a");
    lock.guard().awaitLoss();
    assertThat(lock.isHeldByCurrentThread()).isFalse();
    lock.unlock();
    assertThatThrownBy(lock::lock).isInstanceOf(LockLostException.class);
  }

  @Test
  void aThreadThatEndsWithAHoldGetsAWarningAndKeepsTheLock() throws Exception {
    new Task<>(lock::tryLock).get();
    until(() -> log.stream().anyMatch(it -> it.contains("has ended without unlocking [a]")));
    assertThat(lock.tryLock()).isFalse();
  }

  @Test
  void anUntimedWaitForTheThreadsOwnHoldIsRefused() throws Exception {
    JavaLock reader = untimed.readLock("a").asJavaLock();
    JavaLock both = untimed.lockAll("a", "b").asJavaLock();
    List<JavaLock> views = List.of(untimed.lock("a").asJavaLock(), reader, both);
    Runnable eachPair =
        () -> {
          for (JavaLock held : views) {
            held.lock();
            for (JavaLock other : views) {
              if (other != held) {
                assertThatThrownBy(other::lock).isInstanceOf(IllegalStateException.class);
                assertThatThrownBy(other::lockInterruptibly)
                    .hasMessageContaining("wait for itself");
              }
            }
            held.unlock();
          }
        };
    new Task<>(Executors.callable(eachPair)).get(60, SECONDS);
    assertThat(untimed.list("")).isEmpty();
  }

  @Test
  void aTimedWaitForTheThreadsOwnHoldTimesOut() throws Exception {
    Duration wait = Duration.ofMillis(20);
    untimed.lock("a").asJavaLock().lock();
    assertThat(untimed.readLock("a").asJavaLock().tryLock(20, MILLISECONDS)).isFalse();
    assertThatThrownBy(untimed.readLock("a").withWait(wait).asJavaLock()::lock)
        .isInstanceOf(LockBusyException.class);
  }

  @Test
  void lockIgnoresTheClientsDefaultWait() throws Exception {
    JavaLock impatient = client(it -> it.defaultWait(Duration.ZERO)).lock("a").asJavaLock();
    lock.lock();
    var first =
        new Task<>(() -> {
          impatient.lock();
          impatient.unlock();
          return true;
        });
    var second =
        new Task<>(() -> {
          impatient.lockInterruptibly();
          impatient.unlock();
          return true;
        });
    until(() -> locks.inspect("a").waiting() == 2 || first.isDone() || second.isDone());
    lock.unlock();
    assertThat(first.get() && second.get()).isTrue();
  }

  @Test
  void aLostOrExpiringWriteLockDoesNotPreventTheReadLock() throws Exception {
    JavaLock writer = untimed.lock("a").asJavaLock();
    writer.lock();
    untimed.simulateLoss("a");
    writer.guard().awaitLoss();
    untimed.lock("b").withTtl(Duration.ofSeconds(1)).withRenew(false).asJavaLock().lock();
    for (String name : List.of("a", "b")) {
      JavaLock reader = untimed.readLock(name).asJavaLock();
      reader.lock();
      assertThat(reader.isHeldByCurrentThread()).isTrue();
    }
  }
}
