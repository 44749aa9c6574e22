package dev.leasehold.jdbc;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.LockLostException;
import dev.leasehold.UnsupportedFeatureException;
import dev.leasehold.internal.GuardObserver;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLIntegrityConstraintViolationException;
import java.sql.Statement;
import java.time.Duration;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Set;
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
  /** What PostgreSQL reports if another transaction has created the table first. */
  private static final Set<String> DUPLICATE_STATES = Set.of("23505", "42710", "42P07");

  private Fences() {}

  /**
   * Records the fencing tokens of all the guard's names, and makes other claims wait until this
   * transaction ends. Call it before the transaction reads anything, and roll back if it throws.
   * PostgreSQL ends the transaction after its {@link ClaimOption#idleTimeout}, which by default is
   * 15 minutes or the guard's TTL, whichever is longer.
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
    List<ClaimOption> all = List.of(options);
    Duration idle =
        ClaimOption.idleTimeoutOf(all).orElseGet(() -> ClaimOption.defaultIdleTimeout(guard));
    try {
      claim(connection, guard.fencingTokens(), idle, all);
      // Second, because the database knows more: whether there is a successor.
      guard.check();
    } catch (LockLostException lost) {
      throw aborting(connection, lost);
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
    for (long token : tokens.values()) {
      if (token < 1 || token > 1L << 53) {
        throw new InvalidArgumentException(
            token + " is not a fencing token: they range from 1 to 2^53", null);
      }
    }
    List<ClaimOption> all = List.of(options);
    try {
      claim(connection, tokens, ClaimOption.idleTimeoutOf(all).orElse(null), all);
    } catch (StaleTokenException stale) {
      throw aborting(connection, stale);
    }
    GuardObserver.ALL.forEach(it -> it.claimed(tokens.values()));
  }

  /**
   * Creates the table {@code fences} unless it exists. Several processes may do so at once. Commit
   * it as you would any other DDL.
   */
  public static void createTable(Connection connection) throws SQLException {
    Dialect dialect = Dialect.of(connection);
    if (dialect.equals(Dialect.POSTGRES) && isPostgresItself(connection)) {
      createOnPostgres(connection, dialect.table());
    } else {
      execute(connection, dialect.table());
    }
  }

  /**
   * Keeps the transaction from committing, in case the caller swallows {@code lost}. A rollback
   * would not do, because the next statement would begin a transaction without any claim.
   */
  private static LockLostException aborting(Connection db, LockLostException lost) {
    try {
      if (Dialect.of(db).equals(Dialect.POSTGRES)) {
        execute(db, "SELECT CAST('the claim was rejected' AS integer)");
      }
    } catch (SQLException intended) {
      // Any error aborts a transaction of PostgreSQL.
    }
    return lost;
  }

  /** A compatible database may not allow DDL inside a savepoint. */
  private static boolean isPostgresItself(Connection db) throws SQLException {
    try (Statement statement = db.createStatement();
        ResultSet row = statement.executeQuery("SELECT version()")) {
      return row.next() && row.getString(1).startsWith("PostgreSQL");
    }
  }

  /** IF NOT EXISTS misses an uncommitted table, and fails once that is committed. */
  private static void createOnPostgres(Connection db, String table) throws SQLException {
    boolean isInTransaction = !db.getAutoCommit();
    try {
      execute(
          db, isInTransaction ? "SAVEPOINT leasehold; " + table + "; RELEASE leasehold" : table);
    } catch (SQLException error) {
      if (!DUPLICATE_STATES.contains(String.valueOf(error.getSQLState()))) {
        throw error;
      }
      if (isInTransaction) {
        try {
          execute(db, "ROLLBACK TO leasehold; RELEASE leasehold");
        } catch (SQLException rolledBack) {
          // With autosave, the driver has done that. Any other failure recurs below.
        }
      }
      execute(db, table);
    }
  }

  private static void claim(
      Connection db, Map<String, Long> tokens, @Nullable Duration idle, List<ClaimOption> options)
      throws SQLException {
    Dialect dialect = Dialect.of(db);
    if (db.getAutoCommit()) {
      throw new InvalidArgumentException(
          "the connection is in autocommit mode, so the claim would protect nothing",
          "call setAutoCommit(false), and claim inside the transaction that does the work");
    }
    // PostgreSQL and SQLite refuse a claim from a stale snapshot by themselves.
    if (dialect.equals(Dialect.MYSQL) && !options.contains(ClaimOption.SKIP_ISOLATION_CHECK)) {
      requireNoSnapshot(db);
    }
    // Every language claims in this order, so that two multi-locks cannot deadlock.
    Comparator<String> byUtf8 =
        Comparator.comparing(name -> name.getBytes(UTF_8), Arrays::compareUnsigned);
    try {
      for (var it : tokens.entrySet().stream().sorted(Map.Entry.comparingByKey(byUtf8)).toList()) {
        raiseMark(db, dialect, it.getKey(), it.getValue(), idle);
      }
    } catch (SQLException error) {
      if (!isMissingTable(error)) {
        throw error;
      }
      var missing =
          new InvalidArgumentException(
              "there is no table \"fences\"",
              "call Fences.createTable() once, or add this to a migration: "
                  + dialect.table().replaceAll("\\s+", " "));
      missing.initCause(error);
      throw missing;
    }
  }

  /** MySQL's REPEATABLE READ keeps the snapshot of its first read, which may predate the claim. */
  private static void requireNoSnapshot(Connection db) throws SQLException {
    // MySQL runs the first comment and MariaDB the second. A driver may report a cached level.
    String level = "SELECT /*!50720 @@transaction_isolation */ /*M! @@tx_isolation */";
    try (Statement statement = db.createStatement();
        ResultSet row = statement.executeQuery(level)) {
      if (row.next() && !"REPEATABLE-READ".equals(row.getString(1))) {
        return;
      }
    }
    try {
      execute(db, "SET TRANSACTION READ WRITE");
    } catch (SQLException error) {
      if (error.getErrorCode() != 1568) { // a transaction is in progress
        throw error;
      }
      throw new InvalidArgumentException(
          "under REPEATABLE READ, a transaction that has begun may read stale rows",
          "claim first, or set the connection to READ COMMITTED before the transaction begins; if"
              + " nothing was read before the claim, pass ClaimOption.SKIP_ISOLATION_CHECK");
    }
  }

  private static void raiseMark(
      Connection db, Dialect dialect, String name, long token, @Nullable Duration idle)
      throws SQLException {
    // MySQL's column is binary, so a string would depend on the connection's character set.
    Object resource = dialect.equals(Dialect.MYSQL) ? name.getBytes(UTF_8) : name;
    Long seen;
    try {
      seen =
          dialect.equals(Dialect.POSTGRES) && idle != null
              ? mark(db, Dialect.POSTGRES_TIMED_CLAIM, resource, token, "" + idle.toMillis())
              : mark(db, dialect.claim(), resource, token);
    } catch (SQLIntegrityConstraintViolationException duplicate) {
      if (!dialect.equals(Dialect.H2)) {
        throw duplicate;
      }
      // H2's MERGE has waited for another transaction's insert, and can now see that row.
      seen = mark(db, dialect.claim(), resource, token);
    }
    if (seen == null) {
      seen = mark(db, dialect.seen(), resource);
    }
    if (seen != null && seen > token) {
      throw new StaleTokenException(name, token, seen);
    }
    if (seen == null || seen != token) {
      throw new InvalidArgumentException(
          "table \"fences\" has %s for \"%s\" after a claim with %s"
              .formatted(seen == null ? "no row" : seen, name, token),
          "check its column types, triggers and row policies");
    }
  }

  private static @Nullable Long mark(Connection db, String sql, Object... values)
      throws SQLException {
    try (PreparedStatement statement = db.prepareStatement(sql)) {
      for (int i = 0; i < values.length; i++) {
        statement.setObject(i + 1, values[i]);
      }
      if (!statement.execute()) {
        return null;
      }
      try (ResultSet row = statement.getResultSet()) {
        return row.next() ? row.getLong(1) : null;
      }
    }
  }

  private static void execute(Connection db, String sql) throws SQLException {
    try (Statement statement = db.createStatement()) {
      statement.execute(sql);
    }
  }

  private static boolean isMissingTable(SQLException error) {
    return "42P01".equals(error.getSQLState())
        || String.valueOf(error.getSQLState()).matches("42S0[234]")
        || String.valueOf(error.getMessage()).contains("no such table: fences");
  }
}
