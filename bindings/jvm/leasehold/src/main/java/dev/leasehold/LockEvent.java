package dev.leasehold;

import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;

/**
 * What happened to one name of a lock. Every {@code ACQUIRED} is followed by one {@code RELEASED},
 * {@code LOST} or {@code EXPIRED}.
 *
 * @param kind what happened
 * @param lock the name
 * @param duration the time waited or held, or for {@code RENEWAL_FAILING} the validity left
 * @param fencingToken the token, once the lock is acquired
 * @param reason one of a few fixed words, so it suits a metric's tag
 * @param message the text of the error, if there was one
 */
public record LockEvent(
    Kind kind,
    String lock,
    Duration duration,
    OptionalLong fencingToken,
    Optional<String> reason,
    Optional<String> message) {
  /** The types of events. */
  public enum Kind {
    /** A wait ended with a grant. */
    ACQUIRED,
    /** A wait ended without one: {@code busy}, {@code skipped}, {@code cancelled} or an error. */
    NOT_ACQUIRED,
    /** The lock was released or handed over. */
    RELEASED,
    /** A lock without renewal has reached its TTL. */
    EXPIRED,
    /** The lock was lost. */
    LOST,
    /** The lock is still held, but renewals fail. */
    RENEWAL_FAILING
  }

  static LockEvent of(Json json) {
    return new LockEvent(
        json.get("kind").constant(Kind.class),
        json.get("lock").text(),
        json.get("duration").duration(),
        json.get("fencingToken").optionalLong(),
        json.get("reason").optional(Json::text),
        json.get("message").optional(Json::text));
  }
}
