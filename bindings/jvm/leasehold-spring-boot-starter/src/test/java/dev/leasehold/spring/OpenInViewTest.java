package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdLock;
import dev.leasehold.LockLostException;
import dev.leasehold.jdbc.Fences;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import jakarta.persistence.Embeddable;
import jakarta.persistence.EmbeddedId;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.Id;
import jakarta.persistence.IdClass;
import jakarta.persistence.MappedSuperclass;
import jakarta.persistence.OptimisticLockException;
import jakarta.persistence.Version;
import java.io.Serializable;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.function.Executable;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Entities from before the lock, which open-in-view has kept or a caller passes. */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class OpenInViewTest {
  @Entity(name = "account")
  static class Account {
    @Id long id;
    long balance;
    Statistics statistics = new Statistics();
    Money credit = new Money(0);
  }

  @Embeddable
  static class Statistics {
    long visits;
  }

  @Embeddable
  record Money(long cents) {}

  @MappedSuperclass
  static class Versioned {
    @Version long version;
  }

  @Entity(name = "card")
  static class Card extends Versioned {
    @EmbeddedId CardNumber number = new CardNumber();
    long spent;
  }

  @Embeddable
  @SuppressWarnings("serial")
  static class CardNumber implements Serializable {
    long digits;

    @Override
    public boolean equals(Object other) {
      return other instanceof CardNumber it && digits == it.digits;
    }

    @Override
    public int hashCode() {
      return Long.hashCode(digits);
    }
  }

  @Entity(name = "receipt")
  static class Receipt {
    @Id @GeneratedValue Long id;
  }

  @Entity(name = "item")
  @IdClass(ItemId.class)
  static class Item {
    @Id long receipt;
    @Id long line;
  }

  @Embeddable
  @SuppressWarnings("serial")
  static class ItemId implements Serializable {
    long receipt;
    long line;
  }

  record Committed(Executable reaction) {}

  @EnableTransactionManagement
  static class Service {
    @Bean
    static DataSource database() {
      return new DriverManagerDataSource("jdbc:h2:mem:view;DB_CLOSE_DELAY=-1");
    }

    @Bean
    static LocalContainerEntityManagerFactoryBean entities(DataSource database) {
      var it = new LocalContainerEntityManagerFactoryBean();
      it.setDataSource(database);
      it.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
      it.setManagedTypes(
          PersistenceManagedTypes.of(
              Stream.of(Account.class, Card.class, Receipt.class, Item.class)
                  .map(Class::getName)
                  .toArray(String[]::new)));
      it.setJpaPropertyMap(Map.of("hibernate.hbm2ddl.auto", "create-only"));
      return it;
    }

    @Bean
    static JpaTransactionManager transactions(EntityManagerFactory factory) {
      return new JpaTransactionManager(factory);
    }

    @WithLock("a")
    @Transactional
    public void locked(Runnable work) {
      work.run();
    }

    @WithLock("a")
    @Transactional
    public void lockedWith(Object argument, Runnable work) {
      work.run();
    }

    @WithLock("a")
    @Transactional(readOnly = true)
    public void read(Object argument, Runnable work) {
      work.run();
    }

    @WithLock("a")
    public void withoutTransaction(Executable work) throws Throwable {
      work.execute();
    }

    @Transactional
    public void withoutLock(Executable work) throws Throwable {
      work.execute();
    }

    @TransactionalEventListener
    public void on(Committed event) throws Throwable {
      event.reaction().execute();
    }
  }

  @AutoClose
  private final ConfigurableApplicationContext context =
      new SpringApplicationBuilder(Service.class, LeaseholdAutoConfiguration.class)
          .properties(
              "spring.main.banner-mode=off",
              "spring.main.web-application-type=none",
              "leasehold.store=memory")
          .run();

  private final Service service = context.getBean(Service.class);
  private final Leasehold locks = context.getBean(Leasehold.class);
  private final LeaseholdLock lock = locks.lock("a");
  private final EntityManagerFactory factory = context.getBean(EntityManagerFactory.class);
  private final EntityManager entities =
      SharedEntityManagerCreator.createSharedEntityManager(factory);
  private final DataSource database = context.getBean(DataSource.class);
  private final JdbcTemplate jdbc = new JdbcTemplate(database);
  private final TransactionTemplate transactions =
      new TransactionTemplate(context.getBean(JpaTransactionManager.class));
  private final FencedTransactions fenced = new FencedTransactions(database, transactions);

  @BeforeEach
  void openAnAccount() {
    jdbc.execute("DELETE FROM account; DELETE FROM card");
    transactions.executeWithoutResult(
        status -> List.of(new Account(), new Card()).forEach(entities::persist));
  }

  /** Each makes one deposit, in one of the ways to combine a lock and a transaction. */
  private List<Executable> deposits() {
    return List.of(
        () -> service.locked(this::deposit),
        () -> service.withoutTransaction(() -> service.withoutLock(this::deposit)),
        () -> fenced.executeWithoutResult(lock, guard -> deposit()),
        () -> lock.run(guard -> transactions.executeWithoutResult(it -> claimAndDeposit(guard))),
        () -> lock.run(guard -> transactions.executeWithoutResult(it -> deposit())),
        () -> service.withoutLock(() -> lock.run(this::claimAndDeposit)),
        () -> service.withoutLock(() -> lock.run(this::claimOnTheConnectionAndDeposit)),
        () ->
            service.withoutLock(() -> {
              Guard guard = lock.acquire();
              afterCompletion(guard);
              deposit();
            }));
  }

  @Test
  void aWriteIsRefusedIfTheRequestHasReadBeforeTheLock() throws Exception {
    for (Executable it : deposits()) {
      assertThatIllegalStateException()
          .isThrownBy(() -> request(this::account, it))
          .withMessageContaining("spring.jpa.open-in-view=false");
    }
    assertThat(balance()).isZero();
    assertThat(locks.list("")).isEmpty();
  }

  @Test
  void aRequestThatReadsOnlyUnderTheLockWrites() throws Throwable {
    for (Executable it : deposits()) {
      request(it);
    }
    assertThat(balance()).isEqualTo(deposits().size());
  }

  @Test
  void withoutOpenInViewAnEarlierReadIsNoObstacle() throws Throwable {
    for (Executable it : deposits()) {
      account();
      it.execute();
    }
    assertThat(balance()).isEqualTo(deposits().size());
  }

  @Test
  void anEarlierReadSparesWhatCannotWriteAStaleValueUnderALock() throws Throwable {
    Executable write = () -> service.withoutLock(this::deposit);
    request(this::account, () -> service.read(null, this::account));
    request(this::account, () -> lock.run(Guard::check), write);
    request(
        this::account,
        () -> locks.semaphore("b", 2).run(it -> transactions.executeWithoutResult(s -> deposit())));
    request(() -> service.withoutTransaction(() -> sequence(write, write)));
    var event = new Committed(() -> service.locked(this::deposit));
    request(this::account, () -> service.withoutLock(() -> context.publishEvent(event)));
    assertThat(balance()).isEqualTo(5);
  }

  @Test
  void aTransactionThatHasClaimedCanTakeAnotherLock() throws Throwable {
    service.withoutLock(() -> {
      lock.run(this::claimAndDeposit);
      locks.lock("b").run(this::claimAndDeposit);
    });
    assertThat(balance()).isEqualTo(2);
  }

  @Test
  void aLockThatMayEndInsideATransactionIsNoClaim() {
    Executable program =
        () -> {
          new LeaseholdLockRegistry(locks).executeLocked("b", () -> {});
          account();
          lock.run(this::claimAndDeposit);
        };
    assertThatIllegalStateException()
        .isThrownBy(() -> service.withoutLock(program))
        .withMessageContaining("entities were loaded or saved before lock [a]");
  }

  @Test
  void aLockThatProtectsNoRowsCanSkipTheCheck() throws Throwable {
    Executable sendMail =
        () -> {
          try (Guard guard = lock.acquire()) {
            guard.skipCommitChecks();
            service.withoutLock(this::deposit);
          }
        };
    request(this::account, sendMail);
    assertThat(balance()).isOne();
  }

  @Test
  void anArgumentThatWouldBeSavedWithoutACheckIsRefused() {
    Account stale = account();
    Account proxy = entities.getReference(Account.class, 0L);
    for (Object it : List.of(stale, proxy, List.of(stale), Optional.of(stale), stale.statistics)) {
      assertThatIllegalStateException()
          .isThrownBy(() -> service.lockedWith(it, this::deposit))
          .withMessageContainingAll("Service.lockedWith", "pass an id");
    }
    assertThat(balance()).isZero();
  }

  @Test
  void newVersionedAndImmutableArgumentsPassAndSoDoesAnyOfAReader() {
    var withAssignedId = new Account();
    withAssignedId.id = 1;
    Card card = entities.find(Card.class, new CardNumber());
    List<Object> arguments =
        Arrays.asList(
            withAssignedId, new Receipt(), card, card.number, new ItemId(), new Money(5), null);
    arguments.forEach(it -> service.lockedWith(it, this::deposit));
    assertThat(balance()).isEqualTo(arguments.size());
    service.read(account(), () -> {});

    jdbc.update("UPDATE card SET version = version + 1");
    assertThatThrownBy(() -> service.lockedWith(card, () -> entities.merge(card)))
        .isInstanceOfAny(OptimisticLockingFailureException.class, OptimisticLockException.class);
  }

  /** H2, unlike PostgreSQL, lets a transaction go on after an error. */
  @Test
  void aTransactionThatSwallowsItsRejectedClaimCannotCommit() throws Exception {
    Guard former = lock.acquire();
    former.close();
    Executable work =
        () -> {
          assertThatThrownBy(() -> fenced.claim(former)).isInstanceOf(LockLostException.class);
          deposit();
        };
    assertThatThrownBy(() -> service.withoutLock(work)).isInstanceOf(LockLostException.class);
    assertThat(balance()).isZero();
  }

  /** Binds one persistence context, as the web interceptor does. */
  private void request(Executable... steps) throws Throwable {
    try (EntityManager manager = factory.createEntityManager()) {
      TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(manager));
      sequence(steps);
    } finally {
      TransactionSynchronizationManager.unbindResource(factory);
    }
  }

  private static void sequence(Executable... steps) throws Throwable {
    for (Executable it : steps) {
      it.execute();
    }
  }

  private static void afterCompletion(Guard guard) {
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCompletion(int status) {
            guard.close();
          }
        });
  }

  private void claimAndDeposit(Guard guard) {
    fenced.claim(guard);
    deposit();
  }

  private void claimOnTheConnectionAndDeposit(Guard guard) throws SQLException {
    Fences.claim(DataSourceUtils.getConnection(database), guard);
    deposit();
  }

  private Account account() {
    return entities.find(Account.class, 0L);
  }

  private void deposit() {
    account().balance++;
  }

  private long balance() {
    return jdbc.queryForObject("SELECT balance FROM account", Long.class);
  }
}
