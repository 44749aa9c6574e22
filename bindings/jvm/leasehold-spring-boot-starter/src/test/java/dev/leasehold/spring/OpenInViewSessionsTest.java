package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;

import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import jakarta.persistence.CascadeType;
import jakarta.persistence.Column;
import jakarta.persistence.Embeddable;
import jakarta.persistence.EmbeddedId;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.FetchType;
import jakarta.persistence.Id;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.MapsId;
import jakarta.persistence.OneToMany;
import jakarta.persistence.OneToOne;
import jakarta.persistence.Version;
import java.io.Serializable;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.hibernate.Hibernate;
import org.hibernate.Session;
import org.hibernate.SessionFactory;
import org.hibernate.annotations.Filter;
import org.hibernate.annotations.FilterDef;
import org.hibernate.annotations.Immutable;
import org.hibernate.annotations.SQLRestriction;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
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

/** Entities of a request that differ from what a plain query in a new session returns. */
@Tag("deep")
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class OpenInViewSessionsTest {
  @Entity(name = "cart")
  @FilterDef(
      name = "active",
      defaultCondition = "total >= 0",
      autoEnabled = true,
      applyToLoadByKey = true)
  @Filter(name = "active")
  static class Cart {
    @Id long id;
    int total;
    Instant created;
    LocalDateTime updated;
    OffsetDateTime due;
    Note note;

    @OneToMany(mappedBy = "cart")
    List<Line> lines = new ArrayList<>();
  }

  @Entity(name = "gift")
  static class Gift extends Cart {
    Integer ribbons;
  }

  @Embeddable
  static class Note {
    String text;
  }

  @Entity(name = "line")
  static class Line {
    @Id long id;

    @ManyToOne(cascade = CascadeType.ALL)
    Cart cart;
  }

  @Entity(name = "invoice")
  static class Invoice {
    @Id long id;
    int total;

    @MapsId
    @OneToOne(fetch = FetchType.LAZY)
    Cart cart;
  }

  @Embeddable
  record Key(long cart, long number) implements Serializable {}

  @Entity(name = "parcel")
  static class Parcel {
    @EmbeddedId Key id;
    int total;

    @MapsId("cart")
    @ManyToOne
    Cart cart;
  }

  @Entity(name = "customer")
  static class Customer {
    @Id
    @Column(columnDefinition = "varchar_ignorecase(20)")
    String name;

    int total;
  }

  @Entity(name = "rate")
  @Immutable
  static class Rate {
    @Id long id;
    @Version long version;
    int total;
  }

  @Entity(name = "stock")
  @SQLRestriction("total >= 0")
  static class Stock {
    @Id long id;
    @Version long version;
    int total;
  }

  @EnableTransactionManagement
  static class Service {
    @Bean
    static DataSource database() {
      return new DriverManagerDataSource("jdbc:h2:mem:sessions;DB_CLOSE_DELAY=-1");
    }

    @Bean
    static LocalContainerEntityManagerFactoryBean entities(DataSource database) {
      var it = new LocalContainerEntityManagerFactoryBean();
      it.setDataSource(database);
      it.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
      it.setManagedTypes(
          PersistenceManagedTypes.of(
              Stream.of(OpenInViewSessionsTest.class.getDeclaredClasses())
                  .filter(type -> type.isAnnotationPresent(Entity.class))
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
  private final JdbcTemplate jdbc = new JdbcTemplate(context.getBean(DataSource.class));
  private EntityManager entities;

  @BeforeEach
  void beginRequest() {
    factory.unwrap(SessionFactory.class).getSchemaManager().truncateMappedObjects();
    jdbc.update("INSERT INTO cart (dtype, id, total, ribbons) VALUES ('gift', 1, 0, 0)");
    entities = factory.createEntityManager();
    TransactionSynchronizationManager.bindResource(factory, new EntityManagerHolder(entities));
  }

  @AfterEach
  void endRequest() {
    TransactionSynchronizationManager.unbindResource(factory);
    entities.close();
  }

  @Test
  void aSubclassBehindAProxyOfItsParentIsCompared() {
    var gift = (Gift) Hibernate.unproxy(entities.getReference(Cart.class, 1L));
    jdbc.update("UPDATE cart SET ribbons = 10");
    service.locked(() -> gift.ribbons++);
    assertThat(select("ribbons FROM cart")).isEqualTo("11");
  }

  @Test
  void anEntityThatAFilterHidesIsNotDetached() {
    jdbc.update("UPDATE cart SET total = -1");
    entities.unwrap(Session.class).disableFilter("active");
    Cart cart = entities.find(Cart.class, 1L);
    service.locked(() -> cart.total = 5);
    assertThat(select("total FROM cart")).isEqualTo("5");
  }

  @Test
  void aSoftlyDeletedEntityIsDetached() {
    jdbc.update("INSERT INTO stock (id, version, total) VALUES (1, 0, 0)");
    Stock stock = entities.find(Stock.class, 1L);
    jdbc.update("UPDATE stock SET total = -1");
    service.locked(() -> assertThat(entities.contains(stock)).isFalse());
  }

  @Test
  void anEntityWhoseIdHasAnotherCaseIsNotDetached() {
    jdbc.update("INSERT INTO customer (name, total) VALUES ('ann', 0)");
    Customer customer = entities.find(Customer.class, "Ann");
    jdbc.update("UPDATE customer SET total = 10");
    service.locked(() -> customer.total++);
    assertThat(select("total FROM customer")).isEqualTo("11");
  }

  @Test
  void aDeletedChildDoesNotDetachItsParent() {
    jdbc.update("INSERT INTO line (id, cart_id) VALUES (1, 1)");
    Line line = entities.find(Line.class, 1L);
    Cart cart = line.cart;
    jdbc.execute("DELETE FROM line; UPDATE cart SET total = 10");
    service.locked(() -> cart.total++);
    assertThat(select("total FROM cart")).isEqualTo("11");
    assertThat(entities.contains(line)).isFalse();
    assertThat(line.cart).isSameAs(cart);
  }

  @Test
  void aNewEntityKeepsItsEmptyEmbeddedObject() {
    var cart = new Cart();
    cart.note = new Note();
    service.locked(() -> entities.persist(cart));
    service.locked(() -> cart.note.text = "fragile");
    assertThat(select("text FROM cart WHERE id = 0")).isEqualTo("fragile");
  }

  @Test
  void aNewEntityKeepsItsObjectsAlthoughTheDatabaseHasRoundedItsTimes() {
    var cart = new Cart();
    cart.created = Instant.parse("2030-01-01T00:00:00.123456789Z");
    cart.updated = LocalDateTime.parse("2030-01-01T00:00:00.123456289");
    cart.due = OffsetDateTime.parse("2030-01-01T00:00:00.999999999+01:00");
    var note = new Note();
    note.text = "first";
    cart.note = note;
    service.locked(() -> entities.persist(cart));
    service.locked(() -> note.text = "second");
    assertThat(select("text FROM cart WHERE id = 0")).isEqualTo("second");
    jdbc.update("UPDATE cart SET updated = DATEADD(MICROSECOND, 2, updated)");
    service.locked(() -> assertThat(cart.updated.getNano()).isEqualTo(123_458_000));
  }

  @Test
  void anEntityThatSharesItsParentsIdIsReloadedInPlace() {
    jdbc.execute("INSERT INTO invoice (cart_id, total) VALUES (1, 0)");
    jdbc.execute("INSERT INTO parcel (cart_id, number, total) VALUES (1, 1, 0)");
    Invoice invoice = entities.find(Invoice.class, 1L);
    Parcel parcel = entities.find(Parcel.class, new Key(1, 1));
    jdbc.execute("UPDATE invoice SET total = 10; UPDATE parcel SET total = 20");
    service.locked(() -> parcel.total += ++invoice.total);
    assertThat(select("total FROM invoice")).isEqualTo("11");
    assertThat(select("total FROM parcel")).isEqualTo("31");
  }

  @Test
  void aReadOnlyEntityWithANewVersionIsReloaded() {
    jdbc.update("INSERT INTO stock (id, version, total) VALUES (1, 0, 0)");
    Stock stock = entities.find(Stock.class, 1L, Map.of("org.hibernate.readOnly", true));
    jdbc.update("UPDATE stock SET version = 1, total = 10");
    service.locked(() -> assertThat(stock.total).isEqualTo(10));
  }

  @Test
  void anImmutableEntityWithANewVersionIsReloaded() {
    jdbc.update("INSERT INTO rate (id, version, total) VALUES (1, 0, 0)");
    Rate rate = entities.find(Rate.class, 1L);
    jdbc.update("UPDATE rate SET version = 1, total = 10");
    service.locked(() -> assertThat(rate.total).isEqualTo(10));
  }

  private String select(String rest) {
    return jdbc.queryForObject("SELECT " + rest, String.class);
  }
}
