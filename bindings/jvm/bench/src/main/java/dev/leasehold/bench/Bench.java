package dev.leasehold.bench;

import dev.leasehold.Leasehold;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.Lock;
import java.util.stream.Collectors;
import java.util.stream.LongStream;
import org.redisson.Redisson;
import org.redisson.api.RFencedLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/**
 * The JVM's side of {@code benches/src/java.rs}. Its arguments are {@code URL MODE AMOUNT CALLERS
 * SUBJECT...}.
 *
 * <p>The modes {@code platform}, {@code virtual} and {@code hand-off} warm up, and then run AMOUNT
 * rounds of every subject in turn. Each prints one line: its samples and then the elapsed time, in
 * nanoseconds. The mode {@code memory} takes AMOUNT locks, and prints the peak RSS after each
 * tenth.
 */
public final class Bench {
  private static final long SPAN = 1_000_000_000;

  /** Long enough for the JIT compiler. */
  private static final int WARM_UP_ROUNDS = 4;

  private interface Subject {
    AutoCloseable acquire(String name) throws Exception;
  }

  /** Returns one sample. */
  private interface Step {
    long run(String name) throws Exception;
  }

  private Bench() {}

  /** The subjects' threads would keep a failed run alive. */
  static void exitOnFailure() {
    Thread.currentThread()
        .setUncaughtExceptionHandler((thread, failure) -> {
          thread.getThreadGroup().uncaughtException(thread, failure);
          System.exit(1);
        });
  }

  public static void main(String[] arguments) throws Exception {
    exitOnFailure();
    String url = arguments[0];
    String mode = arguments[1];
    int amount = Integer.parseInt(arguments[2]);
    int callers = Integer.parseInt(arguments[3]);
    ExecutorService threads =
        mode.equals("virtual")
            ? Executors.newVirtualThreadPerTaskExecutor()
            : Executors.newCachedThreadPool();
    List<Step> steps = new ArrayList<>();
    for (String name : List.of(arguments).subList(4, arguments.length)) {
      Subject subject = connect(name, url);
      steps.add(
          mode.equals("hand-off") ? handOff(subject, connect(name, url), threads) : cycle(subject));
    }
    if (mode.equals("memory")) {
      memory(steps.getFirst(), threads, callers, amount);
      System.exit(0);
    }
    for (int round = -WARM_UP_ROUNDS; round < amount; round++) {
      for (int i = 0; i < steps.size(); i++) {
        LongStream samples = measure(steps.get(i), "bench-" + i + "-", threads, callers);
        if (round >= 0) {
          System.out.println(samples.mapToObj(Long::toString).collect(Collectors.joining(" ")));
        }
      }
    }
    System.exit(0);
  }

  private static Subject connect(String subject, String url) {
    if (url.startsWith("postgres:")) {
      var provider = ShedLock.connect(subject, url);
      return name -> ShedLock.lock(provider, name).orElseThrow()::unlock;
    } else if (subject.equals("Leasehold")) {
      Leasehold locks = Leasehold.connect(url);
      return name -> locks.lock(name).acquire();
    }
    var config = new Config();
    config.useSingleServer().setAddress(url);
    RedissonClient redisson = Redisson.create(config);
    return switch (subject) {
      case "Redisson `getFencedLock`" ->
          name -> {
            RFencedLock lock = redisson.getFencedLock(name);
            lock.lockAndGetToken();
            return lock::unlock;
          };
      case "Redisson `getFairLock`" -> name -> acquire(redisson.getFairLock(name));
      case "Redisson `getLock`" -> name -> acquire(redisson.getLock(name));
      default -> throw new IllegalArgumentException(subject);
    };
  }

  private static AutoCloseable acquire(Lock lock) {
    lock.lock();
    return lock::unlock;
  }

  private static Step cycle(Subject subject) {
    return name -> {
      long start = System.nanoTime();
      subject.acquire(name).close();
      return System.nanoTime() - start;
    };
  }

  /** The time from calling release until the acquire of another client returns. */
  private static Step handOff(Subject holder, Subject waiter, ExecutorService threads) {
    return name -> {
      Future<Long> acquired;
      long released;
      try (AutoCloseable held = holder.acquire(name)) {
        acquired =
            threads.submit(() -> {
              try (AutoCloseable next = waiter.acquire(name)) {
                return System.nanoTime();
              }
            });
        Thread.sleep(5);
        released = System.nanoTime();
      }
      return acquired.get() - released;
    };
  }

  private static LongStream measure(Step step, String prefix, ExecutorService threads, int callers)
      throws Exception {
    long start = System.nanoTime();
    List<Callable<LongStream>> loops = new ArrayList<>();
    for (int i = 0; i < callers; i++) {
      String name = prefix + i;
      loops.add(() -> {
        LongStream.Builder samples = LongStream.builder();
        while (System.nanoTime() - start < SPAN) {
          samples.add(step.run(name));
        }
        return samples.build();
      });
    }
    List<LongStream> all = new ArrayList<>();
    for (Future<LongStream> loop : threads.invokeAll(loops)) {
      all.add(loop.get());
    }
    all.add(LongStream.of(System.nanoTime() - start));
    return all.stream().flatMapToLong(it -> it);
  }

  private static void memory(Step step, ExecutorService threads, int callers, int locks)
      throws Exception {
    var next = new AtomicInteger();
    for (int tenth = 1; tenth <= 10; tenth++) {
      int end = locks / 10 * tenth;
      Callable<Integer> loop =
          () -> {
            while (next.get() < end) {
              step.run("bench/" + next.getAndIncrement());
            }
            return end;
          };
      for (Future<Integer> result : threads.invokeAll(Collections.nCopies(callers, loop))) {
        result.get();
      }
      Files.readAllLines(Path.of("/proc/self/status")).stream()
          .filter(it -> it.startsWith("VmHWM"))
          .forEach(it -> System.out.println(it.replaceAll("\\D", "")));
    }
  }
}
