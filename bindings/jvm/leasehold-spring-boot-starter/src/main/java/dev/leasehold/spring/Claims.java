package dev.leasehold.spring;

import dev.leasehold.Guard;
import dev.leasehold.LockLostException;
import dev.leasehold.UnsupportedFeatureException;
import dev.leasehold.jdbc.ClaimOption;
import dev.leasehold.jdbc.Fences;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import javax.sql.DataSource;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;

/** {@link Fences} on Spring's connections. */
final class Claims {
  private Claims() {}

  /** Claims in the current transaction on {@code source}. */
  static void claim(DataSource source, Guard guard, List<ClaimOption> options) {
    var chosen = checksIsolation() ? options : List.of(ClaimOption.SKIP_ISOLATION_CHECK);
    claim(
        new JdbcTemplate(source),
        connection -> {
          Fences.claim(connection, guard, chosen.toArray(ClaimOption[]::new));
          return true;
        });
  }

  /** Runs {@code claim} in the current transaction of {@code jdbc}, and returns its result. */
  static boolean claim(JdbcTemplate jdbc, ConnectionCallback<Boolean> claim) {
    try {
      EarlierReads.refuse();
      if (TestTransactions.isRolledBack()) {
        // A test's schema is often generated from the entities, without the migrations.
        createTable(Objects.requireNonNull(jdbc.getDataSource()));
      }
      return Objects.requireNonNull(jdbc.execute(claim));
    } catch (IllegalStateException | LockLostException rejection) {
      // The work may swallow it, and only PostgreSQL then refuses the commit by itself.
      PendingCommit.current().ifPresent(it -> it.veto(rejection));
      throw rejection;
    }
  }

  /** Throws unless a claim accepts {@code timeout}. */
  static Duration validIdleTimeout(Duration timeout) {
    var _ = ClaimOption.idleTimeout(timeout);
    return timeout;
  }

  /** A test has already written its fixtures in the transaction. */
  static boolean checksIsolation() {
    return !TestTransactions.isRolledBack();
  }

  /**
   * Creates the table unless it exists, on a connection of its own: DDL commits on MySQL and H2.
   */
  static void createTable(DataSource source) {
    try (Connection connection = source.getConnection()) {
      connection.setAutoCommit(true);
      if (!hasTable(connection)) {
        Fences.createTable(connection);
        LockContext.LOG.info("created the table fences");
      }
    } catch (SQLException | UnsupportedFeatureException failure) {
      // Another instance may have won the race. If not, each claim says what to do.
      LockContext.LOG.warn("the table fences was not created: {}", failure.getMessage());
    } catch (RuntimeException failure) {
      // A DataSource that routes by tenant has no connection outside a request.
      LockContext.LOG.info("the table fences is left to the migrations: {}", failure.getMessage());
    }
  }

  private static boolean hasTable(Connection connection) {
    try (Statement statement = connection.createStatement()) {
      return statement.execute("SELECT 1 FROM fences WHERE 1 = 0");
    } catch (SQLException missing) {
      return false;
    }
  }
}
