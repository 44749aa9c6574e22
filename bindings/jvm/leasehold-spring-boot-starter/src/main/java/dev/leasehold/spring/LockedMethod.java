package dev.leasehold.spring;

import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdLock;
import dev.leasehold.internal.LazyTypes;
import dev.leasehold.spring.LockName.Place;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.KotlinDetector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.annotation.Schedules;
import org.springframework.util.ClassUtils;

/** A method's {@link WithLock}, parsed and validated. */
record LockedMethod(
    Method method,
    Class<?> beanClass,
    List<LockName> names,
    @Nullable Duration waitFor,
    @Nullable Duration ttl,
    boolean fence,
    @Nullable Duration idleTimeout,
    boolean checkInnerCommits,
    AtomicBoolean hasWarnedOfCommit) {
  /** Results whose work goes on after the return, with no way to learn when it ends. */
  private static final Set<String> DEFERRED =
      Set.of(
          "java.util.concurrent.Callable",
          "java.util.concurrent.CompletionStage",
          "java.util.concurrent.Future",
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
      var names = new ArrayList<LockName>();
      if (!annotation.value().isEmpty() || annotation.names().length == 0) {
        boolean isInNames = List.of(annotation.names()).contains(annotation.value());
        Place place = isInNames ? Place.VALUE_AND_NAMES : Place.VALUE;
        names.add(new LockName(resolve.apply(annotation.value()), place, method, beanClass));
      }
      for (String it : annotation.names()) {
        names.add(new LockName(resolve.apply(it), Place.NAMES, method, beanClass));
      }
      requireNoCron(method, resolve);
      SelfCalls.refuse(method, beanClass);
      Duration idleTimeout = duration(resolve.apply(annotation.idleTimeout()));
      return new LockedMethod(
          method,
          beanClass,
          List.copyOf(names),
          duration(resolve.apply(annotation.waitFor())),
          duration(resolve.apply(annotation.ttl())),
          annotation.fence(),
          idleTimeout == null ? null : Claims.validIdleTimeout(idleTimeout),
          annotation.checkInnerCommits(),
          new AtomicBoolean());
    } catch (RuntimeException failure) {
      throw invalid(method, String.valueOf(failure.getMessage()), failure);
    }
  }

  static IllegalStateException invalid(Method method, String reason, @Nullable Throwable cause) {
    return new IllegalStateException(
        "@WithLock on " + ClassUtils.getQualifiedMethodName(method) + ": " + reason, cause);
  }

  /** Each name once, so that a transfer within one account does not wait for itself. */
  List<String> lockNames(@Nullable Object[] arguments) {
    return names.stream().flatMap(it -> it.evaluate(arguments).stream()).distinct().toList();
  }

  LeaseholdLock describe(Leasehold locks, List<String> lockNames) {
    LeaseholdLock lock =
        lockNames.size() == 1 ? locks.lock(lockNames.getFirst()) : locks.lockAll(lockNames);
    if (lock == null) {
      throw invalid(
          method, "the Leasehold bean is a mock; set leasehold.store=memory in its place", null);
    }
    lock = waitFor == null ? lock : lock.withWait(waitFor);
    return ttl == null ? lock : lock.withTtl(ttl);
  }

  private static void requireNoCron(Method method, UnaryOperator<String> resolve) {
    boolean hasCron =
        AnnotatedElementUtils.getMergedRepeatableAnnotations(
                method, Scheduled.class, Schedules.class)
            .stream()
            .anyMatch(it -> hasCron(it, resolve));
    if (hasCron && !has(method, "net.javacrumbs.shedlock.spring.annotation.SchedulerLock")) {
      throw new IllegalArgumentException(
          "every instance would run each occurrence of its @Scheduled; to run it once, replace"
              + " @WithLock with locks.cron(name, schedule, zone).run(work) or @SchedulerLock; to run"
              + " it on each instance, call it from another bean's @Scheduled method");
    }
  }

  private static boolean hasCron(Scheduled schedule, UnaryOperator<String> resolve) {
    try {
      return !List.of("", Scheduled.CRON_DISABLED).contains(resolve.apply(schedule.cron()));
    } catch (IllegalArgumentException undefined) {
      // A context without scheduling does not need the property.
      return false;
    }
  }

  private static boolean has(Method method, String annotation) {
    return MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY).isPresent(annotation);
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
    return has(method, "jakarta.annotation.PostConstruct")
        || has(method, "jakarta.annotation.PreDestroy")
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
