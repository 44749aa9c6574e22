package dev.leasehold;

import static java.time.Duration.ofDays;
import static java.time.Duration.ofHours;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.TimeUnit.MICROSECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.util.ArrayList;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/** A caller that gives up leaves nothing held, however close it was to a grant. */
class CancellationTest extends Fixture {
  private static final int ROUNDS = System.getenv("LEASEHOLD_DEEP") == null ? 150 : 3000;

  enum Ending {
    CANCEL(it -> it.cancel(true)),
    TIMEOUT(it -> it.orTimeout(1, MICROSECONDS)),
    COMPLETE(it -> it.complete(null)),
    COMPLETE_ON_TIMEOUT(it -> it.completeOnTimeout(null, 1, MICROSECONDS)),
    COMPLETE_ASYNC(it -> it.completeAsync(() -> null));

    private final Consumer<CompletableFuture<?>> end;

    Ending(Consumer<CompletableFuture<?>> end) {
      this.end = end;
    }

    /** The future's own result if that won the race, and otherwise null. */
    <T> T apply(CompletableFuture<T> future) {
      end.accept(future);
      return future.exceptionally(failure -> null).join();
    }
  }

  @Test
  void anInterruptedWaiterLeavesTheQueue() throws Exception {
    locks.lock("a").acquire();
    var waiter = new Task<>(locks.lock("a").withWait(ofHours(1))::acquire);
    untilWaiting("a", 1);
    waiter.thread.interrupt();
    assertThat(failure(waiter)).isInstanceOf(InterruptedException.class);
    untilWaiting("a", 0);
  }

  @Test
  void anInterruptedThreadAcquiresNothingButStillReleases() throws Exception {
    Guard guard = locks.lock("a").acquire();
    Thread.currentThread().interrupt();
    guard.close();
    assertThatThrownBy(locks.lock("b")::acquire).isInstanceOf(InterruptedException.class);
    assertThat(Thread.interrupted()).isFalse();
    untilFree("a");
  }

  /** A full executor holds the grant back, so the caller gives up at the worst moment. */
  @ParameterizedTest
  @EnumSource
  void aGrantThatWasNotDeliveredUsesUpNoMinimumHold(Ending ending) throws Exception {
    var tasks = new LinkedBlockingQueue<Runnable>();
    var future =
        client(it -> it.executor(tasks::add)).lock("a").withAtLeast(ofHours(1)).acquireAsync();
    Runnable delivery = tasks.take();
    assertThat(locks.inspect("a").holders()).hasSize(1);
    assertThat(ending.apply(future)).isNull();
    delivery.run();
    untilFree("a");
  }

  @Test
  void aCancelledJobKeepsItsPeriodAndACancelledAdoptionItsLease() throws Exception {
    var tasks = new LinkedBlockingQueue<Runnable>();
    Leasehold busy = client(it -> it.executor(tasks::add));
    var run = busy.oncePer("job", ofDays(1)).callAsync(guard -> completedFuture("ran"));
    Lease lease = locks.lock("a").acquire().intoLease();
    var adoption = busy.adoptAsync(lease);
    until(() -> tasks.size() == 2);
    run.cancel(true);
    adoption.cancel(true);
    tasks.forEach(Runnable::run);
    untilFree("job");
    assertThat(locks.oncePer("job", ofDays(1)).run(Guard::check)).isTrue();
    locks.adopt(lease).close();
  }

  @ParameterizedTest
  @ValueSource(ints = {0, 1})
  void aJobRunsOnceIfItsClientClosesWhileTheExecutorIsBusy(int tasksBefore) throws Exception {
    var tasks = new LinkedBlockingQueue<Runnable>();
    var runs = new AtomicInteger();
    Function<Leasehold, Job> job = it -> it.oncePer("job", ofDays(1)).withUnaligned(true);
    Leasehold busy = client(it -> it.executor(tasks::add));
    var result = job.apply(busy).callAsync(guard -> completedFuture(runs.incrementAndGet()));
    for (int i = 0; i < tasksBefore; i++) {
      tasks.take().run();
    }
    until(() -> !tasks.isEmpty());
    busy.close();
    while (!result.isDone()) {
      tasks.take().run();
    }
    job.apply(locks).run(guard -> runs.incrementAndGet());
    assertThat(runs).hasValue(1);
  }

  @Test
  void aSlowHandlerOfACancellationDoesNotLetTheWorkStart() throws Exception {
    var tasks = new LinkedBlockingQueue<Runnable>();
    var runs = new AtomicInteger();
    LeaseholdLock lock = client(it -> it.executor(tasks::add)).lock("a");
    var result = lock.callAsync(guard -> completedFuture(runs.incrementAndGet()));
    Runnable delivery = tasks.take();
    result.whenComplete((value, cancelled) -> delivery.run());
    result.cancel(true);
    until(() -> {
      Optional.ofNullable(tasks.poll()).ifPresent(Runnable::run);
      return locks.inspect("a").holders().isEmpty();
    });
    assertThat(runs).hasValue(0);
  }

  @Test
  void cancellingWorkThatHasStartedKeepsTheLockUntilItIsOver() throws Exception {
    var stage = new CompletableFuture<String>();
    var result = locks.lock("a").callAsync(guard -> stage);
    until(() -> stage.getNumberOfDependents() > 0);
    result.cancel(true);
    assertThat(locks.lock("a").tryAcquire()).isEmpty();
    stage.complete("done");
    untilFree("a");
  }

  @Test
  void interruptsRaceGrants() throws Exception {
    var race = new Race();
    for (int round = 0; round < ROUNDS; round++) {
      Guard holder = locks.lock("a").acquire();
      var waiter =
          new Task<>(() -> {
            try (Guard guard = locks.lock("a").acquire()) {
              return true;
            } catch (InterruptedException interrupted) {
              return false;
            }
          });
      while (waiter.thread.getState() != Thread.State.WAITING) {
        LockSupport.parkNanos(10_000);
      }
      holder.closeAsync();
      race.pause();
      waiter.thread.interrupt();
      race.record(waiter.get());
    }
    race.check();
    untilFree("a");
  }

  /** The minimum hold shows a grant that was delivered to nobody. */
  @Test
  void futuresThatEndRaceGrants() throws Exception {
    var race = new Race();
    var abandoned = new ArrayList<String>();
    for (int round = 0; round < ROUNDS; round++) {
      var future = locks.lock("a" + round).withAtLeast(ofHours(1)).acquireAsync();
      race.pause();
      Guard guard = Ending.values()[round % Ending.values().length].apply(future);
      if (race.record(guard != null)) {
        guard.close();
      } else {
        abandoned.add("a" + round);
      }
    }
    race.check();
    abandoned.forEach(this::untilFree);
  }

  @Test
  void futuresThatEndRaceHandOvers() throws Exception {
    var race = new Race();
    LeaseholdLock lock = locks.lock("a").withTtl(ofHours(1));
    for (int round = 0; round < ROUNDS; round++) {
      var future = lock.acquire().intoLeaseAsync();
      race.pause();
      Lease lease = Ending.values()[round % Ending.values().length].apply(future);
      if (race.record(lease != null)) {
        locks.release(lease);
      }
    }
    race.check();
    untilFree("a");
  }

  /** Steers the caller's delay towards the moment of the grant, on a machine of any speed. */
  private static final class Race {
    private double nanos = 100_000;
    private int wins;

    void pause() {
      for (long end = System.nanoTime() + (long) nanos; System.nanoTime() < end; ) {
        LockSupport.parkNanos(nanos > 100_000 ? end - System.nanoTime() : 0);
      }
    }

    boolean record(boolean isDelivered) {
      nanos *= isDelivered ? 0.7 : 1.4;
      wins += isDelivered ? 1 : 0;
      return isDelivered;
    }

    void check() {
      assertThat(wins).as("both sides have won").isStrictlyBetween(0, ROUNDS);
    }
  }
}
