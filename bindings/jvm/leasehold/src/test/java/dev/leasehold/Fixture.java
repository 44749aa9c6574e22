package dev.leasehold;

import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.catchThrowableOfType;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.function.UnaryOperator;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.AfterEach;

/** Gives each test a client on Redis with its own prefix, and the library's log. */
abstract class Fixture {
  static final Duration PATIENCE = ofMinutes(1);

  /** An unused logger could be collected with its handler. */
  private static final Logger LOGGER = Logger.getLogger("dev.leasehold");

  final String prefix = UUID.randomUUID() + ":";
  final List<String> log = new CopyOnWriteArrayList<>();
  final Leasehold locks;
  private final List<AutoCloseable> resources = new ArrayList<>();

  Fixture() {
    var handler =
        new Handler() {
          @Override
          public void publish(LogRecord record) {
            log.add(record.getMessage());
          }

          @Override
          public void flush() {}

          @Override
          public void close() {}
        };
    LOGGER.setUseParentHandlers(false);
    LOGGER.addHandler(handler);
    closeLater(() -> LOGGER.removeHandler(handler));
    locks = client(it -> it);
  }

  @AfterEach
  void closeAll() throws Exception {
    Collections.reverse(resources);
    for (AutoCloseable resource : resources) {
      try {
        resource.close();
      } catch (StoreUnavailableException slow) {
        // A busy machine can take more than a second to confirm the releases.
      }
    }
  }

  static String redis() {
    return Objects.requireNonNull(
        System.getenv("LEASEHOLD_TEST_URL"), "run `cargo xtask test java`, which starts Redis");
  }

  final Leasehold client(UnaryOperator<Leasehold.Builder> configure) {
    return client(redis(), configure);
  }

  final Leasehold client(String url, UnaryOperator<Leasehold.Builder> configure) {
    var builder = Leasehold.builder(url).prefix(prefix).defaultWait(PATIENCE);
    return closeLater(
        configure.apply(builder.connectTimeout(PATIENCE).callTimeout(PATIENCE)).build());
  }

  final <T extends AutoCloseable> T closeLater(T resource) {
    resources.add(resource);
    return resource;
  }

  static void until(Callable<Boolean> condition) {
    Awaitility.await()
        .pollInSameThread()
        .pollInterval(ofMillis(2))
        .atMost(PATIENCE)
        .until(condition);
  }

  final void untilWaiting(String name, int count) {
    until(() -> locks.inspect(name).waiting() == count);
  }

  final void untilFree(String name) {
    until(() -> locks.inspect(name).equals(new LockStatus(name, List.of(), 0)));
  }

  final void revoke(String name) throws InterruptedException {
    assertThat(locks.forceRelease(name, locks.inspect(name).holders().get(0).owner())).isTrue();
  }

  /** The exception with which a future fails. */
  static Throwable failure(Future<?> future) {
    return catchThrowableOfType(ExecutionException.class, () -> future.get(60, SECONDS)).getCause();
  }

  /** Work on a thread of its own. */
  static final class Task<T> extends FutureTask<T> {
    final Thread thread = new Thread(this);

    Task(Callable<T> work) {
      super(work);
      thread.setDaemon(true);
      thread.start();
    }
  }
}
