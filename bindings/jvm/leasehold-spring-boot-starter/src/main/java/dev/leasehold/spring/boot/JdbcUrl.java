package dev.leasehold.spring.boot;

import static dev.leasehold.spring.boot.StoreAddress.encode;

import java.util.Arrays;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.StringJoiner;
import java.util.regex.Pattern;

/**
 * Adds an application's settings to the JDBC URL of a store. The client interprets and validates
 * the result. The text can include a password.
 */
final class JdbcUrl {
  private static final Pattern PARTS =
      Pattern.compile("(?is)jdbc:(postgresql|mysql|mariadb)://([^?]*)\\??(.*)");
  private static final Pattern TLS_OPTION = Pattern.compile("(?i)(^|&)(sslMode|useSsl)(=|&|$)");

  private final String driver;
  private final String address;
  private final String query;

  private JdbcUrl(String driver, String address, String query) {
    this.driver = driver;
    this.address = address;
    this.query = query;
  }

  /** Empty unless it begins with the scheme of a driver whose database can be a store. */
  static Optional<JdbcUrl> of(String url) {
    var parts = PARTS.matcher(url);
    return parts.matches()
        ? Optional.of(
            new JdbcUrl(parts.group(1).toLowerCase(Locale.ROOT), parts.group(2), parts.group(3)))
        : Optional.empty();
  }

  String text() {
    return "jdbc:%s://%s%s".formatted(driver, address, query.isEmpty() ? "" : "?" + query);
  }

  boolean isPostgres() {
    return driver.equals("postgresql");
  }

  /** Whether it is for MariaDB's driver, and leaves TLS to that driver's default. */
  boolean hasMariadbTlsDefault() {
    return (driver.equals("mariadb") || (!isPostgres() && option("permitMysqlScheme").isPresent()))
        && !TLS_OPTION.matcher(query).find();
  }

  /** The last value of an option, as it is written. */
  Optional<String> option(String name) {
    return Arrays.stream(query.split("&"))
        .map(it -> it.split("=", 2))
        .filter(it -> driver.equals("mariadb") ? it[0].equalsIgnoreCase(name) : it[0].equals(name))
        .map(it -> it.length == 2 ? it[1] : "")
        .reduce((first, last) -> last);
  }

  /** Whether the driver takes {@code name} from the URL although the pool has a value too. */
  boolean overrides(String name) {
    return prefersUrl() && option(name).isPresent();
  }

  /** Adds a driver's properties as options, of which the last counts. */
  JdbcUrl withProperties(Map<?, ?> properties) {
    var options = new StringJoiner("&");
    if (!prefersUrl() && !query.isEmpty()) {
      options.add(query);
    }
    properties.forEach((name, it) -> {
      String value = it.toString();
      boolean isLiteral = driver.equals("mariadb") && !value.contains("&");
      options.add(name + "=" + (isLiteral ? value : encode(value)));
    });
    if (prefersUrl() && !query.isEmpty()) {
      options.add(query);
    }
    return new JdbcUrl(driver, address, options.toString());
  }

  /** Not as an option, which each driver decodes in its own way. A user before "@" stays. */
  JdbcUrl withUser(String user) {
    return address.matches("[^/]*@.*")
        ? this
        : new JdbcUrl(driver, encode(user) + "@" + address, query);
  }

  /** MySQL's driver prefers its properties to the URL, and the others do the reverse. */
  private boolean prefersUrl() {
    return !driver.equals("mysql");
  }
}
