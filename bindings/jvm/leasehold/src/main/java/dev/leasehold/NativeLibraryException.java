package dev.leasehold;

/** The native library cannot be loaded. The message says what was tried and what to do. */
public final class NativeLibraryException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  NativeLibraryException(String message, String hint) {
    super(new Details(Code.UNSUPPORTED, message, hint, null, false));
  }
}
