package dev.leasehold.spring;

import static org.springframework.transaction.support.TransactionSynchronizationManager.getResourceMap;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isActualTransactionActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isSynchronizationActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.registerSynchronization;

import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.LockLostException;
import dev.leasehold.internal.Causes;
import dev.leasehold.internal.TransactionClaim;
import dev.leasehold.spring.LockContext.Step;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.BooleanSupplier;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.TransactionTimedOutException;
import org.springframework.transaction.support.TransactionSynchronization;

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

  /** The last check has refused to commit after that failure, which the caller still gets. */
  private boolean keepsFailure;

  private @Nullable LockLostException loss;
  private final Map<DataSource, TransactionClaim> claims = new HashMap<>();
  private boolean mustRestart;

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
  @SuppressWarnings("unchecked") // the transaction's work has thrown it
  <T extends @Nullable Object, E extends Throwable> T outside(Guard guard, Step<T, E> transaction)
      throws E {
    // The release follows this transaction's commit, whichever other one is open.
    PendingCommit.allowRelease(guard);
    try {
      return transaction.run();
    } catch (Throwable thrown) {
      explain(guard, thrown);
      if (keepsFailure) {
        throw (E) Objects.requireNonNull(failure);
      }
      throw thrown;
    }
  }

  /**
   * Runs in the transaction. It rolls back if {@code preparation} fails or the lock is lost. If
   * that returns false, it rolls back and returns null, and the caller begins another transaction.
   */
  @SuppressWarnings("NullAway") // the caller discards that null
  <T extends @Nullable Object, E extends Throwable> T inside(
      Guard guard, TransactionStatus status, BooleanSupplier preparation, Step<T, E> work)
      throws E {
    boolean isPrepared = false;
    try {
      // The application's advice may repeat the transaction under one lock.
      failure = null;
      keepsFailure = false;
      if (!status.isNewTransaction() && !joinsTest) {
        throw joining();
      }
      if (!preparation.getAsBoolean()) {
        status.setRollbackOnly();
        mustRestart = true;
        return null;
      }
      isPrepared = true;
      T result = work.run();
      guard.check();
      return result;
    } catch (Throwable thrown) {
      note(guard, thrown);
      if (!isPrepared || loss != null) {
        // The method's rollback rules might let this exception commit.
        status.setRollbackOnly();
      }
      throw thrown;
    } finally {
      // Also after an exception, since a checked one commits.
      if (!joinsTest && !claims.isEmpty()) {
        registerSynchronization(new LastCheck(guard));
      }
    }
  }

  /** Whether the last transaction was rolled back so that its claim goes on in another. */
  boolean takeRestart() {
    boolean restarts = mustRestart;
    mustRestart = false;
    return restarts;
  }

  /** A claim that can go on in a new transaction, unless it joins a test's. */
  TransactionClaim restartableClaim(Guard guard, @Nullable Duration idleTimeout) {
    return new TransactionClaim(guard, idleTimeout, Claims.checksIsolation(), !joinsTest);
  }

  /** Claims on {@code source}. Returns false if the claim goes on in a new transaction. */
  boolean claim(DataSource source, TransactionClaim claim) {
    claims.put(source, claim);
    return Claims.claim(new LenientTemplate(source), claim::claim);
  }

  /** Claims wherever this transaction has bound a connection. */
  void claimOnItsDataSource(Guard guard, @Nullable Duration idleTimeout) {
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
    for (DataSource source : sources) {
      // A restart would repeat the application's advice between the lock and the transaction.
      try (var claim = new TransactionClaim(guard, idleTimeout, Claims.checksIsolation(), false)) {
        claim(source, claim);
      }
    }
  }

  /**
   * Refuses a commit that would store nothing, because the work has caught a query's error. Spring
   * does not call it if the transaction is to be rolled back anyway.
   */
  private final class LastCheck implements TransactionSynchronization {
    private final Guard guard;

    LastCheck(Guard guard) {
      this.guard = guard;
    }

    @Override
    public void beforeCommit(boolean readOnly) {
      try {
        claims.forEach((source, claim) ->
            new LenientTemplate(source)
                .execute((Connection db) -> {
                  claim.checkBeforeCommit(db);
                  return true;
                }));
      } catch (RuntimeException thrown) {
        if (failure == null) {
          note(guard, thrown);
        } else if (thrown instanceof InvalidArgumentException) {
          failure.addSuppressed(thrown);
          keepsFailure = true;
        }
        throw thrown;
      }
    }
  }

  private void note(Guard guard, Throwable thrown) {
    failure = thrown;
    loss = lossOf(guard);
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
            + " after the release; take the lock outside the transaction: remove @Transactional from"
            + " its callers, or move the lock to the outermost of them");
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
