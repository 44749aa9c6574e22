package dev.leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * An operation of the native library that takes time, and the ways to wait for it. Its result stays
 * native until the receiving thread takes it, so a caller that gives up leaves nothing held.
 *
 * @param start starts the operation, and returns the handle of its call
 * @param read converts its result
 */
record Call<T extends @Nullable Object>(Supplier<Json> start, Function<Json, T> read) {
  static Call<@Nullable Void> withoutResult(Supplier<Json> start) {
    return new Call<@Nullable Void>(start, nothing -> null);
  }

  T await() throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
    var finished = new Semaphore(0);
    long call = start(finished::release);
    try {
      finished.acquire();
    } catch (InterruptedException interrupted) {
      cancel(call);
      throw interrupted;
    }
    return take(call);
  }

  /** Keeps the interrupt flag. */
  T awaitUninterruptibly() {
    var finished = new Semaphore(0);
    long call = start(finished::release);
    finished.acquireUninterruptibly();
    return take(call);
  }

  /** A future that completes on {@code executor}. */
  CompletableFuture<T> future(Executor executor) {
    return this.<T>submit(executor, CallFuture::deliver);
  }

  /**
   * The future of the stage that {@code next} starts. One task takes the result and runs {@code
   * next}, so a grant uses up no period or minimum hold while it waits for a busy executor.
   */
  <R extends @Nullable Object> CompletableFuture<R> compose(
      Executor executor, Function<T, CompletionStage<R>> next) {
    return this.<R>submit(executor, (future, take) -> future.follow(() -> next.apply(take.get())));
  }

  private <R extends @Nullable Object> CompletableFuture<R> submit(
      Executor executor, BiConsumer<CallFuture<R>, Supplier<T>> finish) {
    try {
      long call = start.get().number();
      var future = new CallFuture<R>(() -> cancel(call));
      Dispatcher.register(
          call, () -> executor.execute(() -> finish.accept(future, () -> take(call))));
      return future;
    } catch (LeaseholdException failure) {
      return CompletableFuture.failedFuture(failure);
    }
  }

  private long start(Runnable onFinished) {
    long call = start.get().number();
    Dispatcher.register(call, onFinished);
    return call;
  }

  private T take(long call) {
    Dispatcher.unregister(call);
    return read.apply(Native.call(call, "take"));
  }

  private static void cancel(long call) {
    Native.remove(call);
    Dispatcher.unregister(call);
  }
}
