package dev.leasehold;

import java.time.Duration;
import java.time.Instant;
import java.util.Optional;

/**
 * The last run, success and failure of a job that has {@link Job#withRecord a record}.
 *
 * @param name the job's name
 * @param period its period; for a cron job, the time from the last start to the next occurrence
 * @param healthy the verdict of {@code leasehold jobs --check}: neither failed, overdue nor missed
 * @param failed whether the last run that is over did not succeed
 * @param overdue whether the next run is later than its allowance
 * @param missed whether a run has noticed missed occurrences in the last 15 minutes
 * @param dueAt when the next run is due
 * @param lastRun the latest run, which may still be running
 * @param lastSuccess the latest run that succeeded
 * @param lastFailure the latest run that failed, was terminated or crashed, even if the job has
 *     recovered since
 */
public record JobRecord(
    String name,
    Duration period,
    boolean healthy,
    boolean failed,
    boolean overdue,
    boolean missed,
    Instant dueAt,
    JobRun lastRun,
    Optional<JobRun> lastSuccess,
    Optional<JobRun> lastFailure) {
  static JobRecord of(Json json) {
    return new JobRecord(
        json.get("name").text(),
        json.get("period").duration(),
        json.get("healthy").isTrue(),
        json.get("failed").isTrue(),
        json.get("overdue").isTrue(),
        json.get("missed").isTrue(),
        json.get("dueAt").instant(),
        JobRun.of(json.get("lastRun")),
        json.get("lastSuccess").optional(JobRun::of),
        json.get("lastFailure").optional(JobRun::of));
  }
}
