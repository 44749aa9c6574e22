package dev.leasehold;

import java.time.Duration;
import java.time.Instant;
import java.util.Optional;

/**
 * The last run, success and failure of a job that has {@link Job#withRecord a record}.
 *
 * @param name the job's name
 * @param period its period; for a cron job, the time from the last start to the next occurrence
 * @param healthy the verdict of {@code leasehold jobs --check}: neither failed, overdue, missed nor
 *     unconfirmed
 * @param failed whether the last run that is over did not succeed, and is not acknowledged
 * @param overdue whether the next run is later than its allowance
 * @param missed whether a run has noticed missed occurrences in the last 15 minutes
 * @param unconfirmed whether the store may have lost a run or a resume, in a crash or a failover;
 *     read the hosts' logs before you run the job by hand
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
    boolean unconfirmed,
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
        json.get("unconfirmed").isTrue(),
        json.get("dueAt").instant(),
        JobRun.of(json.get("lastRun")),
        json.get("lastSuccess").optional(JobRun::of),
        json.get("lastFailure").optional(JobRun::of));
  }
}
