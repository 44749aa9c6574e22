package dev.leasehold.spring.boot;

import com.zaxxer.hikari.HikariDataSource;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.internal.LoginSource;
import dev.leasehold.spring.boot.StoreAddress.Details;
import java.sql.Driver;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.BeanUtils;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabase;
import org.springframework.util.ClassUtils;

/** {@code leasehold.store=datasource}: the database that the application's pool connects to. */
final class DataSourceAddress {
  private static final String USE_URL = "set leasehold.url in place of leasehold.store";

  /** The driver settings of other pools, which may ask for TLS. */
  private static final List<String> UNMAPPED =
      List.of(
          "spring.datasource.dbcp2.connection-properties",
          "spring.datasource.oracleucp.connection-properties",
          "spring.datasource.tomcat.connection-properties",
          "spring.datasource.tomcat.db-properties");

  private DataSourceAddress() {}

  static StoreAddress of(ApplicationContext context) {
    ClassLoader loader = context.getClassLoader();
    DataSource source = context.getBeanProvider(DataSource.class).getIfUnique();
    if (ClassUtils.isPresent("org.springframework.jdbc.core.JdbcTemplate", loader)
        && source instanceof EmbeddedDatabase) {
      return StoreAddress.MEMORY;
    }
    // Spring Boot has copied its connection details to the pool, whose own settings come on top.
    Optional<Details> pool =
        source != null && ClassUtils.isPresent("com.zaxxer.hikari.HikariDataSource", loader)
            ? Hikari.unwrap(source)
            : Optional.empty();
    Details settings = pool.orElseGet(() -> connectionDetails(context));
    String text = settings.text("getJdbcUrl");
    if (text.startsWith("jdbc:h2:mem:")) {
      return StoreAddress.MEMORY;
    }
    JdbcUrl url =
        JdbcUrl.of(text)
            .orElseThrow(() ->
                new InvalidArgumentException(
                    "leasehold.store=datasource needs a URL that begins with jdbc:postgresql://,"
                        + " jdbc:mysql:// or jdbc:mariadb://",
                    USE_URL + "; with Testcontainers, use @ServiceConnection"))
            .withProperties(
                pool.flatMap(it -> it.get("getDataSourceProperties"))
                    .<Map<?, ?>>map(it -> (Map<?, ?>) it.value())
                    .orElse(Map.of()));
    if (url.hasMariadbTlsDefault() && mariadbVerifiesByDefault(loader)) {
      url = url.withProperties(Map.of("sslMode", "verify-full"));
    }
    boolean followsUser = !url.overrides("user");
    Callable<String> password = url.overrides("password") ? null : settings.at(text).password();
    return new StoreAddress(
        url.text(),
        followsUser ? settings.text("getUsername") : null,
        followsUser && password != null
            ? new LoginSource(() -> settings.text("getUsername"), password)
            : password,
        pool.flatMap(it -> it.get("getSchema")).map(it -> it.value().toString()).orElse(null));
  }

  /** The client must not send the pool's password with less protection than the pool does. */
  private static boolean mariadbVerifiesByDefault(@Nullable ClassLoader loader) {
    String name = "org.mariadb.jdbc.Driver";
    return ClassUtils.isPresent(name, loader)
        && BeanUtils.instantiateClass(ClassUtils.resolveClassName(name, loader), Driver.class)
                .getMajorVersion()
            >= 4;
  }

  private static Details connectionDetails(ApplicationContext context) {
    Binder binder = Binder.get(context.getEnvironment());
    for (String name : UNMAPPED) {
      if (context.getEnvironment().containsProperty(name)
          || binder.bind(name, Bindable.mapOf(String.class, String.class)).isBound()) {
        throw new InvalidArgumentException(
            "the lock store cannot use " + name, "move them into the JDBC URL, or " + USE_URL);
      }
    }
    return Details.find(
            context,
            "org.springframework.boot.jdbc.autoconfigure.JdbcConnectionDetails",
            "org.springframework.boot.autoconfigure.jdbc.JdbcConnectionDetails")
        .orElseThrow(() ->
            new InvalidArgumentException(
                "leasehold.store=datasource finds no connection details",
                "set spring.datasource.url, or " + USE_URL));
  }

  private static final class Hikari {
    static Optional<Details> unwrap(DataSource source) {
      try {
        return source.isWrapperFor(HikariDataSource.class)
            ? Optional.of(new Details(source.unwrap(HikariDataSource.class)))
            : Optional.empty();
      } catch (SQLException notHikari) {
        return Optional.empty();
      } catch (IllegalStateException noTarget) {
        var refusal =
            new InvalidArgumentException(
                "leasehold.store=datasource needs one database, and the DataSource has no default",
                USE_URL);
        refusal.addSuppressed(noTarget);
        throw refusal;
      }
    }
  }
}
