package dev.leasehold.spring;

import java.lang.reflect.Method;
import java.util.LinkedHashMap;
import java.util.Map;
import org.springframework.core.BridgeMethodResolver;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.ConcurrentReferenceHashMap;

/** Finds the {@link WithLock} methods of a type, and the calls that reach them. */
final class AnnotatedMethods {
  private static final Map<Class<?>, Map<Method, WithLock>> CACHE =
      new ConcurrentReferenceHashMap<>();

  private AnnotatedMethods() {}

  /** Each method once, as its implementation and never as a compiler's bridge to that. */
  static Map<Method, WithLock> of(Class<?> type) {
    return CACHE.computeIfAbsent(type, AnnotatedMethods::find);
  }

  /** Whether {@code called} is {@code annotated}, a declaration of it, or a bridge to it. */
  static boolean leadsTo(Method called, Method annotated, Class<?> type) {
    return called.getName().equals(annotated.getName())
        && implementation(called, type).equals(annotated);
  }

  private static Map<Method, WithLock> find(Class<?> type) {
    MethodIntrospector.MetadataLookup<WithLock> lookup =
        method -> AnnotatedElementUtils.findMergedAnnotation(method, WithLock.class);
    var methods = new LinkedHashMap<Method, WithLock>();
    try {
      if (AnnotationUtils.isCandidateClass(type, WithLock.class)) {
        MethodIntrospector.selectMethods(type, lookup)
            .forEach((it, lock) -> methods.putIfAbsent(implementation(it, type), lock));
      }
    } catch (IllegalStateException | LinkageError absentLibrary) {
      // A method's signature needs a missing class, so Spring could make no proxy either.
    }
    return methods;
  }

  private static Method implementation(Method method, Class<?> type) {
    return BridgeMethodResolver.getMostSpecificMethod(
        ClassUtils.getMostSpecificMethod(method, type), type);
  }
}
