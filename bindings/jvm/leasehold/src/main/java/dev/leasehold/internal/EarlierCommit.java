package dev.leasehold.internal;

import dev.leasehold.LockLostException;
import org.jspecify.annotations.Nullable;

/** As a suppressed exception, it marks the loss of a lock that follows a commit. */
public final class EarlierCommit extends Exception {
  private static final long serialVersionUID = 1;

  private EarlierCommit() {
    super("the call has committed a transaction, which a retry would repeat", null, false, false);
  }

  /** Marks each loss among {@code failure} and its causes. */
  public static void mark(@Nullable Throwable failure) {
    for (Throwable it : Causes.of(failure)) {
      if (it instanceof LockLostException lost && !lost.followsCommit()) {
        lost.addSuppressed(new EarlierCommit());
      }
    }
  }
}
