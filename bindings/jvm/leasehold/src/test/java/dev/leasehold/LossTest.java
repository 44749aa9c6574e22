package dev.leasehold;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.LockLostException.Reason;
import java.io.IOException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;

class LossTest extends Fixture {
  @Test
  void aLossReachesListenersWaitersAndTheFirstClose() throws Exception {
    Guard guard = locks.lock("a").acquire();
    var heard = new LinkedBlockingQueue<LockLostException>();
    guard.onLost(heard::add);
    var waiter = new Task<>(guard::awaitLoss);
    revoke("a");
    assertThat(heard.take().reason()).isEqualTo(Reason.REVOKED);
    assertThat(waiter.get().orElseThrow().reason()).isEqualTo(Reason.REVOKED);
    guard.onLost(heard::add);
    assertThat(heard.take().lock()).contains("a");
    assertThat(guard.remaining()).isZero();
    assertThatThrownBy(guard::close).isInstanceOf(LockLostException.class);
    guard.close();
    until(() -> log.stream().anyMatch(it -> it.startsWith("lock \"a\": ")));
  }

  @Test
  void closingTheGuardIsNoLossButClosingItsClientIs() throws Exception {
    Leasehold other = client(it -> it);
    Guard closed = other.lock("a").acquire();
    Guard open = other.lock("b").acquire();
    var waiter = new Task<>(closed::awaitLoss);
    until(() -> waiter.thread.getState() == Thread.State.WAITING);
    closed.closeAsync().get();
    assertThat(waiter.get()).isEmpty();
    assertThat(closed.awaitLoss()).isEmpty();
    other.close();
    assertThat(open.awaitLoss().orElseThrow().reason()).isEqualTo(Reason.RELEASED);
  }

  @Test
  void aLossSupersedesTheResultOrTheExceptionOfTheWork() {
    var problem = new IOException("rejected");
    LeaseholdLock lock = locks.lock("a");
    assertThatThrownBy(() -> lock.run(this::lose)).isInstanceOf(LockLostException.class);
    assertThatThrownBy(() ->
            lock.run(guard -> {
              lose(guard);
              throw problem;
            }))
        .isInstanceOf(LockLostException.class)
        .cause()
        .isSameAs(problem);
    var stale = new LockLostException("stale", null, "a", Reason.TAKEN);
    assertThatThrownBy(() ->
            lock.run(guard -> {
              lose(guard);
              throw stale;
            }))
        .isSameAs(stale);
  }

  @Test
  void aLossFailsAsynchronousWork() throws Exception {
    var problem = new IOException("rejected");
    var started = new CountDownLatch(1);
    CompletableFuture<String> result =
        locks
            .lock("a")
            .callAsync(guard -> {
              var stage = new CompletableFuture<String>();
              guard.onLost(lost -> stage.completeExceptionally(problem));
              started.countDown();
              return stage;
            });
    started.await();
    revoke("a");
    assertThat(failure(result)).isInstanceOf(LockLostException.class).cause().isSameAs(problem);
  }

  @Test
  void aLossInterruptsTheWorkOnRequestEvenIfTheExecutorIsStuck() {
    LeaseholdLock lock = client(it -> it.executor(task -> {})).lock("a").withInterruptOnLoss(true);
    assertThatThrownBy(() ->
            lock.run(guard -> {
              locks.forceReleaseAsync("a", owner());
              Thread.sleep(60_000);
            }))
        .isInstanceOf(LockLostException.class)
        .hasCauseInstanceOf(InterruptedException.class);
    assertThatThrownBy(() ->
            lock.run(guard -> {
              locks.forceReleaseAsync("a", owner());
              while (!Thread.currentThread().isInterrupted()) {
                LockSupport.park();
              }
            }))
        .isInstanceOf(LockLostException.class);
    assertThat(Thread.interrupted()).isFalse();
  }

  private String owner() throws InterruptedException {
    return locks.inspect("a").holders().get(0).owner();
  }

  private void lose(Guard guard) throws InterruptedException {
    revoke("a");
    guard.awaitLoss();
  }
}
