package dev.leasehold.spring;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdLock;
import dev.leasehold.LockLostException;
import dev.leasehold.internal.LazyTypes;
import dev.leasehold.spring.LockContext.Frame;
import java.lang.reflect.Method;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.util.ReflectionUtils;

/** Holds the lock around a {@link WithLock} method. It needs no transaction classes. */
record LockAdvice(
    Supplier<Leasehold> locks, LockedMethod method, Boundary boundary, boolean mayHitCache)
    implements MethodInterceptor {
  /** What lies between the lock and the method. */
  interface Boundary {
    /** Is called before the acquisition. */
    Section prepare(MethodInvocation invocation);
  }

  /** One call under its lock. */
  interface Section {
    @Nullable Object run(Guard guard) throws Throwable;

    /** Throws if the method's body must not run. */
    default void admit() {}

    /** Whether it has committed a transaction, after which a loss must not look like a failure. */
    default boolean hasCommitted() {
      return false;
    }

    /** What the method returned, even if its transaction failed afterwards. */
    default @Nullable Object returned() {
      return null;
    }
  }

  @Override
  @SuppressWarnings("NullAway") // it does not see that a Step's type can be nullable
  public @Nullable Object invoke(MethodInvocation invocation) throws Throwable {
    Method called = invocation.getMethod();
    LeaseholdLock lock = method.describe(locks.get(), method.lockNames(invocation.getArguments()));
    LockContext.requireNotHeld(lock);
    Section section = boundary.prepare(invocation);
    if (!mayHitCache) {
      section.admit();
    }
    Guard guard = acquire(lock, called);
    var frame = new Frame(guard, section);
    ((ProxyMethodInvocation) invocation).setUserAttribute(Frame.class.getName(), frame);
    Object result;
    try {
      result = frame.run(() -> section.run(guard));
      if (result instanceof CompletionStage<?> stage
          && called.getReturnType().isAssignableFrom(CompletableFuture.class)) {
        return releaseAfter(stage, frame, section.hasCommitted());
      }
      LazyTypes.requireFinished(result, "return a value or one CompletableFuture");
    } catch (Throwable failure) {
      if (section.returned() instanceof CompletionStage<?> stage && !isDone(stage)) {
        var _ = releaseAfter(stage, frame, false);
      } else {
        LockContext.releaseQuietly(guard);
      }
      throw failure;
    }
    if (section.hasCommitted()) {
      LockContext.releaseQuietly(guard);
    } else {
      try {
        guard.close();
      } catch (LockLostException lost) {
        frame.report(lost);
        throw lost;
      }
    }
    return result;
  }

  /** Goes inside a cache's advice, which can call a method for a future on another thread. */
  @SuppressWarnings("NullAway") // it does not see that a Step's type can be nullable
  static @Nullable Object resume(MethodInvocation invocation) throws Throwable {
    Object frame = ((ProxyMethodInvocation) invocation).getUserAttribute(Frame.class.getName());
    if (frame instanceof Frame it) {
      it.section.admit();
      return it.run(invocation::proceed);
    }
    return invocation.proceed();
  }

  private static Guard acquire(LeaseholdLock lock, Method method) throws InterruptedException {
    try {
      return lock.acquire();
    } catch (InterruptedException interrupted) {
      if (ReflectionUtils.declaresException(method, InterruptedException.class)) {
        throw interrupted;
      }
      Thread.currentThread().interrupt();
      var cancelled = new CancellationException("interrupted while waiting for " + lock.names());
      cancelled.initCause(interrupted);
      throw cancelled;
    }
  }

  /** The caller gets a future of its own, because cancelling the work's would not stop the work. */
  private static CompletableFuture<@Nullable Object> releaseAfter(
      CompletionStage<?> work, Frame frame, boolean hasCommitted) {
    var result = new CompletableFuture<@Nullable Object>();
    boolean isSafe = hasCommitted && isDone(work);
    var _ =
        work.handle((value, failure) -> {
          // The thread that completes the work can be in an unrelated transaction.
          frame.guard.skipCommitChecks();
          return frame
              .guard
              .closeAsync()
              .handle((_, loss) -> {
                Throwable problem = failure != null || isSafe ? failure : loss;
                frame.report(problem);
                return problem == null
                    ? result.complete(value)
                    : result.completeExceptionally(problem);
              });
        });
    return result;
  }

  private static boolean isDone(CompletionStage<?> work) {
    return work instanceof CompletableFuture<?> future && LazyTypes.isDone(future);
  }
}
