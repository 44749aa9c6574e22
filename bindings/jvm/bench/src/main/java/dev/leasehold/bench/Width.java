package dev.leasehold.bench;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.CompletableFuture.completedFuture;

import dev.leasehold.Election;
import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LockStatus;
import dev.leasehold.redis.RedisFence;
import dev.leasehold.spring.LockContext;
import dev.leasehold.spring.WithLock;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import org.redisson.Redisson;
import org.redisson.api.RScript;
import org.redisson.client.codec.ByteArrayCodec;
import org.redisson.config.Config;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;

/** The worker that {@code benches/src/width/worker.rs} describes. */
public final class Width {
  private static final String NAME = "orders";
  private static final String OTHERS = "users/";
  private static final int PERMITS = 1_000_000;

  /** A Spring Boot application with one bean. */
  @EnableAutoConfiguration
  public static class Orders {
    /** Returns 1 if the annotation has taken the lock. */
    @WithLock("orders/#{#p0}")
    public int ship(long id) {
      return LockContext.currentGuard().isHeld() ? 1 : 0;
    }
  }

  private Width() {}

  public static void main(String[] arguments) throws Exception {
    Bench.exitOnFailure();
    String url = arguments[0];
    try (Leasehold locks = Leasehold.builder(url).defaultWait(Duration.ofSeconds(60)).build()) {
      Callable<Integer> call = prepare(locks, url, arguments[1], Integer.parseInt(arguments[2]));
      while (System.in.read() != -1) {
        System.out.println(call.call());
      }
    }
    System.exit(0);
  }

  private static Callable<Integer> prepare(Leasehold locks, String url, String call, int size) {
    List<String> own = IntStream.range(0, size).mapToObj(number -> "own/" + number).toList();
    return switch (call) {
      case "mutex" -> () -> locks.lock(NAME).call(guard -> 1);
      case "read" -> () -> locks.readLock(NAME).call(guard -> 1);
      case "permit" -> () -> locks.semaphore(NAME, PERMITS).call(guard -> 1);
      case "try" -> () -> locks.lock(NAME).tryAcquire().isEmpty() ? 1 : 0;
      case "pair" -> () -> locks.lockAll(own.subList(0, 2)).call(guard -> 2);
      case "multi" -> () -> locks.lockAll(own).call(guard -> size);
      case "elect" -> () -> elect(locks.election(NAME));
      case "hand-over" -> () -> handOver(locks);
      case "fence" -> fence(locks, url);
      case "annotation" -> annotation(url);
      case "queue" -> () -> atOnce(locks, Collections.nCopies(size, NAME));
      case "spread" -> () -> atOnce(locks, own);
      case "inspect" -> () -> count(locks.inspect(NAME));
      case "list" -> () -> locks.list(OTHERS).size();
      case "job" -> () -> locks.oncePer(NAME, Duration.ofDays(1)).withRecord(true).callNow(it -> 1);
      case "health" -> () -> locks.isJobHealthy(OTHERS + 0) ? 1 : 0;
      case "jobs" -> () -> locks.jobs(OTHERS).size();
      default -> throw new IllegalArgumentException("unknown call " + call);
    };
  }

  private static int elect(Election election) throws InterruptedException {
    return election.candidate("here").call(guard -> election.leader().isPresent() ? 1 : 0);
  }

  private static int handOver(Leasehold locks) throws InterruptedException {
    try (Guard guard = locks.adopt(locks.lock(NAME).acquire().intoLease())) {
      return 1;
    }
  }

  private static Callable<Integer> fence(Leasehold locks, String url) {
    Config config = new Config();
    config.useSingleServer().setAddress(url).setConnectionMinimumIdleSize(1);
    RScript scripts = Redisson.create(config).getScript(ByteArrayCodec.INSTANCE);
    RedisFence fence =
        new RedisFence((script, keys, arguments) ->
            scripts.eval(
                RScript.Mode.READ_WRITE,
                new String(script, UTF_8),
                RScript.ReturnType.LIST,
                keys.stream().<Object>map(key -> new String(key, UTF_8)).toList(),
                arguments.toArray()));
    List<?> write = List.of("SET", NAME, 1);
    return () -> locks.lock(NAME).call(guard -> fence.claim(guard).run(write).size());
  }

  private static Callable<Integer> annotation(String url) {
    System.setProperty("leasehold.url", url);
    Orders orders = new AnnotationConfigApplicationContext(Orders.class).getBean(Orders.class);
    return () -> orders.ship(7);
  }

  private static int atOnce(Leasehold locks, List<String> names) {
    List<CompletableFuture<Integer>> calls =
        names.stream().map(it -> locks.lock(it).callAsync(guard -> completedFuture(1))).toList();
    return calls.stream().mapToInt(CompletableFuture::join).sum();
  }

  private static int count(LockStatus status) {
    return 1 + status.holders().size() + status.waiting();
  }
}
