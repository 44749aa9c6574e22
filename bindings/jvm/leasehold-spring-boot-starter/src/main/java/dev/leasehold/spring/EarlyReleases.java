package dev.leasehold.spring;

import static org.springframework.transaction.support.TransactionSynchronizationManager.getSynchronizations;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isActualTransactionActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isCurrentTransactionReadOnly;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isSynchronizationActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.registerSynchronization;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.internal.GuardObserver;
import java.util.HashSet;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.transaction.support.TransactionSynchronization;

/** Warns about a lock that is acquired and released inside a writing transaction, unclaimed. */
public final class EarlyReleases implements GuardObserver, DisposableBean {
  private static final Logger LOG = LoggerFactory.getLogger(EarlyReleases.class);
  private static final Set<String> CALL_SITES = ConcurrentHashMap.newKeySet();
  private static final String LIBRARIES =
      "(dev\\.leasehold|java|jdk|kotlin|net\\.javacrumbs|org\\.springframework)\\..*";

  /** One transaction's guards that must not be released yet. */
  private static final class Unclaimed implements TransactionSynchronization {
    private final Set<Guard> guards = new HashSet<>();

    /** Before the application's callbacks, which may release after the commit. */
    @Override
    public int getOrder() {
      return HIGHEST_PRECEDENCE;
    }

    @Override
    public void afterCommit() {
      guards.clear();
    }
  }

  /** Starts to observe, until it is destroyed. The starter registers one. */
  public EarlyReleases() {
    GuardObserver.ALL.add(this);
  }

  @Override
  public void destroy() {
    GuardObserver.ALL.remove(this);
  }

  @Override
  public void opened(Leasehold client, Guard guard) {
    if (isSynchronizationActive()
        && isActualTransactionActive()
        && !isCurrentTransactionReadOnly()
        && !TestTransactions.isOnlyOneOpen()) {
      Unclaimed unclaimed = current().orElseGet(Unclaimed::new);
      registerSynchronization(unclaimed);
      unclaimed.guards.add(guard);
    }
  }

  @Override
  public void claimed(Guard guard) {
    current().ifPresent(it -> it.guards.remove(guard));
  }

  @Override
  public void released(Guard guard) {
    if (current().filter(it -> it.guards.remove(guard)).isEmpty()) {
      return;
    }
    String site = callSite();
    if (CALL_SITES.add(site)) {
      LOG.warn(
          "lock {} is released at {} before its transaction commits, so the next holder can read"
              + " stale rows and lose an update; use @WithLock, or FencedTransactions.execute",
          guard.fencingTokens().keySet(),
          site);
    }
  }

  private static Optional<Unclaimed> current() {
    return isSynchronizationActive()
        ? getSynchronizations().stream()
            .filter(Unclaimed.class::isInstance)
            .map(Unclaimed.class::cast)
            .findFirst()
        : Optional.empty();
  }

  private static String callSite() {
    return StackWalker.getInstance()
        .walk(frames -> frames.filter(it -> !it.getClassName().matches(LIBRARIES)).findFirst())
        .map(Object::toString)
        .orElse("an unknown place");
  }
}
