package dev.leasehold;

import dev.leasehold.LeaseholdException.Code;
import dev.leasehold.LeaseholdException.Details;
import dev.leasehold.jdbc.StaleTokenException;
import org.jspecify.annotations.Nullable;

/** Turns the native library's failures into exceptions. */
final class Failures {
  private Failures() {}

  static LeaseholdException toException(Json failure) {
    Json word = failure.get("code");
    if (word.text().equals("stale")) {
      long token = failure.get("fencing_token").number();
      return new StaleTokenException(
          failure.get("lock").text(), token, failure.get("seen").number());
    }
    // In Java, the only wrong type is an option that this type of lock does not have.
    Code code = word.text().equals("type") ? Code.INVALID : word.constant(Code.class);
    var details =
        new Details(
            code,
            failure.get("message").text(),
            text(failure, "hint"),
            text(failure, "lock"),
            failure.get("retryable").isTrue());
    return switch (code) {
      case AMBIGUOUS, UNAVAILABLE -> new StoreUnavailableException(details);
      case BUSY, CONTENDED -> new LockBusyException(details, failure);
      case CLOSED -> new ClientClosedException(details);
      case CONFLICT -> new LockConflictException(details);
      case DENIED -> new PermissionDeniedException(details);
      case INTERNAL, PROTOCOL -> new LeaseholdException(details);
      case INVALID -> new InvalidArgumentException(details);
      case LOST ->
          new LockLostException(
              details, failure.get("reason").constant(LockLostException.Reason.class));
      case UNSUPPORTED -> new UnsupportedFeatureException(details);
    };
  }

  static @Nullable String text(Json failure, String field) {
    return failure.get(field).optional(Json::text).orElse(null);
  }
}
