package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.spy;
import static org.mockito.Mockito.verifyNoInteractions;

import dev.leasehold.Leasehold;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.function.BiFunction;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.annotation.Scope;
import org.springframework.context.annotation.ScopedProxyMode;
import org.springframework.core.Ordered;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseBuilder;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseType;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Whatever a bean's shape, its method has the lock and the claim, or the bean is refused. */
class BeanShapesTest {
  private static final String FENCED = "[accounts/7] in a transaction with 1 claim";

  private final DataSource database =
      new EmbeddedDatabaseBuilder()
          .setType(EmbeddedDatabaseType.H2)
          .generateUniqueName(true)
          .build();

  private final ApplicationContextRunner withoutTransactions =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
          .withPropertyValues("leasehold.url=memory:")
          .withAllowCircularReferences(true)
          .withBean(DataSource.class, () -> database);

  private final ApplicationContextRunner withoutProxies =
      withoutTransactions.withBean(JdbcTransactionManager.class, database);

  private final ApplicationContextRunner runner =
      withoutProxies.withUserConfiguration(Transactions.class);

  @EnableTransactionManagement
  static class Transactions {}

  /** What the calling method runs under. */
  static String state() {
    String lock;
    try {
      lock = LockContext.currentGuard().fencingTokens().keySet().toString();
    } catch (IllegalStateException none) {
      lock = "no lock";
    }
    for (Object it : TransactionSynchronizationManager.getResourceMap().keySet()) {
      var jdbc = new JdbcTemplate((DataSource) it);
      int claims = jdbc.queryForList("SELECT * FROM fences").size();
      jdbc.update("DELETE FROM fences");
      return "%s in a transaction with %s claim".formatted(lock, claims);
    }
    return lock;
  }

  public interface Bank {
    String deposit(Long id);
  }

  public interface AnnotatedBank extends Bank {
    @Override
    @WithLock("accounts/#{#p0}")
    @Transactional
    String deposit(Long id);
  }

  interface DefaultBank extends Bank {
    @Override
    @WithLock("accounts/#{#id}")
    @Transactional
    default String deposit(Long id) {
      return state();
    }
  }

  public interface Generic<K> {
    String deposit(K id);
  }

  abstract static class Hidden {
    @WithLock("accounts/#{#id}")
    @Transactional
    public String deposit(Long id) {
      return state();
    }
  }

  abstract static class HiddenGeneric<K> {
    @WithLock("accounts/#{#id}")
    @Transactional
    public String deposit(K id) {
      return state();
    }
  }

  public static class Inherits extends Hidden implements Bank {}

  public static class InheritsForAGenericInterface extends Hidden implements Bank, Generic<Long> {}

  public static class InheritsAGenericMethod extends HiddenGeneric<Long> implements Bank {}

  public static class OverridesAGenericMethod extends HiddenGeneric<Long> implements Bank {
    @Override
    public String deposit(Long id) {
      return super.deposit(id);
    }
  }

  public static class InheritsADefault implements DefaultBank {}

  static class Implements implements AnnotatedBank {
    @Override
    public String deposit(Long id) {
      return state();
    }
  }

  @Transactional
  static class TransactionalClass implements Bank {
    @Override
    @WithLock("accounts/#{#id}")
    public String deposit(Long id) {
      return state();
    }
  }

  @Lazy
  static class LazyBean extends Inherits {}

  @Scope(value = "prototype", proxyMode = ScopedProxyMode.TARGET_CLASS)
  static class Scoped extends Inherits {}

  static class Factory implements FactoryBean<Inherits> {
    @Override
    public Inherits getObject() {
      return new Inherits();
    }

    @Override
    public Class<?> getObjectType() {
      return Inherits.class;
    }
  }

  static class Unnamed {
    @Bean
    AnnotatedBank lambda() {
      return id -> state();
    }

    /** As the mappers and HTTP clients of other libraries are. */
    @Bean
    AnnotatedBank jdkProxy() {
      Class<?>[] interfaces = {AnnotatedBank.class};
      return (AnnotatedBank)
          Proxy.newProxyInstance(
              getClass().getClassLoader(),
              interfaces,
              (proxy, it, arguments) ->
                  it.getName().equals("deposit") ? state() : it.invoke(this, arguments));
    }

    @Bean
    Bank springProxy() {
      var factory = new ProxyFactory(new Inherits());
      factory.setProxyTargetClass(true);
      return (Bank) factory.getProxy();
    }

    @Bean
    Bank spied() {
      return spy(new Inherits());
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  @SuppressWarnings("unchecked")
  void eachShapeIsLockedAndFenced(boolean proxiesClasses) {
    runner
        .withConfiguration(AutoConfigurations.of(AopAutoConfiguration.class))
        .withPropertyValues("spring.aop.proxy-target-class=" + proxiesClasses)
        .withUserConfiguration(
            Inherits.class,
            InheritsForAGenericInterface.class,
            InheritsAGenericMethod.class,
            OverridesAGenericMethod.class,
            InheritsADefault.class,
            Implements.class,
            TransactionalClass.class,
            LazyBean.class,
            Scoped.class,
            Factory.class,
            Unnamed.class)
        .run(context -> {
          assertThat(context.getBeansOfType(Bank.class))
              .hasSizeGreaterThanOrEqualTo(14)
              .allSatisfy((name, it) -> assertThat(it.deposit(7L)).as(name).isEqualTo(FENCED));
          assertThat(context.getBean(Generic.class).deposit(7L)).isEqualTo(FENCED);
        });
  }

  @ParameterizedTest
  @ValueSource(
      classes = {
        Inherits.class,
        InheritsAGenericMethod.class,
        InheritsADefault.class,
        Unnamed.class
      })
  void aBeanThatHasNoOtherProxyGetsOne(Class<?> type) {
    withoutTransactions
        .withUserConfiguration(type)
        .run(context ->
            assertThat(context.getBeansOfType(Bank.class).values())
                .extracting(it -> it.deposit(7L))
                .containsOnly("[accounts/7]"));
  }

  @Test
  void theInstancesOfAPrototypeShareOneProxyClass() {
    withoutTransactions
        .withBean(Inherits.class, Inherits::new, it -> it.setScope("prototype"))
        .run(it -> assertThat(it.getBean(Bank.class)).hasSameClassAs(it.getBean(Bank.class)));
  }

  /** As Spring Data's are on stores without transactions. */
  @Test
  void aRepositoryWhoseAdviceDoesTheWorkIsLocked() {
    var repository = new ProxyFactory(new Object());
    repository.addInterface(AnnotatedBank.class);
    repository.addAdvice(
        (MethodInterceptor)
            it -> it.getMethod().getName().equals("deposit") ? state() : it.proceed());
    withoutTransactions
        .withBean(Bank.class, () -> (Bank) repository.getProxy())
        .run(it -> assertThat(it.getBean(Bank.class).deposit(7L)).isEqualTo("[accounts/7]"));
  }

  /** Spring must create it to learn its product's type. */
  record Untyped(Inherits bank) implements FactoryBean<Object> {
    @Override
    public Object getObject() {
      return "a product";
    }

    @Override
    public Class<?> getObjectType() {
      return String.class;
    }
  }

  @Test
  void theStarterCreatesNoBeanBeforeItsProxyCanBeMade() {
    withoutTransactions
        .withUserConfiguration(Inherits.class, Untyped.class)
        .run(it -> assertThat(it.getBean(Inherits.class).deposit(7L)).isEqualTo("[accounts/7]"));
  }

  static class Cyclic {
    @Autowired Cyclic self;

    @WithLock("accounts/#{#id}")
    @Transactional
    protected String deposit(long id) {
      return state();
    }

    String throughItself() {
      return self.deposit(7);
    }

    @Transactional
    String unlocked() {
      return state();
    }
  }

  @Test
  void aBeanInACycleKeepsItsLockAndItsTransactions() {
    runner
        .withBean(Cyclic.class)
        .run(context -> {
          Cyclic it = context.getBean(Cyclic.class);
          assertThat(List.of(it.deposit(7), it.throughItself(), it.unlocked()))
              .containsExactly(FENCED, FENCED, "no lock in a transaction with 0 claim");
        });
    withoutTransactions
        .withBean(Cyclic.class)
        .run(it -> assertThat(it.getBean(Cyclic.class).throughItself()).isEqualTo("[accounts/7]"));
  }

  @EnableAsync(proxyTargetClass = true)
  static class AsyncCyclic extends Cyclic {
    @Async
    public void later() {}
  }

  static class EagerProcessor implements BeanPostProcessor, Ordered {
    EagerProcessor(Inherits tooEarly) {}

    @Override
    public int getOrder() {
      return 0;
    }
  }

  /** Replaces the bean after the lock's advice was added. */
  private ApplicationContextRunner replacing(
      BiFunction<Object, ApplicationContext, Object> change) {
    class Replacer implements BeanPostProcessor {
      @Autowired ApplicationContext context;

      @Override
      public Object postProcessAfterInitialization(Object bean, String name) {
        return bean instanceof Bank ? change.apply(bean, context) : bean;
      }
    }
    return runner.withBean(Inherits.class).withBean(Replacer.class, Replacer::new);
  }

  @Test
  void aBeanThatWouldRunWithoutItsLockOrItsTransactionIsRefused() {
    String unlocked = "no proxy takes its lock";
    assertRefused(runner.withBean(Inherits.class).withBean(EagerProcessor.class), unlocked);
    assertRefused(runner.withUserConfiguration(AsyncCyclic.class), unlocked);
    assertRefused(replacing((bean, context) -> AopProxyUtils.getSingletonTarget(bean)), unlocked);
    assertRefused(
        replacing((bean, context) -> {
          ((Advised) bean).addAdvice(0, context.getBean(TransactionInterceptor.class));
          return bean;
        }),
        "outside its lock");
    assertRefused(
        replacing((bean, context) -> {
          Stream.of(((Advised) bean).getAdvisors())
              .filter(it -> it.getAdvice() instanceof TransactionInterceptor)
              .forEach(((Advised) bean)::removeAdvisor);
          return bean;
        }),
        "no proxy applies its @Transactional");
  }

  private static void assertRefused(ApplicationContextRunner runner, String reason) {
    runner.run(it ->
        assertThat(it).getFailure().hasMessageContainingAll("@WithLock on", ".deposit", reason));
  }

  @Test
  void aDecoratorOfTheLockedBeanIsAccepted() {
    replacing((bean, context) -> (AnnotatedBank) ((Bank) bean)::deposit)
        .run(it -> assertThat(it.getBean(Bank.class).deposit(7L)).isEqualTo(FENCED));
  }

  /** {@code MockitoBean} registers its mocks in this way. */
  @Test
  void anObjectThatSpringHasNotCreatedIsRefusedUnlessItIsAMock() {
    runner
        .withInitializer(it -> it.getBeanFactory().registerSingleton("bank", mock(Inherits.class)))
        .run(it -> assertThat(it).hasNotFailed());
    assertRefused(
        runner.withInitializer(it -> it.getBeanFactory().registerSingleton("bank", new Inherits())),
        "no proxy takes its lock");
  }

  /** As if AspectJ applied its transaction. */
  static class Woven {
    @WithLock(value = "a", fence = false)
    @Transactional
    public void deposit() {}
  }

  @Test
  void aTransactionWithoutAProxyIsRefusedUnlessTheMethodDoesItsOwnFencing() {
    assertRefused(withoutProxies.withBean(Inherits.class), "it is not fenced");
    withoutProxies.withBean(Woven.class).run(it -> it.getBean(Woven.class).deposit());
  }

  @Test
  void theClientCanBeAMock() {
    Leasehold locks = mock(Leasehold.class);
    runner
        .withInitializer(it -> it.getBeanFactory().registerSingleton("leasehold", locks))
        .withBean(Inherits.class)
        .run(it -> assertThat(it).hasNotFailed());
    verifyNoInteractions(locks);
  }
}
