package dev.leasehold.internal;

/** As a suppressed exception, it marks the loss of a lock that follows a commit. */
public final class EarlierCommit extends Exception {
  private static final long serialVersionUID = 1;

  /** Creates one without a stack trace. */
  public EarlierCommit() {
    super("the call has committed a transaction, which a retry would repeat", null, false, false);
  }
}
