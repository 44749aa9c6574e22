package dev.leasehold;

import static java.time.Duration.ofDays;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import java.util.logging.Level;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;

class JobsTest extends Fixture {
  /** Unaligned, so that no test sees the period change. */
  private final Job job = locks.oncePer("report", ofDays(1)).withUnaligned(true).withRecord(true);

  @Test
  void aJobRunsOncePerPeriodAndLeavesARecord() throws Exception {
    long token = job.call(Guard::fencingToken).orElseThrow();
    assertThat(job.run(Guard::check)).isFalse();
    assertThat(job.callAsync(guard -> completedFuture("again")).get()).isEmpty();
    JobRecord record = recordWith(JobRun.Outcome.SUCCEEDED);
    assertThat(record.period()).isEqualTo(ofDays(1));
    assertThat(record.dueAt()).isAfter(Instant.now());
    assertThat(record.lastSuccess()).contains(record.lastRun());
    assertThat(record.lastFailure()).isEmpty();
    assertThat(record.healthy()).isTrue();
    assertThat(record.missed()).isFalse();
    assertThat(record.unconfirmed()).isFalse();
    assertThat(record.lastRun().fencingToken()).isEqualTo(token);
    assertThat(record.lastRun().pid()).isEqualTo(ProcessHandle.current().pid());
    assertThat(record.lastRun().startedAt())
        .isBetween(Instant.now().minus(ofMinutes(5)), Instant.now());
  }

  @Test
  void onlyAPlainExclusiveLockRaisesItsMinimumHold() throws Exception {
    Consumer<Guard> isRefused =
        guard ->
            assertThatThrownBy(() -> guard.holdAtLeast(ofMinutes(1)))
                .hasMessageContaining("only a plain exclusive lock");
    assertThat(job.withRetryFailed(true).run(isRefused::accept)).isTrue();
    try (Guard reader = locks.readLock("a").acquire()) {
      isRefused.accept(reader);
    }
  }

  @Test
  void aRunThatFailsOrIsInterruptedIsRecordedAndCanBeRetried() throws Exception {
    Job retried = job.withRetryFailed(true);
    assertThatThrownBy(() ->
            retried.run(guard -> {
              throw new InterruptedException();
            }))
        .isInstanceOf(InterruptedException.class);
    recordWith(JobRun.Outcome.TERMINATED);
    assertThatThrownBy(() ->
            retried.run(guard -> {
              throw new IOException();
            }))
        .isInstanceOf(IOException.class);
    assertThat(recordWith(JobRun.Outcome.FAILED).failed()).isTrue();
    assertThat(
            failure(retried.callAsync(guard -> CompletableFuture.failedFuture(new IOException()))))
        .isInstanceOf(IOException.class);
    assertThat(retried.callAsync(guard -> completedFuture("sent")).get()).contains("sent");
    JobRecord recovered = recordWith(JobRun.Outcome.SUCCEEDED);
    assertThat(recovered.failed()).isFalse();
    assertThat(recovered.lastFailure().map(JobRun::outcome)).contains(JobRun.Outcome.FAILED);
  }

  @Test
  void aManualRunIgnoresTheSchedule() throws Exception {
    job.run(Guard::check);
    assertThat(job.<String, IOException>callNow(guard -> "again")).isEqualTo("again");
    assertThat(job.callNowAsync(guard -> completedFuture("more")).get()).isEqualTo("more");
    assertThat(recordWith(JobRun.Outcome.SUCCEEDED).lastRun().manual()).isTrue();
  }

  @Test
  void aCronJobKnowsItsOccurrence() throws Exception {
    var due = Instant.now().truncatedTo(ChronoUnit.MINUTES);
    for (ZoneId zone : List.of(ZoneOffset.UTC, ZoneId.of("Asia/Kolkata"))) {
      var local = due.atZone(zone);
      Job daily =
          locks.cron(zone.getId(), local.getMinute() + " " + local.getHour() + " * * *", zone);
      assertThat(daily.call(guard -> guard.occurrence().orElseThrow())).contains(due);
      assertThat(daily.withDeadline(ofHours(2)).run(Guard::check)).isFalse();
    }
  }

  @Test
  void aCronCallIsBlockedByAnEarlierRunOrSkipsItOrWaitsForIt() throws Exception {
    Instant now = Instant.now();
    Job daily = daily(now);
    var waiting = new AtomicReference<CompletableFuture<Optional<String>>>();
    daily(now.minus(ofMinutes(30)))
        .withTtl(ofHours(1))
        .run(guard -> {
          waiting.set(daily.withWait(ofHours(1)).callAsync(it -> completedFuture("ran")));
          assertThatThrownBy(() -> daily.run(Guard::check)).isInstanceOf(LockBusyException.class);
          assertThat(daily.withSkipIfBusy(true).run(Guard::check)).isFalse();
        });
    assertThat(waiting.get().get()).contains("ran");
  }

  @Test
  void missedOccurrencesAreReported() throws Exception {
    Instant due = Instant.now().truncatedTo(ChronoUnit.MINUTES);
    String hourly = due.atZone(ZoneOffset.UTC).getMinute() + " * * * *";
    String oldRun =
        "job1,succeeded,token=1,start=%d,elapsed=0,period=3600000,cron=%s UTC"
            .formatted(due.minus(ofHours(3)).toEpochMilli(), hourly);
    locks.readLock("leasehold-job.late").withLabel(oldRun).acquire().intoLease();
    locks.cron("late", hourly, ZoneOffset.UTC).withRecord(true).run(Guard::check);
    job.run(Guard::check);
    assertThat(locks.jobMisses(""))
        .containsExactly(new JobMiss("late", 2, due.minus(ofHours(1)), true))
        .isEqualTo(locks.jobMissesAsync("late").get());
    assertThat(locks.jobs("late")).singleElement().matches(it -> it.missed() && !it.healthy());
    assertThat(locks.isJobHealthy("late")).isFalse();
    assertThat(locks.isJobHealthy("rep")).isFalse();
    assertThat(locks.isJobHealthyAsync("report").get()).isTrue();
    List<JobHistoryEntry> history = locks.jobHistory("late");
    assertThat(history)
        .map(it -> it.dueAt().orElseThrow())
        .containsExactly(due, due.minus(ofHours(2)), due.minus(ofHours(3)));
    assertThat(history).map(JobHistoryEntry::missed).containsExactly(0L, 2L, 0L);
    assertThat(history.get(0).run()).contains(locks.jobs("late").getFirst().lastRun());
    assertThat(history.get(1).lastMissedAt()).contains(due.minus(ofHours(1)));
    assertThat(locks.jobHistoryAsync("report").get())
        .singleElement()
        .matches(it -> it.dueAt().isEmpty() && it.run().isPresent());
    assertThat(locks.jobHistory("rep")).isEmpty();
  }

  @Test
  void aRunOfUnknownOutcomeIsStartedAndNoFailure() throws Exception {
    String run = "job1,succeeded,token=1,start=0,elapsed=0,period=60000,detached";
    locks.readLock("leasehold-job.report").withLabel(run).acquire().intoLease();
    JobRecord record = recordWith(JobRun.Outcome.STARTED);
    assertThat(record.lastRun().duration()).isEmpty();
    assertThat(record.failed()).isFalse();
  }

  @Test
  void theRecordHasTheAllowanceForALateRun() throws Exception {
    job.withOverdueAfter(ofHours(2)).runNow(Guard::check);
    assertThat(recordWith(JobRun.Outcome.SUCCEEDED).overdue()).isFalse();
    assertThat(locks.inspect("leasehold-job.report").holders())
        .anyMatch(it -> it.description().contains("grace=7200000"));
  }

  @Test
  void aSkippedCallLogsItsReason() throws Exception {
    var level = new CompletableFuture<Level>();
    Logger logger = Logger.getLogger("dev.leasehold");
    Level before = logger.getLevel();
    logger.setLevel(Level.FINE);
    logger.setFilter(it -> {
      if (it.getMessage().startsWith("lock \"report\": the job already started")) {
        level.complete(it.getLevel());
      }
      return true;
    });
    try {
      job.run(Guard::check);
      job.run(Guard::check);
      until(level::isDone);
      assertThat(level.get()).isEqualTo(Level.FINE);
    } finally {
      logger.setFilter(null);
      logger.setLevel(before);
    }
  }

  private Job daily(Instant at) {
    var time = at.atZone(ZoneOffset.UTC);
    return locks.cron("job", time.getMinute() + " " + time.getHour() + " * * *", ZoneOffset.UTC);
  }

  private JobRecord recordWith(JobRun.Outcome outcome) throws Exception {
    until(() -> locks.jobs("").stream().anyMatch(it -> it.lastRun().outcome() == outcome));
    return locks.jobsAsync("rep").get().get(0);
  }
}
