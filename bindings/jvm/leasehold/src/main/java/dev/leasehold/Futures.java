package dev.leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** What {@link CompletableFuture} lacks. */
final class Futures {
  private Futures() {}

  /** As {@code thenCompose}, but ending the result in any way also cancels {@code first}. */
  static <T, R extends @Nullable Object> CompletableFuture<R> then(
      CompletableFuture<T> first, Function<T, CompletionStage<R>> next) {
    var result = new CompletableFuture<R>();
    // A separate stage, because one that is cancelled would skip `next` and abandon its guard.
    var unused = first.thenCompose(next).whenComplete((value, it) -> settle(result, value, it));
    var unusedToo = result.whenComplete((value, failure) -> first.cancel(false));
    return result;
  }

  static <T extends @Nullable Object> void settle(
      CompletableFuture<T> future, T value, @Nullable Throwable failure) {
    if (failure == null) {
      future.complete(value);
    } else {
      future.completeExceptionally(unwrap(failure));
    }
  }

  /** Waits, ignoring interruption, and throws a {@link LeaseholdException} as it is. */
  static void join(CompletableFuture<?> future) {
    try {
      future.join();
    } catch (CompletionException wrapper) {
      throw wrapper.getCause() instanceof LeaseholdException failure ? failure : wrapper;
    }
  }

  static Throwable unwrap(Throwable failure) {
    Throwable cause = failure.getCause();
    return failure instanceof CompletionException && cause != null ? cause : failure;
  }
}
