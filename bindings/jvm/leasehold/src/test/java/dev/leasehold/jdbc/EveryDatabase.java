package dev.leasehold.jdbc;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatExceptionOfType;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.Leasehold;
import dev.leasehold.LockLostException;
import java.net.URI;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** The scenarios of Python's {@code claims.py} that apply to every database. */
abstract class EveryDatabase {
  final Leasehold locks = Leasehold.builder("memory:").defaultTtl(Duration.ofMinutes(5)).build();
  final ExecutorService threads = Executors.newCachedThreadPool();
  private final List<Connection> connections = new CopyOnWriteArrayList<>();

  /** A connection in autocommit mode. */
  Connection admin;

  abstract String url();

  /** Translates the store URL in an environment variable. */
  static String jdbcUrl(String driver, String variable) {
    var url = URI.create(Objects.requireNonNull(System.getenv(variable), variable));
    return "jdbc:%s://%s:%s%s?user=%s"
        .formatted(driver, url.getHost(), url.getPort(), url.getPath(), url.getUserInfo());
  }

  @BeforeEach
  void createTables() throws SQLException {
    admin = open();
    admin.setAutoCommit(true);
    sql(admin, "DROP TABLE IF EXISTS fences");
    sql(admin, "DROP TABLE IF EXISTS accounts");
    sql(admin, "CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance");
    Fences.createTable(admin);
  }

  @AfterEach
  void closeAll() throws SQLException {
    threads.shutdownNow();
    for (Connection it : connections) {
      it.close();
    }
    locks.close();
  }

  @Test
  void anOlderTokenIsStaleAndAnEqualOnePasses() throws Exception {
    Connection db = open();
    String name = "100% 'a' :b ? \\ é🔒";
    long last = 1L << 53;
    for (long token : List.of(last - 1, last, last)) {
      Fences.claim(db, Map.of(name, token));
      db.commit();
    }
    assertThatExceptionOfType(StaleTokenException.class)
        .isThrownBy(() -> Fences.claim(db, Map.of(name, last - 1)))
        .extracting(it -> List.of(it.lock().orElseThrow(), it.fencingToken(), it.seen()))
        .isEqualTo(List.of(name, last - 1, last));
    db.rollback();
    assertThat(marks()).containsExactly(last);
  }

  @Test
  void aGuardClaimsAllItsNamesInTheTransaction() throws Exception {
    Connection db = open();
    try (Guard guard = locks.lockAll("b", "a").acquire()) {
      Fences.claim(db, guard);
      db.rollback();
      assertThat(marks()).isEmpty();
      Fences.claim(db, guard);
      db.commit();
      Map<String, Long> tokens = guard.fencingTokens();
      assertThat(marks()).containsExactly(tokens.get("a"), tokens.get("b"));
    }
  }

  @Test
  void aGuardThatKnowsOfItsLossCannotClaimAndASuccessorMakesItStale() throws Exception {
    Connection db = open();
    Guard guard = locks.lock("a").acquire();
    locks.simulateLoss("a");
    guard.awaitLoss();
    assertThatThrownBy(() -> Fences.claim(db, guard)).isExactlyInstanceOf(LockLostException.class);
    db.rollback();
    Fences.claim(db, Map.of("a", guard.fencingToken() + 1));
    db.commit();
    assertThatThrownBy(() -> Fences.claim(db, guard)).isInstanceOf(StaleTokenException.class);
  }

  @Test
  void autocommitIsRefused() throws Exception {
    refused(() -> Fences.claim(admin, Map.of("a", 1L)), "autocommit", "inside the transaction");
    assertThat(marks()).isEmpty();
  }

  @Test
  void aMissingTableIsReportedWithItsStatement() throws Exception {
    sql(admin, "DROP TABLE fences");
    refused(
        () -> Fences.claim(open(), Map.of("a", 1L)),
        "no table",
        "CREATE TABLE IF NOT EXISTS fences (");
  }

  @Test
  void noDepositIsLostWhenTheCommitFollowsTheRelease() throws Exception {
    Callable<Void> customer =
        () -> {
          Connection db = open();
          for (int i = 0; i < 3; i++) {
            try (Guard guard = locks.lock("accounts/7").acquire()) {
              deposit(db, guard.fencingTokens());
            }
            Thread.sleep(10); // gives the next holder time to read too early
            db.commit();
          }
          return null;
        };
    for (var it : threads.invokeAll(Collections.nCopies(4, customer))) {
      it.get();
    }
    assertThat(balance(admin)).isEqualTo(12);
  }

  final Connection open() throws SQLException {
    return open(url());
  }

  final Connection open(String url) throws SQLException {
    Connection db = DriverManager.getConnection(url);
    connections.add(db);
    db.setAutoCommit(false);
    return db;
  }

  final List<Long> marks() throws SQLException {
    return sql(admin, "SELECT fence FROM fences ORDER BY resource");
  }

  /** Another holder deposits with token 1, and commits. */
  final void depositElsewhere() throws SQLException {
    Connection other = open();
    deposit(other, Map.of("a", 1L));
    other.commit();
  }

  static void deposit(Connection db, Map<String, Long> tokens) throws SQLException {
    Fences.claim(db, tokens);
    sql(db, "UPDATE accounts SET balance = " + (balance(db) + 1));
  }

  static long balance(Connection db) throws SQLException {
    return sql(db, "SELECT balance FROM accounts").get(0);
  }

  static List<Long> sql(Connection db, String sql) throws SQLException {
    var column = new ArrayList<Long>();
    try (var statement = db.createStatement()) {
      if (statement.execute(sql)) {
        for (var rows = statement.getResultSet(); rows.next(); ) {
          column.add(rows.getLong(1));
        }
      }
    }
    return column;
  }

  static void refused(ThrowingCallable call, String message, String hint) {
    assertThatExceptionOfType(InvalidArgumentException.class)
        .isThrownBy(call)
        .withMessageContaining(message)
        .satisfies(it -> assertThat(it.hint().orElse("")).contains(hint));
  }

  static void until(Callable<Boolean> condition) {
    Awaitility.await().atMost(Duration.ofMinutes(1)).until(condition);
  }
}
