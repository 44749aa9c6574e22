package dev.leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** Passes the items of a native stream to a consumer, one at a time and in order. */
final class Feed {
  private final long handle;
  private final Executor executor;
  private final Consumer<Json> consumer;
  private final CompletableFuture<@Nullable Void> ended = new CompletableFuture<>();
  private volatile @Nullable CompletableFuture<?> reading;

  private Feed(long handle, Executor executor, Consumer<Json> consumer) {
    this.handle = handle;
    this.executor = executor;
    this.consumer = consumer;
  }

  /** The future completes after the last item or a failure. Cancelling it ends the stream. */
  static CompletableFuture<@Nullable Void> forward(
      long handle, Executor executor, Consumer<Json> consumer) {
    var feed = new Feed(handle, executor, consumer);
    var _ = feed.ended.whenComplete((_, _) -> feed.stop());
    feed.read();
    return feed.ended;
  }

  private void read() {
    var call = new Call<Json>(() -> Native.call(handle, "read"), item -> item);
    CompletableFuture<Json> next = call.future(Threads.POOL);
    reading = next;
    if (ended.isDone()) {
      stop();
    }
    var _ = next.whenCompleteAsync(this::accept, executor);
  }

  private void accept(@Nullable Json item, @Nullable Throwable failure) {
    if (failure != null) {
      ended.completeExceptionally(failure);
    } else if (item == null || item.value() == null) {
      ended.complete(null);
    } else if (!ended.isDone()) {
      try {
        consumer.accept(item.report());
      } finally {
        read();
      }
    }
  }

  private void stop() {
    Native.remove(handle);
    CompletableFuture<?> next = reading;
    if (next != null) {
      next.cancel(false);
    }
  }
}
