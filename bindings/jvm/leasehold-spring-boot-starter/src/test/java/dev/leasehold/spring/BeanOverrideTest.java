package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;

import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import org.junit.jupiter.api.Test;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.TestPropertySource;
import org.springframework.test.context.bean.override.convention.TestBean;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;

/** A test replaces an annotated bean with an object that Mockito has not made. */
@SpringJUnitConfig({LeaseholdAutoConfiguration.class, BeanOverrideTest.Bank.class})
@TestPropertySource(properties = "leasehold.store=memory")
@DirtiesContext
class BeanOverrideTest {
  static class Bank {
    @WithLock("accounts/7")
    public long balance() {
      return 0;
    }
  }

  @TestBean Bank bank;

  static Bank bank() {
    return new Bank() {
      @Override
      public long balance() {
        return 100;
      }
    };
  }

  @Test
  void aFakeNeedsNoProxy() {
    assertThat(bank.balance()).isEqualTo(100);
  }
}
