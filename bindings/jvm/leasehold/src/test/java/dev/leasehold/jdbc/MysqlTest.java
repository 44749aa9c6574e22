package dev.leasehold.jdbc;

import static org.assertj.core.api.Assertions.assertThat;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** Connector/J, on MySQL or MariaDB. */
@Tag("deep")
class MysqlTest extends EveryDatabase {
  @Override
  String url() {
    return jdbcUrl("mysql", "LEASEHOLD_TEST_MYSQL") + "&characterEncoding=ISO-8859-1";
  }

  @ParameterizedTest
  @ValueSource(strings = {"READ UNCOMMITTED", "READ COMMITTED", "SERIALIZABLE"})
  void otherLevelsThanRepeatableReadKeepNoSnapshot(String level) throws Exception {
    Connection early = open();
    sql(early, "SET SESSION TRANSACTION ISOLATION LEVEL " + level);
    sql(early, level.equals("SERIALIZABLE") ? "BEGIN" : "SELECT balance FROM accounts");
    depositElsewhere();
    Fences.claim(early, Map.of("a", 2L));
    assertThat(balance(early)).isOne();
  }

  @Test
  void aTransactionThatHasReadUnderRepeatableReadIsRefused() throws Exception {
    Connection early = open();
    balance(early);
    depositElsewhere();
    refused(() -> Fences.claim(early, Map.of("a", 2L)), "REPEATABLE READ", "READ COMMITTED");
    Fences.claim(early, Map.of("a", 2L), ClaimOption.SKIP_ISOLATION_CHECK);
    assertThat(balance(early)).as("the stale snapshot").isZero();
  }

  @Test
  void anOutdatedSnapshotIsRefusedIfOnlyTheTransactionHasRepeatableRead() throws Exception {
    Connection early = open();
    sql(early, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED");
    sql(early, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ");
    balance(early);
    depositElsewhere();
    refused(() -> Fences.claim(early, Map.of("a", 2L)), "REPEATABLE READ", "READ COMMITTED");
  }

  @Test
  void aClaimThatWaitedTakesItsSnapshotAfterwards() throws Exception {
    Connection first = open();
    Connection second = open();
    deposit(first, Map.of("a", 1L));
    var waiter =
        threads.submit(() -> {
          deposit(second, Map.of("a", 2L));
          return null;
        });
    String waiting = "SELECT id FROM information_schema.processlist WHERE info LIKE 'INSERT INTO%'";
    until(() -> !sql(admin, waiting).isEmpty());
    first.commit();
    waiter.get();
    second.commit();
    assertThat(balance(admin)).isEqualTo(2);
  }

  @ParameterizedTest
  @CsvSource({"READ COMMITTED, 5", "REPEATABLE READ, 4"})
  void aClaimTakesTheDocumentedStatements(String level, long expected) throws Exception {
    // Otherwise Connector/J asks MySQL before each write whether the session is read-only.
    Connection db = open(url() + "&useLocalSessionState=true");
    sql(db, "SET SESSION TRANSACTION ISOLATION LEVEL " + level);
    long before = statements(db);
    Fences.claim(db, Map.of("a", 1L));
    assertThat(statements(db) - before - 1).isEqualTo(expected);
  }

  private static long statements(Connection db) throws SQLException {
    try (var statement = db.createStatement();
        var row = statement.executeQuery("SHOW SESSION STATUS LIKE 'Questions'")) {
      row.next();
      return row.getLong(2);
    }
  }

  @Test
  void namesAreUtf8WhateverTheCharacterSet() throws Exception {
    Connection db = open();
    Fences.claim(db, Map.of("é", 1L));
    assertThat(sql(db, "SELECT fence FROM fences WHERE hex(resource) = 'C3A9'")).hasSize(1);
  }
}
