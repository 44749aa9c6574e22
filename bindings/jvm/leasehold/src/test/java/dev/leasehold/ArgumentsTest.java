package dev.leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofSeconds;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.nio.file.Path;
import java.time.Duration;
import java.time.ZoneOffset;
import java.util.Arrays;
import java.util.List;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.Test;

class ArgumentsTest extends Fixture {
  @Test
  void badValuesAreRefusedAtOnce() {
    LeaseholdLock lock = locks.lock("a");
    refused(() -> locks.lock(""), "empty");
    refused(() -> locks.lock("a\0b"), "control");
    refused(() -> locks.lock("x".repeat(1_000_000)), "bytes");
    refused(() -> locks.lock("😀".substring(0, 1)), "unpaired surrogate");
    refused(() -> locks.election(""), "empty");
    refused(() -> locks.lockAll(), "got 0");
    refused(() -> locks.semaphore("a", -1), "permits must be positive");
    refused(() -> lock.withWait(ofSeconds(-1)), "wait must be a duration that is not negative");
    refused(() -> lock.withTtl(Duration.ZERO), "100 ms");
    refused(() -> lock.withTtl(ofSeconds(Long.MAX_VALUE)), "24 h");
    refused(
        () -> lock.withAtMost(ofSeconds(1)).withRenew(false), "cannot combine atMost with renew");
    refused(() -> locks.election("a").candidate("b").withAtLeast(ofSeconds(1)), "atLeast");
    refused(() -> locks.oncePer("a", Duration.ZERO), "period");
    refused(() -> locks.oncePer("a", ofHours(1)).withDeadline(ofSeconds(1)), "deadline");
    refused(() -> locks.cron("a", "0 0 6 * * *", ZoneOffset.UTC), "five");
    refused(() -> locks.cron("a", "@daily", ZoneOffset.ofHours(2)), "+02:00");
    refused(() -> locks.adopt(Lease.decode("nonsense")), "lease");
    assertThat(failure(locks.inspectAsync("\uD800"))).isInstanceOf(InvalidArgumentException.class);
    assertThatThrownBy(() -> locks.simulateLoss("a"))
        .isInstanceOf(UnsupportedFeatureException.class);
  }

  @Test
  void badSettingsAreRefusedWithoutThePassword() {
    refused(() -> Leasehold.connect("rediz://:hunter2@host"), "rediz");
    refused(() -> Leasehold.builder("memory:").password("hunter2\uD800").build(), "surrogate");
    refused(() -> Leasehold.builder("memory:").tokenBase(-1).build(), "tokenBase");
    refused(
        () -> Leasehold.builder(redis()).password("hunter2").passwordFile(Path.of("a")).build(),
        "cannot combine");
  }

  @Test
  void nullIsRefusedBeforeAnythingIsAcquired() throws Exception {
    List<ThrowingCallable> calls =
        List.of(
            () -> Leasehold.connect(null),
            () -> locks.lock(null),
            () -> locks.lockAll(Arrays.asList("a", null)),
            () -> locks.inspect(null),
            () -> locks.lock("a").withTtl(null),
            () -> locks.lock("a").withAtLeast(ofHours(1)).run(null),
            () -> locks.oncePer("a", ofHours(1)).callAsync(null));
    calls.forEach(it -> assertThatThrownBy(it).isInstanceOf(NullPointerException.class));
    assertThat(locks.list("")).isEmpty();
  }

  @Test
  void theLongestDurationMeansNoLimit() throws Exception {
    locks.lock("a").withWait(ofSeconds(Long.MAX_VALUE, 999_999_999)).acquire().close();
  }

  private static void refused(ThrowingCallable call, String words) {
    assertThatThrownBy(call)
        .isInstanceOf(InvalidArgumentException.class)
        .hasMessageContaining(words)
        .hasMessageNotContaining("hunter2");
  }
}
