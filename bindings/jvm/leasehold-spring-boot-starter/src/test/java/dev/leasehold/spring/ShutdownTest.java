package dev.leasehold.spring;

import static dev.leasehold.spring.Application.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import dev.leasehold.ClientClosedException;
import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.StoreUnavailableException;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.ThrowingConsumer;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.support.DefaultListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;

/** No way to end a context releases a lock under running work, or leaves the client open. */
class ShutdownTest {
  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
          .withPropertyValues("leasehold.url=memory:");

  static class OwnClient {
    @Bean
    Leasehold locks() {
      return Leasehold.connect("memory:");
    }
  }

  @Test
  void aShutdownWaitsForRunningWorkBeforeItDestroysBeans() {
    var isDestroyed = new AtomicBoolean();
    runner
        .withPropertyValues("leasehold.shutdown-timeout=5m")
        .run(context -> {
          Leasehold locks = context.getBean(Leasehold.class);
          var beans = context.getBeanFactory();
          DisposableBean pool = () -> isDestroyed.set(true);
          ((DefaultListableBeanFactory) beans).registerDisposableBean("pool", pool);
          Guard work = locks.lock("a").acquire();
          var closing = new Thread(context::close);
          closing.start();
          until(() -> closing.getState() == Thread.State.TIMED_WAITING);
          locks.lock("one of its items").run(Guard::check);
          assertThat(work.isHeld()).isTrue();
          assertThat(isDestroyed).isFalse();
          work.close();
          closing.join();
          assertThatThrownBy(locks::ping).isInstanceOf(ClientClosedException.class);
        });
  }

  @Test
  void workThatOutlastsTheShutdownKeepsItsLock() {
    for (var it :
        List.of(
            runner,
            runner.withUserConfiguration(OwnClient.class),
            runner.withBean(Leasehold.class, () -> Leasehold.connect("memory:")))) {
      it.withPropertyValues("leasehold.shutdown-timeout=1ms")
          .run(context -> {
            Leasehold locks = context.getBean(Leasehold.class);
            try (Guard work = locks.lock("a").acquire()) {
              context.close();
              work.check();
            }
            until(() -> catchThrowable(locks::ping) instanceof ClientClosedException);
          });
    }
  }

  @Test
  void aContextThatIsStoppedCanStartAgain() {
    runner.run(context -> {
      context.stop();
      context.start();
      try (Guard guard = context.getBean(Leasehold.class).lock("a").acquire()) {
        assertThat(guard.isHeld()).isTrue();
      }
    });
  }

  @Test
  void aTaskThatItsExecutorAwaitsCanStillLock() {
    var executor = awaitingExecutor();
    runner
        .withPropertyValues("leasehold.shutdown-timeout=0s")
        .withBean(ThreadPoolTaskExecutor.class, () -> executor)
        .run(context -> {
          Leasehold locks = context.getBean(Leasehold.class);
          CompletableFuture<Boolean> task =
              executor.submitCompletable(() -> {
                until(executor.getThreadPoolExecutor()::isShutdown);
                return locks.lock("a").call(Guard::isHeld);
              });
          context.close();
          assertThat(task).isCompletedWithValue(true);
          assertThatThrownBy(locks::ping).isInstanceOf(ClientClosedException.class);
        });
  }

  @Test
  void aThreadThatWasInterruptedStillWaitsForTheLastRelease() {
    runner.run(context -> {
      Leasehold locks = context.getBean(Leasehold.class);
      Guard work = locks.lock("a").acquire();
      context.addApplicationListener(closed -> Thread.currentThread().interrupt());
      var closing = new Thread(context::close);
      closing.start();
      until(() -> !closing.isAlive() || closing.getState() == Thread.State.TIMED_WAITING);
      assertThat(closing.isAlive()).isTrue();
      work.close();
      closing.join();
    });
  }

  /** Another process holds the locks "feed" and "busy" on Redis. */
  private void whileAnotherHolds(String timeout, ThrowingConsumer<ApplicationContextRunner> test)
      throws Throwable {
    try (Leasehold other = Leasehold.connect(Application.REDIS);
        Guard leader = other.election("feed").candidate("other").acquire();
        Guard holder = other.lock("busy").acquire()) {
      test.accept(
          runner.withPropertyValues(
              "leasehold.url=" + Application.REDIS, "leasehold.shutdown-timeout=" + timeout));
      until(() -> other.inspect("feed").waiting() + other.inspect("busy").waiting() == 0);
    }
  }

  @Test
  void aCandidateStopsWaitingAtOnceWhileOthersGoOn() throws Throwable {
    var executor = awaitingExecutor();
    whileAnotherHolds(
        "5m",
        it ->
            it.withBean(ThreadPoolTaskExecutor.class, () -> executor)
                .run(context -> {
                  Leasehold locks = context.getBean(Leasehold.class);
                  var candidate = locks.election("feed").candidate("standby");
                  Future<Guard> blocking = executor.submit(candidate::acquire);
                  Future<Guard> async = candidate.acquireAsync();
                  Guard work = locks.lock("a").acquire();
                  Future<Boolean> next = executor.submit(() -> locks.lock("a").call(Guard::isHeld));
                  until(() -> locks.inspect("feed").waiting() == 2);
                  var closing = new Thread(context::close);
                  closing.start();
                  try (work) {
                    assertEnded(blocking, async);
                    assertEnded(locks.election("vacant").candidate("late").acquireAsync());
                  }
                  assertThat(next.get()).isTrue();
                  closing.join();
                }));
  }

  @Test
  void anyOtherWaitEndsAfterTheTimeout() throws Throwable {
    var executor = awaitingExecutor();
    whileAnotherHolds(
        "1ms",
        it ->
            it.withBean(ThreadPoolTaskExecutor.class, () -> executor)
                .run(context -> {
                  Leasehold locks = context.getBean(Leasehold.class);
                  Future<?> task = executor.submit(locks.lock("busy").asJavaLock()::lock);
                  until(() -> locks.inspect("busy").waiting() == 1);
                  context.close();
                  assertThatThrownBy(task::get).hasMessageContaining("shutdown-timeout");
                }));
  }

  @Test
  @Tag("deep")
  void aWaitThatBeginsDuringTheShutdownEndsToo() throws Throwable {
    var failure = new AtomicReference<Throwable>();
    whileAnotherHolds(
        "1ms",
        it ->
            it.run(context -> {
              Leasehold locks = context.getBean(Leasehold.class);
              DisposableBean late = () -> failure.set(catchThrowable(locks.lock("busy")::acquire));
              ((DefaultListableBeanFactory) context.getBeanFactory())
                  .registerDisposableBean("late", late);
            }));
    assertThat(failure.get()).hasMessageContaining("shutdown-timeout");
  }

  static class Standby implements SmartInitializingSingleton {
    static final AtomicReference<Future<Guard>> TASK = new AtomicReference<>();

    Standby(Leasehold locks, ThreadPoolTaskExecutor executor) {
      TASK.set(executor.submit(locks.election("feed").candidate("standby")::acquire));
    }

    @Override
    public void afterSingletonsInstantiated() {
      throw new IllegalStateException("a failed start");
    }
  }

  @Test
  void aCandidateDoesNotDelayAFailedStart() throws Throwable {
    whileAnotherHolds(
        "5m",
        it ->
            it.withBean(ThreadPoolTaskExecutor.class, ShutdownTest::awaitingExecutor)
                .withBean(Standby.class)
                .run(context -> assertThat(context).hasFailed()));
    assertEnded(Standby.TASK.get());
  }

  private static void assertEnded(Future<?>... candidates) {
    for (Future<?> it : candidates) {
      assertThatThrownBy(() -> it.get(1, TimeUnit.MINUTES))
          .hasCauseInstanceOf(StoreUnavailableException.class)
          .hasMessageContaining("no longer a candidate");
    }
  }

  private static ThreadPoolTaskExecutor awaitingExecutor() {
    var executor = new ThreadPoolTaskExecutor();
    executor.setCorePoolSize(2);
    executor.setWaitForTasksToCompleteOnShutdown(true);
    executor.setAwaitTerminationSeconds(120);
    return executor;
  }

  static class Failing {
    static final AtomicReference<Guard> WORK = new AtomicReference<>();
    static final AtomicReference<Leasehold> CLIENT = new AtomicReference<>();

    Failing(Leasehold locks) throws InterruptedException {
      CLIENT.set(locks);
      WORK.set(locks.lock("a").acquire());
      throw new IllegalStateException("a failed start");
    }
  }

  @Test
  void aFailedStartKeepsTheLockOfRunningWorkAndThenClosesTheClient() {
    runner
        .withPropertyValues("leasehold.shutdown-timeout=1ms")
        .withBean(Failing.class)
        .run(context -> assertThat(context).hasFailed());
    Failing.WORK.get().close();
    until(() -> catchThrowable(Failing.CLIENT.get()::ping) instanceof ClientClosedException);
  }
}
