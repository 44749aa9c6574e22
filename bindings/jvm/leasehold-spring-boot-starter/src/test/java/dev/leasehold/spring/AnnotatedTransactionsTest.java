package dev.leasehold.spring;

import static dev.leasehold.spring.Application.until;
import static dev.leasehold.spring.TransactionsTest.afterCommit;
import static java.util.concurrent.CompletableFuture.supplyAsync;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowableOfType;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRES_NEW;
import static org.springframework.transaction.support.TransactionSynchronizationManager.getSynchronizations;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LockLostException;
import dev.leasehold.jdbc.StaleTokenException;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.function.Executable;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionTimedOutException;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionTemplate;

/** The annotation, and the rules that it shares with {@code execute}, on PostgreSQL. */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@ExtendWith(OutputCaptureExtension.class)
class AnnotatedTransactionsTest {
  @AutoClose
  private final ConfigurableApplicationContext context =
      Application.start(List.of(Service.class), "leasehold.url=memory:");

  private final Leasehold locks = context.getBean(Leasehold.class);
  private final FencedTransactions fenced = context.getBean(FencedTransactions.class);
  private final TransactionTemplate transactions = context.getBean(TransactionTemplate.class);
  private final Service service = context.getBean(Service.class);
  private JdbcTemplate jdbc;

  record Committed(Executable reaction) {}

  static class Service {
    @WithLock("a")
    @Transactional(noRollbackFor = LockLostException.class)
    public void write(Executable work) throws Throwable {
      work.execute();
    }

    @WithLock("b")
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void writeApart(Executable work) throws Throwable {
      work.execute();
    }

    @WithLock(value = "a", idleTimeout = "1s")
    @Transactional
    public void writeBriefly(Executable work) throws Throwable {
      work.execute();
    }

    @WithLock(value = "a", fence = false)
    @Transactional
    public void writeUnfenced(Executable work) throws Throwable {
      work.execute();
    }

    @WithLock("a")
    @Transactional(readOnly = true)
    public void read(Executable work) throws Throwable {
      work.execute();
    }

    @WithLock("a")
    public void withoutTransaction(Executable work) throws Throwable {
      work.execute();
    }

    @WithLock("a")
    public void batch(Executable work) throws Throwable {
      work.execute();
    }

    @WithLock(value = "a", fence = false)
    public void unfencedBatch(Executable work) throws Throwable {
      work.execute();
    }

    @WithLock(value = "a", checkInnerCommits = false)
    public void uncheckedBatch(Executable work) throws Throwable {
      work.execute();
    }

    @WithLock("a")
    @Transactional
    public CompletionStage<String> start(Supplier<CompletionStage<String>> work) {
      return work.get();
    }

    @Transactional
    public void withoutLock(Executable work) throws Throwable {
      work.execute();
    }

    @TransactionalEventListener
    public void on(Committed event) throws Throwable {
      event.reaction().execute();
    }
  }

  @BeforeEach
  void createTables() {
    jdbc = Application.createTables(context);
  }

  @Test
  void theClaimComesFirstAndTheReleaseFollowsTheCommit() throws Throwable {
    var seen = new ArrayList<Object>();
    service.write(() -> {
      Guard guard = LockContext.currentGuard();
      assertThat(fences()).containsExactly(guard.fencingToken());
      seen.add("work");
      afterCommit(() -> seen.add(guard.isHeld()));
    });
    assertThat(seen).containsExactly("work", true);
    assertThat(locks.list("")).isEmpty();
  }

  @Test
  void aReadOnlyOrUnfencedMethodClaimsNothing() throws Throwable {
    service.read(this::balance);
    service.writeUnfenced(this::deposit);
    assertThat(fences()).isEmpty();
    assertThat(balance()).isOne();
  }

  @Test
  void aStaleOrLostHolderWritesNothingWhateverItsRollbackRules() {
    Executable depositAndLose =
        () -> {
          deposit();
          locks.simulateLoss("a");
          LockContext.currentGuard().awaitLoss();
        };
    assertThatThrownBy(() -> service.write(depositAndLose)).isInstanceOf(LockLostException.class);
    Executable thenFail =
        () -> {
          depositAndLose.execute();
          throw new IOException();
        };
    assertThatThrownBy(() -> service.write(thenFail)).isInstanceOf(IOException.class);
    jdbc.update("INSERT INTO fences VALUES ('a', ?)", 1L << 53);
    assertThatThrownBy(() -> service.write(this::deposit)).isInstanceOf(StaleTokenException.class);
    assertThat(balance()).isZero();
  }

  @Test
  void anOpenTransactionIsRefusedUnlessTheCallHasItsOwn() throws Throwable {
    var template = new TransactionTemplate(transactions.getTransactionManager());
    template.setPropagationBehavior(PROPAGATION_REQUIRES_NEW);
    var apart = new FencedTransactions(context.getBean(DataSource.class), template);
    transactions.executeWithoutResult(status -> {
      assertThatThrownBy(() -> service.write(this::deposit))
          .isInstanceOf(IllegalTransactionStateException.class)
          .hasMessageContaining("take the lock outside the transaction")
          .hasMessageNotContaining("REQUIRES_NEW");
      assertThatThrownBy(() -> service.withoutTransaction(this::deposit))
          .isInstanceOf(IllegalTransactionStateException.class);
      assertDoesNotThrow(() -> service.writeApart(this::deposit));
      assertDoesNotThrow(() -> apart.executeWithoutResult(locks.lock("a"), it -> deposit()));
      status.setRollbackOnly();
    });
    assertThat(balance()).isEqualTo(2);
    service.withoutLock(() -> service.writeApart(this::deposit));
    assertThat(balance()).isEqualTo(3);
  }

  @Test
  void eachCallOfAnAfterCommitListenerGetsANewTransaction() throws Throwable {
    var commits = new ArrayList<Long>();
    Runnable deposit =
        () -> {
          deposit();
          afterCommit(() -> commits.add(balance()));
        };
    Executable reaction =
        () -> {
          for (int i = 0; i < 2; i++) {
            fenced.executeWithoutResult(locks.lock("a"), guard -> deposit.run());
            service.write(deposit::run);
            service.writeApart(deposit::run);
          }
        };
    service.withoutLock(() -> context.publishEvent(new Committed(reaction)));
    assertThat(commits).containsExactly(1L, 2L, 3L, 4L, 5L, 6L);
    assertThat(balance()).isEqualTo(6);
  }

  @Test
  void aListenersMethodWithoutATransactionCommitsItsWritesBeforeTheRelease() throws Throwable {
    var seenByOthers = new ArrayList<Long>();
    Executable work =
        () -> {
          deposit();
          service.withoutLock(this::deposit);
          seenByOthers.add(supplyAsync(this::balance).get());
        };
    var event = new Committed(() -> service.withoutTransaction(work));
    service.withoutLock(() -> context.publishEvent(event));
    assertThat(seenByOthers).containsExactly(2L);
  }

  @Test
  void aFutureKeepsTheLockAlthoughTheCommitFails() throws Exception {
    jdbc.execute("ALTER TABLE accounts ADD UNIQUE (id) INITIALLY DEFERRED");
    var running = new CompletableFuture<String>();
    Supplier<CompletionStage<String>> work =
        () -> {
          jdbc.update("INSERT INTO accounts VALUES (7, 0)");
          return running;
        };
    assertThatThrownBy(() -> service.start(work).toCompletableFuture().join())
        .isInstanceOf(DataIntegrityViolationException.class);
    assertThat(locks.inspect("a").holders()).hasSize(1);
    running.complete("done");
    until(() -> locks.list("").isEmpty());
  }

  @Test
  void aTransactionThatPostgresEndedForIdlingSaysSo() {
    Executable idle =
        () -> {
          int pid = jdbc.queryForObject("SELECT pg_backend_pid()", Integer.class);
          String alive = "SELECT 1 FROM pg_stat_activity WHERE pid = ?";
          // On another thread, and thus outside this transaction.
          until(() -> supplyAsync(() -> jdbc.queryForList(alive, pid)).get().isEmpty());
        };
    Executable thenWrite =
        () -> {
          idle.execute();
          deposit();
        };
    for (Executable work : List.of(idle, thenWrite)) {
      assertThatThrownBy(() -> service.writeBriefly(work))
          .isInstanceOf(TransactionTimedOutException.class)
          .hasMessageContaining("idleTimeout");
    }
  }

  @Test
  void theIdleTimeoutIsAQuarterOfAnHourUnlessItIsSet() throws Throwable {
    Supplier<String> timeout =
        () -> jdbc.queryForObject("SHOW idle_in_transaction_session_timeout", String.class);
    service.write(() -> assertThat(timeout.get()).isEqualTo("15min"));
    fenced
        .withIdleTimeout(Duration.ofHours(2))
        .executeWithoutResult(locks.lock("a"), guard -> assertThat(timeout.get()).isEqualTo("2h"));
  }

  @Test
  void executeRollsBackWorkThatWouldRunAfterTheRelease() {
    Function<Guard, Stream<Long>> work =
        guard -> {
          deposit();
          return Stream.generate(this::balance);
        };
    assertThatThrownBy(() -> fenced.execute(locks.lock("a"), work))
        .hasMessageContaining("after the release");
    assertThat(balance()).isZero();
  }

  @Test
  void anInnerTransactionChecksTheLockAndALossTellsOfEarlierCommits() {
    Executable commit = () -> service.withoutLock(this::deposit);
    Executable read = () -> readOnly().executeWithoutResult(status -> balance());
    Executable stale =
        () -> {
          jdbc.update("INSERT INTO fences VALUES ('a', ?)", 1L << 53);
          service.withoutLock(() -> fenced.claim(LockContext.currentGuard()));
        };
    assertThat(lossOf(read, this::lose, read, commit).followsCommit()).isFalse();
    assertThat(lossOf(this::lose, () -> service.writeApart(this::deposit)).followsCommit())
        .isFalse();
    assertThat(balance()).isZero();
    assertThat(lossOf(commit, this::lose, commit).followsCommit()).isTrue();
    assertThat(lossOf(commit, this::lose)).hasMessageStartingWith("after a commit: ");
    assertThat(lossOf(commit, stale))
        .isInstanceOf(StaleTokenException.class)
        .matches(LockLostException::followsCommit);
    assertThat(balance()).isEqualTo(3);
  }

  @Test
  void aFailureIsRecordedAfterALossOnlyWithoutTheCommitCheck() {
    Executable work =
        () -> {
          lose();
          service.withoutLock(this::deposit);
        };
    var lost = catchThrowableOfType(LockLostException.class, () -> service.uncheckedBatch(work));
    assertThat(lost.followsCommit()).isTrue();
    assertThat(balance()).isOne();
    var veto = catchThrowableOfType(LockLostException.class, () -> service.unfencedBatch(work));
    assertThat(veto).hasMessageContainingAll("checkInnerCommits = false", "Service.unfencedBatch");
    assertThat(veto.getMessage()).containsOnlyOnce("hint: ");
    assertThat(veto.reason()).isEqualTo(lost.reason());
    assertThat(veto.lock()).contains("a");
    assertThat(balance()).isOne();
  }

  @Test
  void aLossInATransactionTellsOfACommitWithRequiresNew() {
    Executable work =
        () -> {
          service.writeApart(this::deposit);
          lose();
        };
    var lost = catchThrowableOfType(LockLostException.class, () -> service.write(work));
    assertThat(lost.followsCommit()).isTrue();
    lost = catchThrowableOfType(LockLostException.class, () -> service.write(this::lose));
    assertThat(lost.followsCommit()).isFalse();
  }

  @Test
  void anInnerTransactionWithoutAClaimGetsOneWarning(CapturedOutput log) throws Throwable {
    Executable claim = () -> fenced.claim(LockContext.currentGuard());
    service.batch(() -> service.withoutLock(claim));
    service.batch(() -> readOnly().executeWithoutResult(status -> balance()));
    service.unfencedBatch(() -> service.withoutLock(this::deposit));
    service.batch(() -> {
      LockContext.currentGuard().close();
      service.withoutLock(this::deposit);
    });
    assertThat(log).doesNotContain("without a claim");
    Executable claimAndWriteApart =
        () -> {
          claim.execute();
          service.writeApart(this::deposit);
        };
    service.batch(() -> service.withoutLock(claimAndWriteApart));
    assertThat(log)
        .contains(
            "Service.batch: a transaction commits without a claim",
            "snapshot from before the lock");
    service.batch(() -> service.withoutLock(this::deposit));
    assertThat(log).containsOnlyOnce("without a claim");
    assertThat(balance()).isEqualTo(4);
  }

  @Test
  void aLongTransactionKeepsNothingOfTheLockedCallsInIt() throws Throwable {
    service.withoutLock(() -> {
      service.writeApart(this::deposit);
      int afterOne = getSynchronizations().size();
      service.writeApart(this::deposit);
      assertThat(getSynchronizations()).hasSize(afterOne);
    });
  }

  private LockLostException lossOf(Executable... steps) {
    Executable all =
        () -> {
          for (Executable it : steps) {
            it.execute();
          }
        };
    return catchThrowableOfType(LockLostException.class, () -> service.withoutTransaction(all));
  }

  private void lose() throws InterruptedException {
    locks.simulateLoss("a");
    LockContext.currentGuard().awaitLoss();
  }

  private TransactionTemplate readOnly() {
    var template = new TransactionTemplate(transactions.getTransactionManager());
    template.setReadOnly(true);
    return template;
  }

  private void deposit() {
    jdbc.update("UPDATE accounts SET balance = balance + 1");
  }

  private long balance() {
    return jdbc.queryForObject("SELECT balance FROM accounts", Long.class);
  }

  private List<Long> fences() {
    return jdbc.queryForList("SELECT fence FROM fences", Long.class);
  }
}
