package dev.leasehold.spring;

import static org.springframework.transaction.support.TransactionSynchronizationManager.getResource;

import java.sql.SQLException;
import java.sql.Statement;
import java.util.Objects;
import javax.sql.DataSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.ConnectionHolder;

/**
 * Limits its statements by the transaction's timeout, but still sends them after it. Spring's
 * refusal would keep a claim from restoring MySQL's session. In the last check, it would report a
 * timeout and commit anyway.
 */
final class LenientTemplate extends JdbcTemplate {
  LenientTemplate(DataSource source) {
    super(source);
  }

  @Override
  protected void applyStatementSettings(Statement statement) throws SQLException {
    if (getResource(Objects.requireNonNull(getDataSource())) instanceof ConnectionHolder holder
        && holder.hasTimeout()) {
      long deadline = Objects.requireNonNull(holder.getDeadline()).toInstant().toEpochMilli();
      long seconds = Math.ceilDiv(deadline - System.currentTimeMillis(), 1000);
      statement.setQueryTimeout(Math.clamp(seconds, 1, Integer.MAX_VALUE));
    }
  }
}
