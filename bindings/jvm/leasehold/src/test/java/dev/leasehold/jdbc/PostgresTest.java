package dev.leasehold.jdbc;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatExceptionOfType;

import dev.leasehold.Guard;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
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
    Guard old = locks.lock("a").withTtl(Duration.ofSeconds(2)).withRenew(false).acquire();
    Fences.claim(paused, old);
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
}
