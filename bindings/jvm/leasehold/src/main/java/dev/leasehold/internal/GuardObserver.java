package dev.leasehold.internal;

import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** Follows the guards of all clients, on the threads that use them. It must not throw or block. */
public interface GuardObserver {
  /** The registered observers. */
  List<GuardObserver> ALL = new CopyOnWriteArrayList<>();

  /** A guard is about to reach its caller. */
  default void opened(Leasehold client, Guard guard) {}

  /** A transaction has claimed with the guard's tokens. */
  default void claimed(Guard guard) {}

  /** The guard was closed, as opposed to handed over. */
  default void released(Guard guard) {}
}
