package dev.leasehold.spring.boot;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdException;
import dev.leasehold.internal.GuardObserver;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.support.AbstractBeanDefinition;
import org.springframework.beans.factory.support.MergedBeanDefinitionPostProcessor;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationContextAware;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.PriorityOrdered;

/**
 * Ends a context's clients. When the context begins to close, it limits their waits for locks.
 * Before any bean is destroyed, it waits for the work that holds a lock. It drains the clients only
 * after the other beans, because executors finish their tasks while they are destroyed. As an early
 * post-processor it is created first and destroyed last, also after a failed start.
 */
@SuppressWarnings("NullAway.Init")
final class GracefulShutdown
    implements ApplicationContextAware,
        MergedBeanDefinitionPostProcessor,
        PriorityOrdered,
        GuardObserver,
        SmartLifecycle,
        ApplicationListener<ContextClosedEvent>,
        DisposableBean {
  private static final Logger LOG = LoggerFactory.getLogger(GracefulShutdown.class);
  private static final Duration POLL_INTERVAL = Duration.ofMillis(10);

  private ApplicationContext context;
  private final Set<String> beanNames = ConcurrentHashMap.newKeySet();
  private final Set<Leasehold> clients = ConcurrentHashMap.newKeySet();

  /** Weak, so that a guard that is never closed is still collected, with its warning. */
  private final Set<Guard> guards =
      Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

  private PendingWaits waits;

  /** What is left of the timeout, which both waits for held locks share. */
  private Duration patience;

  private volatile boolean isClosing;

  @Override
  public void setApplicationContext(ApplicationContext context) {
    this.context = context;
    patience =
        Binder.get(context.getEnvironment())
            .bind("leasehold.shutdown-timeout", Duration.class)
            .orElseGet(() -> Duration.ofSeconds(30));
    waits = new PendingWaits(patience);
    GuardObserver.ALL.add(this);
  }

  /** Takes over closing {@code client}, and returns it. */
  Leasehold adopt(Leasehold client) {
    clients.add(client);
    return client;
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  /** Spring would close an application's own client, which releases the locks of running work. */
  @Override
  public void postProcessMergedBeanDefinition(RootBeanDefinition bean, Class<?> type, String name) {
    String method = bean.getDestroyMethodName();
    if (type == Leasehold.class
        && bean.isSingleton()
        && (method == null || method.equals(AbstractBeanDefinition.INFER_METHOD))) {
      bean.setDestroyMethodName("");
      beanNames.add(name);
    }
  }

  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    return bean instanceof Leasehold client && beanNames.contains(name) ? adopt(client) : bean;
  }

  void limitWaits() {
    waits.limit();
  }

  @Override
  public void waiting(Leasehold client, boolean isCandidate, CompletableFuture<?> wait) {
    if (clients.contains(client)) {
      waits.add(wait, isCandidate);
    }
  }

  @Override
  public void opened(Leasehold client, Guard guard) {
    if (clients.contains(client)) {
      guards.add(guard);
    }
  }

  @Override
  public void released(Guard guard) {
    guards.remove(guard);
  }

  /** It stops after web servers, listeners and schedulers, and before connection factories. */
  @Override
  public int getPhase() {
    return 1;
  }

  @Override
  public boolean isRunning() {
    return true;
  }

  @Override
  public void start() {}

  @Override
  public void onApplicationEvent(ContextClosedEvent event) {
    if (event.getApplicationContext().equals(context)) {
      isClosing = true;
      limitWaits();
    }
  }

  /** A context that is only stopped can start again, as between tests, so nothing need end. */
  @Override
  public void stop() {
    List<Guard> running = isClosing ? List.of(guards.toArray(new Guard[0])) : List.of();
    patiently(() -> {
      long began = System.nanoTime();
      while (running.stream().anyMatch(Guard::isHeld) && since(began).compareTo(patience) < 0) {
        Thread.sleep(POLL_INTERVAL);
      }
    });
  }

  @Override
  public void destroy() {
    GuardObserver.ALL.remove(this);
    for (Leasehold client : clients) {
      patiently(() -> drain(client));
    }
    waits.close();
  }

  private void drain(Leasehold client) throws InterruptedException {
    try {
      List<String> held = client.drain(patience.isNegative() ? Duration.ZERO : patience);
      if (!held.isEmpty()) {
        LOG.warn(
            "locks {} are still held after leasehold.shutdown-timeout; they stay held until their"
                + " work or the process ends",
            held);
      }
    } catch (LeaseholdException failure) {
      LOG.warn("locks that could not be released expire with their TTL", failure);
    } finally {
      // Unless it is closed by now. The process may outlive its context, as in a servlet container.
      var _ = client.drainAsync(Duration.ofDays(1));
    }
  }

  private interface Wait {
    void run() throws InterruptedException;
  }

  /** An earlier interrupt does not cut the wait short: the last releases would never be sent. */
  private void patiently(Wait wait) {
    boolean wasInterrupted = Thread.interrupted();
    long began = System.nanoTime();
    try {
      wait.run();
      patience = patience.minus(since(began));
    } catch (InterruptedException interrupted) {
      wasInterrupted = true;
      patience = Duration.ZERO;
    }
    if (wasInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private static Duration since(long nanoTime) {
    return Duration.ofNanos(System.nanoTime() - nanoTime);
  }
}
