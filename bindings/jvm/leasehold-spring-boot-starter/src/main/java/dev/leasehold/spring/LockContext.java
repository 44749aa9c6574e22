package dev.leasehold.spring;

import dev.leasehold.Guard;
import dev.leasehold.LeaseholdException;
import dev.leasehold.LeaseholdLock;
import dev.leasehold.internal.EarlierCommit;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The locks that this thread holds through {@link WithLock} and {@link FencedTransactions}. */
public final class LockContext {
  static final Logger LOG = LoggerFactory.getLogger("dev.leasehold.spring");

  private static final ThreadLocal<Frame> INNERMOST = new ThreadLocal<>();

  /** One call under a lock. */
  static final class Frame {
    final Guard guard;

    /** What the annotation runs; {@code execute} has none. */
    final LockAdvice.@Nullable Section section;

    /** The annotated method, if it runs without a transaction of its own. */
    @Nullable LockedMethod withoutTransaction;

    /** Whether a writing transaction has committed during the call, on its thread. */
    volatile boolean hasCommitted;

    private final @Nullable Frame outer = INNERMOST.get();

    Frame(Guard guard, LockAdvice.@Nullable Section section) {
      this.guard = guard;
      this.section = section;
    }

    <T extends @Nullable Object, E extends Throwable> T run(Step<T, E> work) throws E {
      Frame previous = INNERMOST.get();
      INNERMOST.set(this);
      try {
        return work.run();
      } catch (Throwable failure) {
        report(failure);
        throw failure;
      } finally {
        if (previous == null) {
          INNERMOST.remove();
        } else {
          INNERMOST.set(previous);
        }
      }
    }

    /** Makes a loss among the causes of {@code failure} tell of an earlier commit. */
    void report(@Nullable Throwable failure) {
      if (hasCommitted) {
        EarlierCommit.mark(failure);
      }
    }
  }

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
    return frame.guard;
  }

  /** This thread's calls, innermost first. */
  static List<Frame> frames() {
    return Stream.iterate(INNERMOST.get(), Objects::nonNull, it -> it.outer).toList();
  }

  /** Refuses a lock for which this thread would wait for itself. */
  static void requireNotHeld(LeaseholdLock lock) {
    for (Frame it : frames()) {
      if (!Collections.disjoint(it.guard.fencingTokens().keySet(), lock.names())) {
        throw new IllegalStateException(
            "this thread already holds lock %s, which is not reentrant; lock only the outer method"
                .formatted(lock.names()));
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
