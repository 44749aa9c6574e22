package dev.leasehold.spring;

import static org.springframework.transaction.support.TransactionSynchronizationManager.getResourceMap;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isActualTransactionActive;

import dev.leasehold.Guard;
import dev.leasehold.internal.SkippedChecks;
import jakarta.persistence.EntityManager;
import jakarta.persistence.PersistenceException;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.WeakHashMap;
import java.util.stream.Stream;
import org.hibernate.Session;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.util.ClassUtils;

/**
 * Refuses to write through a persistence context that held entities when a lock was acquired. It
 * would return those instead of the current rows. Open-in-view keeps one context for a request.
 */
final class EarlierReads {
  /** Some libraries depend on Spring's support for JPA, but not on JPA. */
  static final boolean HAS_JPA =
      isPresent("jakarta.persistence.EntityManager")
          && isPresent("org.springframework.orm.jpa.EntityManagerHolder");

  private static final boolean HAS_HIBERNATE = isPresent("org.hibernate.Session");

  /** For the holder of each context, the locks that came too late. */
  private static final Map<Object, List<Guard>> LATE =
      Collections.synchronizedMap(new WeakHashMap<>());

  private EarlierReads() {}

  /** Notes what this thread has read, directly after it has acquired {@code guard}. */
  static void note(Guard guard) {
    // A transaction that has claimed reads under a lock already, and a test's has its fixtures.
    if (!HAS_JPA
        || PendingCommit.existing().filter(PendingCommit::hasClaimedAny).isPresent()
        || TestTransactions.isActive()) {
      return;
    }
    for (Object resource : getResourceMap().values()) {
      if (Jpa.hasEntities(resource)) {
        LATE.put(resource, Stream.concat(late(resource), Stream.of(guard)).toList());
      }
    }
  }

  static void refuse() {
    Optional<IllegalStateException> refusal = refusal();
    if (refusal.isPresent()) {
      throw refusal.get();
    }
  }

  /** There is one if a lock that is still held came too late for this thread's context. */
  static Optional<IllegalStateException> refusal() {
    return getResourceMap().values().stream()
        .flatMap(EarlierReads::late)
        .filter(it -> !SkippedChecks.contains(it))
        .findFirst()
        .map(guard ->
            new IllegalStateException(
                ("entities were loaded or saved before lock %s, so this transaction could write"
                        + " stale values; set spring.jpa.open-in-view=false, and use entities only"
                        + " under the lock")
                    .formatted(guard.fencingTokens().keySet())));
  }

  private static Stream<Guard> late(Object resource) {
    return LATE.getOrDefault(resource, List.of()).stream().filter(Guard::isHeld);
  }

  private static boolean isPresent(String type) {
    return ClassUtils.isPresent(type, EarlierReads.class.getClassLoader());
  }

  /** It is loaded only if JPA is present. */
  private static final class Jpa {
    static boolean hasEntities(Object resource) {
      if (!(resource instanceof EntityManagerHolder holder)) {
        return false;
      }
      EntityManager manager = holder.getEntityManager();
      try {
        if (HAS_HIBERNATE) {
          return manager.isOpen()
              && manager.unwrap(Session.class).getStatistics().getEntityCount() > 0;
        }
      } catch (PersistenceException anotherProvider) {
        // As without Hibernate.
      }
      // JPA itself cannot tell, so any context that outlives transactions counts.
      return !isActualTransactionActive();
    }
  }
}
