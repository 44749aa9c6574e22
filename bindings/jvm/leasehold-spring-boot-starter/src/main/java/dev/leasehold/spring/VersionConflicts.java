package dev.leasehold.spring;

import dev.leasehold.internal.LazyTypes;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.core.env.Environment;

/** Explains why a call fails the optimistic check although it holds the lock. */
final class VersionConflicts {
  private static final String PROPERTY = "leasehold.accept-reloaded-version";
  private static final Set<String> FAILURES =
      Set.of(
          "org.hibernate.StaleStateException",
          "jakarta.persistence.OptimisticLockException",
          "org.springframework.dao.OptimisticLockingFailureException");
  private static final Set<String> WARNED_CALLERS = ConcurrentHashMap.newKeySet();

  private final Set<String> entityNames = new TreeSet<>();

  static boolean acceptsReloadedVersion(Environment environment) {
    return environment.getProperty(PROPERTY, Boolean.class, false);
  }

  /** Notes an entity whose writes expect a version from before the lock. */
  void add(String entityName) {
    entityNames.add(entityName);
  }

  /** Logs the first such failure of each caller. */
  void explain(String caller, Throwable failure) {
    if (!entityNames.isEmpty()
        && LockContext.causes(failure).stream()
            .anyMatch(it -> LazyTypes.isAny(it.getClass(), FAILURES))
        && WARNED_CALLERS.add(caller)) {
      LockContext.LOG.warn(
          "{} failed the optimistic check: this request read {} before the lock, open-in-view kept"
              + " it, and its @Version has changed since; set spring.jpa.open-in-view=false, call"
              + " entityManager.refresh under the lock, or set {}=true if no write depends on a"
              + " read before the lock",
          caller,
          entityNames,
          PROPERTY);
    }
  }
}
