package dev.leasehold.internal;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;

/** Follows the guards of all clients, on the threads that use them. It must not throw or block. */
public interface GuardObserver {
  /** The registered observers. */
  List<GuardObserver> ALL = new CopyOnWriteArrayList<>();

  /**
   * An acquisition has begun. {@code wait} completes when it ends. Failing {@code wait} with a
   * {@code LeaseholdException} cancels the acquisition, which then throws that exception.
   */
  default void waiting(Leasehold client, boolean isCandidate, CompletableFuture<?> wait) {}

  /** A guard is about to reach its caller. */
  default void opened(Leasehold client, Guard guard) {}

  /** It follows {@link #opened} for a mutex or a read lock: earlier reads may be stale. */
  default void protectionBegan(Guard guard) {}

  /** This thread ends its work under a mutex, so the next holder can read what is committed. */
  default void exclusionEnded(Guard guard) {}

  /** This thread's transaction has claimed with the guard's tokens. */
  default void claimed(Guard guard) {}

  /** It has claimed with bare tokens, perhaps for resources with other names than their locks'. */
  default void claimed(Collection<Long> tokens) {}

  /** The guard was closed, as opposed to handed over. */
  default void released(Guard guard) {}
}
