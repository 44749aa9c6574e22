package dev.leasehold;

import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;

/**
 * A holder of a lock. An optional field is empty if the store cannot tell.
 *
 * @param description its label, host and process, for people
 * @param owner identifies this acquisition, for {@link Leasehold#forceRelease}
 * @param kind whether it is still working
 * @param mode how it holds the lock
 * @param fencingToken its fencing token
 * @param remaining how long the lock lasts without another renewal
 * @param heldFor the time since the grant
 * @param label its label, which may be an empty string
 * @param host the name of its host
 * @param pid its process id
 */
public record Holder(
    String description,
    String owner,
    Kind kind,
    Mode mode,
    OptionalLong fencingToken,
    Optional<Duration> remaining,
    Optional<Duration> heldFor,
    Optional<String> label,
    Optional<String> host,
    OptionalLong pid) {
  /** Why a name is taken. */
  public enum Kind {
    /** The holder has not released it. */
    HELD,
    /** It was released, but is within its minimum hold. */
    KEPT,
    /** Another library wrote it. */
    FOREIGN
  }

  /** The type of a hold. */
  public enum Mode {
    /** A mutex or a write lock. */
    EXCLUSIVE,
    /** A read lock. */
    SHARED,
    /** A permit of a semaphore. */
    PERMIT
  }

  static Holder of(Json json) {
    return new Holder(
        json.get("description").text(),
        json.get("owner").text(),
        json.get("kind").constant(Kind.class),
        json.get("mode").constant(Mode.class),
        json.get("fencingToken").optionalLong(),
        json.get("remaining").optional(Json::duration),
        json.get("heldFor").optional(Json::duration),
        json.get("label").optional(Json::text),
        json.get("host").optional(Json::text),
        json.get("pid").optionalLong());
  }
}
