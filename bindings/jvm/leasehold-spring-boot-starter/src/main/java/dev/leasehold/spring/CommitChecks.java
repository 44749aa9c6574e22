package dev.leasehold.spring;

import static org.springframework.transaction.support.TransactionSynchronizationManager.getSynchronizations;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isSynchronizationActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.registerSynchronization;

import dev.leasehold.Guard;
import dev.leasehold.LockLostException;
import dev.leasehold.internal.GuardObserver;
import dev.leasehold.spring.LockContext.Frame;
import java.util.ArrayList;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.PriorityOrdered;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.util.ClassUtils;

/**
 * Follows the transactions that commit under a lock; the starter registers it. Under a {@link
 * WithLock} method without a transaction, each checks the lock first. It makes no claims, because
 * that of a {@code REQUIRES_NEW} transaction would wait for the claim of the one around it.
 */
public final class CommitChecks implements BeanPostProcessor, PriorityOrdered, DisposableBean {
  private final Listener listener = new Listener();

  /** Starts to observe claims, until it is destroyed. */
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

  /** Marks the transaction that has claimed, and is suspended with it. */
  private record Claim(Guard guard) implements TransactionSynchronization {}

  private static final class Listener implements TransactionExecutionListener, GuardObserver {
    @Override
    public void claimed(Guard guard) {
      if (isSynchronizationActive()
          && LockContext.frames().stream()
              .anyMatch(it -> it.withoutTransaction != null && it.guard.equals(guard))) {
        registerSynchronization(new Claim(guard));
      }
    }

    /** An exception rolls the transaction back. */
    @Override
    public void beforeCommit(TransactionExecution transaction) {
      for (Frame frame : LockContext.frames()) {
        LockedMethod method = frame.withoutTransaction;
        if (method != null
            && writes(transaction)
            && (method.checkInnerCommits()
                ? requireHeldUnlessClosed(frame.guard, method)
                : frame.guard.isHeld())
            && method.fence()
            && !(isSynchronizationActive()
                && getSynchronizations().contains(new Claim(frame.guard)))
            && !method.hasWarnedOfCommit().getAndSet(true)) {
          LockContext.LOG.warn(
              "@WithLock on {}: a transaction commits without a claim, so a holder that is paused"
                  + " beyond its TTL can overwrite its successor's work; on MySQL and MariaDB"
                  + " with open-in-view and auto-commit off, any holder can, because it reads a"
                  + " snapshot from before the lock (set spring.jpa.open-in-view=false); to fence"
                  + " the transaction, make the method"
                  + " @Transactional or call FencedTransactions.claim(LockContext.currentGuard())"
                  + " first in each transaction; fence = false hides this warning",
              ClassUtils.getQualifiedMethodName(method.method()));
        }
      }
    }

    /** After a failure, the outcome is unknown. */
    @Override
    public void afterCommit(TransactionExecution transaction, @Nullable Throwable failure) {
      if (writes(transaction)) {
        LockContext.frames().forEach(it -> it.hasCommitted = true);
      }
    }

    /** A savepoint commits nothing. */
    private static boolean writes(TransactionExecution transaction) {
      return transaction.isNewTransaction() && !transaction.isReadOnly();
    }

    /** Returns false if the method itself has closed the guard or handed it over. */
    private static boolean requireHeldUnlessClosed(Guard guard, LockedMethod method) {
      try {
        guard.check();
        return true;
      } catch (LockLostException lost) {
        try {
          if (lost.reason() == LockLostException.Reason.RELEASED && guard.awaitLoss().isEmpty()) {
            return false;
          }
        } catch (InterruptedException interrupted) {
          Thread.currentThread().interrupt();
        }
        throw veto(lost, guard, method);
      }
    }

    private static LockLostException veto(
        LockLostException lost, Guard guard, LockedMethod method) {
      String oldHint = lost.hint().map(it -> "; hint: " + it).orElse("");
      return new LockLostException(
          String.valueOf(lost.getMessage()).replace(oldHint, ""),
          lost.hint().map(it -> it + "; ").orElse("")
              + "the transaction is rolled back; if it must commit without the lock, as to record a"
              + " failure, set checkInnerCommits = false in @WithLock on "
              + ClassUtils.getQualifiedMethodName(method.method()),
          lost.lock().orElseGet(() -> guard.fencingTokens().keySet().iterator().next()),
          lost.reason());
    }
  }
}
