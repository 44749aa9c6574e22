package dev.leasehold.spring;

import static dev.leasehold.spring.Application.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.Leasehold;
import dev.leasehold.LockBusyException;
import dev.leasehold.LockLostException;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import jakarta.annotation.PostConstruct;
import jakarta.annotation.PreDestroy;
import java.lang.reflect.Method;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.config.BeanDefinitionCustomizer;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import reactor.core.publisher.Mono;

/** The annotation apart from transactions. */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class WithLockTest {
  @AutoClose
  private final ConfigurableApplicationContext context =
      new SpringApplicationBuilder(Service.class, LeaseholdAutoConfiguration.class)
          .properties(
              "spring.main.banner-mode=off",
              "spring.main.web-application-type=none",
              "leasehold.store=memory",
              "shop.region=eu")
          .run();

  private final Leasehold locks = context.getBean(Leasehold.class);
  private final Service service = context.getBean(Service.class);

  public record Order(String id) {}

  @EnableAsync
  static class Service {
    @WithLock(value = "${shop.region}/#{#key}", waitFor = "0s", ttl = "7m")
    public <T> T call(Object key, Callable<T> work) throws Exception {
      return work.call();
    }

    @WithLock("#{'orders/' + #order.id}")
    public Guard ship(Order order) {
      return LockContext.currentGuard();
    }

    @WithLock("later")
    public CompletableFuture<String> send(CompletableFuture<String> work) {
      return work;
    }

    @Async
    @WithLock("background")
    public CompletableFuture<Boolean> isHeldInBackground() {
      return CompletableFuture.completedFuture(LockContext.currentGuard().isHeld());
    }
  }

  @Test
  void theMethodRunsUnderTheLockThatItsArgumentsName() throws Exception {
    Guard guard =
        service.call(
            7,
            () -> {
              assertThat(locks.lock("eu/7").tryAcquire()).isEmpty();
              assertThat(service.ship(new Order("a")).fencingTokens()).containsOnlyKeys("orders/a");
              return LockContext.currentGuard();
            });
    assertThat(guard.fencingTokens()).containsOnlyKeys("eu/7");
    assertThat(guard.ttl()).hasMinutes(7);
    assertThat(guard.isHeld()).isFalse();
    assertThatThrownBy(LockContext::currentGuard).isInstanceOf(IllegalStateException.class);
  }

  @Test
  void argumentsAreData() throws Exception {
    for (String key : List.of("#{1+1}", "${shop.region}", "T(System).exit(1)")) {
      assertThat(service.call(key, LockContext::currentGuard).fencingTokens())
          .containsOnlyKeys("eu/" + key);
    }
  }

  @Test
  void anOptionalKeyNamesTheLockOfItsValue() throws Exception {
    assertThat(service.call(Optional.of(7), LockContext::currentGuard).fencingTokens())
        .containsOnlyKeys("eu/7");
  }

  /** Versions exclude each other only while they compute the same names. */
  @Test
  void aRecordNamesTheLockOfItsText() throws Exception {
    assertThat(service.call(new Order("a"), LockContext::currentGuard).fencingTokens())
        .containsOnlyKeys("eu/Order[id=a]");
  }

  @Test
  void aMissingOrUnstableKeyIsAnError() {
    for (Object key :
        new Object[] {null, "", " ", Optional.empty(), List.of(), new Object(), new int[] {1}}) {
      assertThatThrownBy(() -> service.call(key, () -> 1))
          .isInstanceOf(InvalidArgumentException.class)
          .hasMessageContaining("#key");
    }
    assertThatThrownBy(() -> service.ship(new Order(null))).hasMessageContaining("is null");
  }

  @Test
  void aBusyLockANestedCallALossAndAnInterruptThrow() throws Exception {
    try (Guard rival = locks.lock("eu/7").acquire()) {
      assertThatThrownBy(() -> service.call(7, () -> 1)).isInstanceOf(LockBusyException.class);
    }
    assertThatThrownBy(() -> service.call(7, () -> service.call(7, () -> 1)))
        .hasMessageContaining("already holds");
    Callable<Object> lose =
        () -> {
          locks.simulateLoss("eu/7");
          return LockContext.currentGuard().awaitLoss();
        };
    assertThatThrownBy(() -> service.call(7, lose)).isInstanceOf(LockLostException.class);
    assertThatThrownBy(() -> service.call(7, Mono::empty))
        .hasMessageContaining("after the release");
    assertThatThrownBy(() -> service.call(7, () -> List.of(new CompletableFuture<>())))
        .hasMessageContaining("after the release");
    Thread.currentThread().interrupt();
    assertThatThrownBy(() -> service.ship(new Order("a")))
        .isInstanceOf(CancellationException.class);
    assertThat(Thread.interrupted()).isTrue();
    until(() -> locks.list("").isEmpty());
  }

  @Test
  void aFutureKeepsTheLockUntilItsWorkCompletes() throws Exception {
    var work = new CompletableFuture<String>();
    service.send(work).cancel(true);
    assertThat(locks.lock("later").tryAcquire()).isEmpty();
    work.completeExceptionally(new IllegalStateException());
    assertThat(service.send(CompletableFuture.completedFuture("sent")).get()).isEqualTo("sent");
    assertThat(locks.inspect("later").holders()).isEmpty();
    assertThat(service.isHeldInBackground().get()).isTrue();
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      quoteCharacter = '"',
      textBlock =
          """
          ""                      | is empty
          orders/#{#order         | No ending suffix
          orders/#{#id}           | none of the parameters
          orders/#{order}         | begin with a parameter
          orders/#{#order.number} | has no public number
          orders/#{@bean.name}    | not allowed
          orders/{order}          | share one lock
          'orders/' + #order      | share one lock
          """)
  void aBadTemplateIsRefusedWhenItIsParsed(String template, String reason) throws Exception {
    Method method = Service.class.getMethod("ship", Order.class);
    assertThatThrownBy(() -> new LockName(template, LockName.Place.VALUE, method, Service.class))
        .hasMessageContaining(reason);
  }

  static class Unsupported implements InitializingBean, DisposableBean {
    @WithLock("a")
    @PostConstruct
    public void migrate() {}

    @WithLock("a")
    @PreDestroy
    public void flush() {}

    @WithLock("a")
    @Override
    public void afterPropertiesSet() {}

    @WithLock("a")
    @Override
    public void destroy() {}

    @WithLock("a")
    private void isPrivate() {}

    @WithLock("a")
    public final void isFinal() {}

    @WithLock("a")
    public static void isStatic() {}

    @WithLock("a")
    public Mono<String> mono() {
      return Mono.empty();
    }

    @WithLock("a")
    public Stream<String> stream() {
      return Stream.empty();
    }

    @WithLock("a")
    public Future<String> plainFuture() {
      return new CompletableFuture<>();
    }

    @WithLock(value = "a", idleTimeout = "0s")
    public void badIdleTimeout() {}

    @WithLock(value = "a", waitFor = "soon")
    public void badDuration() {}
  }

  @Test
  void aMethodThatCannotBeLockedIsRefusedByName() {
    assertThat(Unsupported.class.getDeclaredMethods())
        .hasSize(12)
        .allSatisfy(method -> {
          WithLock it = AnnotatedElementUtils.findMergedAnnotation(method, WithLock.class);
          UnaryOperator<String> resolve = context.getEnvironment()::resolvePlaceholders;
          assertThatThrownBy(() -> LockedMethod.of(method, Unsupported.class, it, resolve))
              .hasMessageContaining("Unsupported." + method.getName());
        });
  }

  @Lazy
  static class LazyAndWrong {
    @WithLock("#{#missing}")
    public void run() {}
  }

  static final class FinalClass {
    @WithLock("a")
    public void run() {}
  }

  static class TooShort {
    @WithLock(value = "a", ttl = "0s")
    public void run() {}
  }

  @EnableTransactionManagement
  static class Mandatory {
    @WithLock("a")
    @Transactional(propagation = Propagation.MANDATORY)
    public void run() {}
  }

  @EnableTransactionManagement
  static class BehindInterface implements Runnable {
    @Override
    @Transactional
    public void run() {}

    @WithLock("a")
    public void hidden() {}
  }

  @EnableTransactionManagement
  static class Writer {
    @WithLock("a")
    @Transactional
    public void run() {}
  }

  @Test
  void theStartupCreatesTheTableForAMethodThatClaims() {
    var database = new DriverManagerDataSource("jdbc:h2:mem:startup;DB_CLOSE_DELAY=-1");
    new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
        .withPropertyValues("leasehold.url=memory:")
        .withBean(DataSource.class, () -> database)
        .withBean(JdbcTransactionManager.class, database)
        .withUserConfiguration(Writer.class)
        .run(it -> it.getBean(Writer.class).run());
    assertThat(new JdbcTemplate(database).queryForList("SELECT * FROM fences")).hasSize(1);
  }

  @Test
  void anInitOrDestroyMethodFailsTheStartup() {
    List<BeanDefinitionCustomizer> callbacks =
        List.of(it -> it.setInitMethodName("run"), it -> it.setDestroyMethodName("run"));
    for (BeanDefinitionCustomizer callback : callbacks) {
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
          .withPropertyValues("leasehold.url=memory:")
          .withBean(Writer.class, Writer::new, callback)
          .run(it -> assertThat(it).getFailure().hasMessageContaining("lifecycle callback"));
    }
  }

  @Test
  void mistakesFailTheStartup() {
    for (Class<?> bean :
        List.of(
            LazyAndWrong.class,
            FinalClass.class,
            TooShort.class,
            Mandatory.class,
            BehindInterface.class)) {
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
          .withPropertyValues("leasehold.url=memory:")
          .withUserConfiguration(bean)
          .run(it ->
              assertThat(it).getFailure().hasMessageContaining("@WithLock on " + bean.getName()));
    }
  }
}
