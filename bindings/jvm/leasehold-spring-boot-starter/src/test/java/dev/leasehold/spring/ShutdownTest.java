package dev.leasehold.spring;

import static dev.leasehold.spring.Application.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import dev.leasehold.ClientClosedException;
import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.DisposableBean;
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
        .run(
            context -> {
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
          .run(
              context -> {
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
    runner.run(
        context -> {
          context.stop();
          context.start();
          try (Guard guard = context.getBean(Leasehold.class).lock("a").acquire()) {
            assertThat(guard.isHeld()).isTrue();
          }
        });
  }

  @Test
  void aTaskThatItsExecutorAwaitsCanStillLock() {
    var executor = new ThreadPoolTaskExecutor();
    executor.setWaitForTasksToCompleteOnShutdown(true);
    executor.setAwaitTerminationSeconds(120);
    runner
        .withBean(ThreadPoolTaskExecutor.class, () -> executor)
        .run(
            context -> {
              Leasehold locks = context.getBean(Leasehold.class);
              CompletableFuture<Boolean> task =
                  executor.submitCompletable(
                      () -> {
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
    runner.run(
        context -> {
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
