package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LockLostException;
import dev.leasehold.jdbc.StaleTokenException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Pattern;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class TransactionsTest {
  @AutoClose
  private final ConfigurableApplicationContext context =
      Application.start(List.of(Recipes.Accounts.class), "leasehold.url=memory:");

  private final Leasehold locks = context.getBean(Leasehold.class);
  private final FencedTransactions fenced = context.getBean(FencedTransactions.class);
  private final TransactionTemplate transactions = context.getBean(TransactionTemplate.class);
  private final Recipes.Accounts accounts = context.getBean(Recipes.Accounts.class);
  private JdbcTemplate jdbc;

  @BeforeEach
  void createTables() {
    jdbc = Application.createTables(context);
  }

  @Test
  void theManualsSamplesAreTheTestedOnes() throws Exception {
    String tested = Files.readString(Path.of("src/test/java/dev/leasehold/spring/Recipes.java"));
    String bank = Files.readString(Path.of("src/test/java/shop/Bank.java"));
    String page = Files.readString(Path.of("../../../docs/recipes-java.md"));
    var samples = Pattern.compile("```java\n(.*?)```", Pattern.DOTALL).matcher(page).results();
    assertThat(samples.map(it -> it.group(1)))
        .hasSize(7)
        .allSatisfy(it -> assertThat(tested + bank).containsIgnoringWhitespaces(it));
  }

  @Test
  void noDepositIsLost() throws Exception {
    Callable<Void> customer =
        () -> {
          accounts.deposit(7, 1);
          return null;
        };
    var threads = Executors.newFixedThreadPool(4);
    for (var it : threads.invokeAll(Collections.nCopies(20, customer))) {
      it.get();
    }
    threads.shutdown();
    assertThat(balance()).isEqualTo(20);
  }

  @Test
  void aTransferClaimsBothAccounts() {
    jdbc.update("INSERT INTO accounts VALUES (9, 5)");
    accounts.transfer(9, 7, 3);
    assertThat(jdbc.queryForList("SELECT balance FROM accounts ORDER BY id", Long.class))
        .containsExactly(3L, 2L);
    assertThat(jdbc.queryForList("SELECT resource FROM fences", String.class))
        .containsOnly("accounts/7", "accounts/9");
  }

  @Test
  void aSchedulerLockMethodClaimsWithItsGuard() {
    accounts.chargeFees();
    assertThat(jdbc.queryForList("SELECT resource FROM fences", String.class))
        .containsExactly("fees");
    assertThat(balance()).isEqualTo(-1);
  }

  @Test
  void theClaimPrecedesTheWorkAndTheReleaseFollowsTheCommit() throws Exception {
    var wasHeld = new AtomicBoolean();
    Guard ended =
        fenced.execute(
            locks.lock("a"),
            guard -> {
              assertThat(jdbc.queryForList("SELECT fence FROM fences", Long.class))
                  .containsExactly(guard.fencingToken());
              afterCommit(() -> wasHeld.set(guard.isHeld()));
              return guard;
            });
    assertThat(wasHeld).isTrue();
    assertThat(ended.isHeld()).isFalse();
  }

  @Test
  void aStaleHolderDoesNoWork() {
    jdbc.update("INSERT INTO fences VALUES ('accounts/7', ?)", 1L << 53);
    assertThatThrownBy(() -> accounts.deposit(7, 1)).isInstanceOf(StaleTokenException.class);
    assertThat(balance()).isZero();
  }

  @Test
  void aLossIsThrownOnlyIfTheTransactionIsRolledBack() throws Exception {
    String update = "UPDATE accounts SET balance = 5";
    assertThatThrownBy(() ->
            fenced.executeWithoutResult(
                locks.lock("a"),
                guard -> {
                  jdbc.update(update);
                  lose(guard);
                }))
        .isInstanceOf(LockLostException.class);
    assertThat(balance()).isZero();
    fenced.executeWithoutResult(
        locks.lock("a"),
        guard -> {
          jdbc.update(update);
          afterCommit(() -> lose(guard));
        });
    assertThat(balance()).isEqualTo(5);
  }

  @Test
  void executeRefusesToJoinATransaction() {
    transactions.executeWithoutResult(status ->
        assertThatThrownBy(() -> accounts.deposit(7, 1))
            .isInstanceOf(IllegalTransactionStateException.class));
  }

  @Test
  void aClaimNeedsATransactionOnItsOwnDataSource() throws Exception {
    DataSource source = context.getBean(DataSource.class);
    var other = new FencedTransactions(new DelegatingDataSource(source), transactions);
    var proxy = new FencedTransactions(new TransactionAwareDataSourceProxy(source), transactions);
    try (Guard guard = locks.lock("a").acquire()) {
      assertThatThrownBy(() -> fenced.claim(guard))
          .isInstanceOf(IllegalTransactionStateException.class);
      transactions.executeWithoutResult(status -> {
        assertThatThrownBy(() -> other.claim(guard))
            .isInstanceOf(IllegalTransactionStateException.class);
        proxy.claim(guard);
      });
    }
  }

  private long balance() {
    return jdbc.queryForObject("SELECT balance FROM accounts", Long.class);
  }

  private void lose(Guard guard) {
    locks.forceReleaseAsync("a", locks.inspectAsync("a").join().holders().get(0).owner()).join();
    Application.until(() -> !guard.isHeld());
  }

  static void afterCommit(Runnable action) {
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            action.run();
          }
        });
  }
}
