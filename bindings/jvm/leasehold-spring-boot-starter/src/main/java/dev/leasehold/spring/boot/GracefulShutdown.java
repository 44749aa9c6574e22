package dev.leasehold.spring.boot;

import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.event.ContextClosedEvent;

/** Drains the client when its context closes, while running work still has all its beans. */
final class GracefulShutdown
    implements SmartLifecycle, ApplicationListener<ContextClosedEvent>, DisposableBean {
  private static final Logger LOG = LoggerFactory.getLogger(GracefulShutdown.class);

  private final Leasehold locks;
  private final Duration timeout;
  private final ApplicationContext context;
  private final AtomicBoolean hasDrained = new AtomicBoolean();
  private volatile boolean isClosing;

  GracefulShutdown(Leasehold locks, Duration timeout, ApplicationContext context) {
    this.locks = locks;
    this.timeout = timeout;
    this.context = context;
  }

  /** It stops after web servers, listeners and schedulers, and before connection factories. */
  @Override
  public int getPhase() {
    return 1;
  }

  @Override
  public boolean isRunning() {
    return !hasDrained.get();
  }

  @Override
  public void start() {}

  @Override
  public void onApplicationEvent(ContextClosedEvent event) {
    if (event.getApplicationContext().equals(context)) {
      isClosing = true;
    }
  }

  /** A context that is only stopped can start again, as between tests, but a client cannot. */
  @Override
  public void stop() {
    if (isClosing) {
      destroy();
    }
  }

  @Override
  public void destroy() {
    if (hasDrained.getAndSet(true)) {
      return;
    }
    try {
      List<String> held = locks.drain(timeout);
      if (held.isEmpty()) {
        return;
      }
      LOG.warn(
          "locks {} are still held after leasehold.shutdown-timeout; they stay held until their"
              + " work or the process ends",
          held);
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
    } catch (LeaseholdException failure) {
      LOG.warn("locks that could not be released expire with their TTL", failure);
      return;
    }
    // The process may outlive its context, as in an application server.
    var unused = locks.drainAsync(Duration.ofDays(1));
  }
}
