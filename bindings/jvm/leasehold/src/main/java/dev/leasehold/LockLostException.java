package dev.leasehold;

import dev.leasehold.internal.EarlierCommit;
import java.util.Arrays;
import org.jspecify.annotations.Nullable;

/** The lock is no longer held, so the work may have overlapped with another holder's. */
public class LockLostException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** Why a lock is no longer held. */
  public enum Reason {
    /** Its lease ended without a confirmed renewal. */
    EXPIRED,
    /** The store no longer has it. */
    MISSING,
    /** It was force-released. */
    REVOKED,
    /** The session with the store ended. */
    SESSION_ENDED,
    /** Another owner holds it. */
    TAKEN,
    /** It was released or handed over, or its client was closed. */
    RELEASED
  }

  private final Reason reason;

  /** Creates one for the name {@code lock}, with a {@code hint} that gives the next step. */
  public LockLostException(String message, @Nullable String hint, String lock, Reason reason) {
    this(new Details(Code.LOST, message, hint, lock, false), reason);
  }

  LockLostException(Details details, Reason reason) {
    super(details);
    this.reason = reason;
  }

  /** {@return why the lock is no longer held} */
  public Reason reason() {
    return reason;
  }

  /**
   * {@return whether the call had committed a writing transaction, which a retry would repeat} It
   * needs the Spring starter, and work that runs on the thread that has acquired the lock.
   */
  public boolean followsCommit() {
    return Arrays.stream(getSuppressed()).anyMatch(EarlierCommit.class::isInstance);
  }

  @Override
  public @Nullable String getMessage() {
    return followsCommit() ? "after a commit: " + super.getMessage() : super.getMessage();
  }
}
