package dev.leasehold.spring;

import dev.leasehold.jdbc.Fences;
import java.net.URI;
import java.sql.Connection;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import org.awaitility.Awaitility;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.scheduling.annotation.EnableScheduling;

/** A Spring Boot application whose data is in a schema of its own in PostgreSQL. */
@EnableAutoConfiguration
@EnableSchedulerLock(defaultLockAtMostFor = "1h")
class Application {
  static final String REDIS = variable("LEASEHOLD_TEST_URL");
  static final String POSTGRES = variable("LEASEHOLD_TEST_POSTGRES");

  /** Only the application {@code shop} needs them. Each is named for Spring Boot 3 and 4. */
  private static final String UNUSED =
      """
      org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration,\
      org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration,\
      org.springframework.boot.autoconfigure.data.redis.RedisAutoConfiguration,\
      org.springframework.boot.data.redis.autoconfigure.DataRedisAutoConfiguration\
      """;

  @EnableScheduling
  static class Scheduling {}

  static ConfigurableApplicationContext start(List<Class<?>> beans, String... properties) {
    var url = URI.create(POSTGRES);
    return new SpringApplicationBuilder(Application.class)
        .sources(beans.toArray(Class<?>[]::new))
        .properties(
            "spring.main.banner-mode=off",
            "spring.main.web-application-type=none",
            "spring.data.jpa.repositories.enabled=false",
            "spring.autoconfigure.exclude=" + UNUSED,
            "spring.datasource.hikari.minimum-idle=1",
            "spring.datasource.username=" + url.getUserInfo(),
            "spring.datasource.url=jdbc:postgresql://%s:%s%s?currentSchema=spring"
                .formatted(url.getHost(), url.getPort(), url.getPath()))
        .properties(properties)
        .run();
  }

  static JdbcTemplate createTables(ConfigurableApplicationContext context) {
    JdbcTemplate jdbc = context.getBean(JdbcTemplate.class);
    jdbc.execute(
        """
        DROP SCHEMA IF EXISTS spring CASCADE;
        CREATE SCHEMA spring;
        CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance;
        CREATE TABLE reports (due timestamptz);
        CREATE TABLE compactions (id serial, token bigint);
        CREATE TABLE shedlock (
          name text PRIMARY KEY, lock_until timestamp, locked_at timestamp, locked_by text)
        """);
    jdbc.execute((Connection connection) -> {
      Fences.createTable(connection);
      return true;
    });
    return jdbc;
  }

  static void until(Callable<Boolean> condition) {
    Awaitility.await()
        .pollInSameThread()
        .pollInterval(Duration.ofMillis(20))
        .atMost(Duration.ofMinutes(2))
        .until(condition);
  }

  private static String variable(String name) {
    return Objects.requireNonNull(System.getenv(name), name);
  }

  /** MariaDB's driver would verify the server. Without TLS, a login to MySQL needs its key. */
  static String jdbcUrl(String driver, URI server, String path) {
    String query = driver.equals("mariadb") ? "?sslMode=disable&allowPublicKeyRetrieval=true" : "";
    return "jdbc:%s://%s:%s%s%s".formatted(driver, server.getHost(), server.getPort(), path, query);
  }
}
