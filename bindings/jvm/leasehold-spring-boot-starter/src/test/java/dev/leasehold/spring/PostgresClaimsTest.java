package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import dev.leasehold.InvalidArgumentException;
import java.sql.SQLException;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.transaction.interceptor.TransactionAspectSupport;

class PostgresClaimsTest extends TransactionClaimsTest {
  @Override
  List<String> settings() {
    return List.of(
        "spring.datasource.hikari.connection-init-sql="
            + "SET lock_timeout = '3s'; CREATE SCHEMA IF NOT EXISTS spring");
  }

  @Override
  int ownTimeout() {
    return Integer.parseInt(jdbc.queryForObject("SHOW lock_timeout", String.class).split("s")[0]);
  }

  @Test
  void workThatCatchesTheErrorOfAQueryFails() {
    Runnable work =
        () -> {
          deposit();
          catchThrowable(() -> jdbc.execute("SELECT 1 / 0"));
        };
    for (Executable call : calls(work)) {
      assertThatThrownBy(call::execute)
          .isInstanceOf(InvalidArgumentException.class)
          .hasMessageContaining("a query of the work has failed the transaction");
    }
  }

  @Test
  void workThatHandlesAnErrorItselfKeepsItsOwnOutcome() throws Throwable {
    service.write(() -> {
      catchThrowable(() -> jdbc.execute("SELECT 1 / 0"));
      TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
    });
    // A checked exception does not roll back.
    Executable checked =
        () -> {
          throw new SQLException(catchThrowable(() -> jdbc.execute("SELECT 1 / 0")));
        };
    assertThatThrownBy(() -> service.write(checked)).isInstanceOf(SQLException.class);
  }

  @Test
  void theWorkMayChangeItsRoleAndSearchPath() throws Throwable {
    Runnable work =
        () -> {
          deposit();
          jdbc.execute("SET LOCAL ROLE pg_monitor; SET LOCAL search_path = pg_catalog");
        };
    for (Executable call : calls(work)) {
      call.execute();
    }
    assertThat(balance()).isEqualTo(3);
  }
}
