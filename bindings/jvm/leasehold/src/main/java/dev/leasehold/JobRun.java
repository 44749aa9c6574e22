package dev.leasehold;

import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.OptionalLong;

/**
 * One run of a job.
 *
 * @param outcome how it ended
 * @param status the exit status of a CLI command that failed, or has left descendants running
 * @param host where it ran
 * @param pid the process that ran it
 * @param startedAt when it started
 * @param duration how long it took; that is unknown after a crash, or if it is only started
 * @param fencingToken its fencing token
 * @param manual whether it was started by hand
 */
public record JobRun(
    Outcome outcome,
    OptionalLong status,
    String host,
    long pid,
    Instant startedAt,
    Optional<Duration> duration,
    long fencingToken,
    boolean manual) {
  /** How a run ended. */
  public enum Outcome {
    /** It has not ended yet. */
    RUNNING,
    /** The work returned. */
    SUCCEEDED,
    /** The work threw an exception. */
    FAILED,
    /** The work was interrupted, or its client was closed. */
    TERMINATED,
    /** Its lock expired without a release. */
    CRASHED,
    /** It ran without the lock, and the record has only its start. That counts as a success. */
    STARTED
  }

  static JobRun of(Json json) {
    return new JobRun(
        json.get("outcome").constant(Outcome.class),
        json.get("status").optionalLong(),
        json.get("host").text(),
        json.get("pid").number(),
        json.get("startedAt").instant(),
        json.get("duration").optional(Json::duration),
        json.get("fencingToken").number(),
        json.get("manual").isTrue());
  }
}
