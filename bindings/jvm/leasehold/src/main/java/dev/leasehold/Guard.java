package dev.leasehold;

import dev.leasehold.internal.GuardObserver;
import dev.leasehold.internal.SkippedChecks;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * A held lock. A native thread renews it until it is closed or lost, so neither a garbage
 * collection nor a busy application delays a renewal.
 *
 * <p>A guard belongs to no thread: any thread or coroutine may use and close it. If it is
 * garbage-collected while it is open, a warning is logged and the lock stays held, because the work
 * may still be running.
 */
public final class Guard implements AutoCloseable {
  /** How the work ended, for a job's record. */
  enum Ending {
    SUCCEEDED,
    FAILED,
    INTERRUPTED
  }

  private final Connection connection;
  private final Handle handle;
  private final Map<String, Long> tokens;
  private final Json grant;
  private final Mode mode;

  /** Whether it was closed or handed over. It changes under this guard's monitor. */
  private final AtomicBoolean hasEnded;

  Guard(Connection connection, Json grant, Mode mode) {
    var tokens = new LinkedHashMap<String, Long>();
    grant.at(1).list(it -> it).forEach(it -> tokens.put(it.at(0).text(), it.at(1).number()));
    var hasEnded = new AtomicBoolean();
    boolean isRenewed = grant.at(3).isTrue();
    this.connection = connection;
    this.tokens = Collections.unmodifiableMap(tokens);
    this.grant = grant;
    this.mode = mode;
    this.hasEnded = hasEnded;
    handle =
        new Handle(
            grant.at(0).number(),
            number -> {
              if (isRenewed && !hasEnded.get()) {
                warnIfHeld(number, tokens);
              }
            });
    GuardObserver.ALL.forEach(it -> it.opened(connection.client, this));
    if (mode != Mode.PERMIT) {
      GuardObserver.ALL.forEach(it -> it.protectionBegan(this));
    }
  }

  /**
   * {@return the name that is held, which {@link Leasehold#lockAny} has chosen}
   *
   * @throws InvalidArgumentException for a multi-lock, which has {@link #fencingTokens}
   */
  public String name() {
    if (tokens.size() > 1) {
      throw new InvalidArgumentException("a multi-lock has several names", "use fencingTokens()");
    }
    return tokens.keySet().iterator().next();
  }

  /**
   * {@return a number greater than that of every earlier holder, for the resource to check}
   *
   * @throws InvalidArgumentException for a multi-lock, which has {@link #fencingTokens}
   */
  public long fencingToken() {
    if (tokens.size() > 1) {
      throw new InvalidArgumentException(
          "each name of a multi-lock has its own token", "use fencingTokens()");
    }
    return tokens.values().iterator().next();
  }

  /** {@return the fencing token of each name} */
  public Map<String, Long> fencingTokens() {
    return tokens;
  }

  /** {@return the TTL that the store granted} */
  public Duration ttl() {
    return grant.at(2).duration();
  }

  /** {@return the scheduled time of a cron job's run, which can serve as an idempotency key} */
  public Optional<Instant> occurrence() {
    return grant.at(4).optional(Json::instant);
  }

  /** {@return how long the lock is valid without another renewal, or zero unless it is held} */
  public Duration remaining() {
    try {
      return perform("remaining").duration();
    } catch (LockLostException ended) {
      return Duration.ZERO;
    }
  }

  /** {@return whether the lock is held, by the local clock} */
  public boolean isHeld() {
    return !remaining().isZero();
  }

  /**
   * Checks that the lock is held. It sends no request.
   *
   * @throws LockLostException if it is not
   */
  public void check() {
    perform("check");
  }

  /**
   * Tells the Spring starter that this lock does not protect what transactions write from now on.
   * They can then commit after its release or its loss, as to record a side effect or a failure.
   */
  public void skipCommitChecks() {
    SkippedChecks.add(this);
  }

  /**
   * Reports progress for {@link LeaseholdLock#withProgressWithin}, and checks the lock.
   *
   * @throws LockLostException unless the lock is held
   */
  public void progress() {
    perform("progress");
  }

  /**
   * Raises the minimum hold that the release of a plain exclusive lock leaves, which counts from
   * the grant. It is meant for schedulers. Redlock and ZooKeeper have no such holds.
   *
   * @throws LockLostException unless the lock is held
   */
  public void holdAtLeast(Duration hold) {
    perform("holdAtLeast", Options.NONE.with("hold", hold).json());
  }

  /**
   * Makes the lease last at least {@code ttl} from now.
   *
   * @throws LockLostException unless the lock is held
   */
  public void extend(Duration ttl) throws InterruptedException {
    extension(ttl).await();
  }

  /** See {@link #extend}. */
  public CompletableFuture<@Nullable Void> extendAsync(Duration ttl) {
    return extension(ttl).future(executor());
  }

  /**
   * As the leader of an election, publishes a new value.
   *
   * @throws LockLostException unless the lock is held
   */
  public void proclaim(String value) throws InterruptedException {
    Call.withoutResult(() -> perform("proclaim", value)).await();
  }

  /** See {@link #proclaim}. */
  public CompletableFuture<@Nullable Void> proclaimAsync(String value) {
    return Call.withoutResult(() -> perform("proclaim", value)).future(executor());
  }

  /**
   * Calls {@code listener} once, on the client's executor, when the lock is lost or its client is
   * closed, or if that has happened already. Closing the guard does not count as a loss.
   */
  public void onLost(Consumer<? super LockLostException> listener) {
    onLost(executor(), Objects.requireNonNull(listener, "listener"));
  }

  /**
   * Blocks while the lock is held.
   *
   * @return the loss, or nothing after the guard was closed or handed over
   */
  public Optional<LockLostException> awaitLoss() throws InterruptedException {
    try {
      watch().await();
      return Optional.empty();
    } catch (LockLostException lost) {
      return Optional.of(lost).filter(this::isLoss);
    }
  }

  /**
   * Stops renewing without releasing, and returns a lease for {@link Leasehold#adopt} in another
   * process. The lock then lasts one TTL. An interrupt releases the lock.
   *
   * @throws LockLostException unless the lock is held
   * @throws InvalidArgumentException for a multi-lock or a job
   */
  public Lease intoLease() throws InterruptedException {
    try {
      return handOver().await();
    } catch (InterruptedException interrupted) {
      // The interrupt may have come before the hand-over began.
      var _ = releaseAsync(Ending.INTERRUPTED);
      throw interrupted;
    }
  }

  /** See {@link #intoLease}. Cancelling the future releases the lock. */
  public CompletableFuture<Lease> intoLeaseAsync() {
    return handOver().future(executor());
  }

  /**
   * Releases the lock. Further calls do nothing. It ignores interruption and keeps the interrupt
   * flag. It waits for the store for up to the call timeout, 5 s by default. If the store has not
   * responded by then, the release is retried in the background.
   *
   * @throws LockLostException if the lock had been lost, so the work may have overlapped with
   *     another holder's
   */
  @Override
  public void close() {
    release(Ending.SUCCEEDED);
  }

  /** See {@link #close}. Cancelling the future does not stop the release. */
  public CompletableFuture<@Nullable Void> closeAsync() {
    endExclusion();
    return releaseAsync(Ending.SUCCEEDED);
  }

  @Override
  public String toString() {
    return "Guard" + tokens;
  }

  private Executor executor() {
    return connection.executor;
  }

  /** Not for a release that follows a future, on whichever thread completes that. */
  void endExclusion() {
    if (mode == Mode.EXCLUSIVE && !hasEnded.get()) {
      GuardObserver.ALL.forEach(it -> it.exclusionEnded(this));
    }
  }

  void release(Ending ending) {
    endExclusion();
    startRelease(ending).ifPresent(Call::awaitUninterruptibly);
  }

  CompletableFuture<@Nullable Void> releaseAsync(Ending ending) {
    return startRelease(ending)
        .map(it -> it.future(executor()))
        .orElseGet(() -> CompletableFuture.<@Nullable Void>completedFuture(null));
  }

  void onLost(Executor executor, Consumer<? super LockLostException> listener) {
    Consumer<LockLostException> guarded = Logs.guarded(listener);
    var _ =
        watch()
            .future(Threads.POOL)
            .whenComplete((_, failure) -> {
              if (failure instanceof LockLostException lost && isLoss(lost)) {
                executor.execute(() -> guarded.accept(lost));
              }
            });
  }

  private synchronized Optional<Call<@Nullable Void>> startRelease(Ending ending) {
    if (hasEnded.get()) {
      return Optional.empty();
    }
    Json call = end("release", ending.name());
    GuardObserver.ALL.forEach(it -> it.released(this));
    return Optional.of(Call.withoutResult(() -> call));
  }

  private Call<Lease> handOver() {
    return new Call<>(() -> end("handOver"), lease -> Lease.decode(lease.text()));
  }

  /** Starts the last operation. If that fails at once, the guard is as it was. */
  private synchronized Json end(String... request) {
    Json call = perform(request);
    hasEnded.set(true);
    handle.close();
    return call;
  }

  /** The reason {@code RELEASED} is a loss only if it was the client that released. */
  private synchronized boolean isLoss(LockLostException lost) {
    return !hasEnded.get() || lost.reason() != LockLostException.Reason.RELEASED;
  }

  private Call<@Nullable Void> watch() {
    return Call.withoutResult(() -> perform("watch"));
  }

  private Call<@Nullable Void> extension(Duration ttl) {
    return Call.withoutResult(() -> perform("extend", Options.NONE.with("ttl", ttl).json()));
  }

  Json perform(String... request) {
    try {
      return handle.call(request);
    } catch (ClientClosedException removed) {
      String name = tokens.keySet().iterator().next();
      throw new LockLostException(
          "lock \"" + name + "\": already released or handed over",
          null,
          name,
          LockLostException.Reason.RELEASED);
    }
  }

  private static void warnIfHeld(long handle, Map<String, Long> tokens) {
    if (!Native.call(handle, "remaining").duration().isZero()) {
      Logs.LOG.warn(
          "the guard of lock {} was garbage-collected without close(); the lock stays held until"
              + " the client is closed or the process exits",
          tokens.keySet());
    }
  }
}
