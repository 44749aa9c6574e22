package dev.leasehold;

import java.util.Objects;

/**
 * A lock on its way to another process, from {@link Guard#intoLease}. Whoever has its text can
 * release the lock, so keep that secret.
 */
public final class Lease {
  private static final int MODE_FIELD = 4;

  private final String text;

  private Lease(String text) {
    this.text = Objects.requireNonNull(text, "text");
  }

  /** Wraps the text of a lease from any language or the CLI. The call that uses it validates it. */
  public static Lease decode(String text) {
    return new Lease(text);
  }

  /** {@return the secret text, for {@link #decode} in another process} */
  public String encode() {
    return text;
  }

  /** Only for a lease that the native library has accepted. */
  Mode mode() {
    return switch (text.split(":", -1)[MODE_FIELD]) {
      case "x" -> Mode.EXCLUSIVE;
      case "r" -> Mode.READ;
      default -> Mode.PERMIT;
    };
  }

  /** Hides the text. */
  @Override
  public String toString() {
    return "Lease[secret]";
  }
}
