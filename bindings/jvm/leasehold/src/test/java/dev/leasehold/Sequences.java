package dev.leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.Duration.ofSeconds;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * {@code Sequences blocking|async URL} makes the calls of the test kit's random sequences, one JSON
 * line each. It cancels blocking calls by an interrupt, and the others through their futures.
 */
final class Sequences {
  private final boolean isBlocking;
  private final Leasehold client;
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final Map<Long, Guard> guards = new ConcurrentHashMap<>();
  private final Map<Long, Step> acquisitions = new ConcurrentHashMap<>();

  private Sequences(String mode, String url) {
    isBlocking = mode.equals("blocking");
    client =
        Leasehold.builder(url).connectTimeout(ofSeconds(30)).callTimeout(ofSeconds(30)).build();
  }

  public static void main(String[] arguments) throws IOException {
    var adapter = new Sequences(arguments[0], arguments[1]);
    var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line; (line = input.readLine()) != null; ) {
      adapter.new Step(Json.parse(line)).start();
    }
    System.exit(0);
  }

  private interface Action {
    void run() throws Exception;
  }

  private final class Step {
    private final long id;
    private final Json step;
    private final long lock;
    private final String name;
    private final String value;
    private final AtomicBoolean hasReplied = new AtomicBoolean();

    /** Completes with the means to cancel this step, once its call is under way. */
    private final CompletableFuture<Runnable> canceller = new CompletableFuture<>();

    /** A job's work goes on until a later step has released its guard. */
    private final CompletableFuture<Object> work = new CompletableFuture<>();

    Step(Json line) {
      id = line.at(0).number();
      step = line.at(1);
      lock = step.get("lock").number();
      name = text("name");
      value = text("value");
    }

    void start() {
      boolean isAcquisition = text("call").equals("acquire");
      if (isAcquisition) {
        acquisitions.put(lock, this);
      }
      threads.execute(this::serve);
      if (isAcquisition && step.get("cancel").number() > 0) {
        canceller.thenRunAsync(
            () -> {
              LockSupport.parkNanos(
                  (step.get("cancel").number() - 1) * 100_000 + span("stall").toNanos());
              cancel();
            },
            threads);
      }
    }

    private void cancel() {
      canceller.join().run();
    }

    private void serve() {
      try {
        reply(call());
      } catch (Exception exception) {
        Throwable failure =
            exception instanceof ExecutionException ? exception.getCause() : exception;
        if (failure instanceof InterruptedException || failure instanceof CancellationException) {
          reply("cancelled");
        } else {
          String code = failure instanceof LeaseholdException it ? word(it.code()) : "internal";
          String reason = failure instanceof LockLostException it ? word(it.reason()) : "";
          reply(
              Map.of(
                  "failed", Map.of("code", code, "reason", reason, "message", failure.toString())));
        }
      } finally {
        canceller.complete(() -> {});
      }
    }

    private Object call() throws Exception {
      Guard guard = guards.get(lock);
      Duration ttl = span("ttl");
      Lease lease = Lease.decode(value);
      return switch (text("call")) {
        case "acquire" -> text("kind").endsWith("job") ? runJob() : acquire();
        case "abort" -> done(acquisitions.get(lock)::cancel);
        case "check" -> {
          Duration valid = guard.remaining();
          guard.check();
          yield Map.of("valid", valid.toMillis());
        }
        case "extend" -> done(() -> guard.extend(ttl), () -> guard.extendAsync(ttl));
        case "proclaim" -> done(() -> guard.proclaim(value), () -> guard.proclaimAsync(value));
        case "progress" -> done(guard::progress);
        case "into_lease" -> {
          try (guard) {
            yield Map.of("lease", either(guard::intoLease, guard::intoLeaseAsync).encode());
          }
        }
        case "release" -> {
          try {
            yield done(guard::close, guard::closeAsync);
          } finally {
            acquisitions.getOrDefault(lock, this).work.complete("done");
          }
        }
        case "adopt" ->
            granted(
                Optional.of(
                    either(
                        () -> client.adopt(lease, renewal()),
                        () -> client.adoptAsync(lease, renewal()))));
        case "renew" ->
            Map.of(
                "lease",
                either(() -> client.renew(lease, ttl), () -> client.renewAsync(lease, ttl))
                    .encode());
        case "release_lease" -> done(() -> client.release(lease), () -> client.releaseAsync(lease));
        case "force_release" ->
            Map.of(
                "answer",
                either(
                    () -> client.forceRelease(name, value),
                    () -> client.forceReleaseAsync(name, value)));
        case "inspect" ->
            snapshot(List.of(either(() -> client.inspect(name), () -> client.inspectAsync(name))));
        case "list" -> snapshot(either(() -> client.list(name), () -> client.listAsync(name)));
        case "leader" ->
            leader(either(client.election(name)::leader, client.election(name)::leaderAsync));
        case "observe" -> {
          var first = new CompletableFuture<Optional<Leader>>();
          try (Observation observation = client.election(name).observe(first::complete)) {
            observation
                .ended()
                .whenComplete((nothing, failure) -> Futures.settle(first, null, failure));
            yield leader(first.get());
          }
        }
        case "shutdown" -> done(client::close, client::closeAsync);
        default -> throw new IllegalArgumentException(text("call"));
      };
    }

    private Object acquire() throws Exception {
      LeaseholdLock it =
          switch (text("kind")) {
            case "leader" -> client.election(name).candidate(value);
            case "read" -> client.readLock(name);
            case "permit" ->
                client
                    .semaphore(name, (int) step.get("limit").number())
                    .withWeight((int) step.get("weight").number());
            case "any" -> client.lockAny(name.split(","));
            default -> client.lockAll(name.split(","));
          };
      it = it.withTtl(span("ttl")).withLabel("" + lock);
      it = span("hold").isZero() ? it : it.withAtLeast(span("hold"));
      LeaseholdLock ready =
          switch (text("renew")) {
            case "never" -> it.withRenew(false);
            case "at_most" -> it.withAtMost(span("span"));
            case "while_progress" -> it.withProgressWithin(span("span"));
            default -> it;
          };
      if (span("wait").isZero()) {
        return granted(either(ready::tryAcquire, ready::tryAcquireAsync));
      }
      LeaseholdLock waiting = ready.withWait(span("wait"));
      return granted(Optional.of(either(waiting::acquire, waiting::acquireAsync)));
    }

    private Object runJob() throws Exception {
      Job it =
          client
              .oncePer(name, span("hold").multipliedBy(2))
              .withRetryFailed(!text("kind").equals("job"))
              .withTtl(span("ttl"))
              .withLabel("" + lock);
      Job job =
          switch (text("renew")) {
            case "at_most" -> it.withAtMost(span("span"));
            case "while_progress" -> it.withProgressWithin(span("span"));
            default -> it;
          };
      Function<Guard, CompletableFuture<Object>> begin =
          guard -> {
            reply(granted(Optional.of(guard)));
            return work;
          };
      return either(() -> job.call(guard -> begin.apply(guard).join()), () -> job.callAsync(begin))
          .orElse("declined");
    }

    private Renewal renewal() {
      return switch (text("renew")) {
        case "never" -> Renewal.never();
        case "at_most" -> Renewal.atMost(span("span"));
        case "while_progress" -> Renewal.progressWithin(span("span"));
        default -> Renewal.always();
      };
    }

    private <T> T either(Callable<T> blocking, Supplier<CompletableFuture<T>> async)
        throws Exception {
      if (!isBlocking) {
        CompletableFuture<T> future = async.get();
        canceller.complete(() -> future.cancel(true));
        return future.get();
      }
      // A thread of its own, because an interrupt can come after the call has returned.
      var task = new Fixture.Task<>(blocking);
      canceller.complete(task.thread::interrupt);
      return task.get();
    }

    private Object done(Action blocking, Supplier<CompletableFuture<Void>> async) throws Exception {
      return done(isBlocking ? blocking : () -> async.get().get());
    }

    private Object done(Action action) throws Exception {
      action.run();
      return "done";
    }

    private Object granted(Optional<Guard> granted) {
      if (granted.isEmpty()) {
        return "declined";
      }
      Guard guard = granted.get();
      guards.put(lock, guard);
      return Map.of(
          "granted",
          Map.of(
              "tokens",
              Stream.of(name.split(","))
                  .map(it -> guard.fencingTokens().getOrDefault(it, 0L))
                  .toList(),
              "ttl",
              guard.ttl().toMillis()));
    }

    private void reply(Object result) {
      if (!hasReplied.getAndSet(true)) {
        System.out.println(Json.encode(List.of(id, result)));
      }
    }

    private String text(String field) {
      return step.get(field).text();
    }

    private Duration span(String field) {
      return step.get(field).duration();
    }
  }

  private static Object snapshot(List<LockStatus> statuses) {
    var holders = new ArrayList<Object>();
    for (Holder it : statuses.stream().flatMap(status -> status.holders().stream()).toList()) {
      var holder =
          new HashMap<String, Object>(Map.of("owner", it.owner(), "mode", word(it.mode())));
      holder.put("kept", it.kind() == Holder.Kind.KEPT);
      it.fencingToken().ifPresent(token -> holder.put("token", token));
      it.remaining().ifPresent(remaining -> holder.put("remaining", remaining.toMillis()));
      holders.add(holder);
    }
    return Map.of("status", Map.of("holders", holders));
  }

  private static Object leader(Optional<Leader> leader) {
    return Collections.singletonMap(
        "leader", leader.map(it -> List.of(it.term(), it.value())).orElse(null));
  }

  private static String word(Enum<?> constant) {
    return constant.name().toLowerCase(Locale.ROOT);
  }
}
