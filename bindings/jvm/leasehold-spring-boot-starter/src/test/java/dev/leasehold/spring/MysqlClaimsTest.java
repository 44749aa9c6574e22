package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import dev.leasehold.Guard;
import java.io.IOException;
import java.net.URI;
import java.sql.Connection;
import java.util.List;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

@Tag("mysql")
class MysqlClaimsTest extends TransactionClaimsTest {
  @Override
  List<String> settings() {
    String url = System.getenv("LEASEHOLD_TEST_MYSQL");
    assumeTrue(url != null, "LEASEHOLD_TEST_MYSQL");
    var server = URI.create(url);
    return List.of(
        "spring.datasource.url=" + Application.jdbcUrl("mariadb", server, server.getPath()),
        "spring.datasource.username=" + server.getUserInfo(),
        "spring.datasource.hikari.connection-init-sql=SET innodb_lock_wait_timeout = 3");
  }

  @Override
  int ownTimeout() {
    return jdbc.queryForObject("SELECT @@innodb_lock_wait_timeout", Integer.class);
  }

  @Test
  void workThatHidesARollbackFails() {
    Runnable work =
        () -> {
          deposit();
          jdbc.execute("ROLLBACK"); // as after a deadlock
          deposit();
        };
    for (Executable call : calls(work)) {
      assertThatThrownBy(call::execute).hasMessageContaining("transaction ended before the work");
    }
    assertThat(balance()).isZero();
  }

  @Test
  void aCheckedExceptionAfterAHiddenRollbackCommitsNothing() {
    Executable work =
        () -> {
          jdbc.execute("ROLLBACK");
          deposit();
          throw new IOException();
        };
    assertThatThrownBy(() -> service.write(work)).isInstanceOf(IOException.class);
    assertThat(balance()).isZero();
  }

  @Test
  void aClaimThatOutlastsTheTransactionsTimeoutRestoresTheSessionsTimeout() throws Exception {
    var template = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
    template.setTimeout(1);
    var hurried = new FencedTransactions(jdbc.getDataSource(), template);
    try (Connection frozen = frozenHolder()) {
      var thrown = catchThrowable(() -> hurried.execute(locks.lock("a"), Guard::fencingToken));
      // The pool gives a thread its last connection again.
      assertThat(ownTimeout()).isEqualTo(3);
      assertThat(thrown).isNotNull();
      frozen.rollback();
    }
  }

  @Test
  void ddlIsNotTakenForARollback() throws Throwable {
    service.write(() -> {
      jdbc.execute("TRUNCATE claimed_accounts");
      jdbc.update("INSERT INTO claimed_accounts VALUES (5)");
    });
    assertThat(balance()).isEqualTo(5);
  }
}
