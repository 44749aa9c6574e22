package dev.leasehold.spring;

import static dev.leasehold.spring.TransactionsTest.afterCommit;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowableOfType;

import dev.leasehold.Guard;
import dev.leasehold.JavaLock;
import dev.leasehold.Lease;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdLock;
import dev.leasehold.LockLostException;
import dev.leasehold.jdbc.Fences;
import dev.leasehold.shedlock.LeaseholdLockProvider;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.function.Executable;
import org.mockito.Mockito;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;

/** Transactions around and inside the locks that no annotation of the starter takes. */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class PlainLocksTest {
  /** With two connections, a refusal that keeps its own exhausts the pool. */
  @AutoClose
  private final ConfigurableApplicationContext context =
      Application.start(
          List.of(Service.class),
          "leasehold.url=memory:",
          "spring.datasource.hikari.maximum-pool-size=2");

  private final Leasehold locks = context.getBean(Leasehold.class);
  private final LeaseholdLock lock = locks.lock("a");
  private final FencedTransactions fenced = context.getBean(FencedTransactions.class);
  private final Service service = context.getBean(Service.class);
  private JdbcTemplate jdbc;

  record Committing(Executable reaction) {}

  record Committed(Executable reaction) {}

  static class Service {
    @Transactional(rollbackFor = Throwable.class)
    public void write(Executable work) {
      execute(work);
    }

    @Transactional(readOnly = true)
    public void read(Executable work) {
      execute(work);
    }

    @SchedulerLock(name = "task")
    @Transactional
    public void task(Executable work) {
      execute(work);
    }

    @SchedulerLock(name = "task", lockAtMostFor = "50ms")
    @Transactional
    public void slowTask(Executable work) {
      execute(work);
    }

    @WithLock("later")
    public CompletableFuture<String> later(CompletableFuture<String> work) {
      return work;
    }

    @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
    public void on(Committing event) {
      execute(event.reaction());
    }

    @TransactionalEventListener
    public void on(Committed event) {
      execute(event.reaction());
    }

    private static void execute(Executable work) {
      try {
        work.execute();
      } catch (RuntimeException | Error failure) {
        throw failure;
      } catch (Throwable checked) {
        throw new AssertionError(checked);
      }
    }
  }

  @BeforeEach
  void createTables() {
    jdbc = Application.createTables(context);
  }

  @Test
  void aMutexThatEndsInsideAWritingTransactionRollsItBack() throws Exception {
    Guard earlier = locks.lock("earlier").acquire();
    Lease lease = locks.lock("leased").acquire().intoLease();
    Executable run = () -> lock.run(guard -> deposit());
    List<Executable> mistakes =
        List.of(
            run,
            () -> depositAndClose(lock.acquire()),
            () -> depositAndClose(locks.lockAll("a", "b").acquire()),
            () -> depositAndClose(earlier),
            () -> depositAndClose(locks.adopt(lease)),
            () -> lock.acquire().closeAsync().join(),
            () -> locks.oncePer("job", Duration.ofHours(1)).runNow(guard -> deposit()),
            () -> withRedissonsIdiom(this::deposit),
            () -> context.publishEvent(new Committing(run)),
            () -> locks.lock("b").run(other -> lock.run(guard -> fenced.claim(other))),
            () -> locks.lock("b").run(other -> lock.run(guard -> claimAs("a", other))));
    for (Executable it : mistakes) {
      assertThatIllegalStateException()
          .isThrownBy(() -> service.write(it))
          .withMessageContainingAll("before its transaction committed", "@WithLock");
    }
    assertThat(balance()).isZero();
  }

  /** On Redlock, locks that are acquired in the same second can have the same token. */
  @Test
  void aClaimedTokenCoversOnlyOneOfTheLocksThatHaveIt() {
    Guard first = Mockito.mock(Guard.class);
    Guard second = Mockito.mock(Guard.class);
    Mockito.when(first.fencingTokens()).thenReturn(Map.of("a", 7L));
    Mockito.when(second.fencingTokens()).thenReturn(Map.of("b", 7L));
    service.write(() -> {
      PendingCommit commit = PendingCommit.current().orElseThrow();
      commit.claim(List.of(7L));
      assertThat(commit.covers(first)).isTrue();
      assertThat(commit.covers(second)).as("covered by the first lock's claim").isFalse();
      commit.claim(List.of(7L));
      assertThat(commit.covers(first)).isTrue();
      assertThat(commit.covers(second)).isTrue();
    });
  }

  @Test
  void aTransactionThatFailsAnywayKeepsItsOwnException() {
    var own = new ArithmeticException();
    Executable fail =
        () -> {
          throw own;
        };
    assertThatThrownBy(() -> service.write(() -> withRedissonsIdiom(fail))).isSameAs(own);
  }

  @Test
  void aLockThatCannotLoseAnUpdateMayEndInsideATransaction() {
    LeaseholdLockRegistry registry = context.getBean(LeaseholdLockRegistry.class);
    List<Executable> programs =
        List.of(
            () -> lock.run(fenced::claim),
            () -> lock.run(guard -> claimAs("ledger", guard)),
            () -> afterCommit(lock.acquire()::close),
            () -> afterCommit(() -> lock.tryAcquireAsync().join().orElseThrow().close()),
            () -> context.publishEvent(new Committed(() -> lock.run(Guard::check))),
            () -> locks.readLock("a").run(Guard::check),
            () -> locks.semaphore("permits", 2).run(Guard::check),
            () -> locks.adopt(locks.readLock("a").acquire().intoLease()).close(),
            () -> locks.lock("handed over").acquire().intoLease(),
            () -> registry.executeLocked("a", () -> {}),
            () -> CompletableFuture.runAsync(lock.acquire()::close).join());
    for (Executable it : programs) {
      service.write(() -> {
        it.execute();
        deposit();
      });
    }
    service.read(() -> lock.run(guard -> balance()));
    assertThat(balance()).isEqualTo(programs.size());
  }

  @Test
  void aTransactionCanCompleteTheFutureOfOtherLockedWork() throws Exception {
    var work = new CompletableFuture<String>();
    var started = new CountDownLatch(1);
    CompletableFuture<String> annotated = service.later(work);
    CompletableFuture<String> plain =
        lock.callAsync(guard -> {
          started.countDown();
          return work;
        });
    started.await();
    service.write(() -> {
      deposit();
      work.complete("done");
    });
    assertThat(List.of(annotated.get(), plain.get())).containsOnly("done");
    assertThat(balance()).isOne();
  }

  @Test
  void aLeaderAndATaskRunTransactionsInsideTheirLocks() throws Exception {
    locks
        .election("leader")
        .candidate("me")
        .run(guard -> {
          service.write(this::deposit);
          service.write(this::deposit);
        });
    service.task(this::deposit);
    assertThat(balance()).isEqualTo(3);
  }

  @Test
  void aWritingTransactionCannotCommitAfterItsThreadsLockIsLost() {
    Executable commit = () -> service.write(this::deposit);
    JavaLock view = lock.asJavaLock();
    List<Executable> programs =
        List.of(
            () -> lock.run(guard -> loseAnd(guard, commit)),
            () -> locks.oncePer("b", Duration.ofHours(1)).runNow(guard -> loseAnd(guard, commit)),
            () -> withRedissonsIdiom(() -> loseAnd(view.guard(), commit)),
            () -> service.task(() -> loseAnd(LeaseholdLockProvider.currentGuard(), this::deposit)));
    for (Executable it : programs) {
      var lost = catchThrowableOfType(LockLostException.class, it::execute);
      assertThat(lost).hasMessageContainingAll("rolled back", "skipCommitChecks");
      assertThat(lost.followsCommit()).isFalse();
      assertThat(balance()).isZero();
    }
    // The idiom has not unlocked, and its thread goes on to other work.
    service.write(this::deposit);
    assertThat(balance()).isOne();
  }

  @Test
  void aLossTellsOfAnEarlierCommit() {
    Executable commit = () -> service.write(this::deposit);
    JavaLock view = lock.asJavaLock();
    List<Executable> programs =
        List.of(
            () -> lock.run(guard -> commitAndLose(guard, () -> {})),
            () -> lock.run(guard -> commitAndLose(guard, commit)),
            () -> {
              view.lock();
              commitAndLose(view.guard(), view::unlock);
            });
    for (Executable it : programs) {
      assertThat(catchThrowableOfType(LockLostException.class, it::execute).followsCommit())
          .isTrue();
    }
    assertThat(balance()).isEqualTo(programs.size());
  }

  @Test
  void aLossSparesReadsOtherThreadsAndWorkThatHasReleased() throws Exception {
    Executable unaffected =
        () -> {
          service.read(this::balance);
          CompletableFuture.runAsync(() -> service.write(this::deposit)).join();
        };
    assertThatThrownBy(() -> lock.run(guard -> loseAnd(guard, unaffected)))
        .hasMessageNotContaining("rolled back");
    lock.run(guard -> {
      guard.close();
      service.write(this::deposit);
    });
    assertThat(balance()).isEqualTo(2);
  }

  @Test
  void aTaskThatExceedsLockAtMostForCommitsWithoutAnInterrupt() {
    service.slowTask(() -> {
      LeaseholdLockProvider.currentGuard().awaitLoss();
      deposit();
      assertThat(Thread.currentThread().isInterrupted()).isFalse();
    });
    assertThat(balance()).isOne();
  }

  @Test
  void aLockThatProtectsNoRowsCanSkipTheChecks() {
    service.write(() -> {
      lock.run(Guard::skipCommitChecks);
      deposit();
    });
    service.task(() -> {
      LeaseholdLockProvider.currentGuard().skipCommitChecks();
      loseAnd(LeaseholdLockProvider.currentGuard(), this::deposit);
    });
    assertThat(balance()).isEqualTo(2);
  }

  private void withRedissonsIdiom(Executable work) throws Throwable {
    JavaLock view = lock.asJavaLock();
    view.lock();
    try {
      work.execute();
    } finally {
      if (view.isHeldByCurrentThread()) {
        view.unlock();
      }
    }
  }

  private void commitAndLose(Guard guard, Executable next) throws InterruptedException {
    service.write(this::deposit);
    loseAnd(guard, next);
  }

  private void loseAnd(Guard guard, Executable next) throws InterruptedException {
    locks.simulateLoss(guard.fencingTokens().keySet().iterator().next());
    guard.awaitLoss();
    Service.execute(next);
  }

  private void claimAs(String resource, Guard guard) throws SQLException {
    Connection connection = DataSourceUtils.getConnection(jdbc.getDataSource());
    Fences.claim(connection, Map.of(resource, guard.fencingToken()));
  }

  private void depositAndClose(Guard guard) {
    try (guard) {
      deposit();
    }
  }

  private void deposit() {
    jdbc.update("UPDATE accounts SET balance = balance + 1");
  }

  private long balance() {
    return jdbc.queryForObject("SELECT balance FROM accounts", Long.class);
  }
}
