package dev.leasehold.spring;

import dev.leasehold.internal.Containers;
import jakarta.persistence.Embeddable;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.IdClass;
import jakarta.persistence.metamodel.EntityType;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Optional;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.util.ReflectionUtils;

/**
 * Refuses arguments that hold what a caller has read before the lock, and that JPA would write back
 * without a check. It needs JPA.
 */
final class EntityArguments {
  private EntityArguments() {}

  static void refuse(Method method, @Nullable Object[] arguments, BeanFactory beans) {
    for (Object argument : arguments) {
      for (Object it : Containers.contents(argument)) {
        Optional<String> problem = problem(it, beans);
        if (problem.isPresent()) {
          throw LockedMethod.invalid(
              method,
              "its argument "
                  + problem.get()
                  + ", so saving it could lose an update; pass an id or plain values, and read the"
                  + " entity under the lock",
              null);
        }
      }
    }
  }

  private static Optional<String> problem(Object value, BeanFactory beans) {
    Class<?> type = value.getClass();
    // The class of a lazy proxy extends that of its entity.
    Class<?> entity = type.isAnnotationPresent(Entity.class) ? type : type.getSuperclass();
    if (entity != null
        && entity.isAnnotationPresent(Entity.class)
        && isStoredWithoutVersion(value, entity, beans)) {
      return Optional.of(entity.getSimpleName() + " is a stored entity without a @Version");
    } else if (type.isAnnotationPresent(Embeddable.class)
        && canChange(type)
        && !isId(type, beans)) {
      return Optional.of(type.getSimpleName() + " is a mutable embeddable");
    }
    return Optional.empty();
  }

  /** Only the database can tell a new entity with an assigned id from a stored one. */
  private static boolean isStoredWithoutVersion(Object entity, Class<?> type, BeanFactory beans) {
    return canChange(type)
        && factories(beans)
            .filter(it -> entities(it).anyMatch(known -> lacksVersion(known, type)))
            .anyMatch(factory -> {
              Object id = factory.getPersistenceUnitUtil().getIdentifier(entity);
              var manager = SharedEntityManagerCreator.createSharedEntityManager(factory);
              return id != null && manager.find(type, id) != null;
            });
  }

  private static boolean lacksVersion(EntityType<?> known, Class<?> type) {
    return type.equals(known.getJavaType())
        && known.getSingularAttributes().stream().noneMatch(it -> it.isVersion());
  }

  private static boolean canChange(Class<?> type) {
    var variables = new ArrayList<Field>();
    ReflectionUtils.doWithFields(
        type, variables::add, it -> (it.getModifiers() & (Modifier.FINAL | Modifier.STATIC)) == 0);
    return !variables.isEmpty()
        && !MergedAnnotations.from(type).isPresent("org.hibernate.annotations.Immutable");
  }

  private static boolean isId(Class<?> type, BeanFactory beans) {
    return factories(beans).flatMap(EntityArguments::entities).anyMatch(it -> hasId(it, type));
  }

  private static boolean hasId(EntityType<?> entity, Class<?> type) {
    IdClass declared = AnnotationUtils.findAnnotation(entity.getJavaType(), IdClass.class);
    return declared != null
        ? type.equals(declared.value())
        : entity.getSingularAttributes().stream()
            .anyMatch(it -> it.isId() && type.equals(it.getJavaType()));
  }

  private static Stream<EntityManagerFactory> factories(BeanFactory beans) {
    return beans.getBeanProvider(EntityManagerFactory.class).stream();
  }

  private static Stream<EntityType<?>> entities(EntityManagerFactory factory) {
    return factory.getMetamodel().getEntities().stream();
  }
}
