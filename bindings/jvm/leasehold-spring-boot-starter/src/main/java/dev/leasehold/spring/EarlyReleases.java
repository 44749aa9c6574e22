package dev.leasehold.spring;

import dev.leasehold.Guard;
import dev.leasehold.internal.GuardObserver;
import org.springframework.beans.factory.DisposableBean;

/**
 * Rolls back a writing transaction in which a mutex ends without a claim; the starter registers it.
 * The commit throws, and not the release, which in a {@code finally} would hide another exception.
 */
public final class EarlyReleases implements GuardObserver, DisposableBean {
  /** Starts to observe, until it is destroyed. */
  public EarlyReleases() {
    GuardObserver.ALL.add(this);
  }

  @Override
  public void destroy() {
    GuardObserver.ALL.remove(this);
  }

  @Override
  public void claimed(Guard guard) {
    PendingCommit.current().ifPresent(it -> it.claim(guard));
  }

  @Override
  public void exclusionEnded(Guard guard) {
    if (guard.checksCommits()) {
      PendingCommit.current()
          .filter(it -> !it.hasClaimed(guard) && !TestTransactions.isOwnTransaction())
          .ifPresent(it -> it.veto(refusal(guard)));
    }
  }

  /** Its stack trace shows the release. */
  private static IllegalStateException refusal(Guard guard) {
    return new IllegalStateException(
        ("lock %s ended before its transaction committed, so the next holder could lose an update;"
                + " lock outside the transaction, as @WithLock does, or call"
                + " guard.skipCommitChecks() if the lock protects no rows")
            .formatted(guard.fencingTokens().keySet()));
  }
}
