package dev.leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * An operation of the native library that takes time, and the ways to wait for it. Its result stays
 * native until the receiving thread takes it, so a caller that gives up leaves nothing held.
 *
 * @param start starts the operation, and returns the handle of its call
 * @param read converts its result
 * @param announce receives a future that completes with the call, and whose failure ends the call
 */
record Call<T extends @Nullable Object>(
    Supplier<Json> start, Function<Json, T> read, Consumer<CompletableFuture<?>> announce) {
  Call(Supplier<Json> start, Function<Json, T> read) {
    this(start, read, end -> {});
  }

  static Call<@Nullable Void> withoutResult(Supplier<Json> start) {
    return new Call<@Nullable Void>(start, _ -> null);
  }

  T await() throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
    var finished = new Semaphore(0);
    var call = new Started();
    call.register(finished::release);
    try {
      finished.acquire();
    } catch (InterruptedException interrupted) {
      call.cancel();
      throw interrupted;
    }
    return call.take();
  }

  /** Keeps the interrupt flag. */
  T awaitUninterruptibly() {
    var finished = new Semaphore(0);
    var call = new Started();
    call.register(finished::release);
    finished.acquireUninterruptibly();
    return call.take();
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
      var call = new Started();
      var future = new CallFuture<R>(call::cancel);
      call.register(() -> executor.execute(() -> finish.accept(future, call::take)));
      return future;
    } catch (LeaseholdException failure) {
      return CompletableFuture.failedFuture(failure);
    }
  }

  /** One execution of the call. */
  private final class Started {
    private final long handle = start.get().number();
    private final CompletableFuture<Boolean> end = new CompletableFuture<>();

    /** {@code onFinished} can run twice, if the call finishes while an observer ends it. */
    void register(Runnable onFinished) {
      Dispatcher.register(handle, onFinished);
      var _ =
          end.exceptionally(failure -> {
            cancel();
            onFinished.run();
            return false;
          });
      announce.accept(end);
    }

    T take() {
      end.complete(true);
      Futures.join(end);
      Dispatcher.unregister(handle);
      return read.apply(Native.call(handle, "take"));
    }

    void cancel() {
      end.complete(false);
      Native.remove(handle);
      Dispatcher.unregister(handle);
    }
  }
}
