package dev.leasehold.spring.boot;

import static dev.leasehold.spring.boot.StoreAddress.encode;
import static java.util.stream.Collectors.joining;

import dev.leasehold.InvalidArgumentException;
import dev.leasehold.spring.boot.StoreAddress.Details;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.boot.ssl.SslStoreBundle;
import org.springframework.context.ApplicationContext;
import org.springframework.util.ClassUtils;

/** {@code leasehold.store=redis}: the server, Sentinels or cluster of Spring Data Redis. */
final class RedisAddress {
  private static final String USE_URL = "set leasehold.url in place of leasehold.store";

  private RedisAddress() {}

  static StoreAddress of(ApplicationContext context) {
    Details details =
        Details.find(
                context,
                "org.springframework.boot.data.redis.autoconfigure.DataRedisConnectionDetails",
                "org.springframework.boot.autoconfigure.data.redis.RedisConnectionDetails")
            .orElseThrow(() ->
                new InvalidArgumentException(
                    "leasehold.store=redis finds no connection details",
                    "add spring-boot-starter-data-redis, or " + USE_URL));
    // In Spring Boot's order of precedence.
    Optional<Details> sentinel = details.get("getSentinel");
    Optional<Details> cluster = details.get("getCluster");
    if (sentinel.isEmpty() && cluster.isEmpty() && details.get("getMasterReplica").isPresent()) {
      throw new InvalidArgumentException(
          "leasehold.store=redis cannot tell the primary in a list of replicas", USE_URL);
    }
    Details mode = sentinel.or(() -> cluster).or(() -> details.get("getStandalone")).orElseThrow();
    boolean hasTls = hasTls(context, details, mode);
    boolean isDefault =
        mode.text("getHost").equals("localhost")
            && mode.text("getPort").equals("6379")
            && Stream.of("spring.data.redis.host", "spring.data.redis.url")
                .noneMatch(context.getEnvironment()::containsProperty);
    requireFactory(
        context,
        isDefault,
        it ->
            (hasTls || !isSet(it, "isUseSsl"))
                && (sentinel.isPresent() || cluster.isPresent() || connectsTo(it, mode)));
    String scheme = hasTls ? "rediss" : "redis";
    String database = mode.text("getDatabase");
    if (sentinel.isPresent()) {
      String master = encode(mode.text("getMaster"));
      String url = "%s-sentinel://%s/%s/%s".formatted(scheme, nodes(mode), master, database);
      return details.at(url + sentinelLogin(mode));
    } else if (cluster.isPresent()) {
      return details.at(scheme + "-cluster://" + nodes(mode));
    }
    String node = node(mode.text("getHost"), mode.text("getPort"));
    return details.at("%s://%s/%s".formatted(scheme, node, database));
  }

  /** An application's own factory or customizer need not follow the connection details. */
  private static void requireFactory(
      ApplicationContext context, boolean isDefault, Predicate<Details> agrees) {
    String name = "org.springframework.data.redis.connection.RedisConnectionFactory";
    Class<?> type = ClassUtils.resolveClassName(name, context.getClassLoader());
    List<Details> factories = context.getBeanProvider(type).stream().map(Details::new).toList();
    // Only Lettuce's and Jedis's expose their settings.
    List<Details> readable =
        factories.stream().filter(it -> it.get("isUseSsl").isPresent()).toList();
    if (readable.isEmpty() && !factories.isEmpty() && isDefault) {
      throw new InvalidArgumentException(
          "leasehold.store=redis cannot read the settings of the RedisConnectionFactory %s, and would lock on each host's own localhost"
              .formatted(factories.getFirst().value().getClass().getName()),
          "set spring.data.redis.host, or " + USE_URL);
    } else if (!readable.isEmpty() && readable.stream().noneMatch(agrees)) {
      throw new InvalidArgumentException(
          "the application's RedisConnectionFactory has another server, database or TLS setting"
              + " than spring.data.redis",
          "move these settings to spring.data.redis, or " + USE_URL);
    }
  }

  private static boolean connectsTo(Details factory, Details server) {
    return !isSet(factory, "isRedisSentinelAware")
        && factory.get("getClusterConfiguration").isEmpty()
        && factory.text("getHostName").equals(server.text("getHost"))
        && factory.text("getPort").equals(server.text("getPort"))
        && factory.text("getDatabase").equals(server.text("getDatabase"));
  }

  private static boolean isSet(Details details, String accessor) {
    return Boolean.parseBoolean(details.text(accessor));
  }

  private static boolean hasTls(ApplicationContext context, Details details, Details mode) {
    Optional<SslBundle> bundle =
        details
            .get("getSslBundle")
            .or(() -> mode.get("getSslBundle"))
            .map(it -> (SslBundle) it.value());
    String hint = USE_URL + ", as in rediss://HOST?ca=PATH with PEM files";
    if (bundle.isPresent()) {
      SslStoreBundle stores = bundle.get().getStores();
      if (stores.getKeyStore() != null
          || stores.getTrustStore() != null
          || bundle.get().getOptions().isSpecified()) {
        throw new InvalidArgumentException("the lock store cannot use Redis's SSL bundle", hint);
      }
    }
    // The connection details omit the URL's scheme.
    String url = context.getEnvironment().getProperty("spring.data.redis.url", "");
    boolean hasTls = bundle.isPresent() || url.startsWith("rediss:");
    if (hasTls && StoreAddress.hasOwnTrustStore()) {
      throw new InvalidArgumentException(
          "the lock store cannot use the trust store in javax.net.ssl.trustStore", hint);
    }
    return hasTls;
  }

  private static String sentinelLogin(Details sentinel) {
    String user = sentinel.text("getUsername");
    String password = sentinel.text("getPassword");
    String query = user.isEmpty() ? "?" : "?sentinel_user=" + encode(user) + "&";
    return password.isEmpty() ? "" : query + "sentinel_password=" + encode(password);
  }

  private static String nodes(Details mode) {
    List<?> nodes = (List<?>) mode.get("getNodes").orElseThrow().value();
    return nodes.stream()
        .map(Details::new)
        .map(it -> node(it.text("host"), it.text("port")))
        .collect(joining(","));
  }

  private static String node(String host, String port) {
    return (host.contains(":") && !host.startsWith("[") ? "[" + host + "]" : host) + ":" + port;
  }
}
