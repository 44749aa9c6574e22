package dev.leasehold;

import org.jspecify.annotations.Nullable;

/**
 * The store cannot be reached or did not respond in time. With the code {@code AMBIGUOUS}, it may
 * have performed the request.
 */
public final class StoreUnavailableException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** Creates one with a {@code hint} that gives the next step. */
  public StoreUnavailableException(String message, @Nullable String hint) {
    this(new Details(Code.UNAVAILABLE, message, hint, null, true));
  }

  StoreUnavailableException(Details details) {
    super(details);
  }
}
