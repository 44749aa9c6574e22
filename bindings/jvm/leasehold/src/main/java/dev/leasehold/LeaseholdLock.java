package dev.leasehold;

import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * A lock's names and options. It is immutable, and holds nothing until it is acquired. It is not
 * reentrant; {@link #asJavaLock} is.
 *
 * <p>Each {@code with…} method returns a copy, or throws {@link InvalidArgumentException}.
 */
public final class LeaseholdLock {
  final Request request;
  private final boolean interruptOnLoss;

  LeaseholdLock(Request request, boolean interruptOnLoss) {
    this.request = request;
    this.interruptOnLoss = interruptOnLoss;
  }

  /** {@return the lock's name, or all its names} */
  public List<String> names() {
    return request.names();
  }

  /**
   * Sets how long to wait for the lock or for an unavailable store. {@code
   * ChronoUnit.FOREVER.getDuration()} waits without a limit, as permits do by default. Other locks
   * give up after about 30 seconds, or after their TTL if that is longer.
   */
  public LeaseholdLock withWait(Duration wait) {
    return with("wait", wait);
  }

  /** Sets how long the lock outlives a holder that crashed. The default is usually 30 s. */
  public LeaseholdLock withTtl(Duration ttl) {
    return with("ttl", ttl);
  }

  /** Sets the label that {@link Leasehold#inspect} and {@code leasehold status} show. */
  public LeaseholdLock withLabel(String label) {
    return with("label", label);
  }

  /** Acquires so many permits of a semaphore instead of one. */
  public LeaseholdLock withWeight(int permits) {
    return with("weight", permits);
  }

  /**
   * Keeps the name taken for this long after the grant, even if the lock is released earlier. On a
   * semaphore, that is a rate limit.
   */
  public LeaseholdLock withAtLeast(Duration minimumHold) {
    return with("atLeast", minimumHold);
  }

  /** Loses the lock after this long. */
  public LeaseholdLock withAtMost(Duration maximumHold) {
    return with("atMost", maximumHold);
  }

  /** Renews only while {@link Guard#progress} is called this often. */
  public LeaseholdLock withProgressWithin(Duration interval) {
    return with("progressWithin", interval);
  }

  /** With {@code false}, the lock expires after its TTL unless it is extended. */
  public LeaseholdLock withRenew(boolean renew) {
    return with("renew", renew);
  }

  /**
   * Makes {@link #run} and {@link #call} interrupt their work when the lock is lost. That is the
   * default only for a candidate, because an interrupt closes the NIO channels that the thread
   * uses. The work of {@link #callAsync} needs {@link Guard#onLost}, because cancelling a future
   * does not stop it.
   */
  public LeaseholdLock withInterruptOnLoss(boolean interrupt) {
    return new LeaseholdLock(request, interrupt);
  }

  /**
   * Waits for the lock.
   *
   * @throws LockBusyException if the lock is still held when the wait times out
   * @throws StoreUnavailableException if the store is still unavailable then
   * @throws InterruptedException after leaving the queue; nothing is held
   */
  public Guard acquire() throws InterruptedException {
    return request.acquire().await();
  }

  /**
   * See {@link #acquire}. Prefer {@link #callAsync}: if a dependent stage of this future is
   * cancelled or times out, the guard still arrives and nobody closes it.
   */
  public CompletableFuture<Guard> acquireAsync() {
    return request.acquire().future(request.connection().executor);
  }

  /**
   * Acquires the lock if it is free. It waits only for the store's reply.
   *
   * @return the guard, or nothing if the lock is busy
   * @throws StoreUnavailableException if the store is unavailable
   */
  public Optional<Guard> tryAcquire() throws InterruptedException {
    return request.tryAcquire().await();
  }

  /** See {@link #tryAcquire}. */
  public CompletableFuture<Optional<Guard>> tryAcquireAsync() {
    return request.tryAcquire().future(request.connection().executor);
  }

  /**
   * As {@link #tryAcquire}, but a holder that has crashed does not count. On SQL databases, buckets
   * and Kubernetes, confirming its expiry takes about one TTL or minimum hold. That time counts
   * toward the new minimum hold, but never reduces it below 5 s. It never waits for a live holder,
   * and gives up on a crashed one whose lease is much longer than this lock's.
   *
   * @throws InvalidArgumentException for a multi-lock
   */
  public Optional<Guard> tryAcquireConfirmingExpiry() throws InterruptedException {
    return tryAcquireConfirmingExpiry(Duration.ZERO);
  }

  /**
   * As {@link #tryAcquireConfirmingExpiry()}, but unless the lock is released, its name stays taken
   * for {@code crashHold} after the grant. Until then, neither a crash nor an outage admits another
   * holder. It counts as at most 24 hours, and Redlock and ZooKeeper ignore it.
   */
  public Optional<Guard> tryAcquireConfirmingExpiry(Duration crashHold)
      throws InterruptedException {
    String options = Options.NONE.with("crashHold", crashHold).json();
    return request.attempt("tryAcquireConfirmingExpiry", options).await();
  }

  /**
   * Acquires the lock, runs {@code work} on this thread, and releases.
   *
   * @throws LockLostException if the lock was lost meanwhile; its cause is the work's exception, if
   *     there was one
   */
  public <E extends Exception> void run(Work<E> work) throws E, InterruptedException {
    Objects.requireNonNull(work, "work");
    Scope.run(acquire(), interruptOnLoss, work);
  }

  /** As {@link #run}, but returns the work's result. */
  public <T extends @Nullable Object, E extends Exception> T call(Computation<T, E> work)
      throws E, InterruptedException {
    Objects.requireNonNull(work, "work");
    return Scope.call(acquire(), interruptOnLoss, work);
  }

  /**
   * Acquires the lock, starts {@code work} on the client's executor, and releases when the work's
   * stage completes. Cancelling the future ends the wait. Once the work has started, the lock stays
   * held until the work is over.
   */
  public <T extends @Nullable Object> CompletableFuture<T> callAsync(
      Function<? super Guard, ? extends CompletionStage<T>> work) {
    Objects.requireNonNull(work, "work");
    return request
        .acquire()
        .<T>compose(request.connection().executor, guard -> Scope.callAsync(guard, work));
  }

  /**
   * {@return a reentrant view of this lock, which a thread owns}
   *
   * @throws InvalidArgumentException for a lock from {@link Leasehold#lockAny}
   */
  public JavaLock asJavaLock() {
    return new JavaLock(this);
  }

  @Override
  public String toString() {
    return "LeaseholdLock" + names();
  }

  private LeaseholdLock with(String option, Object value) {
    return new LeaseholdLock(request.with(option, value), interruptOnLoss);
  }
}
