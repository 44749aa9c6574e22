package dev.leasehold;

import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.io.InputStream;
import java.time.Duration;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;

/** Pauses, signals and exhausts a holder's JVM. */
class ProcessTest extends Fixture {
  private static final Duration TTL = ofSeconds(3);

  /** The collector stops the world, and then blocks on its log until this test reads that. */
  @Test
  void aHolderKeepsItsLockThroughAStopTheWorldPauseLongerThanItsTtl() throws Exception {
    var options = List.of("-Xlog:gc+classhisto=trace:stderr");
    Jvm holder = start(command(options, Paused.class).redirectErrorStream(false));
    holder.expect("acquired");
    InputStream collector = holder.process.getErrorStream();
    until(() -> collector.available() > 10_000);
    LeaseholdLock lock = locks.lock("a").withWait(TTL.plusSeconds(2));
    assertThatThrownBy(lock::acquire).isInstanceOf(LockBusyException.class);
    new Task<>(collector::readAllBytes);
    assertThat(Duration.parse(holder.expect("released after a pause of"))).isGreaterThan(TTL);
  }

  static final class Paused {
    public static void main(String[] arguments) throws Exception {
      var collections = new CountDownLatch(1);
      long longest = 0;
      try (Guard guard = connect(arguments).lock("a").withTtl(TTL).acquire()) {
        System.out.println("acquired");
        long last = System.nanoTime();
        new Thread(
                () -> {
                  System.gc();
                  System.gc();
                  collections.countDown();
                })
            .start();
        for (boolean isOver = false; !isOver; last = System.nanoTime()) {
          isOver = collections.await(10, MILLISECONDS);
          longest = Math.max(longest, System.nanoTime() - last);
        }
      }
      System.out.println("released after a pause of " + Duration.ofNanos(longest));
    }
  }

  @Test
  void aLockOutlivesTheStartOfAShutdownWhileItsWorkGoesOn() throws Exception {
    Jvm holder = start(command(List.of(), Working.class));
    holder.expect("acquired");
    holder.signal("TERM");
    holder.expect("shutting down");
    assertThat(locks.lock("a").tryAcquire()).isEmpty();
    holder.proceed();
    assertThat(holder.expect("held")).isEqualTo("true");
    holder.expect("released");
  }

  static final class Working {
    public static void main(String[] arguments) throws Exception {
      var finished = new Semaphore(0);
      Runtime.getRuntime()
          .addShutdownHook(
              new Thread(() -> {
                System.out.println("shutting down");
                finished.acquireUninterruptibly();
              }));
      try {
        connect(arguments)
            .lock("a")
            .withTtl(TTL)
            .run(guard -> {
              System.out.println("acquired " + guard.fencingToken());
              System.in.read();
              System.out.println("held " + guard.isHeld());
            });
        System.out.println("released");
      } finally {
        finished.release();
      }
    }
  }

  @Test
  @Tag("deep")
  void tenThousandVirtualThreadsContendOnOneCarrier() throws Exception {
    var options =
        List.of(
            "-Djdk.virtualThreadScheduler.parallelism=1",
            "-Djdk.virtualThreadScheduler.maxPoolSize=1");
    assertThat(Jvm.run(command(options, Crowd.class))).contains("counted to 10000");
  }

  /** It uses 100 names. On one, each hand-off would queue behind every waiter's heartbeat. */
  static final class Crowd {
    public static void main(String[] arguments) throws Exception {
      Leasehold locks = connect(arguments);
      int[] counters = new int[100];
      var threads = Executors.newVirtualThreadPerTaskExecutor();
      var gates = new ArrayList<Guard>();
      var results = new ArrayList<Future<?>>();
      for (int i = 0; i < 10_000; i++) {
        int at = i % counters.length;
        LeaseholdLock lock = locks.lock("counter/" + at).withTtl(ofMinutes(5));
        if (i == at) {
          gates.add(lock.acquire());
        }
        Work<RuntimeException> increment =
            guard -> {
              int before = counters[at];
              Thread.yield();
              counters[at] = before + 1;
            };
        results.add(
            threads.submit(() -> {
              lock.run(increment);
              return null;
            }));
      }
      // The carrier gets here only if no waiter occupies it.
      threads.submit(() -> gates.forEach(Guard::close)).get();
      for (Future<?> result : results) {
        result.get();
      }
      System.out.println("counted to " + IntStream.of(counters).sum());
    }
  }

  @Test
  @Tag("deep")
  void callsOnAnAlmostFullStackDoNotCrashTheJvm() throws Exception {
    assertThat(Jvm.run(command(List.of("-Xss512k"), Overflowing.class))).contains("survived");
  }

  static final class Overflowing {
    public static void main(String[] arguments) throws Exception {
      Leasehold locks = connect(arguments);
      Callable<?> work =
          () -> {
            Leasehold.connect(arguments[0]).closeAsync();
            locks.cron("job", "@daily", ZoneId.of("Europe/Berlin")).run(Guard::check);
            return locks.lock(UUID.randomUUID().toString()).call(Guard::intoLease);
          };
      work.call(); // a class whose initializer overflows stays broken
      atEachDepth(work);
      String bucket = "s3://bucket/locks?region=eu-west-1&endpoint=https://127.0.0.1:1";
      atEachDepth(() -> Leasehold.connect(bucket).closeAsync());
      ZoneId notLoaded = ZoneId.of("Asia/Tokyo");
      atEachDepth(() -> locks.cron("other", "@daily", notLoaded));
      locks.lock("a").acquire().close();
      System.out.println("survived");
    }

    /** Tries from the deepest frame upwards, until the work succeeds. */
    private static void atEachDepth(Callable<?> work) throws Exception {
      try {
        atEachDepth(work);
      } catch (StackOverflowError overflow) {
        work.call();
      }
    }
  }

  @Test
  void aClientFromTheEnvironmentSharesItsLocksAndLeavesNothingBehind() throws Exception {
    locks.lock("busy").acquire();
    ProcessBuilder command = command(List.of(), Tidy.class);
    command.environment().putAll(Map.of("LEASEHOLD_URL", redis(), "LEASEHOLD_PREFIX", prefix));
    assertThat(Jvm.run(command)).contains("ignores LEASEHOLD_PREFIX", "clean");
  }

  static final class Tidy {
    public static void main(String[] arguments) throws Exception {
      try {
        Leasehold.connect(arguments[0]);
      } catch (InvalidArgumentException refusal) {
        System.out.println(refusal.getMessage());
      }
      Leasehold.builder(arguments[0]).prefix("").build(); // never closed
      try (Leasehold locks =
          Leasehold.builderFromEnvironment()
              .listener(event -> {})
              .connectTimeout(PATIENCE)
              .build()) {
        locks.lock("busy").tryAcquire().ifPresent(guard -> System.exit(1));
        locks.lock("busy").acquireAsync().cancel(true);
        locks.lock("a").withInterruptOnLoss(true).run(Guard::check);
        locks.lock("b").acquire().intoLease();
        locks.election("c").observe(leader -> {}).close();
        locks.election("c").observe(leader -> {});
      }
      Leasehold.builder("redis://app@db").password(() -> "unused").prefix("").build().close();
      until(() -> {
        System.gc();
        return Native.call(Native.LIBRARY, "handles").number() == 0
            && Thread.getAllStackTraces().keySet().stream()
                .noneMatch(it -> it.getName().matches("leasehold-(worker|dispatcher)"));
      });
      System.out.println("clean");
    }
  }

  private static Leasehold connect(String[] arguments) {
    return Leasehold.builder(arguments[0])
        .prefix(arguments[1])
        .connectTimeout(ofMinutes(1))
        .callTimeout(ofMinutes(1))
        .build();
  }

  private ProcessBuilder command(List<String> options, Class<?> main) {
    return Jvm.command(options, main, redis(), prefix);
  }

  private Jvm start(ProcessBuilder command) throws IOException {
    return closeLater(new Jvm(command));
  }
}
