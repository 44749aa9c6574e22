package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import jakarta.persistence.CascadeType;
import jakarta.persistence.ElementCollection;
import jakarta.persistence.Embeddable;
import jakarta.persistence.EmbeddedId;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.FetchType;
import jakarta.persistence.Id;
import jakarta.persistence.IdClass;
import jakarta.persistence.Inheritance;
import jakarta.persistence.InheritanceType;
import jakarta.persistence.ManyToMany;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.OneToMany;
import jakarta.persistence.OneToOne;
import jakarta.persistence.OrderBy;
import jakarta.persistence.OrderColumn;
import jakarta.persistence.Version;
import java.io.Serializable;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.hibernate.Hibernate;
import org.hibernate.SessionFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The entities that a request has read before the lock, with each type of mapping. */
@Tag("deep")
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class OpenInViewTest {
  private static final int SHOPS = 3;

  @Entity(name = "shop")
  @Inheritance(strategy = InheritanceType.JOINED)
  static class Shop {
    @Id long id;
    @Version long version;
    BigDecimal rent = new BigDecimal("1.5");
    byte[] logo = {1};
    Address address = new Address();

    @OneToOne(mappedBy = "shop", cascade = CascadeType.ALL)
    Safe safe;

    @OneToMany(mappedBy = "shop", cascade = CascadeType.ALL, orphanRemoval = true)
    @OrderBy("price.cents")
    List<Item> items = new ArrayList<>();

    @ManyToMany Set<Supplier> suppliers = new HashSet<>();
    @ElementCollection @OrderColumn List<String> queue = new ArrayList<>(List.of("a", "b"));

    @ElementCollection(fetch = FetchType.EAGER)
    Map<String, Integer> hours = new HashMap<>(Map.of("Monday", 8));
  }

  @Entity(name = "kiosk")
  static class Kiosk extends Shop {
    String corner = "north";
  }

  @Embeddable
  static class Address {
    String city = "Ulm";
    @ElementCollection Set<String> phones = new HashSet<>(Set.of("1"));
  }

  @Entity(name = "safe")
  static class Safe {
    @Id long id;
    Price content = new Price();
    @OneToOne Shop shop;
  }

  @Entity(name = "sign")
  static class Sign {
    @Id @OneToOne Shop shop;
    String text;
  }

  @Embeddable
  static class Price {
    int cents = 1;
  }

  @Embeddable
  record Code(long region, long number) implements Serializable {}

  @Entity(name = "item")
  static class Item {
    @EmbeddedId Code code;
    @Version long version;
    Price price = new Price();
    @ManyToOne Shop shop;

    @ManyToOne(fetch = FetchType.LAZY)
    Supplier supplier;

    @ElementCollection(fetch = FetchType.EAGER)
    Set<String> tags = new HashSet<>(Set.of("new"));
  }

  /** Hibernate 6 cannot load a record here. */
  @SuppressWarnings("serial")
  static class SupplierId implements Serializable {
    long region;
    long number;

    @Override
    public boolean equals(Object other) {
      return other instanceof SupplierId it && region == it.region && number == it.number;
    }

    @Override
    public int hashCode() {
      return Long.hashCode(number);
    }
  }

  @Entity(name = "supplier")
  @IdClass(SupplierId.class)
  static class Supplier {
    @Id long region;
    @Id long number;
    String name = "first";
  }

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
              Stream.of(Shop.class, Kiosk.class, Safe.class, Sign.class, Item.class, Supplier.class)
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
    public void withoutTransaction(Runnable work) {
      work.run();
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
  private final EntityManagerFactory factory = context.getBean(EntityManagerFactory.class);
  private final SessionFactory hibernate = factory.unwrap(SessionFactory.class);
  private final JdbcTemplate jdbc = new JdbcTemplate(context.getBean(DataSource.class));
  private EntityManager entities;
  private Shop shop;

  @BeforeEach
  void readEverythingBeforeTheLock() {
    hibernate.getSchemaManager().truncateMappedObjects();
    hibernate.inTransaction(
        session -> {
          for (long id = 0; id < SHOPS; id++) {
            var supplier = new Supplier();
            supplier.number = id;
            session.persist(supplier);
            var it = new Kiosk();
            it.id = id;
            it.suppliers.add(supplier);
            it.safe = new Safe();
            it.safe.id = id;
            it.safe.shop = it;
            var item = new Item();
            item.code = new Code(0, id);
            item.shop = it;
            item.supplier = supplier;
            it.items.add(item);
            session.persist(it);
          }
        });
    entities = factory.createEntityManager();
    TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(entities));
    entities.createQuery("FROM shop", Shop.class).getResultList().forEach(OpenInViewTest::describe);
    shop = entities.find(Shop.class, 0L);
  }

  @AfterEach
  void endRequest() {
    TransactionSynchronizationManager.unbindResource(factory);
    entities.close();
  }

  @Test
  void unchangedEntitiesKeepTheirObjectsAndCostOneQueryPerTypeAndCollection() {
    List<Object> before = parts(shop);
    hibernate.getStatistics().setStatisticsEnabled(true);
    hibernate.getStatistics().clear();
    service.locked(() -> {});
    assertThat(hibernate.getStatistics().getPrepareStatementCount()).isEqualTo(4 + 6);
    service.withoutTransaction(() -> {});
    assertThat(parts(shop)).zipSatisfy(before, (now, old) -> assertThat(now).isSameAs(old));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "UPDATE shop SET rent = 2",
        "UPDATE shop SET logo = X'02'",
        "UPDATE shop SET city = 'Bonn'",
        "UPDATE kiosk SET corner = NULL",
        "UPDATE shop_phones SET phones = '2'",
        "UPDATE shop_queue SET queue = CASE queue WHEN 'a' THEN 'b' ELSE 'a' END",
        "UPDATE shop_hours SET hours_key = 'Friday'",
        "UPDATE shop_hours SET hours = 9",
        "DELETE FROM shop_supplier",
        "UPDATE supplier SET name = 'second'",
        "UPDATE safe SET cents = 2",
        "DELETE FROM safe",
        "UPDATE item SET cents = 2",
        "UPDATE item SET shop_id = 0",
        "UPDATE item SET supplier_number = 1",
        "DELETE FROM item_tags; DELETE FROM item",
        "UPDATE item_tags SET tags = 'old'"
      })
  void eachChangeIsSeenUnderTheLockAndNotWrittenBack(String change) {
    String stale = describe(shop);
    jdbc.execute(change);
    String current = stored();
    assertThat(current).isNotEqualTo(stale);
    service.locked(() -> assertThat(describe(shop)).isEqualTo(current));
    assertThat(stored()).isEqualTo(current);
  }

  @Test
  void aSortedCollectionFollowsItsElements() {
    jdbc.update("UPDATE item SET shop_id = 0, cents = number");
    service.locked(
        () ->
            assertThat(shop.items).extracting(it -> it.code.number()).containsExactly(0L, 1L, 2L));
    jdbc.update("UPDATE item SET cents = -number");
    service.locked(
        () ->
            assertThat(shop.items).extracting(it -> it.code.number()).containsExactly(2L, 1L, 0L));
  }

  @Test
  void theUnchangedChildrenOfAReloadedEntityKeepTheirObjects() {
    Price content = shop.safe.content;
    Price price = shop.items.get(0).price;
    Set<String> tags = shop.items.get(0).tags;
    jdbc.update("UPDATE shop SET rent = 2, version = version + 1");
    service.locked(
        () -> {
          content.cents = 5;
          price.cents = 7;
          tags.add("red");
        });
    assertThat(stored()).contains("safe 5", "item 7", "red");
  }

  @ParameterizedTest
  @ValueSource(strings = {"update", "update a child", "update a collection", "delete"})
  void aWriteOfAnOlderVersionFailsEvenInALaterCall(String write) {
    Item item = shop.items.get(0);
    for (int i = 0; i < 2; i++) {
      jdbc.execute("UPDATE shop SET version = version + 1; UPDATE item SET version = version + 1");
      service.locked(() -> assertThat(describe(shop)).isEqualTo(stored()));
    }
    String before = stored();
    Runnable work =
        switch (write) {
          case "update" -> () -> shop.rent = BigDecimal.TEN;
          case "update a child" -> () -> item.price.cents++;
          case "update a collection" -> () -> shop.queue.add("c");
          default -> () -> entities.remove(shop);
        };
    assertThatThrownBy(() -> service.locked(work))
        .isInstanceOf(OptimisticLockingFailureException.class);
    assertThat(stored()).isEqualTo(before);
    service.locked(() -> entities.find(Shop.class, 0L).address.city = "a retry");
    assertThat(stored()).contains("a retry");
  }

  @Test
  void anEntityWhoseIdIsAnAssociationIsReadAnew() {
    var query = entities.createQuery("FROM sign", Sign.class);
    jdbc.update("INSERT INTO sign (shop_id, text) VALUES (0, 'open')");
    assertThat(query.getSingleResult().text).isEqualTo("open");
    jdbc.update("UPDATE sign SET text = 'closed'");
    service.locked(() -> assertThat(query.getSingleResult().text).isEqualTo("closed"));
  }

  @Test
  void anEntityThatTheWorkRefreshesCanBeWritten() {
    jdbc.update("UPDATE shop SET version = version + 1");
    service.locked(
        () -> {
          entities.refresh(shop);
          shop.address.city = "Bonn";
        });
    assertThat(stored()).contains("Bonn");
  }

  private String stored() {
    try (EntityManager other = factory.createEntityManager()) {
      return describe(other.find(Shop.class, 0L));
    }
  }

  private static List<Object> parts(Shop it) {
    return List.of(it.address, it.address.phones, it.logo, it.items, it.hours, it.safe.content);
  }

  /** Loads and prints all that the shop has. */
  private static String describe(Shop it) {
    var ids = it.items.stream().map(OpenInViewTest::describe).sorted().toList();
    return Stream.of(
            it.version,
            it.rent,
            it.logo[0],
            ((Kiosk) it).corner,
            it.address.city,
            it.address.phones,
            it.safe == null ? null : "safe " + it.safe.content.cents,
            ids,
            it.suppliers.stream().map(supplier -> unproxy(supplier).name).toList(),
            it.queue,
            it.hours)
        .toList()
        .toString();
  }

  private static String describe(Item it) {
    return "item %s %s %s %s"
        .formatted(it.price.cents, it.version, it.tags, unproxy(it.supplier).number);
  }

  private static Supplier unproxy(Supplier it) {
    return Hibernate.unproxy(it, Supplier.class);
  }
}
