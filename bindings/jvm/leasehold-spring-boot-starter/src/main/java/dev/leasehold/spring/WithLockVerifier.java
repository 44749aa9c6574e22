package dev.leasehold.spring;

import dev.leasehold.internal.Mocks;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.BeanFactoryAware;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.MergedBeanDefinitionPostProcessor;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.core.PriorityOrdered;
import org.springframework.util.ReflectionUtils;

/**
 * Fails the creation of a bean unless each {@link WithLock} method has its lock, outside its cache
 * and its transaction; the starter registers it. Spring creates this type of post-processor before
 * those that make proxies, and runs it after them.
 */
public final class WithLockVerifier extends BeanVisitor
    implements BeanFactoryAware,
        MergedBeanDefinitionPostProcessor,
        PriorityOrdered,
        SmartInitializingSingleton {
  private static final String TEST_FRAMEWORK = "org.springframework.test.context.";

  @SuppressWarnings("NullAway.Init")
  private ConfigurableListableBeanFactory beans;

  /** Each bean's class before any proxy. */
  private final Map<String, Class<?>> created = new ConcurrentHashMap<>();

  @Override
  public void setBeanFactory(BeanFactory beans) {
    this.beans = (ConfigurableListableBeanFactory) beans;
  }

  @Override
  public int getOrder() {
    return LOWEST_PRECEDENCE;
  }

  @Override
  public void postProcessMergedBeanDefinition(RootBeanDefinition bean, Class<?> type, String name) {
    created.put(name, type);
  }

  /**
   * A post-processor that knows of no cycle may have put its own proxy in place of the early one.
   */
  @Override
  boolean needsSecondVisit(Object bean, String name) {
    return bean instanceof Advised;
  }

  @Override
  Object visit(Object bean, String name) {
    // Another library's wrapper hides the proxy that it calls.
    if (bean instanceof Advised || bean.getClass().equals(created.get(name))) {
      verify(bean);
    }
    return bean;
  }

  /**
   * Spring has not created these objects, or has done so before any post-processor. In a test's
   * context, they are the fakes and mocks that replace its beans.
   */
  @Override
  public void afterSingletonsInstantiated() {
    if (isLoadedByATest()) {
      return;
    }
    for (String name : beans.getSingletonNames()) {
      Object bean = created.containsKey(name) ? null : beans.getSingleton(name);
      if (bean != null) {
        verify(bean);
      }
    }
  }

  private void verify(Object bean) {
    var chain = new AdviceChain(bean);
    for (Class<?> type : chain.declaringTypes()) {
      for (Method method : AnnotatedMethods.of(type).keySet()) {
        Optional<String> reason = problem(bean, chain, type, method);
        if (reason.isPresent() && !isMock(bean)) {
          throw LockedMethod.invalid(method, reason.get(), null);
        }
      }
    }
  }

  private Optional<String> problem(Object bean, AdviceChain chain, Class<?> type, Method method) {
    List<Method> calls = intercepted(bean, type, method);
    if (bean instanceof Advised && calls.isEmpty()) {
      return Optional.of(
          Proxy.isProxyClass(bean.getClass())
              ? "the bean's proxy has only its interfaces; declare the method in one"
              : "the bean's proxy cannot override it; make it public, and not final");
    }
    return (calls.isEmpty() ? List.of(method) : calls)
        .stream().flatMap(it -> problem(it, chain).stream()).findFirst();
  }

  private Optional<String> problem(Method call, AdviceChain chain) {
    List<Object> advice = chain.adviceOf(call);
    List<Object> outside = advice.stream().takeWhile(it -> !(it instanceof LockAdvice)).toList();
    if (outside.size() == advice.size()) {
      return Optional.of(
          "no proxy takes its lock; let Spring create the bean, inject it into a post-processor"
              + " only with @Lazy, and do the same in a cycle of beans");
    } else if (outside.stream()
        .anyMatch(it -> AdviceChain.isTransaction(it) || AdviceChain.isCache(it))) {
      return Optional.of(
          "another proxy puts a transaction or a cache outside its lock; remove that proxy, or"
              + " move the annotation to a bean that calls this one");
    } else if (WithLockPostProcessor.HAS_TRANSACTIONS
        && advice.stream().noneMatch(AdviceChain::isTransaction)
        && TransactionAdvice.needsProxy(call, chain.targetClass, beans)) {
      return Optional.of(
          "no proxy applies its @Transactional; inject the bean into a post-processor or an"
              + " advisor only with @Lazy");
    }
    return Optional.empty();
  }

  /** The methods by which a caller reaches {@code method} through the bean's proxy. */
  private static List<Method> intercepted(Object bean, Class<?> type, Method method) {
    Class<?> proxy = bean.getClass();
    if (Proxy.isProxyClass(proxy)) {
      return Arrays.stream(proxy.getInterfaces())
          .flatMap(it -> Arrays.stream(it.getMethods()))
          .filter(it -> AnnotatedMethods.leadsTo(it, method, type))
          .toList();
    }
    Method found = ReflectionUtils.findMethod(proxy, method.getName(), method.getParameterTypes());
    return found != null && found.getDeclaringClass().equals(proxy) ? List.of(method) : List.of();
  }

  private static boolean isLoadedByATest() {
    return StackWalker.getInstance()
        .walk(frames -> frames.anyMatch(it -> it.getClassName().startsWith(TEST_FRAMEWORK)));
  }

  private static boolean isMock(Object bean) {
    Object target = AopProxyUtils.getSingletonTarget(bean);
    return target == null ? Mocks.isMock(bean) : isMock(target);
  }
}
