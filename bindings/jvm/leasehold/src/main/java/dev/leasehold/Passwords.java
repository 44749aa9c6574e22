package dev.leasehold;

import dev.leasehold.internal.LoginSource;
import java.util.concurrent.Callable;
import java.util.concurrent.Semaphore;

/** Answers the native library's requests for a password with the application's callback. */
final class Passwords {
  private static final int MAX_CALLS = 4;

  private final long feed;
  private final Callable<String> callback;
  private final Semaphore slots = new Semaphore(MAX_CALLS);

  private Passwords(long feed, Callable<String> callback) {
    this.feed = feed;
    this.callback = callback;
  }

  /** Uses the library's own threads: a full executor must not keep a holder from reconnecting. */
  static void serve(long feed, Callable<String> callback) {
    var passwords = new Passwords(feed, callback);
    var _ = Feed.forward(feed, Threads.POOL, request -> Threads.POOL.execute(passwords::answer));
  }

  /** Each call has its own thread, so that one that hangs does not block the next. */
  private void answer() {
    if (!slots.tryAcquire()) {
      refuse(MAX_CALLS + " earlier calls have not returned");
      return;
    }
    try {
      String user = callback instanceof LoginSource it ? it.user().call() : "";
      String password = callback.call();
      if (password == null) {
        refuse("it returned null");
      } else {
        Native.call(feed, "answer", user, password);
      }
    } catch (Throwable failure) {
      // Not its causes: those of an HTTP client can include the request's credentials.
      refuse(failure.toString().replaceAll("\\p{Cs}", "?"));
    } finally {
      slots.release();
    }
  }

  private void refuse(String reason) {
    try {
      Native.call(feed, "refuse", reason);
    } catch (ClientClosedException closed) {
      // Nobody waits for the answer any more.
    }
  }
}
