package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.transaction.annotation.Propagation.NEVER;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LockBusyException;
import dev.leasehold.spring.FencedTransactions;
import jakarta.persistence.EntityManagerFactory;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.data.jpa.test.autoconfigure.DataJpaTest;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** A user's test on H2, beside the production settings. */
@DataJpaTest(showSql = false, properties = "leasehold.url=${UNSET_IN_TESTS}")
@Import(Bank.class)
class JpaSliceTest {
  @Autowired Accounts accounts;
  @Autowired Bank bank;
  @Autowired Leasehold locks;
  @Autowired FencedTransactions fenced;
  @Autowired JdbcTemplate jdbc;
  @Autowired EntityManagerFactory factory;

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
  @Transactional(propagation = NEVER)
  void entitiesThatOpenInViewHasKeptAreReloaded() throws Exception {
    accounts.save(new Account(2));
    accounts.save(new Account(3));
    try (var manager = factory.createEntityManager()) {
      // As the web interceptor does.
      TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(manager));
      Account account = accounts.findById(2L).orElseThrow();
      accounts.findById(3L).orElseThrow();
      jdbc.update("UPDATE shop_account SET balance = 10");
      jdbc.update("DELETE FROM shop_account WHERE id = 3");
      bank.depositOne(account, () -> assertThat(accounts.findById(3L)).isEmpty());
      assertThat(balance()).isEqualTo(11);

      jdbc.update("UPDATE shop_account SET balance = 20");
      long seen = fenced.execute(locks.lock("accounts/2"), guard -> account.getBalance());
      assertThat(seen).isEqualTo(20);

      account.setBalance(99);
      assertThatThrownBy(() -> bank.deposit(2, 1)).hasMessageContaining("changed before the lock");
      assertThat(balance()).isEqualTo(20);
    } finally {
      TransactionSynchronizationManager.unbindResource(factory);
    }
  }

  private long balance() {
    return jdbc.queryForObject("SELECT balance FROM shop_account WHERE id = 2", Long.class);
  }
}
