package dev.leasehold;

import java.time.Instant;
import java.util.List;
import java.util.Optional;

/**
 * An entry of {@link Leasehold#jobHistory a job's history}: a run, or occurrences in a row that
 * have no run on record.
 *
 * @param dueAt the occurrence of a cron job's scheduled run, or the first that was missed
 * @param run the run, unless this is a miss
 * @param missed how many occurrences were missed, or 0 for a run
 * @param lastMissedAt the scheduled time of the last of them
 * @param unconfirmed whether the store may have lost the run's result, or the runs that seem to be
 *     missed
 * @param acknowledgedBy who has closed its alert with {@code leasehold jobs --ack}
 * @param acknowledgedAt when that was
 */
public record JobHistoryEntry(
    Optional<Instant> dueAt,
    Optional<JobRun> run,
    long missed,
    Optional<Instant> lastMissedAt,
    boolean unconfirmed,
    Optional<String> acknowledgedBy,
    Optional<Instant> acknowledgedAt) {
  static List<JobHistoryEntry> allOf(Json history) {
    return history.list(JobHistoryEntry::of);
  }

  private static JobHistoryEntry of(Json json) {
    Json miss = json.get("miss");
    return new JobHistoryEntry(
        json.get("dueAt").optional(Json::instant),
        json.get("run").optional(JobRun::of),
        miss.optional(it -> it.get("count").number()).orElse(0L),
        miss.optional(it -> it.get("last").instant()),
        json.get("unconfirmed").isTrue(),
        json.get("acknowledgedBy").optional(Json::text),
        json.get("acknowledgedAt").optional(Json::instant));
  }
}
