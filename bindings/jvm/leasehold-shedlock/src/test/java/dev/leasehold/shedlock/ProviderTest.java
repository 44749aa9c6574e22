package dev.leasehold.shedlock;

import static dev.leasehold.shedlock.LeaseholdLockProvider.currentGuard;
import static java.time.Duration.ZERO;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import dev.leasehold.Guard;
import dev.leasehold.Holder;
import dev.leasehold.Leasehold;
import dev.leasehold.LockLostException;
import dev.leasehold.TestStore;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockingTaskExecutor.Task;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class ProviderTest extends Fixture {
  @Test
  void aBusyLockIsSkippedAndAMinimumHoldOutlastsTheUnlock() throws Exception {
    var configuration = new LockConfiguration(Instant.now(), "job", HOUR, HOUR);
    SimpleLock lock = provider.lock(configuration).orElseThrow();
    assertThat(provider.lock(configuration)).isEmpty();
    lock.unlock();
    assertThat(locks.inspect("job").holders())
        .extracting(Holder::kind)
        .containsExactly(Holder.Kind.KEPT);
    assertThatIllegalStateException().isThrownBy(lock::unlock);
  }

  @Test
  void theStoreKeepsARunningTasksLockForLockAtMostForUnlessRecoveryIsFast() throws Exception {
    SimpleLock lock = provider.lock(job(HOUR)).orElseThrow();
    assertThat(remaining()).isBetween(HOUR.minusMinutes(1), HOUR);
    lock = lock.extend(HOUR.multipliedBy(2), ZERO).orElseThrow();
    assertThat(remaining()).isGreaterThan(HOUR);
    lock.unlock();
    assertThat(isFree()).isTrue();

    lock = provider.lock(job(Duration.ofDays(7))).orElseThrow();
    assertThat(remaining()).isBetween(Duration.ofHours(23), Duration.ofHours(24));
    lock.extend(Duration.ofDays(7), ZERO).orElseThrow().unlock();

    lock = provider.withFastRecovery(true).lock(job(HOUR)).orElseThrow();
    lock.extend(HOUR, ZERO).orElseThrow();
    assertThat(remaining()).isLessThanOrEqualTo(currentGuard().ttl());
  }

  @Test
  void theUnlockCutsTheHoldToLockAtLeastFor() throws Exception {
    Duration atLeast = Duration.ofMinutes(5);
    provider.lock(new LockConfiguration(Instant.now(), "job", HOUR, atLeast)).get().unlock();
    assertThat(remaining()).isBetween(atLeast.minusMinutes(1), atLeast);
  }

  @Test
  void keepAliveProlongsTheHoldAsShedLocksOwnDoes() throws Exception {
    Duration atMost = Duration.ofSeconds(8);
    try (var node = Leasehold.builder("memory:").defaultTtl(Duration.ofSeconds(3)).build()) {
      SimpleLock lock = new LeaseholdLockProvider(node).withKeepAlive(true).lock(job(atMost)).get();
      Instant firstEnd = Instant.now().plus(atMost);
      Callable<Duration> left = () -> node.inspect("job").holders().get(0).remaining().get();
      until(() -> Instant.now().isAfter(firstEnd) && left.call().toSeconds() > 3);
      lock.unlock();
    }
  }

  @Test
  void theCurrentGuardIsTheInnermostThatIsNotUnlocked() {
    SimpleLock outer = provider.lock(job("outer", HOUR)).orElseThrow();
    SimpleLock inner = provider.lock(job("inner", HOUR)).orElseThrow();
    assertThat(currentGuard().fencingTokens()).containsOnlyKeys("inner");
    CompletableFuture.runAsync(inner::unlock).join();
    assertThat(currentGuard().fencingTokens()).containsOnlyKeys("outer");
    outer.unlock();
    assertThatIllegalStateException().isThrownBy(LeaseholdLockProvider::currentGuard);
  }

  @Test
  void lockAtMostForEndsTheGuardAndALateUnlockLeavesTheSuccessor() throws Exception {
    SimpleLock slow = provider.lock(job(MOMENT)).orElseThrow();
    until(this::isFree);
    assertThatThrownBy(currentGuard()::check).isInstanceOf(LockLostException.class);
    try (Guard successor = locks.lock("job").acquire()) {
      assertThat(slow.extend(HOUR, ZERO)).isEmpty();
      slow.unlock();
      assertThat(isFree()).isFalse();
    }
  }

  @Test
  void keepAliveIgnoresLockAtMostFor() throws Exception {
    SimpleLock lock = provider.withKeepAlive(true).lock(job(ZERO)).orElseThrow();
    awaitTimers(MOMENT);
    assertThat(isFree()).isFalse();
    lock.unlock();
    assertThat(isFree()).isTrue();
  }

  @Test
  void anExtensionReplacesTheLockAndItsDeadline() {
    SimpleLock first = provider.lock(job(HOUR)).orElseThrow();
    SimpleLock second = first.extend(MOMENT, ZERO).orElseThrow();
    assertThatIllegalStateException().isThrownBy(first::unlock);
    until(this::isFree);
    second.unlock();
  }

  @Test
  void anExtendedMinimumHoldEndsOnTime() {
    provider.lock(job(HOUR)).orElseThrow().extend(HOUR, MOMENT.multipliedBy(10)).get().unlock();
    until(this::isFree); // sooner than the TTL
  }

  @Test
  void anExtendedMinimumHoldNeitherDelaysAShutdownNorEndsWithIt() throws Exception {
    String url = System.getenv("LEASEHOLD_TEST_URL");
    String name = "job-" + System.nanoTime();
    try (var node = Leasehold.connect(url);
        var other = Leasehold.connect(url)) {
      var provider = new LeaseholdLockProvider(node);
      SimpleLock lock =
          patiently(() -> provider.lock(job(name, HOUR)).orElseThrow()).extend(HOUR, HOUR).get();
      Thread.currentThread().interrupt();
      lock.unlock();
      assertThat(Thread.interrupted()).isTrue();
      assertThat(node.drain(Duration.ofSeconds(20))).isEmpty();
      List<Holder> holders = patiently(() -> other.inspect(name)).holders();
      assertThat(holders.get(0).remaining().orElseThrow()).isGreaterThan(Duration.ofMinutes(50));
    }
  }

  @Test
  void anExtendedMinimumHoldReplacesLockAtMostForAtTheUnlock() throws Exception {
    Duration day = Duration.ofDays(1);
    provider.lock(job(day)).orElseThrow().extend(day, HOUR).orElseThrow().unlock();
    assertThat(remaining()).isBetween(HOUR.minusMinutes(1), HOUR.plusMinutes(1));
  }

  @Test
  void onRedlockAnExtensionKeepsTheTtl() throws Exception {
    // The test's store answers in place of the nodes.
    try (var store = TestStore.open();
        var a = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
        var b = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
        var c = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
        var node =
            Leasehold.connect(
                "redlock://127.0.0.1:%s,127.0.0.1:%s,127.0.0.1:%s"
                    .formatted(a.getLocalPort(), b.getLocalPort(), c.getLocalPort()))) {
      SimpleLock lock =
          new LeaseholdLockProvider(node).withKeepAlive(true).lock(job(ZERO)).orElseThrow();
      lock = lock.extend(HOUR, ZERO).orElseThrow();
      assertThat(currentGuard().remaining()).isLessThanOrEqualTo(currentGuard().ttl());
      lock.unlock();
    }
  }

  @Test
  void aLossDoesNotHideTheTasksException() {
    Task task =
        () -> {
          locks.simulateLoss("job");
          currentGuard().awaitLoss();
          LockExtender.extendActiveLock(HOUR, ZERO);
        };
    var executor = new DefaultLockingTaskExecutor(provider);
    assertThatThrownBy(() -> executor.executeWithLock(task, job(HOUR)))
        .isInstanceOf(LockExtender.LockCanNotBeExtendedException.class);
  }

  @Test
  void aLossAndAnOverrunInterruptTheTaskOnlyUntilItUnlocks() throws Exception {
    for (Duration atMost : List.of(HOUR, MOMENT)) {
      SimpleLock lock = provider.withInterruptOnLoss(true).lock(job(atMost)).orElseThrow();
      if (atMost.equals(HOUR)) {
        locks.forceReleaseAsync("job", locks.inspect("job").holders().get(0).owner()).join();
      }
      while (!Thread.currentThread().isInterrupted()) {
        LockSupport.park();
      }
      lock.unlock();
      assertThat(Thread.interrupted()).isFalse();
    }
  }

  @Test
  void aLossInterruptsTheTaskEvenIfTheExecutorIsStuck() {
    try (var stuck = Leasehold.builder("memory:").executor(task -> {}).build()) {
      SimpleLock lock =
          new LeaseholdLockProvider(stuck).withInterruptOnLoss(true).lock(job(HOUR)).orElseThrow();
      assertThatThrownBy(
              () -> {
                stuck.simulateLoss("job");
                Thread.sleep(20_000);
              })
          .isInstanceOf(InterruptedException.class);
      lock.unlock();
    }
  }

  @Test
  void anInterruptedThreadSkipsTheTask() {
    Thread.currentThread().interrupt();
    var lock = provider.lock(job(HOUR));
    assertThat(Thread.interrupted()).isTrue();
    assertThat(lock).isEmpty();
    until(this::isFree);
  }

  @Test
  void aFailureIsNotMistakenForABusyLock() {
    locks.close();
    assertThatThrownBy(() -> provider.lock(job(HOUR)))
        .isInstanceOf(LockException.class)
        .hasMessageContaining("closed");
  }

  private Duration remaining() throws InterruptedException {
    return locks.inspect("job").holders().get(0).remaining().orElseThrow();
  }

  /** A busy machine can exceed the timeouts of the first request. */
  private static <T> T patiently(Callable<T> call) {
    return await()
        .pollInSameThread()
        .pollDelay(ZERO)
        .atMost(Duration.ofSeconds(20))
        .ignoreExceptions()
        .until(call, it -> true);
  }
}
