package dev.leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofSeconds;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowableOfType;

import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ClientTest extends Fixture {
  @Test
  void closingReleasesLocksAndFailsPendingAndFutureCalls() throws Exception {
    Leasehold other = client(it -> it);
    LeaseholdLock lock = other.lock("a");
    Guard guard = lock.withTtl(ofHours(1)).acquire();
    var waiter = new Task<>(lock::acquire);
    untilWaiting("a", 1);
    other.closeAsync().get();
    other.close();
    assertThat(failure(waiter)).isInstanceOf(ClientClosedException.class);
    assertThat(failure(other.pingAsync())).isInstanceOf(ClientClosedException.class);
    assertThatThrownBy(lock::tryAcquire).isInstanceOf(ClientClosedException.class);
    assertThatThrownBy(guard::close).isInstanceOf(LockLostException.class);
    untilFree("a");
  }

  @Test
  void drainingRefusesAcquisitionsAndClosesOnlyAfterTheLastGuard() throws Exception {
    Leasehold other = client(it -> it);
    Guard guard = other.lock("a").acquire();
    assertThatThrownBy(() -> other.drain(ofSeconds(-1)))
        .isInstanceOf(InvalidArgumentException.class);
    assertThat(other.drain(ofMillis(10))).containsExactly("a");
    assertThatThrownBy(other.lock("b")::acquire).isInstanceOf(StoreUnavailableException.class);
    CompletableFuture<List<String>> drained = other.drainAsync(PATIENCE);
    assertThat(locks.lock("a").tryAcquire()).isEmpty();
    guard.close();
    assertThat(drained.get()).isEmpty();
    assertThatThrownBy(() -> other.lock("a")).isInstanceOf(ClientClosedException.class);
    assertThat(other.drain(PATIENCE)).isEmpty();
  }

  @Test
  void anUnreachableStoreIsARetryableFailure(@TempDir Path folder) {
    Leasehold absent =
        client("redis+unix://" + folder.resolve("absent"), it -> it.connectTimeout(ofMillis(200)));
    assertThat(catchThrowableOfType(StoreUnavailableException.class, absent::ping).isRetryable())
        .isTrue();
  }

  @Test
  void futuresCompleteOnTheExecutor() throws Exception {
    var tasks = new LinkedBlockingQueue<Runnable>();
    var pinged = client(it -> it.executor(tasks::add)).pingAsync();
    Runnable completion = tasks.take();
    assertThat(pinged).isNotDone();
    completion.run();
    assertThat(pinged).isCompleted();
  }

  @Test
  void anExecutorThatRunsInPlaceOrRejectsBlocksNobody() throws Exception {
    Executor rejecting =
        task -> {
          throw new RejectedExecutionException();
        };
    for (Executor executor : List.of(Runnable::run, rejecting)) {
      Guard holder = locks.lock("a").acquire();
      var closed =
          client(it -> it.executor(executor)).lock("a").acquireAsync().thenAccept(Guard::close);
      holder.close();
      closed.get(60, SECONDS);
    }
  }

  @Test
  void aTestStoreStandsInForEveryClient() throws Exception {
    Leasehold production = client(it -> it.defaultTtl(ofHours(1)));
    LeaseholdLock lock = production.lock("a");
    try (TestStore store = TestStore.open()) {
      Guard guard = lock.acquire();
      production.close();
      assertThat(guard.ttl()).isEqualTo(ofHours(1));
      assertThat(store.client().lock("a").tryAcquire()).isEmpty();
      store.client().simulateLoss("a");
      assertThat(guard.awaitLoss()).isPresent();
      lock.acquire();
    }
    lock.tryAcquire().orElseThrow();
    assertThat(locks.inspect("a").holders()).hasSize(1);
  }
}
