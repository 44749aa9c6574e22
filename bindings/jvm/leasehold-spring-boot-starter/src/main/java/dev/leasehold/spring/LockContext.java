package dev.leasehold.spring;

import dev.leasehold.Guard;
import dev.leasehold.LeaseholdException;
import dev.leasehold.LeaseholdLock;
import java.util.Collections;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The locks that this thread holds through {@link WithLock} and {@link FencedTransactions}. */
public final class LockContext {
  static final Logger LOG = LoggerFactory.getLogger("dev.leasehold.spring");

  private static final ThreadLocal<Frame> INNERMOST = new ThreadLocal<>();

  private record Frame(Guard guard, @Nullable Frame outer) {}

  /** Work that may throw what its caller may. */
  interface Step<T extends @Nullable Object, E extends Throwable> {
    T run() throws E;
  }

  private LockContext() {}

  /**
   * {@return the guard of the innermost call, for its fencing token or to check the lock}
   *
   * @throws IllegalStateException outside such a call
   */
  public static Guard currentGuard() {
    Frame frame = INNERMOST.get();
    if (frame == null) {
      throw new IllegalStateException(
          "this thread holds no lock; call currentGuard() in a @WithLock method that is invoked"
              + " through its Spring proxy");
    }
    return frame.guard();
  }

  /** Refuses a lock for which this thread would wait for itself. */
  static void requireNotHeld(LeaseholdLock lock) {
    for (Frame it = INNERMOST.get(); it != null; it = it.outer()) {
      Guard guard = it.guard();
      if (!Collections.disjoint(guard.fencingTokens().keySet(), lock.names())) {
        throw new IllegalStateException(
            "this thread already holds lock %s, which is not reentrant; lock only the outer method"
                .formatted(lock.names()));
      }
    }
  }

  static <T extends @Nullable Object, E extends Throwable> T with(Guard guard, Step<T, E> work)
      throws E {
    Frame outer = INNERMOST.get();
    INNERMOST.set(new Frame(guard, outer));
    try {
      return work.run();
    } finally {
      if (outer == null) {
        INNERMOST.remove();
      } else {
        INNERMOST.set(outer);
      }
    }
  }

  /** After a commit or a failure, an exception from the release would misreport the outcome. */
  static void releaseQuietly(Guard guard) {
    try {
      guard.close();
    } catch (LeaseholdException failure) {
      LOG.warn("after the work had ended: {}", failure.getMessage());
    }
  }
}
