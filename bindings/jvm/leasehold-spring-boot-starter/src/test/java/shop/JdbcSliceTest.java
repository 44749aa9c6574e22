package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.spring.FencedTransactions;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.jdbc.test.autoconfigure.JdbcTest;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.test.annotation.Commit;
import org.springframework.test.context.transaction.TestTransaction;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.annotation.Transactional;

/** A user's test on H2, without any setting. */
@JdbcTest
@Import(JdbcSliceTest.Service.class)
class JdbcSliceTest {
  @Autowired Leasehold locks;
  @Autowired FencedTransactions fenced;
  @Autowired Service service;
  @Autowired JdbcTemplate jdbc;

  static class Service {
    @Transactional
    public void write(Executable work) throws Throwable {
      work.execute();
    }
  }

  @Test
  void executeJoinsOnlyTheTestsOwnTransaction() throws Exception {
    assertThat(fenced.execute(locks.lock("a"), Guard::isHeld)).isTrue();
    assertThatThrownBy(() -> service.write(() -> fenced.execute(locks.lock("a"), Guard::isHeld)))
        .isInstanceOf(IllegalTransactionStateException.class);
  }

  @Test
  void aReaderClaimsBecauseH2HasNoSharedRowLocks() throws Exception {
    long token = fenced.execute(locks.readLock("a"), Guard::fencingToken);
    assertThat(jdbc.queryForList("SELECT fence FROM fences WHERE resource = 'a'", Long.class))
        .containsExactly(token);
  }

  @Test
  @Commit
  void executeRefusesATestThatCommits() {
    assertThatThrownBy(() -> fenced.execute(locks.lock("a"), Guard::isHeld))
        .isInstanceOf(IllegalTransactionStateException.class);
  }

  @Test
  void anEarlyReleaseInTheApplicationIsRefusedOnlyIfTheTestCommits() throws Throwable {
    locks.lock("in the test").run(Guard::check);
    service.write(() -> locks.lock("a").run(Guard::check));
    TestTransaction.end();

    TestTransaction.start();
    TestTransaction.flagForCommit();
    locks.lock("in the test").run(Guard::check);
    service.write(() -> locks.lock("a").run(Guard::check));
    assertThatThrownBy(TestTransaction::end).hasMessageContaining("lock [a] ended before");
  }
}
