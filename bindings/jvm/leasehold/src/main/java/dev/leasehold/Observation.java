package dev.leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import org.jspecify.annotations.Nullable;

/** A subscription to the leaders of an election, from {@link Election#observe}. */
public final class Observation implements AutoCloseable {
  private final CompletableFuture<@Nullable Void> feed;

  Observation(String name, CompletableFuture<@Nullable Void> feed) {
    this.feed = feed;
    var _ =
        feed.whenComplete((_, failure) -> {
          if (failure != null && !(failure instanceof ClientClosedException)) {
            Logs.LOG.error("election \"{}\" is no longer observed", name, failure);
          }
        });
  }

  /**
   * Returns a stage that completes when this observation is closed. It fails if the client is
   * closed or the first request fails. Later outages of the store are retried.
   */
  public CompletionStage<@Nullable Void> ended() {
    return feed.minimalCompletionStage();
  }

  /** Stops observing. A call of the listener that is under way still finishes. */
  @Override
  public void close() {
    feed.complete(null);
  }
}
