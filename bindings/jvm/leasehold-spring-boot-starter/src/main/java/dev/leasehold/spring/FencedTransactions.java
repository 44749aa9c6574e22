package dev.leasehold.spring;

import dev.leasehold.Guard;
import dev.leasehold.LeaseholdException;
import dev.leasehold.LeaseholdLock;
import dev.leasehold.jdbc.ClaimOption;
import dev.leasehold.jdbc.Fences;
import java.sql.Connection;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.function.Function;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionOperations;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Applies {@link Fences#claim} to Spring's JDBC and JPA transactions. SQL errors become Spring's
 * {@code DataAccessException}. It is thread-safe.
 */
public final class FencedTransactions {
  private static final Logger LOG = LoggerFactory.getLogger(FencedTransactions.class);

  private final DataSource dataSource;
  private final JdbcTemplate jdbc;
  private final TransactionOperations transactions;

  /**
   * Creates one for a database.
   *
   * @param dataSource has the table {@code fences}, and the data that it protects
   * @param transactions begins transactions on {@code dataSource}, as a {@code TransactionTemplate}
   *     does
   */
  public FencedTransactions(DataSource dataSource, TransactionOperations transactions) {
    // Spring binds a transaction to the target of such a proxy.
    this.dataSource =
        dataSource instanceof TransactionAwareDataSourceProxy proxy
            ? Objects.requireNonNull(proxy.getTargetDataSource())
            : dataSource;
    this.jdbc = new JdbcTemplate(this.dataSource);
    this.transactions = Objects.requireNonNull(transactions, "transactions");
  }

  /**
   * Acquires the lock, begins a transaction, claims, runs {@code work}, commits, and releases. A
   * loss that is noticed only after the commit is logged, because the claim has protected the data.
   *
   * @throws dev.leasehold.LockLostException if the lock was lost; the transaction was rolled back
   * @throws dev.leasehold.LockBusyException if the wait for the lock timed out
   * @throws IllegalTransactionStateException inside a transaction, which would commit after the
   *     release
   */
  public <T extends @Nullable Object> T execute(LeaseholdLock lock, Function<Guard, T> work)
      throws InterruptedException {
    Objects.requireNonNull(work, "work");
    if (TransactionSynchronizationManager.isActualTransactionActive()) {
      throw new IllegalTransactionStateException(
          "execute() cannot start inside a transaction, which would commit after the release;"
              + " remove @Transactional from its callers, or acquire outside and call claim()");
    }
    Guard guard = lock.acquire();
    try {
      return transactions.execute(
          status -> {
            claim(guard);
            T result = work.apply(guard);
            guard.check();
            return result;
          });
    } finally {
      release(guard);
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
   * @throws IllegalTransactionStateException unless a transaction is active on this data source
   */
  public void claim(Guard guard, ClaimOption... options) {
    if (!TransactionSynchronizationManager.isActualTransactionActive()
        || !TransactionSynchronizationManager.hasResource(dataSource)) {
      throw new IllegalTransactionStateException(
          "no transaction is active on this DataSource, so the claim would protect nothing; call"
              + " claim() first in a @Transactional method, or use execute()");
    }
    jdbc.execute(
        (Connection connection) -> {
          Fences.claim(connection, guard, options);
          return true;
        });
  }

  /** An exception here would look as if the transaction had failed. */
  private static void release(Guard guard) {
    try {
      guard.close();
    } catch (LeaseholdException failure) {
      LOG.warn("after a fenced transaction: {}", failure.getMessage());
    }
  }
}
