package dev.leasehold;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;

/**
 * The only thread that waits in native code. All others wait in Java, where they can be interrupted
 * and do not occupy the carrier of a virtual thread. It runs while any call is pending.
 */
final class Dispatcher {
  private static final Map<Long, Runnable> CALLBACKS = new ConcurrentHashMap<>();
  private static final AtomicInteger PENDING = new AtomicInteger();
  private static final long RETRY_NANOS = 10_000_000;

  private Dispatcher() {}

  /** Runs {@code callback}, which must not block or run user code, once the call has finished. */
  static void register(long call, Runnable callback) {
    try {
      CALLBACKS.put(call, callback);
      if (PENDING.getAndIncrement() == 0) {
        Threads.daemon("leasehold-dispatcher", Dispatcher::run).start();
      }
      Native.call(call, "notify");
    } catch (RuntimeException | Error failure) {
      // The thread may not have started, and then a stop would end its successor.
      Native.remove(call);
      if (CALLBACKS.remove(call) != null) {
        PENDING.decrementAndGet();
      }
      throw failure;
    }
  }

  static void unregister(long call) {
    if (CALLBACKS.remove(call) != null && PENDING.decrementAndGet() == 0) {
      Native.call(Native.LIBRARY, "stop");
    }
  }

  /** Outlives a lack of memory or threads, or every caller would wait forever. */
  private static void run() {
    long[] calls = {};
    for (int next = 0; calls != null; ) {
      try {
        if (next == calls.length) {
          calls = Native.poll();
          next = 0;
        } else {
          Runnable callback = CALLBACKS.get(calls[next]);
          if (callback != null) {
            callback.run();
          }
          next++;
        }
      } catch (OutOfMemoryError error) {
        LockSupport.parkNanos(RETRY_NANOS);
      }
    }
  }
}
