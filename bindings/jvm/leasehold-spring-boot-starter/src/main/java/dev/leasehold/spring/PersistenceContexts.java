package dev.leasehold.spring;

import jakarta.persistence.EntityManager;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import org.hibernate.engine.spi.EntityKey;
import org.hibernate.engine.spi.SessionImplementor;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.util.ClassUtils;

/** Open-in-view keeps one persistence context for a request, which returns what it read before. */
final class PersistenceContexts {
  private static final boolean HAS_HIBERNATE =
      ClassUtils.isPresent("org.hibernate.Session", PersistenceContexts.class.getClassLoader());

  private PersistenceContexts() {}

  /** Reloads the entities of the contexts among {@code resources}, or says why it cannot. */
  static Optional<String> refresh(Collection<Object> resources) {
    for (Object resource : resources) {
      if (resource instanceof EntityManagerHolder holder) {
        EntityManager manager = holder.getEntityManager();
        if (!HAS_HIBERNATE) {
          return Optional.of("only Hibernate's can be reloaded; set spring.jpa.open-in-view=false");
        } else if (!Hibernate.refresh(manager)) {
          return Optional.of(
              "one was changed before the lock; make the change under the lock, or set"
                  + " spring.jpa.open-in-view=false");
        }
      }
    }
    return Optional.empty();
  }

  private static final class Hibernate {
    /** Reloads in place, so that an entity that is passed as an argument is current too. */
    static boolean refresh(EntityManager manager) {
      SessionImplementor session = manager.unwrap(SessionImplementor.class);
      List<?> keys = List.copyOf(session.getStatistics().getEntityKeys());
      if (!keys.isEmpty() && session.isDirty()) {
        return false;
      }
      for (Object it : keys) {
        var key = (EntityKey) it;
        Object entity = session.getPersistenceContext().getEntity(key);
        if (entity == null) {
          continue;
        }
        // Refreshing a row that was deleted would doom the transaction.
        if (key.getPersister().getDatabaseSnapshot(key.getIdentifier(), session) == null) {
          manager.detach(entity);
        } else {
          manager.refresh(entity);
        }
      }
      return true;
    }
  }
}
