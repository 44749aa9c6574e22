package dev.leasehold.spring.boot;

import dev.leasehold.Leasehold;
import dev.leasehold.shedlock.LeaseholdLockProvider;
import dev.leasehold.spring.CommitChecks;
import dev.leasehold.spring.EarlyReleases;
import dev.leasehold.spring.FencedTransactions;
import dev.leasehold.spring.LeaseholdLockRegistry;
import dev.leasehold.spring.WithLockPostProcessor;
import dev.leasehold.spring.WithLockVerifier;
import io.micrometer.core.instrument.MeterRegistry;
import javax.sql.DataSource;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.boot.autoconfigure.condition.SearchStrategy;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.health.contributor.AbstractHealthIndicator;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.support.TransactionOperations;

/**
 * Creates the client, and a bean for each library that is present. An application's own bean of the
 * same type replaces it.
 */
@AutoConfiguration(
    afterName = {
      "org.springframework.boot.autoconfigure.transaction.TransactionAutoConfiguration",
      "org.springframework.boot.transaction.autoconfigure.TransactionAutoConfiguration"
    })
@EnableConfigurationProperties(LeaseholdProperties.class)
public final class LeaseholdAutoConfiguration {
  private static final String HEALTH_IS_ENABLED =
      "${management.health.leasehold.enabled:${management.health.defaults.enabled:true}}";

  LeaseholdAutoConfiguration() {}

  /**
   * No post-processor here has a parameter. To resolve one, Spring would create the application's
   * factory beans and their dependencies, before it can give them proxies.
   */
  @Bean
  static GracefulShutdown leaseholdShutdown() {
    return new GracefulShutdown();
  }

  /** A failed start has no closing event. This is destroyed before the application's executors. */
  @Bean
  @Lazy(false)
  DisposableBean leaseholdWaitLimit(GracefulShutdown shutdown) {
    return shutdown::limitWaits;
  }

  @Bean
  StartupCheck leaseholdStartupCheck(
      ObjectProvider<Leasehold> clients, LeaseholdProperties properties) {
    return new StartupCheck(clients, properties.failFast());
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnMissingBean(Leasehold.class)
  static class Client {
    /** Spring must not call {@code close}, which would release the locks of running work. */
    @Bean(destroyMethod = "")
    Leasehold leasehold(
        LeaseholdProperties properties,
        ObjectProvider<LeaseholdCustomizer> customizers,
        GracefulShutdown shutdown,
        ApplicationContext context) {
      Leasehold.Builder builder = properties.applyTo(StoreAddress.builder(properties, context));
      customizers.orderedStream().forEach(it -> it.customize(builder));
      return shutdown.adopt(builder.build());
    }
  }

  @Configuration(proxyBeanMethods = false)
  static class Annotation {
    @Bean
    @ConditionalOnMissingBean(search = SearchStrategy.CURRENT)
    static WithLockPostProcessor leaseholdWithLock() {
      return new WithLockPostProcessor();
    }

    @Bean
    static WithLockVerifier leaseholdWithLockVerifier() {
      return new WithLockVerifier();
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(TransactionOperations.class)
    static class TransactionChecks {
      @Bean
      @Lazy(false)
      EarlyReleases leaseholdEarlyReleases() {
        return new EarlyReleases();
      }

      @Bean
      static CommitChecks leaseholdCommitChecks() {
        return new CommitChecks();
      }
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass({LockProvider.class, SchedulerLock.class})
  static class ScheduledTasks {
    @Bean
    SchedulerLockCheck leaseholdSchedulerLockCheck(ConfigurableListableBeanFactory beans) {
      return new SchedulerLockCheck(beans);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(LockProvider.class)
  static class ShedLock {
    @Bean
    @ConditionalOnMissingBean(LockProvider.class)
    LeaseholdLockProvider leaseholdLockProvider(Leasehold locks, LeaseholdProperties properties) {
      return new LeaseholdLockProvider(locks)
          .withKeepAlive(properties.shedlock().keepAlive())
          .withInterruptOnLoss(properties.shedlock().interruptOnLoss())
          .withFastRecovery(properties.shedlock().fastRecovery());
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(LockRegistry.class)
  static class Integration {
    @Bean
    @ConditionalOnMissingBean(LockRegistry.class)
    LeaseholdLockRegistry leaseholdLockRegistry(Leasehold locks) {
      return new LeaseholdLockRegistry(locks);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(JdbcTemplate.class)
  @ConditionalOnSingleCandidate(DataSource.class)
  static class Transactions {
    @Bean
    @ConditionalOnMissingBean
    @ConditionalOnSingleCandidate(TransactionOperations.class)
    FencedTransactions fencedTransactions(DataSource source, TransactionOperations transactions) {
      return new FencedTransactions(source, transactions);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(MeterRegistry.class)
  static class Metrics {
    @Bean
    MetricsBinder leaseholdMetrics(LeaseholdProperties properties) {
      return new MetricsBinder(properties.metricGroups());
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(HealthIndicator.class)
  @ConditionalOnExpression(HEALTH_IS_ENABLED)
  static class Boot4Health {
    @Bean
    @ConditionalOnMissingBean(name = "leaseholdHealthIndicator")
    HealthIndicator leaseholdHealthIndicator(Leasehold locks) {
      return new AbstractHealthIndicator("the lock store is unavailable") {
        @Override
        protected void doHealthCheck(Health.Builder health) throws InterruptedException {
          health.withDetail("store", String.valueOf(locks.store()));
          locks.ping();
          health.up();
        }
      };
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(org.springframework.boot.actuate.health.HealthIndicator.class)
  @ConditionalOnMissingClass("org.springframework.boot.health.contributor.HealthIndicator")
  @ConditionalOnExpression(HEALTH_IS_ENABLED)
  static class Boot3Health {
    @Bean
    @ConditionalOnMissingBean(name = "leaseholdHealthIndicator")
    org.springframework.boot.actuate.health.HealthIndicator leaseholdHealthIndicator(
        Leasehold locks) {
      return new org.springframework.boot.actuate.health.AbstractHealthIndicator(
          "the lock store is unavailable") {
        @Override
        protected void doHealthCheck(org.springframework.boot.actuate.health.Health.Builder health)
            throws InterruptedException {
          health.withDetail("store", String.valueOf(locks.store()));
          locks.ping();
          health.up();
        }
      };
    }
  }
}
