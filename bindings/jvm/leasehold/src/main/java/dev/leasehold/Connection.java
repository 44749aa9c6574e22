package dev.leasehold;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** A native client, which a {@link Leasehold} shares with its locks and guards. */
final class Connection {
  final Leasehold client;
  final Options options;
  final Executor executor;
  final Holds holds = new Holds();
  final String store;

  private final Handle handle;
  private final CompletableFuture<?> lastEvent;

  Connection(
      Leasehold client,
      @Nullable String url,
      Options options,
      Executor executor,
      List<Consumer<LockEvent>> listeners,
      @Nullable Callable<String> password) {
    this.client = client;
    this.options = options;
    this.executor = executor;
    NativeLibrary.load();
    handle = connect(url, listeners.isEmpty() ? options : options.with("onEvent", true));
    store = handle.call("store").text();
    if (password != null) {
      Passwords.serve(handle.call("passwords").number(), password);
    }
    Consumer<Json> notify =
        batch ->
            batch.list(LockEvent::of).forEach(event -> listeners.forEach(it -> it.accept(event)));
    lastEvent =
        listeners.isEmpty()
            ? CompletableFuture.completedFuture(true)
            : Feed.forward(handle.call("events").number(), executor, notify);
  }

  private static Handle connect(@Nullable String url, Options options) {
    Logs.clientOpened();
    try {
      Json client =
          url == null
              ? Native.call(Native.LIBRARY, "connect", options.json())
              : Native.call(Native.LIBRARY, "connect", options.json(), url);
      return new Handle(client.number(), number -> Logs.clientClosed());
    } catch (RuntimeException failure) {
      Logs.clientClosed();
      throw failure;
    }
  }

  /** Performs an operation on this client, or on the store that a test has substituted. */
  Json perform(String... request) {
    return TestStore.substitute(this).handle.call(request);
  }

  <T> Call<T> call(Function<Json, T> read, String... request) {
    return new Call<>(() -> perform(request), read);
  }

  /** The same for an operation that returns a report. */
  <T> Call<T> report(Function<Json, T> read, String... request) {
    return call(result -> read.apply(result.report()), request);
  }

  Call<@Nullable Void> command(String... request) {
    return Call.withoutResult(() -> perform(request));
  }

  /** Does nothing if it is closed already, or while a test substitutes its store. */
  CompletableFuture<@Nullable Void> close() {
    return TestStore.substitute(this) == this
        ? disconnect()
        : CompletableFuture.<@Nullable Void>completedFuture(null);
  }

  CompletableFuture<@Nullable Void> disconnect() {
    var result = new CompletableFuture<@Nullable Void>();
    var _ =
        Call.withoutResult(() -> handle.call("close"))
            .future(Threads.POOL)
            .whenComplete((_, failure) -> finish(result, failure, () -> result.complete(null)));
    return result;
  }

  /** Produces the names that are still held. Cancelling it stops the wait. */
  CompletableFuture<List<String>> drain(Duration timeout) {
    String options = Options.NONE.with("timeout", timeout).json();
    if (TestStore.substitute(this) != this) {
      return CompletableFuture.completedFuture(List.of());
    }
    var result = new CompletableFuture<List<String>>();
    CompletableFuture<List<String>> drained =
        report(names -> names.list(Json::text), "drain", options).future(Threads.POOL);
    var _ =
        drained.whenComplete((held, failure) -> {
          // It also closes if the store does not confirm the last releases.
          boolean isClosed =
              failure == null
                  ? held.isEmpty()
                  : failure instanceof StoreUnavailableException
                      || failure instanceof ClientClosedException;
          if (isClosed) {
            finish(result, failure, () -> result.complete(List.of()));
          } else {
            Futures.settle(result, held, failure);
          }
        });
    return Futures.cancelling(drained, result);
  }

  /** Forgets the closed client, and gives its listeners a second for the last events. */
  private void finish(CompletableFuture<?> result, @Nullable Throwable failure, Runnable succeed) {
    handle.close();
    // Not `orTimeout`, whose thread never ends and would keep this class's loader alive.
    Threads.POOL.execute(() -> {
      try {
        lastEvent.get(1, SECONDS);
      } catch (ExecutionException | InterruptedException | TimeoutException late) {
        // The client is closed all the same.
      }
      if (failure == null || failure instanceof ClientClosedException) {
        succeed.run();
      } else {
        result.completeExceptionally(failure);
      }
    });
  }
}
