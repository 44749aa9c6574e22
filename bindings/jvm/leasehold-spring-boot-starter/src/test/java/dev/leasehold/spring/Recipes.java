package dev.leasehold.spring;

import dev.leasehold.Guard;
import dev.leasehold.Job;
import dev.leasehold.Leasehold;
import dev.leasehold.shedlock.LeaseholdLockProvider;
import dev.leasehold.shedlock.MigratingLockProvider;
import java.sql.Timestamp;
import java.time.ZoneId;
import java.util.UUID;
import javax.sql.DataSource;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.provider.jdbctemplate.JdbcTemplateLockProvider;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

/** The samples of {@code docs/recipes-java.md}. A test compares them with the page. */
final class Recipes {
  private Recipes() {}

  abstract static class Beans {
    @Autowired Leasehold locks;
    @Autowired FencedTransactions fenced;
    @Autowired TransactionTemplate transactions;
    @Autowired JdbcTemplate jdbc;
  }

  static class Accounts extends Beans {
    @WithLock(names = {"accounts/#{#from}", "accounts/#{#to}"})
    @Transactional
    public void transfer(long from, long to, long amount) {
      jdbc.update("UPDATE accounts SET balance = balance - ? WHERE id = ?", amount, from);
      jdbc.update("UPDATE accounts SET balance = balance + ? WHERE id = ?", amount, to);
    }

    public void deposit(long id, long amount) throws InterruptedException {
      fenced.executeWithoutResult(
          locks.lock("accounts/" + id),
          guard -> {
            long old =
                jdbc.queryForObject("SELECT balance FROM accounts WHERE id = ?", Long.class, id);
            jdbc.update("UPDATE accounts SET balance = ? WHERE id = ?", old + amount, id);
          });
    }

    @Scheduled(cron = "0 0 3 * * *")
    @SchedulerLock(name = "fees", lockAtLeastFor = "20s", lockAtMostFor = "2h")
    public void chargeFees() {
      transactions.executeWithoutResult(status -> {
        fenced.claim(LeaseholdLockProvider.currentGuard());
        jdbc.update("UPDATE accounts SET balance = balance - 1");
      });
    }
  }

  static class Migration {
    @Bean
    LockProvider lockProvider(DataSource dataSource, Leasehold locks) {
      LockProvider old = new JdbcTemplateLockProvider(dataSource); // as it was
      return new MigratingLockProvider(old, new LeaseholdLockProvider(locks));
    }
  }

  static class Reports extends Beans {
    @Scheduled(cron = "0 * * * * *")
    public void report() throws InterruptedException {
      Job job = locks.cron("report", "* * * * *", ZoneId.of("Europe/Berlin")).withRecord(true);
      job.run(guard -> {
        Timestamp due = Timestamp.from(guard.occurrence().orElseThrow());
        jdbc.update("INSERT INTO reports (due) VALUES (?)", due);
      });
    }
  }

  static class Compactor extends Beans {
    private volatile Guard leadership;

    @Bean
    LockRegistryLeaderInitiator initiator(LeaseholdLockRegistry registry) {
      var candidate = new DefaultCandidate(UUID.randomUUID().toString(), "compactor");
      return new LockRegistryLeaderInitiator(registry, candidate);
    }

    @EventListener
    void onGranted(OnGrantedEvent event) { // on the thread that holds the lock
      leadership = locks.lock(event.getRole()).asJavaLock().guard();
    }

    @Scheduled(fixedDelay = 100)
    void compact() {
      Guard guard = leadership;
      if (guard != null && guard.isHeld()) {
        transactions.executeWithoutResult(status -> {
          fenced.claim(guard);
          jdbc.update("INSERT INTO compactions (token) VALUES (?)", guard.fencingToken());
        });
      }
    }
  }
}
