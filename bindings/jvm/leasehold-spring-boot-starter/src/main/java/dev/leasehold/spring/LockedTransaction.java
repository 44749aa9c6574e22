package dev.leasehold.spring;

import static org.springframework.transaction.support.TransactionSynchronizationManager.getResourceMap;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isActualTransactionActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isSynchronizationActive;

import dev.leasehold.Guard;
import dev.leasehold.LockLostException;
import dev.leasehold.internal.Causes;
import dev.leasehold.jdbc.ClaimOption;
import dev.leasehold.spring.LockContext.Step;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.TransactionTimedOutException;

/** The rules for one transaction under a lock, for the annotation and for {@code execute}. */
final class LockedTransaction {
  private static final String IDLE_TIMEOUT = "25P03";

  private final String caller;
  private final boolean joinsTest;
  private final boolean followsAnother;
  private final boolean isInOpenTransaction;

  /** What was bound to the thread before the lock. */
  private final Map<Object, Object> earlier = new HashMap<>(getResourceMap());

  /** What the claim or the work threw, which a failed rollback hides. */
  private @Nullable Throwable failure;

  private @Nullable LockLostException loss;

  /**
   * Notes the thread's transaction before the lock is acquired.
   *
   * @param isIndependent whether its propagation is {@code REQUIRES_NEW}
   */
  LockedTransaction(String caller, boolean isIndependent) {
    this.caller = caller;
    // An after-commit listener still has the transaction's resources, but no synchronization.
    boolean isOpen = isActualTransactionActive() && isSynchronizationActive();
    followsAnother =
        !isSynchronizationActive()
            && (isActualTransactionActive() || !dataSources(earlier).isEmpty());
    joinsTest = isOpen && !isIndependent && TestTransactions.isOnlyOneOpen();
    isInOpenTransaction = isOpen && !isIndependent && !joinsTest;
  }

  /** Whether the caller has a transaction in which the work must not run. */
  boolean isInOpenTransaction() {
    return isInOpenTransaction;
  }

  void refuseOpenTransaction() {
    if (isInOpenTransaction) {
      throw joining();
    }
  }

  /** Whether it starts in the callbacks of a transaction that has ended, and must not join that. */
  boolean followsAnother() {
    return followsAnother;
  }

  /** Runs the whole transaction. */
  <T extends @Nullable Object, E extends Throwable> T outside(Guard guard, Step<T, E> transaction)
      throws E {
    // The release follows this transaction's commit, whichever other one is open.
    PendingCommit.allowRelease(guard);
    try {
      return transaction.run();
    } catch (Throwable thrown) {
      explain(guard, thrown);
      throw thrown;
    }
  }

  /** Runs in the transaction. It rolls back if {@code preparation} fails or the lock is lost. */
  <T extends @Nullable Object, E extends Throwable> T inside(
      Guard guard, TransactionStatus status, Runnable preparation, Step<T, E> work) throws E {
    boolean isPrepared = false;
    try {
      if (!status.isNewTransaction() && !joinsTest) {
        throw joining();
      }
      preparation.run();
      isPrepared = true;
      T result = work.run();
      guard.check();
      return result;
    } catch (Throwable thrown) {
      failure = thrown;
      loss = lossOf(guard);
      if (!isPrepared || loss != null) {
        // The method's rollback rules might let this exception commit.
        status.setRollbackOnly();
      }
      throw thrown;
    }
  }

  /** Claims wherever this transaction has bound a connection. */
  void claimOnItsDataSource(Guard guard, List<ClaimOption> options) {
    var bound = new HashMap<>(getResourceMap());
    if (!joinsTest) {
      bound.entrySet().removeAll(earlier.entrySet());
    }
    List<DataSource> sources = dataSources(bound);
    if (sources.isEmpty()) {
      throw new IllegalTransactionStateException(
          "the transaction of %s has no JDBC connection to claim on; set fence = false"
              .formatted(caller));
    }
    sources.forEach(it -> Claims.claim(it, guard, options));
  }

  /** Throws a clearer exception than that of a connection which the database has closed. */
  private void explain(Guard guard, Throwable thrown) {
    boolean wasIdle = isIdleTimeout(thrown) || isIdleTimeout(failure);
    boolean isHidden = failure != null && !failure.equals(thrown);
    LockLostException lost = wasIdle ? lossOf(guard) : isHidden ? loss : null;
    Throwable cause = failure == null || failure instanceof LockLostException ? thrown : failure;
    if (lost != null) {
      lost.initCause(cause);
      throw lost;
    } else if (wasIdle) {
      throw new TransactionTimedOutException(
          ("PostgreSQL has rolled back the transaction of %s after its idle timeout; raise"
                  + " idleTimeout in @WithLock or withIdleTimeout of FencedTransactions, or move slow"
                  + " calls out of the transaction")
              .formatted(caller),
          cause);
    }
  }

  private IllegalTransactionStateException joining() {
    return new IllegalTransactionStateException(
        caller
            + " cannot start inside a transaction, which may have read stale rows and would commit"
            + " after the release; remove @Transactional from its callers, or use REQUIRES_NEW");
  }

  private static boolean isIdleTimeout(@Nullable Throwable thrown) {
    return Causes.of(thrown).stream()
        .anyMatch(it -> it instanceof SQLException sql && IDLE_TIMEOUT.equals(sql.getSQLState()));
  }

  private static @Nullable LockLostException lossOf(Guard guard) {
    try {
      guard.check();
      return null;
    } catch (LockLostException lost) {
      return lost;
    }
  }

  private static List<DataSource> dataSources(Map<Object, Object> resources) {
    return resources.keySet().stream()
        .filter(DataSource.class::isInstance)
        .map(DataSource.class::cast)
        .toList();
  }
}
