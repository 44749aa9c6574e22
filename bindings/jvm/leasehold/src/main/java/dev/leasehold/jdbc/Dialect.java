package dev.leasehold.jdbc;

import dev.leasehold.UnsupportedFeatureException;
import java.sql.Connection;
import java.sql.SQLException;

/** The statements for one database. A test compares them with Rust's. */
record Dialect(String table, String claim, String seen) {
  static final Dialect POSTGRES =
      new Dialect(
          """
          CREATE TABLE IF NOT EXISTS fences (
            resource text PRIMARY KEY,
            fence bigint NOT NULL
          )\
          """,
          """
          INSERT INTO fences (resource, fence) VALUES (?, ?)
          ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence
            WHERE coalesce(fences.fence, 0) <= excluded.fence
          RETURNING fence\
          """,
          "SELECT fence FROM fences WHERE resource = ?");

  /**
   * Also sets the idle timeout, as SET LOCAL would. RETURNING is no place for that: a rejected
   * claim returns nothing, but locks the row too.
   */
  static final String POSTGRES_TIMED_CLAIM =
      POSTGRES.claim.replace(
          "VALUES (?, ?)",
          "SELECT ?, ? FROM set_config('idle_in_transaction_session_timeout', ?, true)");

  static final Dialect SQLITE =
      new Dialect(
          """
          CREATE TABLE IF NOT EXISTS fences (
            resource TEXT PRIMARY KEY,
            fence INTEGER NOT NULL
          ) WITHOUT ROWID\
          """,
          POSTGRES.claim,
          POSTGRES.seen);

  static final Dialect MYSQL =
      new Dialect(
          """
          CREATE TABLE IF NOT EXISTS fences (
            resource VARBINARY(512) PRIMARY KEY,
            fence BIGINT NOT NULL
          ) ENGINE = InnoDB\
          """,
          """
          INSERT INTO fences (resource, fence) VALUES (?, ?)
          ON DUPLICATE KEY UPDATE fence = GREATEST(COALESCE(fence, 0), VALUES(fence))\
          """,
          "SELECT fence FROM fences WHERE resource = ? FOR UPDATE");

  /** For tests of applications. Only Java has it. */
  static final Dialect H2 =
      new Dialect(
          """
          CREATE TABLE IF NOT EXISTS fences (
            resource VARCHAR(512) PRIMARY KEY,
            fence BIGINT NOT NULL
          )\
          """,
          """
          MERGE INTO fences
          USING (VALUES (CAST(? AS VARCHAR), CAST(? AS BIGINT))) AS claim (resource, fence)
          ON fences.resource = claim.resource
          WHEN MATCHED THEN UPDATE SET fence = GREATEST(fences.fence, claim.fence)
          WHEN NOT MATCHED THEN INSERT (resource, fence) VALUES (claim.resource, claim.fence)\
          """,
          MYSQL.seen);

  static Dialect of(Connection connection) throws SQLException {
    String product = connection.getMetaData().getDatabaseProductName();
    return switch (product) {
      case "PostgreSQL" -> POSTGRES;
      case "MySQL", "MariaDB" -> MYSQL;
      case "SQLite" -> SQLITE;
      case "H2" -> H2;
      default ->
          throw new UnsupportedFeatureException(
              "claim supports PostgreSQL, MySQL, MariaDB, SQLite and H2, but not " + product,
              "keep guard.fencingToken() in a column, and compare it in the statement that writes");
    };
  }
}
