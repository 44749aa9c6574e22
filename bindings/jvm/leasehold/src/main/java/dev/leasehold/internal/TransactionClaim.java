package dev.leasehold.internal;

import dev.leasehold.Guard;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * The claim of a call that locks and commits. Unlike a bare claim, it waits only as long as its
 * lock, and admits the other holders of a read lock or a semaphore.
 */
public final class TransactionClaim implements AutoCloseable {
  private final Guard guard;
  private final Map<String, Object> options = new HashMap<>();
  private final boolean canRestart;
  private SqlFence.@Nullable Steps steps;

  /** With {@code canRestart}, the caller can repeat {@link #claim} in a new transaction. */
  public TransactionClaim(
      Guard guard, @Nullable Duration idleTimeout, boolean checkIsolation, boolean canRestart) {
    this.guard = guard;
    this.canRestart = canRestart;
    options.put("checkIsolation", checkIsolation);
    if (idleTimeout != null) {
      options.put("idleTimeout", idleTimeout);
    }
  }

  /** {@return true if the work can begin, and false if the caller must roll back and repeat it} */
  public boolean claim(Connection db) throws SQLException {
    if (steps == null) {
      steps = steps(db, false);
    }
    boolean isDone = steps.run(db);
    guard.check();
    if (isDone) {
      GuardObserver.ALL.forEach(it -> it.claimed(guard));
    }
    return isDone;
  }

  /** Throws if the work has failed or ended the transaction. It also works after {@link #close}. */
  public void checkBeforeCommit(Connection db) throws SQLException {
    try (SqlFence.Steps check = steps(db, true)) {
      check.run(db);
    }
  }

  @Override
  public void close() {
    if (steps != null) {
      steps.close();
    }
  }

  private SqlFence.Steps steps(Connection db, boolean isAfterWork) throws SQLException {
    Map<String, Object> request = SqlFence.request(db, guard.fencingTokens(), guard.ttl());
    request.put("canRestart", canRestart);
    request.put("isAfterWork", isAfterWork);
    Boolean known = isAfterWork ? null : SqlFence.isInTransaction(db);
    return SqlFence.get().transaction(guard, known, request, options);
  }
}
