package dev.leasehold.bench;

import com.zaxxer.hikari.HikariDataSource;
import dev.leasehold.Leasehold;
import dev.leasehold.shedlock.LeaseholdLockProvider;
import java.lang.ProcessBuilder.Redirect;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.jdbctemplate.JdbcTemplateLockProvider;
import org.springframework.jdbc.core.JdbcTemplate;

/**
 * ShedLock's providers on PostgreSQL. With the arguments {@code URL SUBJECT...}, it kills a process
 * that holds a lock of each, and prints the nanoseconds until each can be acquired.
 */
public final class ShedLock {
  private static final Duration LOCK_AT_MOST_FOR = Duration.ofMinutes(1);

  private ShedLock() {}

  public static void main(String[] arguments) throws Exception {
    List<String> subjects = List.of(arguments).subList(1, arguments.length);
    List<LockProvider> providers = subjects.stream().map(it -> connect(it, arguments[0])).toList();
    if (Boolean.getBoolean("holder")) {
      if (providers.stream().allMatch(it -> lock(it, "crash").isPresent())) {
        System.out.println();
        Thread.sleep(LOCK_AT_MOST_FOR.toMillis());
      }
      System.exit(1);
    }
    var words = new ArrayList<>(List.of(ProcessHandle.current().info().command().orElseThrow()));
    words.addAll(List.of("-Dholder=true", "-cp", System.getProperty("java.class.path")));
    words.add(ShedLock.class.getName());
    words.addAll(List.of(arguments));
    Process holder = new ProcessBuilder(words).redirectError(Redirect.INHERIT).start();
    if (holder.getInputStream().read() < 0) {
      throw new IllegalStateException("the holder has failed");
    }
    holder.destroyForcibly().waitFor();
    long killed = System.nanoTime();
    long[] recovered = new long[providers.size()];
    for (int left = recovered.length; left > 0; Thread.sleep(100)) {
      for (int i = 0; i < recovered.length; i++) {
        if (recovered[i] == 0 && lock(providers.get(i), "crash").isPresent()) {
          recovered[i] = System.nanoTime() - killed;
          left--;
        }
      }
    }
    for (long nanos : recovered) {
      System.out.println(nanos);
    }
    System.exit(0);
  }

  static Optional<SimpleLock> lock(LockProvider provider, String name) {
    return provider.lock(
        new LockConfiguration(Instant.now(), name, LOCK_AT_MOST_FOR, Duration.ZERO));
  }

  static LockProvider connect(String subject, String url) {
    if (subject.equals("Leasehold")) {
      return new LeaseholdLockProvider(Leasehold.connect(url));
    }
    var parts = URI.create(url);
    var pool = new HikariDataSource();
    pool.setJdbcUrl(
        "jdbc:postgresql://" + parts.getHost() + ":" + parts.getPort() + parts.getPath());
    pool.setUsername(parts.getUserInfo());
    var jdbc = new JdbcTemplate(pool);
    jdbc.execute(
        "CREATE TABLE IF NOT EXISTS shedlock (name varchar(64) PRIMARY KEY, lock_until timestamp,"
            + " locked_at timestamp, locked_by varchar(255))");
    return new JdbcTemplateLockProvider(
        JdbcTemplateLockProvider.Configuration.builder()
            .withJdbcTemplate(jdbc)
            .usingDbTime()
            .build());
  }
}
