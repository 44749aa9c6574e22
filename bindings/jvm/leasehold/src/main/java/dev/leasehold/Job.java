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
 * Runs work once per period or occurrence across all hosts. It schedules nothing: every host calls
 * it from its own scheduler.
 *
 * <p>It is immutable. Each {@code with…} method returns a copy, or throws {@link
 * InvalidArgumentException}.
 */
public final class Job {
  private final Request request;
  private final Options timing;
  private final boolean interruptOnLoss;

  private Job(Request request, Options timing, boolean interruptOnLoss) {
    this.request = request;
    this.timing = timing;
    this.interruptOnLoss = interruptOnLoss;
  }

  static Job of(Connection connection, String name, Options timing, Options options) {
    return new Job(request(connection, name, timing, options), timing, false);
  }

  /** Leaves a record of each run, for {@link Leasehold#jobs} and {@code leasehold jobs}. */
  public Job withRecord(boolean record) {
    return with("record", record);
  }

  /** Lets a later call for the same period or occurrence run the job if this run fails. */
  public Job withRetryFailed(boolean retry) {
    return with("retryFailed", retry);
  }

  /** Sets how late a run may be before the record counts as overdue. */
  public Job withOverdueAfter(Duration allowance) {
    return with("overdueAfter", allowance);
  }

  /**
   * Suits interval timers that start at different times. All hosts must set it, and only a job from
   * {@link Leasehold#oncePer} has it.
   */
  public Job withUnaligned(boolean unaligned) {
    return with("unaligned", unaligned);
  }

  /**
   * Sets how long after an occurrence a late call still runs it. The default is one hour, or half
   * the time to the next occurrence if that is less. Only a job from {@link Leasehold#cron} has it.
   */
  public Job withDeadline(Duration deadline) {
    return with("deadline", deadline);
  }

  /**
   * Lets a call wait for an unavailable store or an earlier run, at most until the deadline. By
   * default it does not wait, whatever the client's wait is. Only a job from {@link Leasehold#cron}
   * has it.
   */
  public Job withWait(Duration limit) {
    return with("wait", limit);
  }

  /**
   * Skips a call instead of throwing {@link LockBusyException} if an earlier run still holds the
   * lock. The record does not count that as a miss. Only a job from {@link Leasehold#cron} has it.
   */
  public Job withSkipIfBusy(boolean skip) {
    return with("skipIfBusy", skip);
  }

  /** See {@link LeaseholdLock#withTtl}. */
  public Job withTtl(Duration ttl) {
    return with("ttl", ttl);
  }

  /** See {@link LeaseholdLock#withLabel}. */
  public Job withLabel(String label) {
    return with("label", label);
  }

  /** See {@link LeaseholdLock#withAtMost}. */
  public Job withAtMost(Duration maximumHold) {
    return with("atMost", maximumHold);
  }

  /** See {@link LeaseholdLock#withProgressWithin}. */
  public Job withProgressWithin(Duration interval) {
    return with("progressWithin", interval);
  }

  /** See {@link LeaseholdLock#withInterruptOnLoss}. */
  public Job withInterruptOnLoss(boolean interrupt) {
    return new Job(request, timing, interrupt);
  }

  /**
   * Runs {@code work} on this thread, unless the job is not due, has run, or is running elsewhere.
   * The run counts as failed if the work throws, and as terminated if it is interrupted.
   *
   * @return whether it ran
   * @throws LockBusyException if an earlier run still holds the lock
   * @throws LockLostException if the lock was lost during the run
   */
  public <E extends Exception> boolean run(Work<E> work) throws E, InterruptedException {
    Objects.requireNonNull(work, "work");
    Optional<Guard> guard = request.tryAcquire().await();
    if (guard.isPresent()) {
      Scope.run(guard.get(), interruptOnLoss, work);
    }
    return guard.isPresent();
  }

  /** As {@link #run}, but returns the work's result, or nothing if it did not run or gave null. */
  public <T, E extends Exception> Optional<T> call(Computation<? extends @Nullable T, E> work)
      throws E, InterruptedException {
    Objects.requireNonNull(work, "work");
    Optional<Guard> guard = request.tryAcquire().await();
    return guard.isEmpty()
        ? Optional.empty()
        : Optional.ofNullable(Scope.call(guard.get(), interruptOnLoss, work));
  }

  /** See {@link #call} and {@link LeaseholdLock#callAsync}. */
  public <T> CompletableFuture<Optional<T>> callAsync(
      Function<? super Guard, ? extends CompletionStage<? extends @Nullable T>> work) {
    Objects.requireNonNull(work, "work");
    Function<Guard, CompletionStage<Optional<T>>> run =
        guard -> work.apply(guard).thenApply(result -> Optional.<T>ofNullable(result));
    Call<Optional<Guard>> attempt = request.tryAcquire();
    return attempt.compose(
        request.connection().executor,
        guard ->
            guard.isEmpty()
                ? CompletableFuture.completedFuture(Optional.<T>empty())
                : Scope.callAsync(guard.get(), run));
  }

  /**
   * Runs {@code work} by hand, even if the job is not due.
   *
   * @throws LockBusyException if another run holds the lock
   */
  public <E extends Exception> void runNow(Work<E> work) throws E, InterruptedException {
    manual().run(work);
  }

  /** As {@link #runNow}, but returns the work's result. */
  public <T extends @Nullable Object, E extends Exception> T callNow(Computation<T, E> work)
      throws E, InterruptedException {
    return manual().call(work);
  }

  /** See {@link #callNow} and {@link LeaseholdLock#callAsync}. */
  public <T extends @Nullable Object> CompletableFuture<T> callNowAsync(
      Function<? super Guard, ? extends CompletionStage<T>> work) {
    return manual().callAsync(work);
  }

  @Override
  public String toString() {
    return "Job" + request.names();
  }

  private LeaseholdLock manual() {
    String name = request.names().getFirst();
    Request now = request(request.connection(), name, timing.with("now", true), request.options());
    return new LeaseholdLock(now, interruptOnLoss);
  }

  private Job with(String option, Object value) {
    return new Job(request.with(option, value), timing, interruptOnLoss);
  }

  private static Request request(
      Connection connection, String name, Options timing, Options options) {
    return Request.of(connection, options, List.of("job", name, timing.json()));
  }
}
