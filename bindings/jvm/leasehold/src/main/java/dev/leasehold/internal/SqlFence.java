package dev.leasehold.internal;

import dev.leasehold.Guard;
import dev.leasehold.UnsupportedFeatureException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/** Lets the SQL fences reach the native library, which has the SQL of a claim. */
public interface SqlFence {
  /** The implementation sets it when its class is initialized. */
  AtomicReference<@Nullable SqlFence> INSTANCE = new AtomicReference<>();

  /** {@return the implementation, which is not public} */
  static SqlFence get() {
    try {
      Class.forName("dev.leasehold.NativeSqlFence");
    } catch (ClassNotFoundException missing) {
      throw new IllegalStateException("the jar is incomplete", missing);
    }
    return Objects.requireNonNull(INSTANCE.get());
  }

  /**
   * {@return the statements of a bare claim}
   *
   * @param inTransaction whether they run in a transaction, or null if unknown
   */
  Steps claim(
      @Nullable Boolean inTransaction, Map<String, Object> request, Map<String, Object> options);

  /** {@return the statements of a {@link TransactionClaim}} */
  Steps transaction(
      Guard guard,
      @Nullable Boolean inTransaction,
      Map<String, Object> request,
      Map<String, Object> options);

  /** {@return the statements that create the table {@code fences} unless it exists} */
  Steps createTable(String dialect);

  /** Statements that the native library chooses one by one. */
  interface Steps extends AutoCloseable {
    /**
     * {@return true at their end, and false if they go on after a rollback, in a new transaction}
     */
    boolean run(Connection db) throws SQLException;

    @Override
    void close();
  }

  /** {@return a mutable request for a claim on {@code db}} */
  static Map<String, Object> request(
      Connection db, Map<String, Long> tokens, @Nullable Duration ttl) throws SQLException {
    Map<String, Object> request = new HashMap<>();
    request.put("dialect", dialect(db));
    request.put(
        "tokens",
        tokens.entrySet().stream().map(it -> List.of(it.getKey(), it.getValue())).toList());
    if (ttl != null) {
      request.put("ttl", ttl);
    }
    return request;
  }

  /** {@return whether the next statement runs in a transaction, or null if unknown} */
  static @Nullable Boolean isInTransaction(Connection db) throws SQLException {
    boolean isInside = !db.getAutoCommit();
    // On MySQL it matters whether the transaction has begun, which only the server knows.
    return (isInside && dialect(db).equals("mysql")) ? null : Boolean.valueOf(isInside);
  }

  /** {@return the native library's name for the database} */
  static String dialect(Connection db) throws SQLException {
    String product = db.getMetaData().getDatabaseProductName();
    return switch (product) {
      case "PostgreSQL" -> "postgres";
      case "MySQL", "MariaDB" -> "mysql";
      case "SQLite" -> "sqlite";
      case "H2" -> "h2";
      default ->
          throw new UnsupportedFeatureException(
              "claim supports PostgreSQL, MySQL, MariaDB, SQLite and H2, but not " + product,
              "keep guard.fencingToken() in a column, and compare it in the statement that writes");
    };
  }
}
