package dev.leasehold.spring;

import dev.leasehold.Guard;
import dev.leasehold.internal.GuardObserver;
import dev.leasehold.internal.SkippedChecks;
import java.util.Collection;
import java.util.function.Consumer;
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
    noteClaim(it -> it.claim(guard));
  }

  @Override
  public void claimed(Collection<Long> tokens) {
    noteClaim(it -> it.claim(tokens));
  }

  @Override
  public void exclusionEnded(Guard guard) {
    PendingCommit.current()
        .filter(it -> !SkippedChecks.contains(guard) && !it.covers(guard))
        .filter(it -> !TestTransactions.isOwnTransaction())
        .ifPresent(it -> it.veto(refusal(guard)));
  }

  /** The lock may now end before the commit, which could then no longer tell of earlier reads. */
  private static void noteClaim(Consumer<PendingCommit> note) {
    PendingCommit.current()
        .ifPresent(note.andThen(it -> EarlierReads.refusal().ifPresent(it::veto)));
  }

  /** Its stack trace shows the release. */
  private static IllegalStateException refusal(Guard guard) {
    return new IllegalStateException(
        ("lock %s ended before its transaction committed, so the next holder could lose an update;"
                + " lock outside the transaction, as @WithLock does (for ShedLock, give"
                + " @EnableSchedulerLock a lower order), or call"
                + " guard.skipCommitChecks() if the lock protects no rows")
            .formatted(guard.fencingTokens().keySet()));
  }
}
