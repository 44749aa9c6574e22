package dev.leasehold.spring;

import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdLock;
import dev.leasehold.internal.LazyTypes;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.KotlinDetector;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.util.ClassUtils;

/** A method's {@link WithLock}, parsed and validated. */
record LockedMethod(
    Method method,
    Class<?> beanClass,
    LockName name,
    @Nullable Duration waitFor,
    @Nullable Duration ttl,
    boolean fence) {
  /** Results whose work goes on after the return, with no way to learn when it ends. */
  private static final Set<String> DEFERRED =
      Set.of(
          "java.util.concurrent.Callable",
          "java.util.concurrent.CompletionStage",
          "java.util.concurrent.Future",
          "java.util.stream.BaseStream",
          "kotlin.sequences.Sequence",
          "kotlinx.coroutines.Job",
          "org.springframework.web.context.request.async.DeferredResult",
          "org.springframework.web.context.request.async.WebAsyncTask",
          "org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter",
          "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");

  static final String CALLBACK =
      "Spring calls a lifecycle callback without the proxy; acquire the lock inside it, or lock an"
          + " ApplicationRunner or a listener of ApplicationReadyEvent";

  /** {@code resolve} replaces the placeholders of properties. */
  static LockedMethod of(
      Method method, Class<?> beanClass, WithLock annotation, UnaryOperator<String> resolve) {
    try {
      requireInterceptable(method, beanClass);
      requireSupportedResult(method);
      return new LockedMethod(
          method,
          beanClass,
          new LockName(resolve.apply(annotation.value()), method, beanClass),
          duration(resolve.apply(annotation.waitFor())),
          duration(resolve.apply(annotation.ttl())),
          annotation.fence());
    } catch (RuntimeException failure) {
      throw invalid(method, String.valueOf(failure.getMessage()), failure);
    }
  }

  static IllegalStateException invalid(Method method, String reason, @Nullable Throwable cause) {
    return new IllegalStateException(
        "@WithLock on " + ClassUtils.getQualifiedMethodName(method) + ": " + reason, cause);
  }

  LeaseholdLock describe(Leasehold locks, String lockName) {
    LeaseholdLock lock = locks.lock(lockName);
    lock = waitFor == null ? lock : lock.withWait(waitFor);
    return ttl == null ? lock : lock.withTtl(ttl);
  }

  private static void requireInterceptable(Method method, Class<?> beanClass) {
    int modifiers = method.getModifiers();
    boolean isVisible =
        Modifier.isPublic(modifiers)
            || Modifier.isProtected(modifiers)
            || method.getDeclaringClass().getPackageName().equals(beanClass.getPackageName());
    if (!isVisible || (modifiers & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL)) != 0) {
      throw new IllegalArgumentException(
          "a proxy cannot intercept it; make it public, and neither static nor final");
    } else if (isCallback(method, beanClass)) {
      throw new IllegalArgumentException(CALLBACK);
    }
  }

  private static boolean isCallback(Method method, Class<?> beanClass) {
    var annotations = MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY);
    return annotations.isPresent("jakarta.annotation.PostConstruct")
        || annotations.isPresent("jakarta.annotation.PreDestroy")
        || Stream.of(InitializingBean.class, DisposableBean.class)
            .anyMatch(it -> it.isAssignableFrom(beanClass) && ClassUtils.hasMethod(it, method));
  }

  private static void requireSupportedResult(Method method) {
    Class<?> type = method.getReturnType();
    boolean isDeferred =
        LazyTypes.isAny(type, DEFERRED) && !type.isAssignableFrom(CompletableFuture.class);
    if (isDeferred
        || type == Future.class
        || LazyTypes.isLazy(type)
        || KotlinDetector.isSuspendingFunction(method)) {
      throw new IllegalArgumentException(
          "its work could go on after the release; return a value or a CompletableFuture");
    }
  }

  private static @Nullable Duration duration(String text) {
    return text.isBlank() ? null : DurationStyle.detectAndParse(text.strip());
  }
}
