package dev.leasehold.spring;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.aop.framework.AopInfrastructureBean;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;

/** A post-processor that also sees the early reference to a bean in a cycle, as proxies must. */
abstract class BeanVisitor implements SmartInstantiationAwareBeanPostProcessor {
  private final Set<String> inCycle = ConcurrentHashMap.newKeySet();

  /** Returns the bean or a proxy of it. */
  abstract Object visit(Object bean, String name);

  /** Whether an initialized bean needs a visit, although its early reference has had one. */
  boolean needsSecondVisit(Object bean, String name) {
    return false;
  }

  @Override
  public boolean postProcessAfterInstantiation(Object bean, String name) {
    // An earlier attempt to create it may have failed.
    inCycle.remove(name);
    return true;
  }

  @Override
  public Object getEarlyBeanReference(Object bean, String name) {
    inCycle.add(name);
    return bean instanceof AopInfrastructureBean ? bean : visit(bean, name);
  }

  /** If a bean in a cycle stays unwrapped here, Spring replaces it with its early reference. */
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    boolean isDone = inCycle.remove(name) && !needsSecondVisit(bean, name);
    return isDone || bean instanceof AopInfrastructureBean ? bean : visit(bean, name);
  }
}
