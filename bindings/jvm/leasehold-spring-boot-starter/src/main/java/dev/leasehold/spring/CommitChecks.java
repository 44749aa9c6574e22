package dev.leasehold.spring;

import dev.leasehold.Guard;
import dev.leasehold.LockLostException;
import dev.leasehold.internal.CriticalSection;
import dev.leasehold.internal.GuardObserver;
import dev.leasehold.internal.SkippedChecks;
import dev.leasehold.spring.LockContext.Frame;
import java.util.ArrayList;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.PriorityOrdered;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.util.ClassUtils;

/**
 * Follows the transactions under a lock; the starter registers it. Each that writes checks the
 * thread's locks before its commit. It makes no claims, because that of a {@code REQUIRES_NEW}
 * transaction would wait for the claim of the one around it.
 */
public final class CommitChecks implements BeanPostProcessor, PriorityOrdered, DisposableBean {
  private final Listener listener = new Listener();

  /** Starts to observe guards, until it is destroyed. */
  public CommitChecks() {
    GuardObserver.ALL.add(listener);
  }

  @Override
  public void destroy() {
    GuardObserver.ALL.remove(listener);
  }

  @Override
  public int getOrder() {
    return LOWEST_PRECEDENCE;
  }

  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    if (bean instanceof AbstractPlatformTransactionManager manager) {
      var listeners = new ArrayList<>(manager.getTransactionExecutionListeners());
      listeners.add(listener);
      manager.setTransactionExecutionListeners(listeners);
    }
    return bean;
  }

  private static final class Listener implements TransactionExecutionListener, GuardObserver {
    @Override
    public void protectionBegan(Guard guard) {
      EarlierReads.note(guard);
    }

    @Override
    public void beforeBegin(TransactionExecution transaction) {
      if (writes(transaction)) {
        EarlierReads.refuse();
      }
    }

    /** An exception rolls the transaction back. */
    @Override
    public void beforeCommit(TransactionExecution transaction) {
      if (!writes(transaction)) {
        return;
      }
      // Again, for a lock that has ended in one of the transaction's callbacks.
      PendingCommit.existing().ifPresent(it -> it.beforeCommit(false));
      EarlierReads.refuse();
      for (CriticalSection section : CriticalSection.current()) {
        requireHeld(section.guard(), "call guard.skipCommitChecks() first");
      }
      for (Frame frame : LockContext.frames()) {
        if (frame.withoutTransaction != null) {
          checkInner(frame.guard, frame.withoutTransaction);
        }
      }
    }

    /** After a failure, the outcome is unknown. */
    @Override
    public void afterCommit(TransactionExecution transaction, @Nullable Throwable failure) {
      if (writes(transaction)) {
        CriticalSection.current().forEach(CriticalSection::committed);
        LockContext.frames().forEach(it -> it.hasCommitted = true);
      }
    }

    /** A savepoint commits nothing. */
    private static boolean writes(TransactionExecution transaction) {
      return transaction.isNewTransaction() && !transaction.isReadOnly();
    }

    private static void checkInner(Guard guard, LockedMethod method) {
      String name = ClassUtils.getQualifiedMethodName(method.method());
      if (method.checkInnerCommits()) {
        requireHeld(guard, "set checkInnerCommits = false in @WithLock on " + name);
      }
      if (method.fence()
          && guard.isHeld()
          && PendingCommit.existing().filter(it -> it.covers(guard)).isEmpty()
          && !method.hasWarnedOfCommit().getAndSet(true)) {
        LockContext.LOG.warn(
            "@WithLock on {}: a transaction commits without a claim, so a holder that is paused"
                + " beyond its TTL can overwrite its successor's work; on MySQL and MariaDB"
                + " with open-in-view and auto-commit off, any holder can, because it reads a"
                + " snapshot from before the lock (set spring.jpa.open-in-view=false); to fence"
                + " the transaction, make the method"
                + " @Transactional or call FencedTransactions.claim(LockContext.currentGuard())"
                + " first in each transaction; fence = false hides this warning",
            name);
      }
    }

    private static void requireHeld(Guard guard, String optOut) {
      try {
        guard.check();
      } catch (LockLostException lost) {
        if (!SkippedChecks.contains(guard) && !isClosed(guard, lost)) {
          throw veto(lost, guard, optOut);
        }
      }
    }

    /** Whether the work itself has closed the guard or handed it over. */
    private static boolean isClosed(Guard guard, LockLostException lost) {
      try {
        return lost.reason() == LockLostException.Reason.RELEASED && guard.awaitLoss().isEmpty();
      } catch (InterruptedException interrupted) {
        Thread.currentThread().interrupt();
        return false;
      }
    }

    private static LockLostException veto(LockLostException lost, Guard guard, String optOut) {
      String oldHint = lost.hint().map(it -> "; hint: " + it).orElse("");
      return new LockLostException(
          String.valueOf(lost.getMessage()).replace(oldHint, ""),
          lost.hint().map(it -> it + "; ").orElse("")
              + "the transaction is rolled back; if it must commit without the lock, as to record a"
              + " failure, "
              + optOut,
          lost.lock().orElseGet(() -> guard.fencingTokens().keySet().iterator().next()),
          lost.reason());
    }
  }
}
