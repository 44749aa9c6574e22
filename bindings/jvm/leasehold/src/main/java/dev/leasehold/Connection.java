package dev.leasehold;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** A native client, which a {@link Leasehold} shares with its locks and guards. */
final class Connection {
  final Options options;
  final Executor executor;

  /** The holds of this client's {@link JavaLock}s. */
  final Map<JavaLock.Key, JavaLock.Hold> holds = new ConcurrentHashMap<>();

  private final Handle handle;
  private final CompletableFuture<?> lastEvent;

  Connection(
      @Nullable String url,
      Options options,
      Executor executor,
      List<Consumer<LockEvent>> listeners,
      @Nullable Callable<String> password) {
    this.options = options;
    this.executor = executor;
    NativeLibrary.load();
    handle = connect(url, listeners.isEmpty() ? options : options.with("onEvent", true));
    handle.call("warning").optional(Json::text).ifPresent(it -> Logs.LOG.warn("{}", it));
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

  /** Completes after the listeners have had a second for the last events. */
  CompletableFuture<@Nullable Void> disconnect() {
    var closed = new CompletableFuture<@Nullable Void>();
    var unused =
        Call.withoutResult(() -> handle.call("close"))
            .future(Threads.POOL)
            .whenComplete((nothing, failure) -> finish(closed, failure));
    return closed;
  }

  private void finish(CompletableFuture<@Nullable Void> closed, @Nullable Throwable failure) {
    handle.close();
    Runnable complete =
        failure == null || failure instanceof ClientClosedException
            ? () -> closed.complete(null)
            : () -> closed.completeExceptionally(failure);
    var unused =
        lastEvent
            .copy()
            .orTimeout(1, SECONDS)
            .whenCompleteAsync((last, timeout) -> complete.run(), Threads.POOL);
  }
}
