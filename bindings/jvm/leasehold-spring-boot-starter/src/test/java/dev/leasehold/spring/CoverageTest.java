package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.Leasehold;
import dev.leasehold.LockBusyException;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cache.concurrent.ConcurrentMapCache;
import org.springframework.cache.concurrent.ConcurrentMapCacheManager;
import org.springframework.cache.support.SimpleCacheManager;
import org.springframework.context.support.PropertySourcesPlaceholderConfigurer;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;

/** The lock covers the names and the cache that a reader expects, or the annotation is refused. */
@ExtendWith(OutputCaptureExtension.class)
class CoverageTest {
  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
          .withPropertyValues("leasehold.url=memory:");

  public record Order(long id) {}

  static class Bank {
    @WithLock(names = "accounts/#{#ids}", waitFor = "0s")
    public Set<String> settle(Object ids) {
      return held();
    }

    @WithLock(value = "accounts/#{#from}", names = "accounts/#{#to}")
    public Set<String> transfer(long from, long to) {
      return held();
    }

    @WithLock(names = {"#{#regions}/#{'orders/' + #orders.![id]}", "stock"})
    public Set<String> ship(List<Order> orders, String... regions) {
      return held();
    }

    private static Set<String> held() {
      return LockContext.currentGuard().fencingTokens().keySet();
    }
  }

  @Test
  void namesAreOneMultiLockOfTheirElements(CapturedOutput log) {
    runner
        .withBean(Bank.class)
        .run(context -> {
          Bank bank = context.getBean(Bank.class);
          for (Object ids : List.of(List.of(9, 7, 9), Set.of(7L, 9L), new String[] {"7", "9"})) {
            assertThat(bank.settle(ids)).containsOnly("accounts/7", "accounts/9");
          }
          assertThat(bank.transfer(9, 7)).containsOnly("accounts/7", "accounts/9");
          assertThat(bank.transfer(7, 7)).containsOnly("accounts/7");
          assertThat(bank.ship(List.of(new Order(1), new Order(2)), "eu", "us"))
              .containsOnly("eu/orders/1", "eu/orders/2", "us/orders/1", "us/orders/2", "stock");
          try (Guard rival = context.getBean(Leasehold.class).lock("accounts/7").acquire()) {
            assertThatThrownBy(() -> bank.settle(List.of(9, 7)))
                .isInstanceOf(LockBusyException.class);
            assertThat(bank.settle(9)).containsOnly("accounts/9");
          }
          for (Object ids :
              Arrays.asList(
                  null,
                  List.of(),
                  new Long[0],
                  Arrays.asList(7, null),
                  List.of(new Object()),
                  new long[] {7},
                  Map.of(7, 9))) {
            assertThatThrownBy(() -> bank.settle(ids))
                .isInstanceOf(InvalidArgumentException.class)
                .hasMessageContaining("#ids");
          }
        });
    assertThat(log).doesNotContain("WARN");
  }

  static class ListInValue {
    @WithLock("accounts/#{#ids}")
    public void settle(List<Long> ids) {}
  }

  static class Nightly {
    @WithLock("fees")
    @Scheduled(cron = "0 0 3 * * *")
    public void charge() {}
  }

  @Test
  void aCollectionInValueAndACronScheduleFailTheStartup() {
    runner
        .withBean(ListInValue.class)
        .run(it -> assertThat(it).getFailure().hasMessageContainingAll("#ids", "value to names"));
    runner
        .withBean(Nightly.class)
        .run(it -> assertThat(it).getFailure().hasMessageContainingAll("charge", "locks.cron"));
  }

  static class Similar {
    @WithLock("accounts/#{#ids}")
    public void hidden(Object ids) {}

    @WithLock(value = "accounts/#{#ids}", names = "accounts/#{#ids}")
    public Set<String> duringADeployment(List<Long> ids) {
      return Bank.held();
    }

    @WithLock("fees")
    @Scheduled(cron = "${fees.cron:-}")
    @Scheduled(fixedDelay = 1000)
    public void poll() {}

    @WithLock("fees")
    @Scheduled(cron = "0 0 3 * * *")
    @SchedulerLock(name = "once")
    public void once() {}
  }

  @Test
  void similarMethodsStartAndAHiddenCollectionFailsItsCall() {
    runner
        .withBean(Similar.class)
        .run(context -> {
          Similar it = context.getBean(Similar.class);
          it.hidden(7L);
          assertThatThrownBy(() -> it.hidden(List.of(7L))).hasMessageContaining("is a collection");
          assertThat(it.duringADeployment(List.of(7L))).containsOnly("accounts/[7]", "accounts/7");
        });
  }

  static class Unscheduled {
    @WithLock("fees")
    @Scheduled(cron = "${fees.cron}")
    public void nightly() {}
  }

  @Test
  void aContextWithoutSchedulingNeedsNoCronProperty(CapturedOutput log) {
    runner
        .withBean(PropertySourcesPlaceholderConfigurer.class)
        .withBean(Unscheduled.class)
        .run(context -> assertThat(context).hasNotFailed());
    assertThat(log).doesNotContain("WARN");
  }

  static class Cached {
    @WithLock("a")
    @Cacheable("balances")
    public String read(long id) {
      return "a balance";
    }

    @WithLock("a")
    @Transactional
    @CacheEvict("balances")
    public void write(long id) {}

    @WithLock("a")
    @Transactional
    @Cacheable(value = "totals", sync = true)
    public long total(long id) {
      return id;
    }
  }

  @EnableCaching(order = 1)
  @EnableTransactionManagement(order = 2)
  static class CacheOutside {}

  @EnableCaching(order = 2)
  @EnableTransactionManagement(order = 1)
  static class CacheInside {}

  @EnableCaching
  static class CacheAlone {}

  /** A manager without its proxies would fail the start-up. */
  private ApplicationContextRunner withManager(Class<?> order, JdbcTransactionManager manager) {
    return order == CacheAlone.class
        ? runner
        : runner.withBean(JdbcTransactionManager.class, () -> manager);
  }

  @ParameterizedTest
  @ValueSource(classes = {CacheOutside.class, CacheInside.class, CacheAlone.class})
  void theCacheIsReadFilledAndEvictedUnderTheLock(Class<?> order) {
    var steps = new ArrayList<String>();
    var cache =
        new ConcurrentMapCache("balances") {
          @Override
          protected Object lookup(Object key) {
            steps.add("get " + LockContext.currentGuard().isHeld());
            return super.lookup(key);
          }

          @Override
          public void put(Object key, Object value) {
            steps.add("put " + LockContext.currentGuard().isHeld());
            super.put(key, value);
          }

          @Override
          public void evict(Object key) {
            steps.add("evict " + LockContext.currentGuard().isHeld());
          }
        };
    var caches = new SimpleCacheManager();
    caches.setCaches(List.of(cache));
    var database = new DriverManagerDataSource("jdbc:h2:mem:cached;DB_CLOSE_DELAY=-1");
    withManager(order, new JdbcTransactionManager(database))
        .withUserConfiguration(order, Cached.class)
        .withBean(SimpleCacheManager.class, () -> caches)
        .withBean(DataSource.class, () -> database)
        .run(context -> {
          context.getBean(Cached.class).read(7);
          context.getBean(Cached.class).read(7);
          context.getBean(Cached.class).write(7);
        });
    assertThat(steps).containsExactly("get true", "put true", "get true", "evict true");
  }

  @ParameterizedTest
  @ValueSource(classes = {CacheOutside.class, CacheInside.class, CacheAlone.class})
  void insideATransactionAHitReturnsAndAMissIsRefused(Class<?> order) {
    var database = new DriverManagerDataSource("jdbc:h2:mem:cached;DB_CLOSE_DELAY=-1");
    var manager = new JdbcTransactionManager(database);
    withManager(order, manager)
        .withUserConfiguration(order, Cached.class, CachedLater.class)
        .withBean(ConcurrentMapCacheManager.class)
        .withBean(DataSource.class, () -> database)
        .run(context -> {
          Cached cached = context.getBean(Cached.class);
          CachedLater later = context.getBean(CachedLater.class);
          Callable<List<?>> reads =
              () -> List.of(cached.read(7), cached.total(7), later.read(9).get());
          List<?> values = reads.call();
          var refusal = IllegalTransactionStateException.class;
          var transaction = manager.getTransaction(null);
          try {
            assertThat(reads.call()).isEqualTo(values);
            assertThatThrownBy(() -> cached.read(8)).isInstanceOf(refusal);
            assertThatThrownBy(() -> cached.total(8)).isInstanceOf(refusal);
            assertThatThrownBy(() -> later.read(8).get()).hasRootCauseInstanceOf(refusal);
            // An eviction always runs the method, so it is refused without a wait.
            try (Guard rival = context.getBean(Leasehold.class).lock("a").acquire()) {
              rival.skipCommitChecks();
              assertThatThrownBy(() -> cached.write(7)).isInstanceOf(refusal);
            }
            assertThat(transaction.isRollbackOnly()).isFalse();
          } finally {
            // An early release would make it throw.
            manager.commit(transaction);
          }
        });
  }

  static class CachedLater {
    @WithLock("a")
    @Cacheable(value = "balances", sync = true)
    public CompletableFuture<Boolean> read(long id) {
      return CompletableFuture.completedFuture(LockContext.currentGuard().isHeld());
    }
  }

  /** So does Redis's, even without {@code sync}. */
  @Test
  void aCacheCanCallTheMethodOnAnotherThread() {
    runner
        .withUserConfiguration(CacheAlone.class, CachedLater.class)
        .withBean(ConcurrentMapCacheManager.class)
        .run(context -> assertThat(context.getBean(CachedLater.class).read(7).get()).isTrue());
  }
}
