package dev.leasehold.spring;

import dev.leasehold.Leasehold;
import dev.leasehold.internal.Mocks;
import dev.leasehold.spring.AdviceChain.Position;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.Advisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.StaticMethodMatcherPointcut;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.BeanFactoryAware;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.Ordered;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;

/**
 * Makes {@link WithLock} work; the starter registers it. It places the lock directly outside a
 * method's cache and transaction advice, and the claim directly inside the latter, whatever order
 * that advice has.
 */
public final class WithLockPostProcessor extends BeanVisitor
    implements BeanFactoryAware, SmartInitializingSingleton, Ordered {
  static final boolean HAS_TRANSACTIONS =
      ClassUtils.isPresent(
          "org.springframework.transaction.interceptor.TransactionInterceptor",
          WithLockPostProcessor.class.getClassLoader());

  @SuppressWarnings("NullAway.Init")
  private ConfigurableListableBeanFactory beans;

  private final Supplier<Leasehold> locks =
      SingletonSupplier.of(() -> beans.getBean(Leasehold.class))::obtain;
  private final Map<Class<?>, List<LockedMethod>> known = new ConcurrentHashMap<>();

  /** Uses the {@link Leasehold} bean of the context that it is in. */
  public WithLockPostProcessor() {}

  @Override
  public void setBeanFactory(BeanFactory beans) {
    this.beans = (ConfigurableListableBeanFactory) beans;
  }

  /** After the transaction's proxy is made, and before listeners and schedulers take the bean. */
  @Override
  public int getOrder() {
    return LOWEST_PRECEDENCE - 10;
  }

  @Override
  Object visit(Object bean, String name) {
    List<LockedMethod> methods =
        new AdviceChain(bean)
            .declaringTypes().stream().flatMap(it -> methodsOf(it).stream()).toList();
    if (methods.isEmpty()) {
      return bean;
    }
    methods.forEach(it -> requireNoCallback(it.method(), name));
    Object proxy = bean instanceof Advised ? bean : proxy(bean, methods.getFirst());
    var chain = new AdviceChain(proxy);
    for (LockedMethod it : methods) {
      // A bean can be another under a second name, and two interfaces can share a method.
      if (chain.adviceOf(it.method()).stream().noneMatch(LockAdvice.class::isInstance)) {
        advise(chain, it);
      }
    }
    return proxy;
  }

  /**
   * Validates lazy beans too, and the options that only the client can judge. Migrations have run.
   */
  @Override
  public void afterSingletonsInstantiated() {
    for (String name : beans.getBeanDefinitionNames()) {
      Class<?> type =
          beans.getBeanDefinition(name).isAbstract() ? null : beans.getType(name, false);
      if (type != null && !Proxy.isProxyClass(type) && !ClassUtils.isLambdaClass(type)) {
        methodsOf(ClassUtils.getUserClass(type));
      }
    }
    var all = known.values().stream().flatMap(List::stream).toList();
    for (LockedMethod it : all) {
      try {
        if (!Mocks.isMock(locks.get())) {
          it.describe(locks.get(), List.of("sample"));
        }
      } catch (RuntimeException failure) {
        throw LockedMethod.invalid(it.method(), String.valueOf(failure.getMessage()), failure);
      }
    }
    if (HAS_TRANSACTIONS) {
      TransactionAdvice.createTable(all, beans);
    }
  }

  /** It has no advice yet, so that all instances of a prototype share one proxy class. */
  private Object proxy(Object bean, LockedMethod method) {
    if (!method.beanClass().isInterface() && Modifier.isFinal(bean.getClass().getModifiers())) {
      throw LockedMethod.invalid(
          method.method(), "a proxy cannot extend its class, which is final", null);
    }
    var factory = new ProxyFactory(bean);
    factory.setProxyTargetClass(true);
    return factory.getProxy(beans.getBeanClassLoader());
  }

  private void advise(AdviceChain chain, LockedMethod method) {
    LockAdvice.Boundary boundary = invocation -> guard -> invocation.proceed();
    if (HAS_TRANSACTIONS) {
      var inner = new TransactionAdvice(chain, method, beans);
      chain
          .before(inner::isTransaction)
          .map(Position::next)
          .orElseGet(() -> chain.end(method.method()))
          .insert(advisor(inner, method));
      boundary = inner;
    }
    List<Object> advice = chain.adviceOf(method.method());
    chain
        .before(it -> AdviceChain.isCache(it) && advice.contains(it))
        .ifPresent(it -> it.next().insert(advisor(LockAdvice::resume, method)));
    Position position =
        chain
            .before(it ->
                AdviceChain.isTransaction(it)
                    || (advice.contains(it)
                        && (AdviceChain.isCache(it) || it instanceof LockAdvice.Boundary)))
            .orElseGet(() -> chain.end(method.method()));
    boolean mayHitCache = chain.mayHitCache(position.proxy(), method.method());
    position.insert(advisor(new LockAdvice(locks, method, boundary, mayHitCache), method));
  }

  private static Advisor advisor(MethodInterceptor advice, LockedMethod locked) {
    var pointcut =
        new StaticMethodMatcherPointcut() {
          @Override
          public boolean matches(Method called, Class<?> type) {
            return AnnotatedMethods.leadsTo(called, locked.method(), locked.beanClass());
          }
        };
    return new DefaultPointcutAdvisor(pointcut, advice);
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

  private List<LockedMethod> methodsOf(Class<?> type) {
    return known.computeIfAbsent(type, this::inspect);
  }

  private List<LockedMethod> inspect(Class<?> type) {
    UnaryOperator<String> resolve = it -> Objects.requireNonNull(beans.resolveEmbeddedValue(it));
    return AnnotatedMethods.of(type).entrySet().stream()
        .map(it -> LockedMethod.of(it.getKey(), type, it.getValue(), resolve))
        .toList();
  }
}
