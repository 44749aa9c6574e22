package dev.leasehold.spring.boot;

import dev.leasehold.Leasehold;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;

/**
 * Gives {@code JdbcTest}, {@code DataJpaTest} and their like the starter's beans, on a memory
 * store. As with their database, they need none of the application's connection settings.
 */
@AutoConfiguration(
    after = LeaseholdAutoConfiguration.class,
    afterName = {
      "org.springframework.boot.autoconfigure.transaction.TransactionAutoConfiguration",
      "org.springframework.boot.transaction.autoconfigure.TransactionAutoConfiguration"
    })
@ConditionalOnMissingBean(LeaseholdAutoConfiguration.class)
@EnableConfigurationProperties(LeaseholdProperties.class)
@Import({
  LeaseholdAutoConfiguration.Annotation.class,
  LeaseholdAutoConfiguration.ShedLock.class,
  LeaseholdAutoConfiguration.Integration.class,
  LeaseholdAutoConfiguration.Transactions.class
})
final class LeaseholdTestAutoConfiguration {
  @Bean
  @ConditionalOnMissingBean
  Leasehold leasehold(LeaseholdProperties properties) {
    return properties.applyTo(Leasehold.builder("memory:")).build();
  }
}
