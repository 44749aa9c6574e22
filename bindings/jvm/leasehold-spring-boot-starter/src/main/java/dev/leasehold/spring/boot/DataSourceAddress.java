package dev.leasehold.spring.boot;

import com.zaxxer.hikari.HikariDataSource;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.spring.boot.StoreAddress.Details;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.StringJoiner;
import javax.sql.DataSource;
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
    Optional<StoreAddress> pool =
        source != null && ClassUtils.isPresent("com.zaxxer.hikari.HikariDataSource", loader)
            ? Hikari.address(source)
            : Optional.empty();
    StoreAddress address = pool.orElseGet(() -> ofDetails(context));
    String url = address.url();
    if (url.startsWith("jdbc:h2:mem:")) {
      return StoreAddress.MEMORY;
    } else if (!url.matches("jdbc:(postgresql|mysql|mariadb)://.*")) {
      throw new InvalidArgumentException(
          "leasehold.store=datasource needs a URL that begins with jdbc:postgresql://,"
              + " jdbc:mysql:// or jdbc:mariadb://",
          USE_URL + "; with Testcontainers, use @ServiceConnection");
    }
    // MySQL's driver prefers the pool's login to that in the URL, and the others do the reverse.
    boolean prefersUrl = !url.startsWith("jdbc:mysql:");
    return new StoreAddress(
        url,
        prefersUrl && url.matches(".*[?&]user=.*") ? null : address.username(),
        prefersUrl && url.matches(".*[?&]password=.*") ? null : address.password());
  }

  /** MySQL's and MariaDB's drivers verify with the JVM's trust store. */
  static void checkTrust(String url) {
    if (url.matches(
            "(?i)jdbc:m.*[?&](sslMode=(verify|1|true)|verifyServerCertificate=(true|yes)).*")
        || url.matches(
            "(?i)jdbc:(mariadb|(?=.*[?&]permitMysqlScheme)).*[?&]useSsl(=true|=1|=)?(&.*)?")) {
      if (!url.matches("(?i).*[?&](ssl-ca|serverSslCert)=.*")) {
        StoreAddress.requireDefaultTrustStore("add ssl-ca=PATH to the URL, with a PEM file");
      }
    }
  }

  private static StoreAddress ofDetails(ApplicationContext context) {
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
        .map(it -> it.at(it.text("getJdbcUrl")))
        .orElseThrow(
            () ->
                new InvalidArgumentException(
                    "leasehold.store=datasource finds no connection details",
                    "set spring.datasource.url, or " + USE_URL));
  }

  /** Puts the pool's driver properties into the URL, where the client maps or refuses each. */
  private static String withProperties(String url, Properties properties) {
    if (properties.isEmpty()) {
      return url;
    }
    var added = new StringJoiner("&");
    for (Map.Entry<Object, Object> it : properties.entrySet()) {
      String value = it.getValue().toString();
      boolean isLiteral = url.startsWith("jdbc:mariadb:") && !value.contains("&");
      added.add(it.getKey() + "=" + (isLiteral ? value : StoreAddress.encode(value)));
    }
    // The last value of an option counts.
    if (!url.contains("?")) {
      return url + "?" + added;
    }
    int query = url.indexOf('?') + 1;
    return url.startsWith("jdbc:mysql:")
        ? url + "&" + added
        : url.substring(0, query) + added + "&" + url.substring(query);
  }

  private static final class Hikari {
    static Optional<StoreAddress> address(DataSource source) {
      try {
        if (!source.isWrapperFor(HikariDataSource.class)) {
          return Optional.empty();
        }
        HikariDataSource pool = source.unwrap(HikariDataSource.class);
        String url = String.valueOf(pool.getJdbcUrl());
        return Optional.of(
            new Details(pool).at(withProperties(url, pool.getDataSourceProperties())));
      } catch (SQLException notHikari) {
        return Optional.empty();
      }
    }
  }
}
