package dev.leasehold.spring;

import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRES_NEW;

import dev.leasehold.Guard;
import dev.leasehold.LeaseholdLock;
import dev.leasehold.internal.LazyTypes;
import dev.leasehold.internal.TransactionClaim;
import dev.leasehold.jdbc.ClaimOption;
import dev.leasehold.jdbc.Fences;
import java.time.Duration;
import java.util.Objects;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionCallback;
import org.springframework.transaction.support.TransactionOperations;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Applies {@link Fences#claim} to Spring's JDBC and JPA transactions. SQL errors become Spring's
 * {@code DataAccessException}. It is thread-safe.
 */
public final class FencedTransactions {
  private final DataSource dataSource;
  private final TransactionOperations transactions;
  private final @Nullable Duration idleTimeout;

  /**
   * Creates one for a database.
   *
   * @param dataSource has the table {@code fences}, and the data that it protects
   * @param transactions begins transactions on {@code dataSource}, as a {@code TransactionTemplate}
   *     does
   */
  public FencedTransactions(DataSource dataSource, TransactionOperations transactions) {
    this(dataSource, transactions, null);
  }

  private FencedTransactions(
      DataSource dataSource, TransactionOperations transactions, @Nullable Duration idleTimeout) {
    this.idleTimeout = idleTimeout;
    // Spring binds a transaction to the target of such a proxy.
    this.dataSource =
        dataSource instanceof TransactionAwareDataSourceProxy proxy
            ? Objects.requireNonNull(proxy.getTargetDataSource())
            : dataSource;
    this.transactions = Objects.requireNonNull(transactions, "transactions");
  }

  /** {@return a copy whose claims have this {@link ClaimOption#idleTimeout}} */
  public FencedTransactions withIdleTimeout(Duration timeout) {
    return new FencedTransactions(dataSource, transactions, Claims.validIdleTimeout(timeout));
  }

  /**
   * Acquires the lock, begins a transaction, claims, runs {@code work}, commits, and releases. A
   * loss that is noticed only after the commit is logged, because the claim has protected the data.
   *
   * <p>On PostgreSQL and MySQL, the holders of a read lock or a semaphore run together: they only
   * read the mark, under a shared row lock.
   *
   * @throws dev.leasehold.LockLostException if the lock was lost; the transaction was rolled back
   * @throws dev.leasehold.LockBusyException if the wait for the lock timed out, or that for an
   *     earlier holder's open transaction
   * @throws IllegalTransactionStateException inside an open transaction, unless this one has {@code
   *     REQUIRES_NEW} or that is a test's and will be rolled back
   */
  public <T extends @Nullable Object> T execute(LeaseholdLock lock, Function<Guard, T> work)
      throws InterruptedException {
    Objects.requireNonNull(work, "work");
    LockContext.requireNotHeld(lock);
    boolean isIndependent =
        transactions instanceof TransactionDefinition it
            && it.getPropagationBehavior() == PROPAGATION_REQUIRES_NEW;
    var transaction = new LockedTransaction("execute()", isIndependent);
    transaction.refuseOpenTransaction();
    TransactionOperations operations = transaction.followsAnother() ? independent() : transactions;
    Guard guard = lock.acquire();
    LockContext.Step<T, RuntimeException> step =
        () -> {
          T result = work.apply(guard);
          LazyTypes.requireFinished(result, "wait for it in the work, or start it after execute()");
          return result;
        };
    try (TransactionClaim claim = transaction.restartableClaim(guard, idleTimeout)) {
      BooleanSupplier preparation =
          () -> {
            requireTransaction();
            return transaction.claim(dataSource, claim);
          };
      TransactionCallback<T> callback =
          status -> transaction.inside(guard, status, preparation, step);
      var frame = new LockContext.Frame(guard, null);
      while (true) {
        T result = frame.run(() -> transaction.outside(guard, () -> operations.execute(callback)));
        if (!transaction.takeRestart()) {
          return result;
        } else if (Thread.interrupted()) {
          throw new InterruptedException("interrupted while claiming " + lock.names());
        }
      }
    } finally {
      LockContext.releaseQuietly(guard);
    }
  }

  /** As {@link #execute}, for work that has no result. */
  public void executeWithoutResult(LeaseholdLock lock, Consumer<Guard> work)
      throws InterruptedException {
    Objects.requireNonNull(work, "work");
    execute(
        lock,
        guard -> {
          work.accept(guard);
          return true;
        });
  }

  /**
   * Claims in the current transaction. Call it before the transaction reads anything.
   *
   * @throws dev.leasehold.jdbc.StaleTokenException if a later holder has claimed the resource
   * @throws dev.leasehold.LockLostException if the guard no longer holds its lock; after either
   *     exception, the transaction cannot commit
   * @throws IllegalTransactionStateException unless a transaction is active on this data source
   */
  public void claim(Guard guard, ClaimOption... options) {
    requireTransaction();
    var defaults = Stream.ofNullable(idleTimeout).map(ClaimOption::idleTimeout);
    Claims.claim(dataSource, guard, Stream.concat(defaults, Stream.of(options)).toList());
  }

  private void requireTransaction() {
    if (!TransactionSynchronizationManager.isActualTransactionActive()
        || !TransactionSynchronizationManager.hasResource(dataSource)) {
      throw new IllegalTransactionStateException(
          "no transaction is active on this DataSource, so the claim would protect nothing; call"
              + " claim() first in a @Transactional method, or use execute()");
    }
  }

  /** The same transactions, but they never join one that has ended. */
  private TransactionOperations independent() {
    if (transactions instanceof TransactionTemplate template) {
      var manager = Objects.requireNonNull(template.getTransactionManager());
      var copy = new TransactionTemplate(manager, template);
      copy.setPropagationBehavior(PROPAGATION_REQUIRES_NEW);
      return copy;
    }
    return transactions;
  }
}
