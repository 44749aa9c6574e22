package dev.leasehold.internal;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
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

  /** A transaction has claimed with the guard's tokens. */
  default void claimed(Guard guard) {}

  /** The guard was closed, as opposed to handed over. */
  default void released(Guard guard) {}
}
