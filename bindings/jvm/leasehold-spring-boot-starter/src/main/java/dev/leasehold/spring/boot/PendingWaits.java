package dev.leasehold.spring.boot;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import dev.leasehold.StoreUnavailableException;
import java.time.Duration;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;

/** The acquisitions in progress, which must not keep a context from closing. */
final class PendingWaits {
  /** An acquisition that begins during the shutdown has time for the store's reply. */
  private static final Duration SHORTEST_NEW_WAIT = Duration.ofSeconds(5);

  private final Duration timeout;

  /** Whether each is a candidate's. It is empty once the shutdown has begun. */
  private final IdentityHashMap<CompletableFuture<?>, Boolean> waits = new IdentityHashMap<>();

  private final ScheduledThreadPoolExecutor timer =
      new ScheduledThreadPoolExecutor(
          1,
          Thread.ofPlatform().name("leasehold-shutdown").daemon().factory(),
          new ThreadPoolExecutor.DiscardPolicy());

  private boolean isLimited;

  PendingWaits(Duration timeout) {
    this.timeout = timeout;
  }

  void add(CompletableFuture<?> wait, boolean isCandidate) {
    synchronized (this) {
      if (!isLimited) {
        waits.put(wait, isCandidate);
        var _ = wait.whenComplete((_, _) -> remove(wait));
        return;
      }
    }
    end(wait, isCandidate, timeout.compareTo(SHORTEST_NEW_WAIT) < 0 ? SHORTEST_NEW_WAIT : timeout);
  }

  /** From now on, a candidate's wait ends at once, and any other after the timeout. */
  void limit() {
    Map<CompletableFuture<?>, Boolean> begun;
    synchronized (this) {
      isLimited = true;
      begun = Map.copyOf(waits);
      waits.clear();
    }
    begun.forEach((wait, isCandidate) -> end(wait, isCandidate, timeout));
  }

  /** Call it once the clients drain, which ends every wait. */
  void close() {
    timer.shutdownNow();
  }

  private synchronized void remove(CompletableFuture<?> wait) {
    waits.remove(wait);
  }

  private void end(CompletableFuture<?> wait, boolean isCandidate, Duration delay) {
    if (isCandidate) {
      fail(wait, "this application is shutting down, and is no longer a candidate");
    } else {
      String message =
          "this application is shutting down, and leasehold.shutdown-timeout has passed";
      var _ = timer.schedule(() -> fail(wait, message), MILLISECONDS.convert(delay), MILLISECONDS);
    }
  }

  private static void fail(CompletableFuture<?> wait, String message) {
    wait.completeExceptionally(new StoreUnavailableException(message, null));
  }
}
