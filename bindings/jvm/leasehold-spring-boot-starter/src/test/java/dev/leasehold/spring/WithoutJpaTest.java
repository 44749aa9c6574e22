package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;

import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import jakarta.persistence.Entity;
import java.io.File;
import java.net.URL;
import java.net.URLClassLoader;
import java.util.ArrayList;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import javax.sql.DataSource;
import org.h2.jdbcx.JdbcDataSource;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.springframework.boot.test.util.TestPropertyValues;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.ClassUtils;

/** Libraries such as Flowable bring {@code spring-orm} into an application that has no JPA. */
@Tag("deep")
class WithoutJpaTest {
  @EnableTransactionManagement
  static class Bank {
    @WithLock("accounts/#{#id}")
    @Transactional
    public String deposit(long id) {
      return LockContext.currentGuard().fencingTokens().keySet().toString();
    }
  }

  public static class Program implements Callable<String> {
    @Override
    public String call() {
      var database = new JdbcDataSource();
      database.setURL("jdbc:h2:mem:plain;DB_CLOSE_DELAY=-1");
      try (var context = new AnnotationConfigApplicationContext()) {
        TestPropertyValues.of("leasehold.store=memory").applyTo(context);
        context.registerBean(DataSource.class, () -> database);
        context.registerBean(
            JdbcTransactionManager.class, () -> new JdbcTransactionManager(database));
        context.register(Bank.class, LeaseholdAutoConfiguration.class);
        context.refresh();
        return context.getBean(Bank.class).deposit(7);
      }
    }
  }

  @Test
  void anAnnotatedMethodRuns() throws Exception {
    var jars = new ArrayList<URL>();
    for (String it : System.getProperty("java.class.path").split(File.pathSeparator, -1)) {
      if (!new File(it).getName().matches("(jakarta\\.persistence|hibernate)-.*")) {
        jars.add(new File(it).toURI().toURL());
      }
    }
    try (var loader =
        new URLClassLoader(jars.toArray(URL[]::new), ClassLoader.getPlatformClassLoader())) {
      assertThat(ClassUtils.isPresent(Entity.class.getName(), loader)).isFalse();
      Object program = loader.loadClass(Program.class.getName()).getConstructor().newInstance();
      var task = new FutureTask<>((Callable<?>) program);
      var thread = new Thread(task);
      thread.setContextClassLoader(loader);
      thread.start();
      assertThat(task.get()).isEqualTo("[accounts/7]");
    }
  }
}
