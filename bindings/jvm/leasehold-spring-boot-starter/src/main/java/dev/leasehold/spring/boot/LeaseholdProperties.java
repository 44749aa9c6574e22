package dev.leasehold.spring.boot;

import dev.leasehold.InvalidArgumentException;
import dev.leasehold.Leasehold;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The properties {@code leasehold.*}.
 *
 * @param url URL of the lock store, such as redis://HOST or a JDBC URL. Required unless
 *     leasehold.store is set.
 * @param store Store whose connection settings are taken from the application, in place of a URL.
 * @param failFast Whether the application fails to start if it cannot use the store.
 * @param prefix Prefix of every lock name. The default depends on the store.
 * @param username User of the store, unless the URL has one before its "@".
 * @param password Password of the store. It replaces the one in the URL.
 * @param passwordFile File that has the password. It is read for each new connection.
 * @param defaultTtl How long a lock outlives a holder that crashed. The default is 30 s on most
 *     stores.
 * @param defaultWait How long to wait for a lock or for an unavailable store. The default is about
 *     30 s, or the TTL if that is longer.
 * @param defaultLabel Label that identifies this application's locks in the CLI and the dashboard.
 * @param connectTimeout Time limit for connecting. The default is 5 s.
 * @param callTimeout Time limit for one request. The default is 5 s.
 * @param tokenBase Number that is added to fencing tokens, after a migration from another store.
 * @param shutdownTimeout How long a shutdown waits for work that holds or awaits a lock.
 * @param metricGroups Prefixes of lock names. The first that matches is the metrics' tag "group".
 * @param shedlock Settings of the ShedLock provider.
 */
@ConfigurationProperties("leasehold")
public record LeaseholdProperties(
    @Nullable String url,
    @Nullable Store store,
    boolean failFast,
    @Nullable String prefix,
    @Nullable String username,
    @Nullable String password,
    @Nullable String passwordFile,
    @Nullable Duration defaultTtl,
    @Nullable Duration defaultWait,
    @Nullable String defaultLabel,
    @Nullable Duration connectTimeout,
    @Nullable Duration callTimeout,
    @Nullable Long tokenBase,
    @DefaultValue("30s") Duration shutdownTimeout,
    @DefaultValue List<String> metricGroups,
    @DefaultValue Shedlock shedlock) {

  /** The values of {@code leasehold.store}. */
  public enum Store {
    /** The application's PostgreSQL, MySQL or MariaDB database. */
    DATASOURCE,
    /** The application's Redis. */
    REDIS,
    /** A store in this process, for tests. */
    MEMORY
  }

  /**
   * The properties {@code leasehold.shedlock.*}.
   *
   * @param keepAlive Whether a task keeps its lock beyond lockAtMostFor.
   * @param interruptOnLoss Whether to interrupt a task that loses its lock or exceeds
   *     lockAtMostFor.
   * @param fastRecovery Whether a crashed node's lock is free after the TTL instead of
   *     lockAtMostFor. An outage that outlasts the TTL can then admit a second node.
   */
  public record Shedlock(boolean keepAlive, boolean interruptOnLoss, boolean fastRecovery) {}

  /** Rejects a shutdown timeout that would fail only at the shutdown. */
  public LeaseholdProperties {
    if (shutdownTimeout.isNegative()) {
      throw new InvalidArgumentException(
          "leasehold.shutdown-timeout is negative", "set a duration such as 30s");
    }
  }

  /** Omits the values, which can include a password. */
  @Override
  public String toString() {
    return "LeaseholdProperties";
  }

  /** Applies all but the store's address and login. */
  Leasehold.Builder applyTo(Leasehold.Builder builder) {
    Optional.ofNullable(prefix).ifPresent(builder::prefix);
    Optional.ofNullable(defaultTtl).ifPresent(builder::defaultTtl);
    Optional.ofNullable(defaultWait).ifPresent(builder::defaultWait);
    Optional.ofNullable(defaultLabel).ifPresent(builder::defaultLabel);
    Optional.ofNullable(connectTimeout).ifPresent(builder::connectTimeout);
    Optional.ofNullable(callTimeout).ifPresent(builder::callTimeout);
    Optional.ofNullable(tokenBase).ifPresent(builder::tokenBase);
    return builder;
  }
}
