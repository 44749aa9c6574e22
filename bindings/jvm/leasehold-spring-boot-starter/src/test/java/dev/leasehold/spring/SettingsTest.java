package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import com.zaxxer.hikari.HikariDataSource;
import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.Leasehold;
import dev.leasehold.spring.boot.LeaseholdAutoConfiguration;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.util.ClassUtils;

/** The store from the application's own settings. */
@ExtendWith(OutputCaptureExtension.class)
class SettingsTest {
  private static final URI POSTGRES = URI.create(Application.POSTGRES);
  private static final URI REDIS = URI.create(Application.REDIS);
  private static final String DATABASE = "127.0.0.1:" + POSTGRES.getPort() + POSTGRES.getPath();

  /** In the tables, {@code $SQL} and {@code $REDIS} are the test servers. */
  private static String fill(String text) {
    return text.replace("$SQL", DATABASE)
        .replace("$REDIS", "127.0.0.1:" + REDIS.getPort())
        .replace("$PORT", String.valueOf(REDIS.getPort()))
        .replace("$DS.", "spring.datasource.")
        .replace("$R.", "spring.data.redis.");
  }

  private static ApplicationContextRunner runner(String properties) {
    Class<?>[] configurations =
        Stream.of(
                "org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration",
                "org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration",
                "org.springframework.boot.autoconfigure.data.redis.RedisAutoConfiguration",
                "org.springframework.boot.data.redis.autoconfigure.DataRedisAutoConfiguration",
                LeaseholdAutoConfiguration.class.getName())
            .filter(it -> ClassUtils.isPresent(it, null))
            .filter(it -> !it.contains("Redis") || properties.contains("$R."))
            .map(it -> ClassUtils.resolveClassName(it, null))
            .toArray(Class<?>[]::new);
    return new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(configurations))
        .withPropertyValues(fill(properties).split(" +"));
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          leasehold.store=datasource $DS.url=jdbc:postgresql://$SQL?currentSchema=shop $DS.username=postgres | postgres://postgres@$SQL
          leasehold.store=datasource $DS.url=jdbc:postgresql://$SQL?user=postgres $DS.username=other $DS.type=org.springframework.jdbc.datasource.SimpleDriverDataSource | postgres://postgres@$SQL
          leasehold.url=jdbc:postgresql://$SQL leasehold.username=postgres leasehold.password-file= | postgres://postgres@$SQL
          leasehold.store=datasource $DS.url=jdbc:postgresql://$SQL?useUnicode=true $DS.username=postgres $DS.hikari.data-source-properties.cachePrepStmts=true | postgres://postgres@$SQL
          leasehold.url=postgres://$SQL leasehold.username=postgres | postgres://postgres@$SQL
          leasehold.store=redis $R.host=127.0.0.1 $R.port=$PORT $R.database=3 | redis://$REDIS/3
          """)
  void itSharesTheLocksOfThePlainUrl(String properties, String plain) {
    runner(properties)
        .run(context -> {
          try (Guard guard = context.getBean(Leasehold.class).lock("settings").acquire();
              Leasehold other = Leasehold.connect(fill(plain))) {
            assertThat(other.lock("settings").tryAcquire()).isEmpty();
          }
        });
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          leasehold.store=datasource | memory:
          leasehold.url=memory: leasehold.username=app leasehold.password=secret | memory:
          leasehold.store=datasource $DS.url=jdbc:postgresql://$SQL $DS.username=a@b $DS.password=secret $DS.hikari.data-source-properties.sslmode=require | jdbc:postgresql://a%40b@$SQL?sslmode=require
          leasehold.store=datasource $DS.url=jdbc:mariadb://$SQL | jdbc:mariadb://$SQL?sslMode=verify-full
          leasehold.store=datasource $DS.url=jdbc:mysql://$SQL?permitMysqlScheme $DS.driver-class-name=org.mariadb.jdbc.Driver | jdbc:mysql://$SQL?permitMysqlScheme=&sslMode=verify-full
          leasehold.store=datasource $DS.url=jdbc:mariadb://$SQL?SSLMODE=trust | jdbc:mariadb://$SQL?SSLMODE=trust
          leasehold.store=datasource $DS.url=jdbc:mariadb://$SQL $DS.hikari.data-source-properties.useSsl=false | jdbc:mariadb://$SQL?useSsl=false
          leasehold.store=redis $R.url=rediss://app:secret@$REDIS/2 | rediss://$REDIS/2?user=app
          leasehold.store=redis $R.host=127.0.0.1 $R.port=$PORT $R.ssl.enabled=true | rediss://$REDIS/0
          leasehold.store=redis $R.cluster.nodes=$REDIS,$REDIS | redis-cluster://$REDIS,$REDIS
          leasehold.store=redis $R.sentinel.master=main $R.sentinel.nodes=$REDIS $R.sentinel.password=secret | redis-sentinel://$REDIS/main/0?sentinel_password=***
          """)
  void settingsBecomeAUrl(String properties, String store) {
    runner(properties)
        .run(it -> assertThat(it.getBean(Leasehold.class).store()).isEqualTo(fill(store)));
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          leasehold.store=datasource leasehold.url=memory: | both leasehold.store and leasehold.url
          leasehold.store=redis | finds no connection details
          leasehold.store=datasource $DS.url=jdbc:h2:./target/unused | needs a URL that begins
          leasehold.store=datasource $DS.url=jdbc:postgresql://$SQL $DS.hikari.data-source-properties.sslfactory=a.B | sslfactory
          leasehold.store=datasource $DS.url=jdbc:postgresql://$SQL $DS.type=org.springframework.jdbc.datasource.SimpleDriverDataSource $DS.dbcp2.connection-properties=ssl=true | connection-properties
          """)
  void whatCannotBeHonouredFailsTheStartup(String properties, String reason) {
    runner(properties).run(it -> assertRefused(it.getStartupFailure(), reason));
  }

  @Test
  void connectionDetailsReplaceThePropertiesAsForTestcontainers() {
    String name = "org.springframework.boot.jdbc.autoconfigure.JdbcConnectionDetails";
    String inBoot3 = "org.springframework.boot.autoconfigure.jdbc.JdbcConnectionDetails";
    Class<?> type =
        ClassUtils.resolveClassName(ClassUtils.isPresent(name, null) ? name : inBoot3, null);
    withDetails(runner("leasehold.store=datasource $DS.url=jdbc:h2:mem:unused"), type)
        .run(context -> {
          Leasehold locks = context.getBean(Leasehold.class);
          locks.ping();
          assertThat(locks.store()).contains(DATABASE);
        });
  }

  private static <T> ApplicationContextRunner withDetails(
      ApplicationContextRunner runner, Class<T> type) {
    var details = new ProxyFactory(new Object());
    details.addInterface(type);
    details.addAdvice(
        (MethodInterceptor)
            call ->
                switch (call.getMethod().getName()) {
                  case "getJdbcUrl" -> "jdbc:postgresql://" + DATABASE + "?loggerLevel=OFF";
                  case "getUsername", "getPassword" -> "postgres";
                  case "getDriverClassName" -> "org.postgresql.Driver";
                  default -> call.proceed();
                });
    return runner.withBean(type, () -> type.cast(details.getProxy()));
  }

  @ParameterizedTest
  @CsvSource({"0, false, true", "3, false, false", "0, true, false"})
  void theApplicationsOwnRedisFactoryMustAgreeWithTheDetails(
      int database, boolean hasTls, boolean agrees) {
    var server = new RedisStandaloneConfiguration("127.0.0.1", REDIS.getPort());
    server.setDatabase(database);
    var client = LettuceClientConfiguration.builder();
    var factory =
        new LettuceConnectionFactory(server, hasTls ? client.useSsl().build() : client.build());
    runner("leasehold.store=redis $R.host=127.0.0.1 $R.port=$PORT")
        .withBean(LettuceConnectionFactory.class, () -> factory)
        .run(it -> {
          if (agrees) {
            assertThat(it).hasNotFailed();
          } else {
            assertRefused(it.getStartupFailure(), "RedisConnectionFactory");
          }
        });
  }

  @Test
  void aTrustStoreOfTheJvmIsNotSilentlyReplaced() {
    for (String properties :
        new String[] {
          "leasehold.url=jdbc:mariadb://$SQL?sslMode=verify-full",
          "leasehold.store=datasource $DS.url=jdbc:mariadb://$SQL",
          "leasehold.url=jdbc:mysql://$SQL?useSSL=true&permitMysqlScheme",
          "leasehold.store=redis $R.url=rediss://$REDIS"
        }) {
      runner(properties)
          .withSystemProperties("javax.net.ssl.trustStore=private.jks")
          .run(it -> assertRefused(it.getStartupFailure(), "javax.net.ssl.trustStore"));
    }
  }

  @Test
  void aTrustStoreOfTheJvmIsNoObstacleIfNothingIsVerified() {
    runner("leasehold.url=jdbc:mariadb://$SQL?useSsl=true&trustServerCertificate=true")
        .withSystemProperties("javax.net.ssl.trustStore=private.jks")
        .run(it -> assertThat(it).hasNotFailed());
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          ?currentSchema=billing | true
          ? $DS.hikari.schema=billing | true
          ?currentSchema=public | false
          ?currentSchema=billing&prefix=billing/ | false
          ?currentSchema=billing leasehold.prefix= | false
          """)
  void aSchemaOfItsOwnGetsAWarningUnlessThereIsAPrefix(
      String settings, boolean warns, CapturedOutput log) {
    runner(
            "leasehold.store=datasource $DS.username=postgres $DS.url=jdbc:postgresql://$SQL"
                + settings)
        .run(it -> assertThat(it).hasNotFailed());
    assertThat(log.getAll().contains("does not apply to locks")).isEqualTo(warns);
  }

  @Test
  void aRedisFactoryThatHidesItsServerIsRefusedUnlessThePropertiesNameOne() {
    var hidden = new ProxyFactory(new Object());
    hidden.addInterface(RedisConnectionFactory.class);
    Supplier<RedisConnectionFactory> factory = () -> (RedisConnectionFactory) hidden.getProxy();
    runner("leasehold.store=redis $R.host=127.0.0.1 $R.port=$PORT")
        .withBean("redisConnectionFactory", RedisConnectionFactory.class, factory)
        .run(it -> assertThat(it).hasNotFailed());
    // If it were accepted, the client would fail for its TTL before it dials that host.
    runner("leasehold.store=redis $R.database=0 leasehold.default-ttl=0s")
        .withBean("redisConnectionFactory", RedisConnectionFactory.class, factory)
        .run(it -> assertRefused(it.getStartupFailure(), "own localhost"));
  }

  @Test
  void aDataSourceThatRoutesByTenantCanHaveItsLocksElsewhere() {
    var tenants =
        new AbstractRoutingDataSource() {
          @Override
          protected Object determineCurrentLookupKey() {
            return null;
          }
        };
    tenants.setTargetDataSources(Map.of("acme", new DriverManagerDataSource("jdbc:h2:mem:")));
    runner("leasehold.store=memory")
        .withBean(DataSource.class, () -> tenants)
        .withUserConfiguration(WithLockTest.Writer.class)
        .run(it -> assertThat(it).hasNotFailed());
    runner("leasehold.store=datasource")
        .withBean(DataSource.class, () -> tenants)
        .run(it -> assertRefused(it.getStartupFailure(), "needs one database"));
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      quoteCharacter = '"',
      textBlock =
          """
          postgresql | LEASEHOLD_TEST_POSTGRES | CREATE ROLE $ LOGIN SUPERUSER; CREATE DATABASE $ | ALTER ROLE first NOLOGIN; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'first'
          mariadb | LEASEHOLD_TEST_MYSQL | FLUSH PRIVILEGES; CREATE USER $@'127.0.0.1' IDENTIFIED BY '$'; GRANT ALL ON *.* TO $@'127.0.0.1' | DROP USER first@'127.0.0.1'
          """)
  @Tag("mysql")
  void aHolderFollowsThePoolToANewUser(
      String driver, String variable, String create, String revoke) {
    assumeTrue(System.getenv(variable) != null, variable);
    var server = URI.create(System.getenv(variable));
    // PostgreSQL's default database is the user's, and must stay that of the first.
    String path = driver.equals("postgresql") ? "/" : server.getPath();
    String url = Application.jdbcUrl(driver, server, path);
    var admin = new JdbcTemplate(new DriverManagerDataSource(url, server.getUserInfo(), ""));
    Consumer<String> execute = script -> Stream.of(script.split(";")).forEach(admin::execute);
    Stream.of("first", "second").forEach(it -> execute.accept(create.replace("$", it)));
    runner("leasehold.store=datasource $DS.username=first $DS.password=first $DS.url=" + url)
        .run(context -> {
          Leasehold locks = context.getBean(Leasehold.class);
          try (Guard guard = locks.lock("rotation").acquire()) {
            var pool = context.getBean(HikariDataSource.class);
            pool.setUsername("second");
            pool.setPassword("second");
            execute.accept(revoke);
            if (driver.equals("mariadb")) {
              String sessions =
                  "SELECT id FROM information_schema.processlist WHERE user = 'first'";
              admin.queryForList(sessions, Long.class).forEach(it -> admin.execute("KILL " + it));
            }
            Application.until(
                () -> catchThrowable(() -> guard.extend(Duration.ofMinutes(1))) == null);
            locks.lock("after the rotation").run(Guard::check);
          }
        });
  }

  /** Vault revokes a user's privileges, but leaves its connections open. */
  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      quoteCharacter = '"',
      textBlock =
          """
          postgresql | LEASEHOLD_TEST_POSTGRES | CREATE ROLE $ LOGIN SUPERUSER | ALTER ROLE retired NOLOGIN NOSUPERUSER
          mariadb | LEASEHOLD_TEST_MYSQL | FLUSH PRIVILEGES; CREATE USER $@'127.0.0.1' IDENTIFIED BY '$' | DROP USER retired@'127.0.0.1'
          """)
  @Tag("mysql")
  void noCallFailsOnAnOpenConnectionOfARevokedUser(
      String driver, String variable, String create, String revoke) throws InterruptedException {
    assumeTrue(System.getenv(variable) != null, variable);
    var server = URI.create(System.getenv(variable));
    try (Leasehold owner = Leasehold.connect(server.toString())) {
      owner.lock("creates the tables").run(Guard::check);
    }
    String url = Application.jdbcUrl(driver, server, server.getPath());
    var admin = new JdbcTemplate(new DriverManagerDataSource(url, server.getUserInfo(), ""));
    Consumer<String> execute = script -> Stream.of(script.split(";")).forEach(admin::execute);
    for (String user : List.of("retired", "successor")) {
      execute.accept(create.replace("$", user));
      if (driver.equals("mariadb")) {
        // An open connection keeps its global and database privileges, but not those on tables.
        admin
            .queryForList("SHOW TABLES", String.class)
            .forEach(it -> admin.execute("GRANT ALL ON %s TO %s@'127.0.0.1'".formatted(it, user)));
      }
    }
    runner("leasehold.store=datasource $DS.username=retired $DS.password=retired $DS.url=" + url)
        .run(context -> {
          Leasehold locks = context.getBean(Leasehold.class);
          try (Guard guard = locks.lock("revocation").acquire()) {
            var pool = context.getBean(HikariDataSource.class);
            pool.setUsername("successor");
            pool.setPassword("successor");
            execute.accept(revoke);
            guard.extend(Duration.ofMinutes(1));
            locks.lock("after the revocation").run(Guard::check);
          }
        });
  }

  private static void assertRefused(Throwable failure, String reason) {
    assertThat(failure)
        .rootCause()
        .isInstanceOf(InvalidArgumentException.class)
        .hasMessageContaining(reason);
  }
}
