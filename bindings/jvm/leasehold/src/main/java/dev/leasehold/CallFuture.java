package dev.leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * The future of a call. Either it delivers the call's result, or someone else completes it and the
 * call is cancelled, but never both. Releasing a guard after a lost race would not do: its delivery
 * has already used up a job's period or a minimum hold.
 */
final class CallFuture<T extends @Nullable Object> extends CompletableFuture<T> {
  private final AtomicBoolean isDecided = new AtomicBoolean();
  private final Runnable cancelCall;
  private volatile boolean isDelivering;

  CallFuture(Runnable cancelCall) {
    this.cancelCall = cancelCall;
  }

  /** Completes with the result of {@code take}, which must not block, unless it is too late. */
  void deliver(Supplier<T> take) {
    isDelivering = true;
    if (!isDecided.compareAndSet(false, true)) {
      isDelivering = false;
      return;
    }
    try {
      super.complete(take.get());
    } catch (RuntimeException | Error failure) {
      super.completeExceptionally(failure);
    }
  }

  /** Starts {@code work} unless it is too late. Ending this future does not stop it after that. */
  void follow(Supplier<CompletionStage<T>> work) {
    if (isDecided.compareAndSet(false, true)) {
      var _ =
          completedFuture(work)
              .thenCompose(Supplier::get)
              .whenComplete((value, failure) -> Futures.settle(this, value, failure));
    }
  }

  /** Cancels the call, or waits the moment that a delivery in progress needs. */
  private void preempt() {
    if (isDecided.compareAndSet(false, true)) {
      cancelCall.run();
      return;
    }
    while (isDelivering && !isDone()) {
      LockSupport.parkNanos(10_000);
    }
  }

  @Override
  public boolean cancel(boolean mayInterruptIfRunning) {
    preempt();
    return super.cancel(mayInterruptIfRunning);
  }

  @Override
  public boolean complete(T value) {
    preempt();
    return super.complete(value);
  }

  @Override
  public boolean completeExceptionally(Throwable failure) {
    preempt();
    return super.completeExceptionally(failure);
  }

  @Override
  public CompletableFuture<T> completeAsync(Supplier<? extends T> supplier, Executor executor) {
    preempt();
    return super.completeAsync(supplier, executor);
  }

  @Override
  public void obtrudeValue(T value) {
    preempt();
    super.obtrudeValue(value);
  }

  @Override
  public void obtrudeException(Throwable failure) {
    preempt();
    super.obtrudeException(failure);
  }
}
