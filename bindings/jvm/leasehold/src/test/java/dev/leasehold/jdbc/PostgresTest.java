package dev.leasehold.jdbc;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatExceptionOfType;

import dev.leasehold.Guard;
import dev.leasehold.LockLostException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class PostgresTest extends EveryDatabase {
  @Override
  String url() {
    return jdbcUrl("postgresql", "LEASEHOLD_TEST_POSTGRES");
  }

  @ParameterizedTest
  @ValueSource(strings = {"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"})
  void noIsolationLevelReadsAStaleRow(String level) throws Exception {
    // The first claim inserts the row, and the second leaves its value as it is.
    for (int i = 0; i < 2; i++) {
      Connection early = open();
      sql(early, "SET TRANSACTION ISOLATION LEVEL " + level);
      balance(early);
      depositElsewhere();
      if (level.equals("READ COMMITTED")) {
        Fences.claim(early, Map.of("a", 2L));
        assertThat(balance(early)).isEqualTo(balance(admin));
      } else {
        assertThatExceptionOfType(SQLException.class)
            .isThrownBy(() -> Fences.claim(early, Map.of("a", 2L)))
            .extracting(SQLException::getSQLState)
            .isEqualTo("40001");
      }
      early.rollback();
    }
  }

  @Test
  void aHolderPausedAfterItsClaimDoesNotBlockItsSuccessor() throws Exception {
    Connection paused = open();
    Guard old = locks.lock("a").acquire();
    Fences.claim(paused, old, ClaimOption.idleTimeout(Duration.ofSeconds(2)));
    locks.simulateLoss("a");
    Connection db = open();
    sql(db, "SET lock_timeout = '60s'");
    try (Guard guard = locks.lock("a").acquire()) {
      deposit(db, guard.fencingTokens());
      db.commit();
    }
    assertThatExceptionOfType(SQLException.class)
        .isThrownBy(() -> sql(paused, "UPDATE accounts SET balance = 100"));
    assertThat(balance(admin)).isOne();
  }

  @Test
  void theIdleTimeoutIsItsOptionOrElseAQuarterOfAnHourOrTheTtl() throws Exception {
    String timeout =
        "SELECT setting FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout'";
    Connection db = open();
    try (Guard guard = locks.lock("a").withTtl(Duration.ofSeconds(77)).acquire();
        Guard longer = locks.lock("b").withTtl(Duration.ofHours(1)).acquire()) {
      Fences.claim(db, guard);
      assertThat(sql(db, timeout)).containsExactly(900_000L);
      Fences.claim(db, longer);
      assertThat(sql(db, timeout)).containsExactly(3_600_000L);
      Fences.claim(db, longer, ClaimOption.idleTimeout(Duration.ofSeconds(88)));
      assertThat(sql(db, timeout)).containsExactly(88_000L);
      db.commit();
      Fences.claim(db, guard.fencingTokens());
      assertThat(sql(db, timeout)).containsExactly(0L);
      Fences.claim(db, guard.fencingTokens(), ClaimOption.idleTimeout(Duration.ofDays(24)));
      assertThat(sql(db, timeout)).containsExactly(Duration.ofDays(24).toMillis());
      db.commit();
      sql(db, "SET idle_in_transaction_session_timeout = '5min'");
      Fences.claim(db, guard);
      assertThat(sql(db, timeout)).as("the database's is stricter").containsExactly(300_000L);
    }
    for (Duration it : List.of(Duration.ZERO, Duration.ofSeconds(-1), Duration.ofDays(25))) {
      refused(() -> ClaimOption.idleTimeout(it), "idle timeout", "longest pause");
    }
  }

  @Test
  void aRejectedClaimAbortsItsTransactionAndBlocksNobody() throws Exception {
    Guard former = locks.lock("a").acquire();
    former.close();
    Connection db = open();
    // First its guard knows of the loss, and then the database knows a successor.
    for (int deposits = 1; deposits <= 2; deposits++) {
      assertThatExceptionOfType(LockLostException.class).isThrownBy(() -> Fences.claim(db, former));
      Connection successor = open();
      sql(successor, "SET lock_timeout = '60s'");
      deposit(successor, Map.of("a", 1L << 53));
      successor.commit();
      assertThatExceptionOfType(SQLException.class)
          .isThrownBy(() -> sql(db, "UPDATE accounts SET balance = 100"));
      db.rollback();
      assertThat(balance(admin)).isEqualTo(deposits);
    }
  }

  @Test
  void aClaimTakesOneRoundTrip() throws Exception {
    var roundTrips = new AtomicInteger();
    var server = URI.create(url().substring("jdbc:".length()));
    try (var relay = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"));
        var upstream = new Socket(server.getHost(), server.getPort())) {
      threads.submit(() -> {
        try (Socket client = relay.accept()) {
          var isAwaited = new AtomicBoolean();
          threads.submit(() -> copy(client, upstream, () -> isAwaited.set(true)));
          return copy(
              upstream, client, () -> roundTrips.addAndGet(isAwaited.getAndSet(false) ? 1 : 0));
        }
      });
      String url = url().replace(server.getAuthority(), "127.0.0.1:" + relay.getLocalPort());
      try (Connection db = DriverManager.getConnection(url);
          Guard guard = locks.lock("a").acquire()) {
        db.setAutoCommit(false);
        // The driver prepares a statement on the server at its fifth use.
        for (int i = 0; i < 8; i++) {
          roundTrips.set(0);
          Fences.claim(db, guard);
          assertThat(roundTrips).hasValue(1);
          db.commit();
        }
      }
    }
  }

  @ParameterizedTest
  @CsvSource({
    "true, READ COMMITTED, ''",
    "false, READ COMMITTED, ''",
    "false, SERIALIZABLE, ''",
    "false, READ COMMITTED, &autosave=always&cleanupSavepoints=true",
    "false, READ COMMITTED, &autosave=conservative",
    "false, READ COMMITTED, &preferQueryMode=simple"
  })
  void twoReplicasCreateTheTableTogether(boolean autoCommit, String level, String options)
      throws Exception {
    sql(admin, "DROP TABLE fences");
    try (Connection second = DriverManager.getConnection(url() + options);
        Connection first = DriverManager.getConnection(url() + options)) {
      first.setAutoCommit(false);
      Fences.createTable(first);
      sql(second, "SET default_transaction_isolation = '" + level + "'");
      second.setAutoCommit(autoCommit);
      sql(second, "UPDATE accounts SET balance = 1");
      var creation =
          threads.submit(() -> {
            Fences.createTable(second);
            return true;
          });
      until(() -> !sql(admin, "SELECT pid FROM pg_locks WHERE NOT granted").isEmpty());
      first.commit();
      creation.get();
      second.setAutoCommit(false);
      deposit(second, Map.of("a", 1L));
      second.commit();
    }
    assertThat(balance(admin)).isEqualTo(2);
  }

  @Test
  void aTypeWithTheTablesNameIsStillAnError() throws Exception {
    Connection db = open();
    sql(db, "DROP TABLE fences; CREATE TYPE fences AS ENUM ()");
    assertThatExceptionOfType(SQLException.class)
        .isThrownBy(() -> Fences.createTable(db))
        .withMessageContaining("already exists");
  }

  private static Void copy(Socket from, Socket to, Runnable onData) throws IOException {
    byte[] data = new byte[65536];
    for (int length; (length = from.getInputStream().read(data)) > 0; ) {
      onData.run();
      to.getOutputStream().write(data, 0, length);
    }
    return null;
  }
}
