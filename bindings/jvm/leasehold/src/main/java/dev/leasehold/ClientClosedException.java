package dev.leasehold;

/** The client is closed, or is draining and refuses new acquisitions. */
public final class ClientClosedException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  ClientClosedException(Details details) {
    super(details);
  }
}
