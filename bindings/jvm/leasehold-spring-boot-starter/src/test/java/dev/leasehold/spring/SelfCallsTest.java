package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;

import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Lazy;

/** A bean calls its own annotated method. */
class SelfCallsTest {
  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
          .withPropertyValues("leasehold.url=memory:");

  abstract static class Bank {
    @WithLock("accounts/#{#id}")
    public void deposit(long id) {
      LockContext.currentGuard().check();
    }

    abstract void handle(long id);
  }

  static class Directly extends Bank {
    @Override
    void handle(long id) {
      deposit(id);
    }
  }

  static class BesideItsProxy extends Bank {
    @Lazy @Autowired BesideItsProxy self;
    long[] ids = {7};

    @Override
    void handle(long id) {
      self.deposit(id);
      deposit(id > 0 && hashCode() * 0.5 < 1 ? ids[0] << 2 : Long.parseLong("7" + this));
    }
  }

  static class InALambda extends Bank {
    @Override
    void handle(long id) {
      List.of(id).forEach(it -> help(it));
    }

    private void help(long id) {
      deposit(id);
    }
  }

  static class ByReference extends Bank {
    @Override
    void handle(long id) {
      List.of(id).forEach(this::deposit);
    }
  }

  static class InAnAnonymousClass extends Bank {
    @Override
    void handle(long id) {
      new Runnable() {
        @Override
        public void run() {
          deposit(id);
        }
      }.run();
    }
  }

  /** Kotlin compiles lambdas and default arguments like this. */
  static class InAStaticMethod extends Bank {
    @Override
    void handle(long id) {
      help(id, this);
    }

    static void help(long id, InAStaticMethod bank) {
      bank.deposit(id);
    }
  }

  static class UnderAnotherLock extends Bank {
    @Override
    @WithLock("messages/#{#id}")
    public void handle(long id) {
      deposit(id);
    }
  }

  abstract static class Template<K> {
    void handle(K id) {
      deposit(id);
    }

    abstract void deposit(K id);
  }

  static class FromItsParent extends Template<Long> {
    @Override
    @WithLock("accounts/#{#id}")
    public void deposit(Long id) {}
  }

  @ParameterizedTest
  @ValueSource(
      classes = {
        Directly.class,
        BesideItsProxy.class,
        InALambda.class,
        ByReference.class,
        InAnAnonymousClass.class,
        InAStaticMethod.class,
        UnderAnotherLock.class,
        FromItsParent.class
      })
  void aCallOnThisFailsTheStartup(Class<?> bean) {
    runner
        .withBean(bean)
        .run(it ->
            assertThat(it)
                .getFailure()
                .hasMessageContainingAll(".deposit: ", ".handle calls it on this"));
  }

  static class ThroughItsProxy extends Bank {
    @Lazy @Autowired ThroughItsProxy self;

    @Override
    void handle(long id) {
      self.deposit(id);
      self().deposit(hashCode());
      (self == null ? this : self).deposit(id);
      (self != null ? self : this).deposit(id);
      List.of(id).forEach(self::deposit);
      help(self, this, id);
      List.of(self).forEach(it -> it.deposit(7));
      replace(this, id);
    }

    static void help(ThroughItsProxy proxy, ThroughItsProxy target, long id) {
      proxy.deposit(id);
    }

    static void replace(ThroughItsProxy bank, long id) {
      bank = bank.self;
      bank.deposit(id);
    }

    private ThroughItsProxy self() {
      return self;
    }
  }

  static class UnderTheSameLock extends Bank {
    @Override
    @WithLock(names = {"accounts/#{#from}", "accounts/0"})
    public void handle(long from) {
      deposit(from);
      List.of(from).forEach(it -> help(it));
    }

    private void help(long id) {
      deposit(id);
    }
  }

  static class AnOverrideAndAnOverload extends Bank {
    @Override
    public void deposit(long id) {
      super.deposit(id);
    }

    void deposit(String text) {}

    @Override
    void handle(long id) {
      deposit("a text");
    }
  }

  /** A proxy cannot override the method, so it runs with the proxy as {@code this}. */
  static class FromAFinalMethod extends Bank {
    @Override
    final void handle(long id) {
      deposit(id);
    }
  }

  @ParameterizedTest
  @ValueSource(
      classes = {
        ThroughItsProxy.class,
        UnderTheSameLock.class,
        AnOverrideAndAnOverload.class,
        FromAFinalMethod.class
      })
  void aCallThatHasItsLockRuns(Class<? extends Bank> bean) {
    runner.withBean(bean).run(it -> it.getBean(bean).handle(7));
  }
}
