package dev.leasehold;

import org.jspecify.annotations.Nullable;

/** The store lacks a feature that the call needs. */
public final class UnsupportedFeatureException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** Creates one with a {@code hint} that gives the next step. */
  public UnsupportedFeatureException(String message, @Nullable String hint) {
    this(new Details(Code.UNSUPPORTED, message, hint, null, false));
  }

  UnsupportedFeatureException(Details details) {
    super(details);
  }
}
