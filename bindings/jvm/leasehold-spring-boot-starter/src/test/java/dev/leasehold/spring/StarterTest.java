package dev.leasehold.spring;

import static dev.leasehold.spring.Application.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.JavaLock;
import dev.leasehold.Leasehold;
import dev.leasehold.PermissionDeniedException;
import dev.leasehold.shedlock.LeaseholdLockProvider;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import dev.leasehold.spring.boot.LeaseholdCustomizer;
import dev.leasehold.spring.boot.LeaseholdProperties;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeoutException;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.integration.support.locks.DefaultLockRegistry;
import org.springframework.integration.support.locks.LockRegistry;

@ExtendWith(OutputCaptureExtension.class)
class StarterTest {
  private static final String HEALTH = "leaseholdHealthIndicator";

  private final ApplicationContextRunner withoutUrl =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class));
  private final ApplicationContextRunner runner =
      withoutUrl.withPropertyValues("leasehold.url=memory:");

  @Test
  void aMissingOrInvalidUrlFailsTheStartupWithoutShowingThePassword() {
    for (String url : List.of("", "${UNSET}", "rediz://user:secret@127.0.0.1")) {
      withoutUrl
          .withPropertyValues("leasehold.url=" + url)
          .run(context -> {
            assertThat(context).getFailure().hasRootCauseInstanceOf(InvalidArgumentException.class);
            assertThat(context).getFailure().hasMessageNotContaining("secret");
          });
    }
    withoutUrl.run(it -> assertThat(it).getFailure().hasMessageContaining("leasehold.url is not"));
  }

  @Test
  void propertiesAndThenCustomizersConfigureTheClient() {
    runner
        .withPropertyValues(
            "leasehold.default-ttl=7m",
            "leasehold.default-label=property",
            "leasehold.token-base=4000000000000000")
        .withBean(LeaseholdCustomizer.class, () -> builder -> builder.defaultLabel("customizer"))
        .run(context -> {
          Leasehold locks = context.getBean(Leasehold.class);
          try (Guard guard = locks.lock("a").acquire()) {
            assertThat(guard.ttl()).hasMinutes(7);
            assertThat(guard.fencingToken()).isGreaterThan(4_000_000_000_000_000L);
            assertThat(locks.inspect("a").holders().get(0).description()).contains("customizer");
          }
          assertThat(context.getBean(LeaseholdProperties.class).toString())
              .doesNotContain("memory");
        });
  }

  @Test
  void theTimeLimitsAndTheInterruptAreBound() {
    runner
        .withPropertyValues(
            "leasehold.default-wait=2m",
            "leasehold.connect-timeout=3m",
            "leasehold.call-timeout=4m",
            "leasehold.shedlock.interrupt-on-loss=true")
        .run(context -> {
          LeaseholdProperties it = context.getBean(LeaseholdProperties.class);
          assertThat(List.of(it.defaultWait(), it.connectTimeout(), it.callTimeout()))
              .map(Duration::toMinutes)
              .containsExactly(2L, 3L, 4L);
          assertThat(it.shedlock().interruptOnLoss()).isTrue();
        });
  }

  @Test
  void editorsGetMetadata() throws Exception {
    Path metadata = Path.of("target/classes/META-INF/spring-configuration-metadata.json");
    assertThat(Files.readString(metadata))
        .contains("leasehold.shedlock.keep-alive", "URL of the lock store", "health.leasehold");
  }

  @Test
  void anApplicationsOwnBeansAndAbsentLibrariesLeaveOursOut() {
    withoutUrl
        .withBean(Leasehold.class, () -> Leasehold.connect("memory:"))
        .withBean(LockProvider.class, () -> configuration -> Optional.empty())
        .withBean(DefaultLockRegistry.class)
        .run(it ->
            assertThat(it)
                .hasSingleBean(Leasehold.class)
                .hasSingleBean(LockProvider.class)
                .hasSingleBean(LockRegistry.class));
    runner
        .withClassLoader(
            new FilteredClassLoader("net.javacrumbs", "org.springframework.integration"))
        .withPropertyValues("management.health.defaults.enabled=false")
        .run(it ->
            assertThat(it)
                .doesNotHaveBean(LockProvider.class)
                .doesNotHaveBean(LockRegistry.class)
                .doesNotHaveBean(HEALTH));
  }

  @Test
  void theProviderHasTheProperties() {
    runner
        .withPropertyValues(
            "leasehold.shedlock.keep-alive=true", "leasehold.shedlock.fast-recovery=true")
        .run(context -> {
          var job = new LockConfiguration(Instant.now(), "a", Duration.ZERO, Duration.ZERO);
          var lock = context.getBean(LeaseholdLockProvider.class).lock(job).orElseThrow();
          lock = lock.extend(Duration.ofHours(1), Duration.ZERO).orElseThrow();
          assertThat(LeaseholdLockProvider.currentGuard().remaining())
              .isLessThan(Duration.ofMinutes(1));
          lock.unlock();
        });
  }

  @Test
  void theRegistrysLocksAreReentrantAndExcludeOtherThreads() {
    runner.run(context -> {
      LeaseholdLockRegistry registry = context.getBean(LeaseholdLockRegistry.class);
      registry.obtain("a").lock();
      assertThat(registry.obtain("a").tryLock()).isTrue();
      registry.obtain("a").unlock();
      assertThat(CompletableFuture.supplyAsync(registry.obtain("a")::tryLock).get()).isFalse();
      registry.obtain("a").unlock();
      assertThat(context.getBean(Leasehold.class).list("")).isEmpty();
      assertThatThrownBy(() -> registry.obtain(new Object())).hasMessageContaining("String");
    });
  }

  @Test
  void metricsAreGroupedByPrefix() {
    runner
        .withPropertyValues("leasehold.metric-groups=invoices/")
        .run(context -> {
          var meters = new SimpleMeterRegistry();
          context.getBean(MeterBinder.class).bindTo(meters);
          context.getBean(Leasehold.class).lock("invoices/42").acquire().close();
          context.getBean(Leasehold.class).lock("report").acquire().close();
          until(() -> meters.find("leasehold.hold").timers().size() == 2);
          assertThat(meters.find("leasehold.hold").timers())
              .extracting(it -> it.getId().getTag("group"))
              .containsExactlyInAnyOrder("invoices/", "other");
        });
  }

  @Test
  void healthIsThatOfAPing() {
    runner.run(context -> {
      assertThat(health(context.getBean(HEALTH))).startsWith("UP");
      context.getBean(Leasehold.class).close();
      assertThat(health(context.getBean(HEALTH))).startsWith("DOWN");
    });
  }

  @Test
  void theLogAndTheHealthNameTheStoreAndADenialIsAnError(CapturedOutput log) {
    var denied =
        withoutUrl.withPropertyValues(
            "leasehold.url=" + Application.REDIS,
            "leasehold.username=nobody",
            "leasehold.password=secret");
    denied.run(context -> {
      until(() -> log.getAll().contains("ERROR StartupCheck: no lock can be acquired: redis://"));
      assertThat(health(context.getBean(HEALTH))).contains("store=" + Application.REDIS);
      assertThat(log)
          .contains("INFO StartupCheck: the lock store is redis://")
          .doesNotContain("secret");
    });
    denied
        .withPropertyValues("leasehold.fail-fast=true")
        .run(it -> assertThat(it).getFailure().isInstanceOf(PermissionDeniedException.class));
  }

  @Test
  void aPrivateStoreGetsAWarningOutsideTests(CapturedOutput log) {
    runner.run(context -> assertThat(log).contains("INFO StartupCheck: the lock store is memory:"));
    var outsideTests =
        new Thread(() ->
            new SpringApplicationBuilder(LeaseholdAutoConfiguration.class)
                .properties("leasehold.url=memory:", "spring.main.web-application-type=none")
                .run()
                .close());
    outsideTests.start();
    until(() -> !outsideTests.isAlive());
    assertThat(log).containsOnlyOnce("WARN StartupCheck: the lock store is memory:");
  }

  @Test
  void aMinimumHoldThatCannotWorkFailsTheStartup() {
    runner
        .withUserConfiguration(Weekly.class)
        .run(it ->
            assertThat(it).getFailure().hasMessageContainingAll("Weekly.run", "lockAtLeastFor"));
  }

  @EnableSchedulerLock(defaultLockAtMostFor = "7d")
  static class Weekly {
    @SchedulerLock(name = "weekly", lockAtLeastFor = "6d")
    public void run() {}
  }

  @Test
  void executeLockedKeepsTheTypesOfItsWork() throws Exception {
    try (Leasehold locks = Leasehold.connect("memory:")) {
      var registry = new LeaseholdLockRegistry(locks);
      JavaLock lock = registry.obtain("a");
      boolean isHeld = registry.executeLocked("a", () -> lock.isHeldByCurrentThread());
      int sum = registry.executeLocked("a", Duration.ZERO, () -> 1 + 1);
      registry.executeLocked("a", () -> lock.guard().check());
      assertThat(List.of(isHeld, sum)).containsExactly(true, 2);
      try (Guard rival = locks.lock("a").tryAcquire().orElseThrow()) {
        assertThatThrownBy(() -> registry.executeLocked("a", Duration.ZERO, () -> {}))
            .isInstanceOf(TimeoutException.class);
      }
    }
  }

  /** The indicator's interface depends on the version of Spring Boot. */
  private static String health(Object indicator) throws Exception {
    return indicator.getClass().getMethod("health").invoke(indicator).toString();
  }
}
