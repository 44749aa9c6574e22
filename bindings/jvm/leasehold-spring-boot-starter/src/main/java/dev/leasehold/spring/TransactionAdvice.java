package dev.leasehold.spring;

import static org.springframework.transaction.TransactionDefinition.PROPAGATION_MANDATORY;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_NOT_SUPPORTED;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRES_NEW;

import dev.leasehold.Guard;
import dev.leasehold.spring.LockContext.Frame;
import java.lang.reflect.Method;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.BeanFactoryUtils;
import org.springframework.beans.factory.HierarchicalBeanFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.config.TransactionManagementConfigUtils;
import org.springframework.transaction.interceptor.DefaultTransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;

/**
 * Joins a {@link WithLock} method to Spring's transaction advice: as a boundary it runs outside
 * that advice, and as an interceptor inside.
 */
final class TransactionAdvice implements LockAdvice.Boundary, MethodInterceptor {
  private final LockedMethod method;
  private final Class<?> type;
  private final ListableBeanFactory beans;

  /** The advice that begins the method's transaction, or else any of the bean's. */
  private final @Nullable TransactionInterceptor transactions;

  TransactionAdvice(AdviceChain chain, LockedMethod method, ListableBeanFactory beans) {
    this.method = method;
    this.type = chain.targetClass;
    this.beans = beans;
    List<Object> own = chain.adviceOf(method.method());
    transactions =
        chain
            .before(it -> it instanceof TransactionInterceptor && own.contains(it))
            .or(() -> chain.before(TransactionInterceptor.class::isInstance))
            .map(it -> (TransactionInterceptor) it.proxy().getAdvisors()[it.index()].getAdvice())
            .orElse(null);
    validate();
  }

  /**
   * Whether the method is transactional, in a context that uses proxies and not AspectJ for that.
   */
  static boolean needsProxy(Method method, Class<?> type, HierarchicalBeanFactory beans) {
    return beans.containsLocalBean(TransactionManagementConfigUtils.TRANSACTION_ADVISOR_BEAN_NAME)
        && new AnnotationTransactionAttributeSource().getTransactionAttribute(method, type) != null;
  }

  /** Creates the table {@code fences} if one of the methods will claim in the main database. */
  static void createTable(Collection<LockedMethod> methods, BeanFactory beans) {
    boolean claims =
        methods.stream()
            .filter(LockedMethod::fence)
            .map(TransactionAdvice::declared)
            .anyMatch(
                it -> it != null && !it.isReadOnly() && !StringUtils.hasText(it.getQualifier()));
    if (claims) {
      beans.getBeanProvider(DataSource.class).ifUnique(it -> Claims.createTable(it));
    }
  }

  private static @Nullable TransactionAttribute declared(LockedMethod it) {
    return new AnnotationTransactionAttributeSource(false)
        .getTransactionAttribute(it.method(), it.beanClass());
  }

  /** Whether this interceptor belongs directly inside {@code advice}. */
  boolean isTransaction(Object advice) {
    return advice.equals(transactions);
  }

  @Override
  public LockAdvice.Section prepare(MethodInvocation invocation) {
    return new Call(invocation);
  }

  @Override
  public @Nullable Object invoke(MethodInvocation invocation) throws Throwable {
    List<Frame> frames = LockContext.frames();
    if (!frames.isEmpty() && frames.getFirst().section instanceof Call call && call.isOf(this)) {
      return call.inside(frames.getFirst(), invocation);
    }
    throw LockedMethod.invalid(
        method.method(), "the call has bypassed its lock; call it on the injected bean", null);
  }

  private void validate() {
    TransactionAttribute attribute = attribute(method.method());
    if (attribute != null && attribute.getPropagationBehavior() == PROPAGATION_MANDATORY) {
      throw LockedMethod.invalid(
          method.method(), "a MANDATORY transaction commits after the release; use REQUIRED", null);
    } else if (attribute == null && method.fence() && declared(method) != null && hasManager()) {
      throw LockedMethod.invalid(
          method.method(),
          "no proxy applies its @Transactional, so it is not fenced; enable transaction proxies, or"
              + " set fence = false and call FencedTransactions.claim in it",
          null);
    }
  }

  /** Without one there are no transactions at all, as in a test that mocks its repositories. */
  private boolean hasManager() {
    return BeanFactoryUtils.beanNamesForTypeIncludingAncestors(
                beans, TransactionManager.class, true, false)
            .length
        > 0;
  }

  private @Nullable TransactionAttribute attribute(Method called) {
    var source = transactions == null ? null : transactions.getTransactionAttributeSource();
    return source == null ? null : source.getTransactionAttribute(called, type);
  }

  @SuppressWarnings("NullAway") // it does not see that a Step's type can be nullable
  private final class Call implements LockAdvice.Section {
    private final MethodInvocation invocation;
    private final @Nullable TransactionAttribute attribute;
    private final LockedTransaction transaction;
    private boolean hasTransaction;
    private @Nullable Object returned;
    private @Nullable IllegalTransactionStateException refusal;

    Call(MethodInvocation invocation) {
      this.invocation = invocation;
      attribute = attribute(invocation.getMethod());
      transaction =
          new LockedTransaction(
              ClassUtils.getQualifiedMethodName(method.method()),
              attribute != null && attribute.getPropagationBehavior() == PROPAGATION_REQUIRES_NEW);
    }

    boolean isOf(TransactionAdvice advice) {
      return advice.equals(TransactionAdvice.this);
    }

    @Override
    public void admit() {
      transaction.refuseOpenTransaction();
      if (EarlierReads.HAS_JPA && (attribute == null || !attribute.isReadOnly())) {
        EntityArguments.refuse(method.method(), invocation.getArguments(), beans);
      }
    }

    @Override
    public @Nullable Object run(Guard guard) throws Throwable {
      Object result =
          transaction.outside(
              guard,
              () ->
                  transaction.followsAnother()
                      ? suspending(attribute).invoke(invocation)
                      : invocation.proceed());
      if (refusal != null) {
        throw refusal;
      }
      return result;
    }

    @Override
    public boolean hasCommitted() {
      return hasTransaction;
    }

    @Override
    public @Nullable Object returned() {
      return returned;
    }

    @Nullable Object inside(Frame frame, MethodInvocation inner) throws Throwable {
      if (transaction.isInOpenTransaction()) {
        return readCache(inner);
      }
      hasTransaction =
          attribute != null && TransactionSynchronizationManager.isActualTransactionActive();
      if (!hasTransaction) {
        frame.withoutTransaction = method;
        return inner.proceed();
      }
      TransactionStatus status = TransactionAspectSupport.currentTransactionStatus();
      Guard guard = frame.guard;
      return transaction.inside(
          guard,
          status,
          () -> {
            if (method.fence() && !Objects.requireNonNull(attribute).isReadOnly()) {
              transaction.claimOnItsDataSource(guard, method.idleTimeout());
            }
            return true;
          },
          () -> returned = inner.proceed());
    }

    /**
     * A miss is rethrown outside Spring's advice, which would roll back the caller's transaction.
     */
    private @Nullable Object readCache(MethodInvocation inner) throws Throwable {
      try {
        return inner.proceed();
      } catch (IllegalTransactionStateException miss) {
        refusal = miss;
        return null;
      }
    }
  }

  /** Suspends a transaction that has ended, whose connection would commit after the release. */
  private TransactionInterceptor suspending(@Nullable TransactionAttribute own) {
    var attribute = new DefaultTransactionAttribute(PROPAGATION_NOT_SUPPORTED);
    attribute.setQualifier(own == null ? null : own.getQualifier());
    var interceptor = new TransactionInterceptor();
    interceptor.setBeanFactory(beans);
    if (transactions != null) {
      interceptor.setTransactionManager(transactions.getTransactionManager());
    }
    interceptor.setTransactionAttributeSource((called, target) -> attribute);
    return interceptor;
  }
}
