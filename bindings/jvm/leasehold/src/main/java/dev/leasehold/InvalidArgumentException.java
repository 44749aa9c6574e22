package dev.leasehold;

import org.jspecify.annotations.Nullable;

/** A name, URL or option has a value that is not allowed. */
public final class InvalidArgumentException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** Creates one with a {@code hint} that gives the next step. */
  public InvalidArgumentException(String message, @Nullable String hint) {
    this(new Details(Code.INVALID, message, hint, null, false));
  }

  InvalidArgumentException(Details details) {
    super(details);
  }
}
