package dev.leasehold;

/** The request contradicts how others use the name, for example in a semaphore's size. */
public final class LockConflictException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  LockConflictException(Details details) {
    super(details);
  }
}
