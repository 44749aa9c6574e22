package dev.leasehold;

import java.time.Instant;
import java.util.List;
import java.util.Optional;

/**
 * The latest consecutive occurrences of a cron job that no host ran.
 *
 * @param name the job's name
 * @param count how many there were
 * @param last the scheduled time of the last of them
 * @param recent whether a run has noticed a miss in the last 15 minutes, which calls for an alert
 */
public record JobMiss(String name, long count, Instant last, boolean recent) {
  static List<JobMiss> allOf(Json records) {
    return records.list(JobMiss::of).stream().flatMap(Optional::stream).toList();
  }

  private static Optional<JobMiss> of(Json job) {
    String name = job.get("name").text();
    boolean recent = job.get("missed").isTrue();
    return job.get("lastMiss")
        .optional(
            it -> new JobMiss(name, it.get("count").number(), it.get("last").instant(), recent));
  }
}
