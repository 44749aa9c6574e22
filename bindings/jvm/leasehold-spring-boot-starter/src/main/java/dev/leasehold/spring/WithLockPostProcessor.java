package dev.leasehold.spring;

import dev.leasehold.Leasehold;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.Advisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AdvisedSupport;
import org.springframework.aop.framework.AopInfrastructureBean;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.StaticMethodMatcherPointcut;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;

/**
 * Makes {@link WithLock} work; the starter registers it. It places the lock directly outside a
 * bean's transaction advice and the claim directly inside, whatever order that advice has.
 */
public final class WithLockPostProcessor
    implements BeanPostProcessor, SmartInitializingSingleton, Ordered {
  private static final boolean HAS_TRANSACTIONS =
      ClassUtils.isPresent(
          "org.springframework.transaction.interceptor.TransactionInterceptor",
          WithLockPostProcessor.class.getClassLoader());

  private final ConfigurableListableBeanFactory beans;
  private final Supplier<Leasehold> locks;
  private final Map<Class<?>, Map<Method, LockedMethod>> known = new ConcurrentHashMap<>();

  /** Uses the {@link Leasehold} bean of {@code beans}. */
  public WithLockPostProcessor(ConfigurableListableBeanFactory beans) {
    this.beans = beans;
    this.locks = SingletonSupplier.of(() -> beans.getBean(Leasehold.class))::obtain;
  }

  /** After the transaction's proxy is made, and before listeners and schedulers take the bean. */
  @Override
  public int getOrder() {
    return LOWEST_PRECEDENCE - 10;
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String beanName) {
    Class<?> type = AopUtils.getTargetClass(bean);
    var methods = new HashMap<>(methodsOf(type));
    Class<?>[] interfaces = {};
    if (Proxy.isProxyClass(bean.getClass()) && bean instanceof Advised) {
      // The target of a Spring Data repository does not implement its interface.
      interfaces = AopProxyUtils.proxiedUserInterfaces(bean);
      Arrays.stream(interfaces)
          .filter(it -> !it.isAssignableFrom(type))
          .forEach(it -> methods.putAll(methodsOf(it)));
    }
    if (methods.isEmpty() || bean instanceof AopInfrastructureBean) {
      return bean;
    }
    for (Method method : methods.keySet()) {
      requireProxied(method, type, interfaces);
      requireNoCallback(method, beanName);
    }
    if (bean instanceof Advised advised) {
      advise(advised, type, methods);
      return bean;
    }
    var proxy = new ProxyFactory(bean);
    proxy.setProxyTargetClass(true);
    advise(proxy, type, methods);
    return proxy.getProxy(beans.getBeanClassLoader());
  }

  /**
   * Validates lazy beans too, and the options that only the client can judge. Migrations have run.
   */
  @Override
  public void afterSingletonsInstantiated() {
    for (String name : beans.getBeanDefinitionNames()) {
      Class<?> type =
          beans.getBeanDefinition(name).isAbstract() ? null : beans.getType(name, false);
      if (type != null && !Proxy.isProxyClass(type)) {
        methodsOf(ClassUtils.getUserClass(type));
      }
    }
    var all = known.values().stream().flatMap(it -> it.values().stream()).toList();
    for (LockedMethod it : all) {
      try {
        it.describe(locks.get(), "sample");
      } catch (RuntimeException failure) {
        throw LockedMethod.invalid(it.method(), String.valueOf(failure.getMessage()), failure);
      }
    }
    if (HAS_TRANSACTIONS) {
      TransactionAdvice.createTable(all, beans);
    }
  }

  private void advise(Advised proxy, Class<?> type, Map<Method, LockedMethod> methods) {
    // Without a target, the last advice does the work.
    boolean hasTarget = !AdvisedSupport.EMPTY_TARGET_SOURCE.equals(proxy.getTargetSource());
    int position = proxy.getAdvisorCount() - (hasTarget ? 0 : 1);
    LockAdvice.Boundary boundary = (method, invocation) -> guard -> invocation.proceed();
    if (HAS_TRANSACTIONS) {
      var inner = new TransactionAdvice(proxy, type, methods.values(), beans);
      position = inner.position().orElse(position);
      proxy.addAdvisor(position + (inner.position().isPresent() ? 1 : 0), advisor(inner, methods));
      boundary = inner;
    }
    proxy.addAdvisor(position, advisor(new LockAdvice(locks, type, methods, boundary), methods));
  }

  private static Advisor advisor(MethodInterceptor advice, Map<Method, LockedMethod> methods) {
    var pointcut =
        new StaticMethodMatcherPointcut() {
          @Override
          public boolean matches(Method method, Class<?> type) {
            return methods.containsKey(AopUtils.getMostSpecificMethod(method, type));
          }
        };
    return new DefaultPointcutAdvisor(pointcut, advice);
  }

  private static void requireProxied(Method method, Class<?> type, Class<?>[] interfaces) {
    if (interfaces.length == 0 && Modifier.isFinal(type.getModifiers())) {
      throw LockedMethod.invalid(method, "a proxy cannot extend its class, which is final", null);
    } else if (interfaces.length > 0
        && Arrays.stream(interfaces)
            .flatMap(it -> Arrays.stream(it.getMethods()))
            .noneMatch(it -> AopUtils.getMostSpecificMethod(it, type).equals(method))) {
      throw LockedMethod.invalid(
          method, "the bean's proxy has only its interfaces; declare the method in one", null);
    }
  }

  private void requireNoCallback(Method method, String beanName) {
    if (method.getParameterCount() == 0 && beans.containsBeanDefinition(beanName)) {
      BeanDefinition bean = beans.getMergedBeanDefinition(beanName);
      String name = method.getName();
      if (name.equals(bean.getInitMethodName()) || name.equals(bean.getDestroyMethodName())) {
        throw LockedMethod.invalid(method, LockedMethod.CALLBACK, null);
      }
    }
  }

  private Map<Method, LockedMethod> methodsOf(Class<?> type) {
    return known.computeIfAbsent(type, this::inspect);
  }

  private Map<Method, LockedMethod> inspect(Class<?> type) {
    UnaryOperator<String> resolve = it -> Objects.requireNonNull(beans.resolveEmbeddedValue(it));
    var methods = new HashMap<Method, LockedMethod>();
    annotations(type)
        .forEach((it, lock) -> methods.put(it, LockedMethod.of(it, type, lock, resolve)));
    return Map.copyOf(methods);
  }

  private static Map<Method, WithLock> annotations(Class<?> type) {
    MethodIntrospector.MetadataLookup<WithLock> lookup =
        method -> AnnotatedElementUtils.findMergedAnnotation(method, WithLock.class);
    try {
      return AnnotationUtils.isCandidateClass(type, WithLock.class)
          ? MethodIntrospector.selectMethods(type, lookup)
          : Map.of();
    } catch (IllegalStateException | LinkageError absentLibrary) {
      // A method's signature needs a missing class, so Spring could make no proxy either.
      return Map.of();
    }
  }
}
