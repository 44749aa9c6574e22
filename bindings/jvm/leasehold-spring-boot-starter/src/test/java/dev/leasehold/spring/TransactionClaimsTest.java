package dev.leasehold.spring;

import static dev.leasehold.spring.Application.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowableOfType;
import static org.springframework.transaction.support.TransactionSynchronizationManager.getResource;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdLock;
import dev.leasehold.LockBusyException;
import dev.leasehold.LockLostException;
import dev.leasehold.jdbc.Fences;
import dev.leasehold.jdbc.StaleTokenException;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.function.Executable;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionCallback;
import org.springframework.transaction.support.TransactionOperations;
import org.springframework.transaction.support.TransactionTemplate;

/** What the annotation and {@code execute} do before and after the work, on each database. */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
abstract class TransactionClaimsTest {
  @AutoClose("shutdownNow")
  private final ExecutorService threads = Executors.newCachedThreadPool();

  ConfigurableApplicationContext context;
  Leasehold locks;
  FencedTransactions fenced;
  Service service;
  JdbcTemplate jdbc;

  static class Service {
    @WithLock(value = "a", waitFor = "365d")
    @Transactional
    public void write(Executable work) throws Throwable {
      work.execute();
    }
  }

  /** The settings of a pool whose connections wait three seconds for a row. */
  abstract List<String> settings();

  /** That timeout, in seconds. */
  abstract int ownTimeout();

  @BeforeAll
  void start() {
    var settings = new ArrayList<>(settings());
    settings.add("leasehold.url=memory:");
    context = Application.start(List.of(Service.class), settings.toArray(String[]::new));
    locks = context.getBean(Leasehold.class);
    fenced = context.getBean(FencedTransactions.class);
    service = context.getBean(Service.class);
    jdbc = context.getBean(JdbcTemplate.class);
  }

  @AfterAll
  void stop() {
    if (context != null) {
      context.close();
    }
  }

  @BeforeEach
  void createTables() {
    jdbc.execute("DROP TABLE IF EXISTS fences, claimed_accounts");
    jdbc.execute("CREATE TABLE claimed_accounts AS SELECT 0 AS balance");
    Claims.createTable(context.getBean(DataSource.class));
  }

  @Test
  void aClaimBehindAnOpenTransactionFailsAsBusyAfterTheDatabasesTimeout() throws Throwable {
    try (Connection frozen = frozenHolder()) {
      for (Executable call : calls(this::deposit)) {
        assertThatThrownBy(call::execute)
            .isInstanceOf(LockBusyException.class)
            .hasMessageContaining("an earlier holder's transaction is still open");
      }
      frozen.rollback();
    }
    for (Executable call : calls(() -> assertThat(ownTimeout()).isEqualTo(3))) {
      call.execute();
    }
    assertThat(balance()).isZero();
  }

  @Test
  void workThatOutlastsTheTransactionsTimeoutAfterItsLastQueryCommitsAndReturns() throws Throwable {
    Runnable work =
        () -> {
          deposit();
          // The deadline of @Transactional(timeout) has passed.
          ((ConnectionHolder) getResource(jdbc.getDataSource())).setTimeoutInMillis(-1);
        };
    for (Executable call : calls(work)) {
      call.execute();
    }
    assertThat(balance()).isEqualTo(3);
  }

  @Test
  void anInterruptEndsTheClaimOfExecute() throws Exception {
    try (Connection frozen = frozenHolder()) {
      var template = context.getBean(TransactionTemplate.class);
      var interrupting =
          new TransactionOperations() {
            @Override
            public <T> T execute(TransactionCallback<T> action) {
              return template.execute(status -> {
                Thread.currentThread().interrupt();
                return action.doInTransaction(status);
              });
            }
          };
      var interrupted = new FencedTransactions(context.getBean(DataSource.class), interrupting);
      assertThatThrownBy(() -> interrupted.execute(locks.lock("a"), Guard::fencingToken))
          .isInstanceOf(InterruptedException.class);
      assertThat(locks.inspect("a").holders()).isEmpty();
      frozen.rollback();
    }
  }

  @Test
  void readersAndPermitsRunTogetherWithAndWithoutAMark() throws Exception {
    for (LeaseholdLock lock : List.of(reader(), locks.semaphore("permits", 4))) {
      for (int round = 0; round < 2; round++) {
        var inside = new AtomicInteger();
        Callable<Boolean> call =
            () ->
                fenced.execute(
                    lock,
                    guard -> {
                      inside.incrementAndGet();
                      until(() -> inside.get() == 4);
                      return true;
                    });
        for (var it : threads.invokeAll(Collections.nCopies(4, call))) {
          it.get();
        }
      }
    }
  }

  @Test
  void aWriterWaitsForTheTransactionOfAReaderThatHasLostItsLock() throws Exception {
    var inside = new CompletableFuture<Guard>();
    var gate = new CompletableFuture<Boolean>();
    var frozen =
        threads.submit(() -> fenced.execute(reader(), it -> inside.complete(it) && gate.join()));
    until(() -> inside.isDone() || frozen.isDone());
    try {
      locks.simulateLoss("a");
      assertThatThrownBy(() -> service.write(this::deposit)).isInstanceOf(LockBusyException.class);
    } finally {
      gate.complete(true);
    }
    // The commit of the name's new row is not one of the work.
    var lost = (LockLostException) catchThrowableOfType(Exception.class, frozen::get).getCause();
    assertThat(lost.followsCommit()).isFalse();
  }

  @Test
  void aSemaphoreOfOneClaimsAndAReaderFailsOnANewerMark() throws Exception {
    long token = fenced.execute(locks.semaphore("a", 1), Guard::fencingToken);
    fenced.executeWithoutResult(reader(), guard -> deposit());
    assertThat(jdbc.queryForObject("SELECT fence FROM fences", Long.class)).isEqualTo(token);
    jdbc.update("UPDATE fences SET fence = ?", 1L << 53);
    assertThatThrownBy(() -> fenced.executeWithoutResult(reader(), guard -> deposit()))
        .isInstanceOf(StaleTokenException.class);
    assertThat(balance()).isOne();
  }

  /** The annotation, and {@code execute} with a mutex and with a read lock. */
  List<Executable> calls(Runnable work) {
    return List.of(
        () -> service.write(work::run),
        () -> fenced.executeWithoutResult(locks.lock("a"), guard -> work.run()),
        () -> fenced.executeWithoutResult(reader(), guard -> work.run()));
  }

  void deposit() {
    jdbc.update("UPDATE claimed_accounts SET balance = balance + 1");
  }

  long balance() {
    return jdbc.queryForObject("SELECT balance FROM claimed_accounts", Long.class);
  }

  private LeaseholdLock reader() {
    return locks.readLock("a");
  }

  Connection frozenHolder() throws SQLException {
    Connection db = context.getBean(DataSource.class).getConnection();
    db.setAutoCommit(false);
    Fences.claim(db, Map.of("a", 1L));
    return db;
  }
}
