package dev.leasehold.spring.boot;

import dev.leasehold.InvalidArgumentException;
import dev.leasehold.Leasehold;
import dev.leasehold.shedlock.LeaseholdLockProvider;
import dev.leasehold.shedlock.MigratingLockProvider;
import java.lang.reflect.Method;
import java.util.Set;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.ExtendedLockConfigurationExtractor;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Refuses at start-up a task whose {@code lockAtLeastFor} would fail each time that it fires. */
record SchedulerLockCheck(ConfigurableListableBeanFactory beans)
    implements SmartInitializingSingleton {
  @Override
  public void afterSingletonsInstantiated() {
    LockProvider provider = beans.getBeanProvider(LockProvider.class).getIfUnique();
    Leasehold locks = beans.getBeanProvider(Leasehold.class).getIfUnique();
    var extractor = beans.getBeanProvider(ExtendedLockConfigurationExtractor.class).getIfUnique();
    if (locks == null
        || extractor == null
        || !(provider instanceof LeaseholdLockProvider
            || provider instanceof MigratingLockProvider)) {
      return;
    }
    for (String name : beans.getBeanDefinitionNames()) {
      Class<?> type =
          beans.getBeanDefinition(name).isAbstract() ? null : beans.getType(name, false);
      if (type != null && AnnotationUtils.isCandidateClass(type, SchedulerLock.class)) {
        tasks(type).forEach(method -> check(locks, extractor, method));
      }
    }
  }

  private static Set<Method> tasks(Class<?> type) {
    ReflectionUtils.MethodFilter isTask =
        method -> AnnotatedElementUtils.hasAnnotation(method, SchedulerLock.class);
    try {
      return MethodIntrospector.selectMethods(type, isTask);
    } catch (IllegalStateException | LinkageError absentLibrary) {
      return Set.of();
    }
  }

  private void check(Leasehold locks, ExtendedLockConfigurationExtractor extractor, Method method) {
    try {
      extractor
          .getLockConfiguration(null, method, new Object[0])
          .map(LockConfiguration::getLockAtLeastFor)
          .ifPresent(it -> locks.lock("sample").withAtLeast(it));
    } catch (InvalidArgumentException refusal) {
      String message =
          "task %s would never run, because of its lockAtLeastFor: %s"
              .formatted(ClassUtils.getQualifiedMethodName(method), refusal.getMessage());
      throw new IllegalStateException(message, refusal);
    } catch (RuntimeException unreadable) {
      // ShedLock reports it when the task fires, or its name depends on the arguments.
    }
  }
}
