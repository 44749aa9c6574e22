package dev.leasehold.spring;

import dev.leasehold.internal.LazyTypes;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.springframework.aop.Advisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AdvisedSupport;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.DefaultAdvisorChainFactory;
import org.springframework.cache.interceptor.AbstractCacheInvoker;
import org.springframework.cache.interceptor.CacheAspectSupport;
import org.springframework.cache.interceptor.CacheableOperation;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.util.ClassUtils;

/** A bean's Spring proxies and their advice, outermost first. It needs no transaction classes. */
final class AdviceChain {
  private static final Set<String> TRANSACTIONS =
      Set.of("org.springframework.transaction.interceptor.TransactionInterceptor");

  private final List<Advised> proxies = new ArrayList<>();

  /** The class of the object behind all proxies. */
  final Class<?> targetClass;

  /** A place between two advisors. */
  record Position(Advised proxy, int index) {
    Position next() {
      return new Position(proxy, index + 1);
    }

    void insert(Advisor advisor) {
      proxy.addAdvisor(index, advisor);
    }
  }

  AdviceChain(Object bean) {
    for (Object it = bean; it instanceof Advised proxy; it = AopProxyUtils.getSingletonTarget(it)) {
      proxies.add(proxy);
    }
    targetClass = ClassUtils.getUserClass(AopProxyUtils.ultimateTargetClass(bean));
  }

  static boolean isTransaction(Object advice) {
    return LazyTypes.isAny(advice.getClass(), TRANSACTIONS);
  }

  /** Spring's own cache advice, or that for JCache. */
  static boolean isCache(Object advice) {
    return advice instanceof AbstractCacheInvoker;
  }

  /** Whether a cache in {@code proxy} may return a result without running {@code method}. */
  @SuppressWarnings("ReferenceEquality")
  boolean mayHitCache(Advised proxy, Method method) {
    List<Object> own = adviceOf(method);
    return before(it -> isCache(it) && own.contains(it))
        .filter(it -> it.proxy() == proxy)
        .filter(it -> readsCache(proxy.getAdvisors()[it.index()].getAdvice(), method))
        .isPresent();
  }

  private boolean readsCache(Object advice, Method method) {
    if (advice instanceof CacheAspectSupport cache) {
      var source = cache.getCacheOperationSource();
      var operations = source == null ? null : source.getCacheOperations(method, targetClass);
      return operations != null
          && operations.stream().anyMatch(CacheableOperation.class::isInstance);
    }
    return MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY)
        .isPresent("javax.cache.annotation.CacheResult");
  }

  /** The types whose annotations count: the target's class, and interfaces that it lacks. */
  List<Class<?>> declaringTypes() {
    if (Proxy.isProxyClass(targetClass) || ClassUtils.isLambdaClass(targetClass)) {
      return List.of(targetClass.getInterfaces());
    }
    // The target of a Spring Data repository does not implement its interface.
    Stream<Class<?>> interfaces =
        proxies.stream()
            .filter(it -> Proxy.isProxyClass(it.getClass()))
            .flatMap(it -> Arrays.stream(it.getProxiedInterfaces()))
            .filter(it -> !it.isAssignableFrom(targetClass));
    return Stream.concat(Stream.of(targetClass), interfaces).distinct().toList();
  }

  /** The interceptors that Spring runs for a call of {@code method}, in order. */
  List<Object> adviceOf(Method method) {
    var chains = new DefaultAdvisorChainFactory();
    return proxies.stream()
        .flatMap(it ->
            chains.getInterceptorsAndDynamicInterceptionAdvice(it, method, targetClass).stream())
        .toList();
  }

  /** The place directly outside the first such advice. */
  Optional<Position> before(Predicate<Object> isWanted) {
    for (Advised proxy : proxies) {
      Advisor[] advisors = proxy.getAdvisors();
      for (int i = 0; i < advisors.length; i++) {
        if (isWanted.test(advisors[i].getAdvice())) {
          return Optional.of(new Position(proxy, i));
        }
      }
    }
    return Optional.empty();
  }

  /** The last place in the outermost proxy that a call of {@code method} is certain to reach. */
  Position end(Method method) {
    Advised proxy = proxies.getFirst();
    if (AdvisedSupport.EMPTY_TARGET_SOURCE.equals(proxy.getTargetSource())) {
      return new Position(proxy, proxy.getAdvisorCount() - 1);
    }
    // Unless the target has the method, some advice does the work, as in a repository.
    boolean reachesTarget =
        proxies.size() > 1 || method.getDeclaringClass().isAssignableFrom(targetClass);
    return new Position(proxy, reachesTarget ? proxy.getAdvisorCount() : 0);
  }
}
