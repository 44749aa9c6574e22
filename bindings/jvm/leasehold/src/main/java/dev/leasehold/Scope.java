package dev.leasehold;

import dev.leasehold.internal.CriticalSection;
import dev.leasehold.internal.LazyTypes;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Runs work under a guard, and then releases it with the work's outcome. */
final class Scope {
  private final Thread worker = Thread.currentThread();
  private final CriticalSection section;
  private boolean isOver;
  private boolean hasInterrupted;

  private Scope(Guard guard) {
    section = CriticalSection.enter(guard);
  }

  static <T extends @Nullable Object, E extends Exception> T call(
      Guard guard, boolean interruptOnLoss, Computation<T, E> work) throws E, InterruptedException {
    var scope = new Scope(guard);
    try {
      return scope.callAndRelease(guard, interruptOnLoss, work);
    } catch (Throwable failure) {
      scope.section.report(failure);
      throw failure;
    }
  }

  private <T extends @Nullable Object, E extends Exception> T callAndRelease(
      Guard guard, boolean interruptOnLoss, Computation<T, E> work) throws E, InterruptedException {
    T result;
    try {
      if (interruptOnLoss) {
        // Not on the application's executor, which the work itself may have filled.
        guard.onLost(Threads.POOL, lost -> interrupt());
      }
      result = requireFinished(work.call(guard));
    } catch (Throwable failure) {
      boolean isStopped = !end() && failure instanceof InterruptedException;
      try {
        guard.release(isStopped ? Guard.Ending.INTERRUPTED : Guard.Ending.FAILED);
      } catch (LeaseholdException problem) {
        if (!isStopped && supersedes(problem, failure)) {
          throw problem;
        }
        failure.addSuppressed(problem);
      }
      throw failure;
    }
    end();
    guard.release(Guard.Ending.SUCCEEDED);
    return result;
  }

  static <E extends Exception> void run(Guard guard, boolean interruptOnLoss, Work<E> work)
      throws E, InterruptedException {
    Computation<Boolean, E> computation =
        it -> {
          work.run(it);
          return true;
        };
    call(guard, interruptOnLoss, computation);
  }

  /** Starts the work on this thread, and releases once its stage has completed. */
  static <T extends @Nullable Object> CompletableFuture<T> callAsync(
      Guard guard, Function<? super Guard, ? extends CompletionStage<T>> work) {
    var result = new CompletableFuture<T>();
    var _ =
        CompletableFuture.completedFuture(guard)
            .thenCompose(work)
            .thenApply(Scope::requireFinished)
            .whenComplete((value, failure) -> release(guard, result, value, failure));
    return result;
  }

  private static <T extends @Nullable Object> void release(
      Guard guard, CompletableFuture<T> result, T value, @Nullable Throwable wrapped) {
    Throwable failure = wrapped == null ? null : Futures.unwrap(wrapped);
    var _ =
        guard
            .releaseAsync(failure == null ? Guard.Ending.SUCCEEDED : Guard.Ending.FAILED)
            .whenComplete((_, problem) -> Futures.settle(result, value, outcome(problem, failure)));
  }

  private static @Nullable Throwable outcome(
      @Nullable Throwable problem, @Nullable Throwable failure) {
    if (problem == null) {
      return failure;
    } else if (failure == null || supersedes(problem, failure)) {
      return problem;
    }
    failure.addSuppressed(problem);
    return failure;
  }

  /** A loss says more than the work's own failure, which it may have caused and now carries. */
  private static boolean supersedes(Throwable problem, Throwable failure) {
    boolean supersedes =
        problem instanceof LockLostException
            && failure instanceof Exception
            && !(failure instanceof LockLostException);
    if (supersedes) {
      problem.initCause(failure);
    }
    return supersedes;
  }

  private static <T extends @Nullable Object> T requireFinished(T result) {
    LazyTypes.requireFinished(
        result, "use callAsync with one future of all the work, as in guard -> mono.toFuture()");
    return result;
  }

  private synchronized void interrupt() {
    if (!isOver) {
      hasInterrupted = true;
      worker.interrupt();
    }
  }

  /** Returns whether a loss has interrupted the worker, and clears that interrupt. */
  private synchronized boolean end() {
    isOver = true;
    section.leave();
    if (hasInterrupted) {
      var _ = Thread.interrupted();
    }
    return hasInterrupted;
  }
}
