package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LockBusyException;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.data.jpa.test.autoconfigure.DataJpaTest;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.test.context.transaction.TestTransaction;

/** A user's test on H2, beside the production settings. */
@DataJpaTest(showSql = false, properties = "leasehold.url=${UNSET_IN_TESTS}")
@Import(Bank.class)
class JpaSliceTest {
  @Autowired Accounts accounts;
  @Autowired Bank bank;
  @Autowired Leasehold locks;
  @Autowired JdbcTemplate jdbc;

  @Test
  void anAnnotatedMethodJoinsTheTestsTransaction() {
    Account account = accounts.save(new Account(1));
    account.setBalance(10);
    bank.deposit(1, 5);
    bank.deposit(1, 5);
    assertThat(account.getBalance()).isEqualTo(20);
    assertThat(jdbc.queryForList("SELECT resource FROM fences", String.class))
        .contains("accounts/1");
  }

  @Test
  void aRepositorysMethodCanHaveTheAnnotation() throws Exception {
    accounts.reset(1);
    try (Guard rival = locks.lock("accounts/1").acquire()) {
      assertThatThrownBy(() -> accounts.reset(1)).isInstanceOf(LockBusyException.class);
    }
  }

  @Test
  void aLockCanEndInsideATestsTransactionThatHasFixtures() throws Exception {
    Account account = accounts.save(new Account(2));
    locks.lock("accounts/2").run(guard -> account.setBalance(5));
    TestTransaction.flagForCommit();
    TestTransaction.end();
    assertThat(jdbc.queryForObject("SELECT balance FROM shop_account WHERE id = 2", Long.class))
        .isEqualTo(5);
  }
}
