package dev.leasehold.spring.boot;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.leasehold.InvalidArgumentException;
import dev.leasehold.Leasehold;
import java.lang.reflect.Method;
import java.net.URLEncoder;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Optional;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import org.springframework.context.ApplicationContext;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.StringUtils;

/** The store's URL and login, from the starter's properties or from the application's settings. */
record StoreAddress(String url, @Nullable String username, @Nullable Callable<String> password) {
  static final StoreAddress MEMORY = new StoreAddress("memory:", null, null);

  static Leasehold.Builder builder(
      LeaseholdProperties properties, StoreProperties more, ApplicationContext context) {
    StoreAddress address = of(properties.url(), more.store(), context);
    if (address.url().equals(MEMORY.url())) {
      // A test overrides the store, and inherits the login of the real one.
      return Leasehold.builder(MEMORY.url());
    }
    DataSourceAddress.checkTrust(address.url());
    String username = StringUtils.hasText(more.username()) ? more.username() : address.username();
    Leasehold.Builder builder = Leasehold.builder(withUser(address.url(), username));
    String password = properties.password();
    if (StringUtils.hasText(properties.passwordFile())) {
      builder.passwordFile(Path.of(properties.passwordFile()));
      // The client refuses two passwords.
      return StringUtils.hasLength(password) ? builder.password(password) : builder;
    } else if (password != null && (more.store() == null || !password.isEmpty())) {
      return builder.password(password);
    }
    return address.password() == null ? builder : builder.password(address.password());
  }

  /** Omits the values, which can include a password. */
  @Override
  public String toString() {
    return "StoreAddress";
  }

  private static StoreAddress of(
      @Nullable String url, StoreProperties.@Nullable Store store, ApplicationContext context) {
    if (store == null) {
      if (url == null || url.isBlank()) {
        throw new InvalidArgumentException(
            "the property leasehold.url is not set",
            "set leasehold.store to datasource or redis, or set leasehold.url or LEASEHOLD_URL to"
                + " the store that all instances share; tests can use memory:");
      }
      return new StoreAddress(url.strip(), null, null);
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

  private static String withUser(String url, @Nullable String username) {
    if (username == null || username.isEmpty()) {
      return url;
    } else if (url.matches("jdbc:\\w+://[^/?@]*([/?].*)?")) {
      // Not as an option, which each driver decodes in its own way.
      return url.replaceFirst("://", "://" + encode(username) + "@");
    } else if (url.matches("(?i)(file|kubernetes|s3|gs|az):.*")) {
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
  static void requireDefaultTrustStore(String hint) {
    if (System.getProperty("javax.net.ssl.trustStore") != null) {
      throw new InvalidArgumentException(
          "the lock store cannot use the trust store in javax.net.ssl.trustStore", hint);
    }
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
          url, text("getUsername"), text("getPassword").isEmpty() ? null : password);
    }
  }
}
