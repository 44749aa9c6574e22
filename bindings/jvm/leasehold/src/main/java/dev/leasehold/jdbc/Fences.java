package dev.leasehold.jdbc;

import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.LockLostException;
import dev.leasehold.UnsupportedFeatureException;
import dev.leasehold.internal.GuardObserver;
import dev.leasehold.internal.SqlFence;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * Checks fencing tokens in PostgreSQL, MySQL, MariaDB, SQLite and H2. The table and the statements
 * are those of {@code leasehold fence sql}, so programs in other languages fence each other too.
 *
 * <pre>{@code
 * try (Guard guard = lock.acquire(); Connection db = dataSource.getConnection()) {
 *   db.setAutoCommit(false);
 *   Fences.claim(db, guard);
 *   charge(db);
 *   db.commit();
 * }
 * }</pre>
 */
public final class Fences {
  private Fences() {}

  /**
   * Records the fencing tokens of all the guard's names, and makes other claims wait until this
   * transaction ends. Call it before the transaction reads anything, and roll back if it throws.
   * PostgreSQL ends the transaction after its {@link ClaimOption#idleTimeout}, which by default is
   * 15 minutes or the guard's TTL, whichever is longer, unless the database has a stricter setting.
   *
   * @throws StaleTokenException if a later holder has claimed one of the names; on PostgreSQL, the
   *     transaction can then no longer commit
   * @throws LockLostException in the same way, if the guard no longer holds its lock
   * @throws InvalidArgumentException if the connection is in autocommit mode, the table is missing,
   *     or the transaction may read stale rows
   * @throws UnsupportedFeatureException for any other database
   */
  public static void claim(Connection connection, Guard guard, ClaimOption... options)
      throws SQLException {
    claim(connection, guard.fencingTokens(), guard.ttl(), options);
    try {
      // Second, because the database knows more: whether there is a successor.
      guard.check();
    } catch (LockLostException lost) {
      abort(connection);
      throw lost;
    }
    GuardObserver.ALL.forEach(it -> it.claimed(guard));
  }

  /**
   * As {@link #claim(Connection, Guard, ClaimOption...)}, with a fencing token for each resource
   * and without a default for the idle timeout.
   */
  public static void claim(Connection connection, Map<String, Long> tokens, ClaimOption... options)
      throws SQLException {
    if (tokens.isEmpty()) {
      throw new InvalidArgumentException(
          "there is nothing to claim", "pass a guard, or Map.of(\"invoices/42\", token)");
    }
    claim(connection, tokens, null, options);
    GuardObserver.ALL.forEach(it -> it.claimed(tokens.values()));
  }

  /**
   * Creates the table {@code fences} unless it exists. Several processes may do so at once. Commit
   * it as you would any other DDL.
   */
  public static void createTable(Connection connection) throws SQLException {
    try (var steps = SqlFence.get().createTable(SqlFence.dialect(connection))) {
      steps.run(connection);
    }
  }

  private static void claim(
      Connection db, Map<String, Long> tokens, @Nullable Duration ttl, ClaimOption[] options)
      throws SQLException {
    Map<String, Object> request = SqlFence.request(db, tokens, ttl);
    Boolean known = SqlFence.isInTransaction(db);
    try (var steps = SqlFence.get().claim(known, request, ClaimOption.byName(options))) {
      steps.run(db);
    }
  }

  /**
   * Keeps the transaction from committing, in case the caller swallows the loss. A rollback would
   * not do, because the next statement would begin a transaction without any claim.
   */
  private static void abort(Connection db) {
    try (Statement statement = db.createStatement()) {
      if (SqlFence.dialect(db).equals("postgres")) {
        statement.execute("SELECT CAST('the claim was rejected' AS integer)");
      }
    } catch (SQLException intended) {
      // Any error aborts a transaction of PostgreSQL.
    }
  }
}
