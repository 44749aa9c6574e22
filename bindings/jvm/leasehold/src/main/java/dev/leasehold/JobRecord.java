package dev.leasehold;

import java.time.Duration;
import java.time.Instant;
import java.util.Optional;

/**
 * The last run and the last success of a job that has {@link Job#withRecord a record}.
 *
 * @param name the job's name
 * @param period its period; for a cron job, the time from the last start to the next occurrence
 * @param failed whether the last run that is over did not succeed
 * @param overdue whether the next run is later than its allowance
 * @param dueAt when the next run is due
 * @param lastRun the latest run, which may still be running
 * @param lastSuccess the latest run that succeeded
 */
public record JobRecord(
    String name,
    Duration period,
    boolean failed,
    boolean overdue,
    Instant dueAt,
    JobRun lastRun,
    Optional<JobRun> lastSuccess) {
  static JobRecord of(Json json) {
    return new JobRecord(
        json.get("name").text(),
        json.get("period").duration(),
        json.get("failed").isTrue(),
        json.get("overdue").isTrue(),
        json.get("dueAt").instant(),
        JobRun.of(json.get("lastRun")),
        json.get("lastSuccess").optional(JobRun::of));
  }
}
