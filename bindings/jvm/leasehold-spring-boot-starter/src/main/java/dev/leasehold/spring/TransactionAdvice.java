package dev.leasehold.spring;

import static org.springframework.transaction.TransactionDefinition.PROPAGATION_MANDATORY;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_NOT_SUPPORTED;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRES_NEW;

import dev.leasehold.Guard;
import java.lang.reflect.Method;
import java.util.Collection;
import java.util.Objects;
import java.util.OptionalInt;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.Advisor;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.Advised;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.interceptor.DefaultTransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;

/**
 * Joins one bean's {@link WithLock} methods to Spring's transaction advice: as a boundary it runs
 * outside that advice, and as an interceptor inside.
 */
final class TransactionAdvice implements LockAdvice.Boundary, MethodInterceptor {
  private static final String CALL = TransactionAdvice.class.getName();

  private final Class<?> type;
  private final BeanFactory beans;
  private @Nullable TransactionInterceptor transactions;
  private OptionalInt position = OptionalInt.empty();

  TransactionAdvice(
      Advised proxy, Class<?> type, Collection<LockedMethod> methods, BeanFactory beans) {
    this.type = type;
    this.beans = beans;
    Advisor[] advisors = proxy.getAdvisors();
    for (int i = 0; i < advisors.length && transactions == null; i++) {
      if (advisors[i].getAdvice() instanceof TransactionInterceptor found) {
        transactions = found;
        position = OptionalInt.of(i);
      }
    }
    methods.forEach(this::validate);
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

  /** Where the proxy has its transaction advice. */
  OptionalInt position() {
    return position;
  }

  @Override
  public LockAdvice.Section prepare(LockedMethod method, MethodInvocation invocation) {
    return new Call(method, (ProxyMethodInvocation) invocation);
  }

  @Override
  public @Nullable Object invoke(MethodInvocation invocation) throws Throwable {
    var call = (Call) ((ProxyMethodInvocation) invocation).getUserAttribute(CALL);
    return Objects.requireNonNull(call).inside(invocation);
  }

  private void validate(LockedMethod it) {
    TransactionAttribute attribute = attribute(it.method());
    if (attribute != null && attribute.getPropagationBehavior() == PROPAGATION_MANDATORY) {
      throw LockedMethod.invalid(
          it.method(), "a MANDATORY transaction commits after the release; use REQUIRED", null);
    } else if (attribute == null && it.fence() && declared(it) != null) {
      LockContext.LOG.warn(
          "{} is not fenced, because no proxy applies its @Transactional; call"
              + " FencedTransactions.claim in it, and set fence = false",
          ClassUtils.getQualifiedMethodName(it.method()));
    }
  }

  private @Nullable TransactionAttribute attribute(Method method) {
    var source = transactions == null ? null : transactions.getTransactionAttributeSource();
    return source == null ? null : source.getTransactionAttribute(method, type);
  }

  @SuppressWarnings("NullAway") // it does not see that a Step's type can be nullable
  private final class Call implements LockAdvice.Section {
    private final LockedMethod method;
    private final ProxyMethodInvocation invocation;
    private final @Nullable TransactionAttribute attribute;
    private final LockedTransaction transaction;
    private boolean hasTransaction;
    private @Nullable Object returned;

    Call(LockedMethod method, ProxyMethodInvocation invocation) {
      this.method = method;
      this.invocation = invocation;
      attribute = attribute(invocation.getMethod());
      transaction =
          new LockedTransaction(
              ClassUtils.getQualifiedMethodName(method.method()),
              attribute != null && attribute.getPropagationBehavior() == PROPAGATION_REQUIRES_NEW);
      invocation.setUserAttribute(CALL, this);
    }

    @Override
    public @Nullable Object run(Guard guard) throws Throwable {
      return transaction.outside(
          guard,
          () ->
              transaction.followsAnother()
                  ? suspending(attribute).invoke(invocation)
                  : invocation.proceed());
    }

    @Override
    public boolean hasCommitted() {
      return hasTransaction;
    }

    @Override
    public @Nullable Object returned() {
      return returned;
    }

    @Nullable Object inside(MethodInvocation inner) throws Throwable {
      hasTransaction =
          attribute != null && TransactionSynchronizationManager.isActualTransactionActive();
      if (!hasTransaction) {
        refresh();
        return inner.proceed();
      }
      TransactionStatus status = TransactionAspectSupport.currentTransactionStatus();
      Guard guard = LockContext.currentGuard();
      return transaction.inside(
          guard,
          status,
          () -> {
            if (method.fence() && !Objects.requireNonNull(attribute).isReadOnly()) {
              transaction.claimOnItsDataSource(guard);
            }
            refresh();
          },
          () -> returned = inner.proceed());
    }

    private void refresh() {
      transaction
          .refreshEntities()
          .ifPresent(
              problem -> {
                throw new IllegalStateException(problem);
              });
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
    interceptor.setTransactionAttributeSource((method, target) -> attribute);
    return interceptor;
  }
}
