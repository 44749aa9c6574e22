package dev.leasehold;

/** The client is closed. */
public final class ClientClosedException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  ClientClosedException(Details details) {
    super(details);
  }
}
