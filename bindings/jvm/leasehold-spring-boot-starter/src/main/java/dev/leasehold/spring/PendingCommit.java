package dev.leasehold.spring;

import static org.springframework.transaction.support.TransactionSynchronizationManager.getSynchronizations;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isActualTransactionActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isCurrentTransactionReadOnly;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isSynchronizationActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.registerSynchronization;

import dev.leasehold.Guard;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.WeakHashMap;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.support.TransactionSynchronization;

/** What locks have done in one writing transaction. It is suspended with that transaction. */
final class PendingCommit implements TransactionSynchronization {
  /** Weak, because a long transaction can have many locked calls in it. */
  private final Set<Guard> covered = Collections.newSetFromMap(new WeakHashMap<>());

  /** One for each claimed resource that covers no guard yet. */
  private final List<Long> claimedTokens = new ArrayList<>();

  private boolean hasClaimed;
  private @Nullable RuntimeException veto;

  private PendingCommit() {}

  /** That of this thread's transaction, unless there is none or it is read-only. */
  static Optional<PendingCommit> current() {
    if (!isSynchronizationActive()
        || !isActualTransactionActive()
        || isCurrentTransactionReadOnly()) {
      return Optional.empty();
    }
    PendingCommit it = existing().orElseGet(PendingCommit::new);
    registerSynchronization(it);
    return Optional.of(it);
  }

  /** The same, but only if a lock has left a note for that transaction. */
  static Optional<PendingCommit> existing() {
    return isSynchronizationActive()
        ? getSynchronizations().stream()
            .filter(PendingCommit.class::isInstance)
            .map(PendingCommit.class::cast)
            .findFirst()
        : Optional.empty();
  }

  /** Lets {@code guard} end inside this thread's transaction, which it does not protect. */
  static void allowRelease(Guard guard) {
    current().ifPresent(it -> it.covered.add(guard));
  }

  void claim(Guard guard) {
    covered.add(guard);
    hasClaimed = true;
  }

  void claim(Collection<Long> tokens) {
    claimedTokens.addAll(tokens);
    hasClaimed = true;
  }

  /**
   * Whether it has claimed with the guard or its tokens, or does not need to. The guard uses those
   * tokens up, because another lock can have the same ones.
   */
  boolean covers(Guard guard) {
    Collection<Long> tokens = guard.fencingTokens().values();
    if (claimedTokens.containsAll(tokens) && covered.add(guard)) {
      tokens.forEach(claimedTokens::remove);
    }
    return covered.contains(guard);
  }

  boolean hasClaimedAny() {
    return hasClaimed;
  }

  /**
   * Makes the commit roll back and throw {@code reason}. After a {@code TransactionException},
   * Spring would not roll back.
   */
  void veto(RuntimeException reason) {
    if (veto == null) {
      veto = reason;
    }
  }

  @Override
  public void beforeCommit(boolean readOnly) {
    if (veto != null) {
      throw veto;
    }
  }
}
