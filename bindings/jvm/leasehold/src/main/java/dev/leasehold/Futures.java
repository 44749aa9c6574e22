package dev.leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import org.jspecify.annotations.Nullable;

/** What {@link CompletableFuture} lacks. */
final class Futures {
  private Futures() {}

  /** Returns {@code result}, whose end in any way now cancels {@code source}. */
  static <T extends @Nullable Object> CompletableFuture<T> cancelling(
      CompletableFuture<?> source, CompletableFuture<T> result) {
    var _ = result.whenComplete((_, _) -> source.cancel(false));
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

  /** Waits, cancels {@code future} on an interrupt, and throws as {@link #join} does. */
  static <T> T await(CompletableFuture<T> future) throws InterruptedException {
    try {
      return future.get();
    } catch (ExecutionException wrapper) {
      throw wrapper.getCause() instanceof LeaseholdException failure
          ? failure
          : new CompletionException(wrapper.getCause());
    } finally {
      future.cancel(false);
    }
  }

  static Throwable unwrap(Throwable failure) {
    Throwable cause = failure.getCause();
    return failure instanceof CompletionException && cause != null ? cause : failure;
  }
}
