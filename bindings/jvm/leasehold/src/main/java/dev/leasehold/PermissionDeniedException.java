package dev.leasehold;

/** The store refused the credentials, or they lack a permission. */
public final class PermissionDeniedException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  PermissionDeniedException(Details details) {
    super(details);
  }
}
