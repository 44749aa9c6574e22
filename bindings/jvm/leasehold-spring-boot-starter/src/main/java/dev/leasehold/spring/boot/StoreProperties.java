package dev.leasehold.spring.boot;

import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationProperties;

/**
 * More of the properties {@code leasehold.*}. Adding them to {@link LeaseholdProperties} would
 * change its released constructor.
 *
 * @param store Store whose connection settings are taken from the application, in place of a URL.
 * @param username User of the store, unless the URL has one before its "@".
 * @param failFast Whether the application fails to start if it cannot use the store.
 */
@ConfigurationProperties("leasehold")
record StoreProperties(@Nullable Store store, @Nullable String username, boolean failFast) {
  /** The values of {@code leasehold.store}. */
  enum Store {
    /** The application's PostgreSQL, MySQL or MariaDB database. */
    DATASOURCE,
    /** The application's Redis. */
    REDIS,
    /** A store in this process, for tests. */
    MEMORY
  }
}
