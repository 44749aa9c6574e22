package dev.leasehold.spring.boot;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.leasehold.InvalidArgumentException;
import dev.leasehold.Leasehold;
import dev.leasehold.internal.LoginSource;
import java.lang.reflect.Method;
import java.net.URLEncoder;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.context.ApplicationContext;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.StringUtils;

/**
 * The store's URL and login, from the starter's properties or from the application's settings.
 *
 * @param schema the schema that the application's pool sets, if any
 */
record StoreAddress(
    String url,
    @Nullable String username,
    @Nullable Callable<String> password,
    @Nullable String schema) {
  static final StoreAddress MEMORY = new StoreAddress("memory:", null, null, null);

  static Leasehold.Builder builder(LeaseholdProperties properties, ApplicationContext context) {
    StoreAddress address = of(properties.url(), properties.store(), context);
    if (address.url().equals(MEMORY.url())) {
      // A test overrides the store, and inherits the login of the real one.
      return Leasehold.builder(MEMORY.url());
    }
    String username =
        StringUtils.hasText(properties.username()) ? properties.username() : address.username();
    JdbcUrl.of(address.url())
        .filter(it -> properties.prefix() == null)
        .ifPresent(it -> warnOfSharedLocks(it, address.schema()));
    Leasehold.Builder builder =
        Leasehold.builder(complete(address.url(), Objects.requireNonNullElse(username, "")));
    String password = properties.password();
    if (StringUtils.hasText(properties.passwordFile())) {
      builder.passwordFile(Path.of(properties.passwordFile()));
      // The client refuses two passwords.
      return StringUtils.hasLength(password) ? builder.password(password) : builder;
    } else if (password != null && (properties.store() == null || !password.isEmpty())) {
      return builder.password(password);
    }
    Callable<String> source = address.password();
    if (source instanceof LoginSource login && StringUtils.hasText(properties.username())) {
      return builder.password(login.password());
    }
    return source == null ? builder : builder.password(source);
  }

  /** Omits the values, which can include a password. */
  @Override
  public String toString() {
    return "StoreAddress";
  }

  private static StoreAddress of(
      @Nullable String url, LeaseholdProperties.@Nullable Store store, ApplicationContext context) {
    if (store == null) {
      if (url == null || url.isBlank()) {
        throw new InvalidArgumentException(
            "the property leasehold.url is not set",
            "set leasehold.store to datasource or redis, or set leasehold.url or LEASEHOLD_URL to"
                + " the store that all instances share; tests can use memory:");
      }
      return new StoreAddress(url.strip(), null, null, null);
    } else if (StringUtils.hasText(url)) {
      throw new InvalidArgumentException(
          "both leasehold.store and leasehold.url are set",
          "remove one of them; the variable LEASEHOLD_URL also sets leasehold.url");
    }
    return switch (store) {
      case DATASOURCE -> DataSourceAddress.of(context);
      case REDIS -> RedisAddress.of(context);
      case MEMORY -> MEMORY;
    };
  }

  /** With ShedLock's own table, such applications did not share their locks. */
  private static void warnOfSharedLocks(JdbcUrl url, @Nullable String poolSchema) {
    String schema = poolSchema == null ? url.option("currentSchema").orElse("") : poolSchema;
    if (url.isPostgres()
        && !schema.matches("(public)?")
        && System.getenv("LEASEHOLD_SCHEMA") == null
        && Stream.of("prefix", "leasehold_schema", "schema")
            .allMatch(it -> url.option(it).isEmpty())) {
      StartupCheck.LOG.warn(
          "currentSchema {} does not apply to locks, so applications in this database skip each"
              + " other's tasks of the same name; set leasehold.prefix, to an empty string if these"
              + " are the locks that you want",
          schema);
    }
  }

  private static String complete(String url, String username) {
    JdbcUrl jdbc = JdbcUrl.of(url).orElse(null);
    if (jdbc != null) {
      // MySQL's and MariaDB's drivers verify with the JVM's trust store.
      if (!jdbc.isPostgres() && hasOwnTrustStore()) {
        jdbc = jdbc.withProperties(Map.of("fallbackToSystemTrustStore", false));
      }
      return (username.isEmpty() ? jdbc : jdbc.withUser(username)).text();
    } else if (username.isEmpty() || url.matches("(?i)(file|kubernetes|s3|gs|az):.*")) {
      return url;
    }
    return url + (url.contains("?") ? "&" : "?") + "user=" + encode(username);
  }

  static String encode(String text) {
    return URLEncoder.encode(text, UTF_8).replace("+", "%20");
  }

  /**
   * The native client cannot read the JVM's trust store, which may have fewer roots than its own.
   */
  static boolean hasOwnTrustStore() {
    return System.getProperty("javax.net.ssl.trustStore") != null;
  }

  /** Spring Boot's connection details, whose types are in other packages in versions 3 and 4. */
  record Details(Object value) {
    static Optional<Details> find(ApplicationContext context, String... typeNames) {
      ClassLoader loader = context.getClassLoader();
      return Arrays.stream(typeNames)
          .filter(it -> ClassUtils.isPresent(it, loader))
          .map(it -> context.getBeanProvider(ClassUtils.resolveClassName(it, loader)))
          .flatMap(it -> Optional.ofNullable(it.getIfAvailable()).map(Details::new).stream())
          .findFirst();
    }

    /** Empty if this version has no such accessor, or if it returns null. */
    Optional<Details> get(String accessor) {
      Method method = ClassUtils.getMethodIfAvailable(value.getClass(), accessor, new Class<?>[0]);
      if (method == null) {
        return Optional.empty();
      }
      ReflectionUtils.makeAccessible(method);
      return Optional.ofNullable(ReflectionUtils.invokeMethod(method, value)).map(Details::new);
    }

    String text(String accessor) {
      return get(accessor).map(it -> it.value().toString()).orElse("");
    }

    StoreAddress at(String url) {
      Callable<String> password = () -> text("getPassword");
      return new StoreAddress(
          url, text("getUsername"), text("getPassword").isEmpty() ? null : password, null);
    }
  }
}
