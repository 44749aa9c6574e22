package released;

import static java.time.Duration.ofMinutes;
import static org.assertj.core.api.Assertions.assertThat;

import dev.leasehold.Guard;
import dev.leasehold.JavaLock;
import dev.leasehold.Leasehold;
import dev.leasehold.jdbc.ClaimOption;
import dev.leasehold.jdbc.Fences;
import dev.leasehold.shedlock.LeaseholdLockProvider;
import dev.leasehold.spring.FencedTransactions;
import dev.leasehold.spring.LeaseholdLockRegistry;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import dev.leasehold.spring.boot.LeaseholdCustomizer;
import dev.leasehold.spring.boot.LeaseholdProperties;
import java.net.URI;
import java.sql.Connection;
import java.util.List;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionOperations;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * An application written against 0.1.3, with each public call, bean and property. Never edit it to
 * make it pass.
 */
class CompatibilityTest {
  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
          .withPropertyValues("leasehold.url=memory:");

  @Test
  void properties() {
    String url = System.getenv("LEASEHOLD_TEST_URL");
    runner
        .withPropertyValues(
            "leasehold.url=" + url,
            "leasehold.prefix=released:",
            "leasehold.default-ttl=1m",
            "leasehold.default-wait=2m",
            "leasehold.default-label=web",
            "leasehold.connect-timeout=3m",
            "leasehold.call-timeout=4m",
            "leasehold.token-base=4000000000000000",
            "leasehold.shutdown-timeout=5m",
            "leasehold.metric-groups=a/,b/",
            "leasehold.shedlock.keep-alive=true",
            "leasehold.shedlock.interrupt-on-loss=true",
            "management.health.leasehold.enabled=false")
        .run(
            context -> {
              LeaseholdProperties it = context.getBean(LeaseholdProperties.class);
              LeaseholdProperties.Shedlock shedlock = it.shedlock();
              assertThat(shedlock.keepAlive() && shedlock.interruptOnLoss()).isTrue();
              assertThat(List.of(it.url(), it.prefix(), it.defaultLabel()))
                  .containsExactly(url, "released:", "web");
              assertThat(it.metricGroups()).containsExactly("a/", "b/");
              assertThat(it)
                  .isEqualTo(
                      new LeaseholdProperties(
                          url,
                          "released:",
                          it.password(),
                          it.passwordFile(),
                          it.defaultTtl(),
                          ofMinutes(2),
                          "web",
                          ofMinutes(3),
                          ofMinutes(4),
                          it.tokenBase(),
                          ofMinutes(5),
                          it.metricGroups(),
                          new LeaseholdProperties.Shedlock(true, true)));
              assertThat(
                      List.of(
                          it.defaultWait(),
                          it.connectTimeout(),
                          it.callTimeout(),
                          it.shutdownTimeout()))
                  .isSorted();
              assertThat(context).doesNotHaveBean("leaseholdHealthIndicator");
              try (Guard guard = context.getBean(Leasehold.class).lock("a").acquire()) {
                assertThat(guard.ttl()).hasMinutes(1);
                assertThat(guard.fencingToken()).isGreaterThan(4_000_000_000_000_000L);
              }
            });
  }

  @Test
  void anApplicationStartsWithAPasswordThatTheStoreRefuses() {
    var onRedis = runner.withPropertyValues("leasehold.url=" + System.getenv("LEASEHOLD_TEST_URL"));
    onRedis
        .withPropertyValues("leasehold.password=wrong")
        .run(it -> assertThat(it.getBean(LeaseholdProperties.class).password()).isEqualTo("wrong"));
    onRedis
        .withPropertyValues("leasehold.password-file=.mvn/none")
        .run(it -> assertThat(it.getBean(LeaseholdProperties.class).passwordFile()).isNotEmpty());
  }

  @Test
  @SuppressWarnings("unchecked") // the registry implements a raw interface
  void beans() {
    LeaseholdCustomizer customizer = builder -> builder.defaultTtl(ofMinutes(7));
    runner
        .withBean(LeaseholdCustomizer.class, () -> customizer)
        .run(
            context -> {
              assertThat(context).hasBean("leaseholdHealthIndicator").hasBean("leaseholdMetrics");
              context.getBean("leaseholdLockProvider", LeaseholdLockProvider.class);
              Leasehold locks = context.getBean("leasehold", Leasehold.class);
              for (LeaseholdLockRegistry registry :
                  List.of(
                      context.getBean("leaseholdLockRegistry", LeaseholdLockRegistry.class),
                      new LeaseholdLockRegistry(locks),
                      new LeaseholdLockRegistry(key -> locks.lock(key).withLabel("web")))) {
                assertThat(registry).isInstanceOf(LockRegistry.class);
                JavaLock lock = registry.obtain("a");
                lock.lock();
                assertThat(lock.guard().ttl()).hasMinutes(7);
                lock.unlock();
                Object result = registry.executeLocked("a", () -> "text");
                assertThat(result).isEqualTo("text");
              }
            });
  }

  @Test
  void fencedTransactions() throws Exception {
    var url = URI.create(System.getenv("LEASEHOLD_TEST_POSTGRES"));
    String address = "jdbc:postgresql://%s:%s/postgres".formatted(url.getHost(), url.getPort());
    DataSource source = new DriverManagerDataSource(address, url.getUserInfo(), "");
    TransactionOperations transactions =
        new TransactionTemplate(new JdbcTransactionManager(source));
    try (Connection connection = source.getConnection()) {
      Fences.createTable(connection);
    }
    runner
        .withBean(DataSource.class, () -> source)
        .withBean(TransactionOperations.class, () -> transactions)
        .run(
            context -> {
              var lock = context.getBean(Leasehold.class).lock("released");
              for (FencedTransactions fenced :
                  List.of(
                      context.getBean("fencedTransactions", FencedTransactions.class),
                      new FencedTransactions(source, transactions))) {
                long token = fenced.execute(lock, Guard::fencingToken);
                fenced.executeWithoutResult(
                    lock, guard -> assertThat(guard.fencingToken()).isGreaterThan(token));
                try (Guard guard = lock.acquire()) {
                  transactions.executeWithoutResult(
                      status -> fenced.claim(guard, ClaimOption.SKIP_ISOLATION_CHECK));
                }
              }
            });
  }
}
