"""Scheduled jobs, their manual runs and their records."""

import asyncio
import json
import signal
import subprocess
import sys
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta
from functools import partial

import redis

import leasehold
from support import REDIS, Case, cli, unix_only, until


def daily(minutes_ago: int) -> tuple[str, datetime]:
    """A daily schedule in UTC, and its latest occurrence."""
    at = datetime.now(UTC).replace(second=0, microsecond=0) - timedelta(minutes=minutes_ago)
    return f"{at.minute} {at.hour} * * *", at


def occurrence() -> datetime | None:
    return leasehold.current_guard().occurrence


class Cron(Case):
    def test_an_occurrence_runs_once_within_its_deadline(self) -> None:
        expression, at = daily(90)
        self.assertIsNone(self.locks.cron("job", expression, timezone="UTC").run(occurrence))
        job = self.locks.cron("job", expression, timezone="UTC", deadline="2h", record=True)
        self.assertEqual([job.run(occurrence), job.run(occurrence)], [at, None])
        self.assertEqual(self.locks.jobs()[0].due_at, at + timedelta(days=1))
        self.assertTrue(self.locks.jobs()[0].healthy)
        self.assertEqual([self.locks.is_job_healthy(it) for it in ("job", "jo")], [True, False])
        self.assertEqual(job.run_now(occurrence), at)
        self.assertIsNone(self.locks.once_per("other", "1h").run_now(occurrence))

    def test_a_call_is_blocked_by_a_holder_or_skips_it_or_waits_for_it(self) -> None:
        expression, at = daily(0)
        job = partial(self.locks.cron, "job", expression, timezone="UTC")
        earlier = self.locks.cron("job", daily(30)[0], timezone="UTC", ttl="1h")

        waiting: list[Future[datetime | None]] = []

        def overrun() -> None:
            waiting.append(pool.submit(job(wait="1h").run, occurrence))
            self.assertRaises(leasehold.Busy, job().run, occurrence)
            self.assertIsNone(job(skip_if_busy=True).run(occurrence))

        with ThreadPoolExecutor() as pool:
            earlier.run(overrun)
            self.assertEqual(waiting[0].result(), at)

    def test_a_skipped_call_logs_its_reason_below_the_warning_level(self) -> None:
        job = partial(self.locks.cron, timezone="UTC", skip_if_busy=True)
        with self.assertLogs("leasehold", "DEBUG") as logs:
            job("late", daily(90)[0]).run(occurrence)  # before the client has connected
            done = job("done", daily(30)[0])
            done.run(occurrence)
            done.run(occurrence)
            with self.locks.lock("paused", ttl="1h"):
                job("paused", daily(30)[0]).run(occurrence)
            earlier = job("busy", daily(30)[0], ttl="1h")
            earlier.run(job("busy", daily(0)[0]).run, occurrence)
            until(lambda: any('lock "busy"' in line for line in logs.output))
        for expected in [
            'DEBUG:leasehold:lock "late": the job is not due',
            'DEBUG:leasehold:lock "done": the job already started',
            'DEBUG:leasehold:lock "paused": process .* took the job',
            'INFO:leasehold:lock "busy": the run for .* is skipped, because process',
        ]:
            self.assertRegex("\n".join(logs.output), expected)

    def test_a_skipped_call_returns_only_when_its_reason_is_logged(self) -> None:
        job = self.locks.once_per("job", "24h")
        job.run(lambda: None)
        with self.assertLogs("leasehold", "DEBUG") as logs:
            for calls in range(1, 31):
                job.run(lambda: None)
                self.assertEqual(sum("already started" in it for it in logs.output), calls)

    def test_a_miss_is_reported(self) -> None:
        _, at = daily(0)
        expression, start = f"{at.minute} * * * *", int(at.timestamp() - 3 * 3600) * 1000
        plan = f"token=1,start={start},elapsed=0,period=3600000,cron={expression} UTC"
        # The entry of a run three hours ago.
        old = self.locks.lock("leasehold-job.job", shared=True, label=f"job1,succeeded,{plan}")
        old.acquire().into_lease()
        self.locks.cron("job", expression, timezone="UTC", record=True).run(occurrence)
        [record] = self.locks.jobs()
        miss = leasehold.JobMiss(occurrences=2, last=at - timedelta(hours=1))
        self.assertEqual((record.missed, record.last_miss), (True, miss))
        self.assertEqual((record.failed, record.overdue, record.healthy), (False, False, False))
        self.assertFalse(self.locks.is_job_healthy("job"))
        self.assertEqual(
            self.locks.job_history("job")[:2],
            [
                leasehold.JobHistoryEntry(at, record.last_run, None, False, None, None),
                leasehold.JobHistoryEntry(at - timedelta(hours=2), None, miss, False, None, None),
            ],
        )

    def test_the_history_has_the_last_twenty_runs(self) -> None:
        job = self.locks.once_per("job", "1h", record=True)
        tokens = [job.run_now(lambda: leasehold.current_guard().fencing_token) for _ in range(22)]
        history = asyncio.run(self.locks.job_history_async("job"))
        self.assertEqual([it.run and it.run.fencing_token for it in history], tokens[:1:-1])
        self.assertEqual({(it.due_at, it.miss) for it in history}, {(None, None)})
        self.assertEqual(self.locks.job_history("other"), [])

    def test_the_history_shows_what_is_unconfirmed_and_who_has_acknowledged_it(self) -> None:
        fields = "token=1,start=120000,elapsed=0,period=0,count=1,first=60000,last=60000"
        for label in (f"job1,unconfirmed,{fields}", f"job1,acked,{fields},user=ops"):
            self.locks.lock("leasehold-job.a", shared=True, label=label).acquire().into_lease()
        (entry,) = self.locks.job_history("a")
        self.assertTrue(entry.unconfirmed)
        self.assertRegex(entry.acknowledged_by or "", "^ops@")
        self.assertEqual(entry.acknowledged_at, datetime.fromtimestamp(120, UTC))

    def test_a_failed_run_says_that_its_retries_are_skipped(self) -> None:
        job = self.locks.cron("job", daily(0)[0], timezone="UTC")
        with self.assertLogs("leasehold", "WARNING") as logs:
            self.assertRaises(ZeroDivisionError, job.run, lambda: 1 / 0)
            self.assertIsNone(job.run(occurrence))
        self.assertIn("retry_failed", logs.output[0])

    def test_a_run_of_unknown_outcome_is_started_and_no_failure(self) -> None:
        label = "job1,succeeded,token=1,start=0,elapsed=0,period=60000,detached"
        self.locks.lock("leasehold-job.a", shared=True, label=label).acquire().into_lease()
        self.locks.cron("b", daily(0)[0], timezone="UTC", record=True).run(occurrence)
        started, other = self.locks.jobs()
        self.assertEqual((started.last_run.outcome, started.last_run.duration), ("started", None))
        self.assertFalse(started.failed)
        self.assertEqual(other.last_run.outcome, "succeeded")

    def test_a_wrong_schedule_is_refused_at_once(self) -> None:
        for expression, zone in (("0 0 6 * * *", "UTC"), ("0 0 30 2 *", "UTC"), ("@daily", "Oz")):
            self.assertRaises(leasehold.Invalid, self.locks.cron, "job", expression, timezone=zone)
        with self.assertRaisesRegex(TypeError, "timezone is required"):
            self.locks.cron("job", "@daily", timezone=None)  # type: ignore[arg-type]
        with self.assertRaises(leasehold.Invalid) as refused:
            self.locks.once_per("job", "@daily")
        self.assertIn("cron()", refused.exception.hint or "")


class Manual(Case):
    url = REDIS

    def test_a_manual_run_does_the_work_of_a_decorated_function(self) -> None:
        job = self.locks.once_per("job", "1h", record=True)

        @job
        def divide(by: int) -> float:
            return 1 / by

        @job
        async def double(number: int) -> int:
            return number * 2

        self.assertRaises(ZeroDivisionError, divide, 0)
        self.assertRaises(leasehold.Busy, job.run_now, lambda: divide(2))
        self.assertTrue(self.locks.jobs()[0].failed)
        self.assertEqual(job.run_now(divide, 2), 0.5)
        self.assertEqual(asyncio.run(job.run_now_async(double, 2)), 4)
        [record] = self.locks.jobs()
        self.assertEqual((record.failed, record.last_run.manual, divide(2)), (False, True, None))

    @unix_only
    def test_a_job_fails_inside_a_leasehold_run_of_its_own_name(self) -> None:
        client = f"import leasehold; leasehold.connect({REDIS!r}, prefix={self.id()!r})"
        run = f"--url {REDIS} --prefix {self.id()} run job --once-per 1h --now --".split()
        not_due = f"cron('job', {daily(90)[0]!r}, timezone='UTC')"
        for job in ("once_per('job', '1h')", not_due):
            with self.assertRaises(subprocess.CalledProcessError) as failed:
                cli(*run, sys.executable, "-c", f"{client}.{job}.run(print)")
            self.assertIn("run_now", failed.exception.stderr)
            self.assertTrue(self.locks.jobs()[0].failed)
        other = f"{client}.once_per('other', '1h').run(print, 'ran')"
        self.assertEqual(cli(*run, sys.executable, "-c", other), "ran\n")


class Records(Case):
    url = REDIS

    def test_a_copy_of_a_record_has_all_of_its_fields(self) -> None:
        self.locks.once_per("job", "1h", record=True).run(lambda: None)
        [record] = self.locks.jobs()
        self.assertIn("healthy=True", repr(record))
        self.assertIs(replace(record, name="other").healthy, True)
        self.assertIs(asdict(record)["last_run"]["manual"], False)

    def test_the_check_of_one_job_does_not_scan_the_store(self) -> None:
        server = self.enterContext(redis.from_url(REDIS))
        self.locks.once_per("job", "1h", record=True).run(lambda: None)
        scans = server.info("commandstats").get("cmdstat_scan")
        for name, is_healthy in (("job", True), ("jo", False)):
            self.assertIs(self.locks.is_job_healthy(name), is_healthy)
            self.assertIs(asyncio.run(self.locks.is_job_healthy_async(name)), is_healthy)
        self.assertEqual(server.info("commandstats").get("cmdstat_scan"), scans)

    @unix_only
    def test_the_record_has_the_allowance_for_a_late_run(self) -> None:
        self.locks.once_per("job", "1h", record=True, overdue_after="2h").run(lambda: None)
        report = cli("--url", REDIS, "--prefix", self.id(), "jobs", "--json")
        self.assertEqual(json.loads(report)["jobs"][0]["overdue_after_ms"], 7_200_000)

    def test_a_failure_and_its_retry_are_recorded_only_on_request(self) -> None:
        self.locks.once_per("unrecorded", "1h").run(lambda: None)
        job = self.locks.once_per("job", "1h", record=True, retry_failed=True)
        self.assertRaises(ZeroDivisionError, job.run, lambda: 1 / 0)
        [record] = self.locks.jobs()
        self.assertEqual((record.name, record.period), ("job", 3600))
        self.assertEqual((record.failed, record.overdue, record.unconfirmed), (True, False, False))
        self.assertEqual((record.last_run.outcome, record.last_success), ("failed", None))
        failure = record.last_run
        job.run(until, lambda: self.locks.jobs()[0].last_run.outcome == "running")
        [record] = asyncio.run(self.locks.jobs_async("j"))
        self.assertEqual((record.failed, record.last_success), (False, record.last_run))
        self.assertEqual(record.last_failure, failure)
        self.assertLess(abs(datetime.now(UTC) - record.last_run.started_at), timedelta(minutes=5))
        self.assertEqual(self.locks.jobs("other"), [])
        self.assertEqual(sorted(it.name for it in self.locks.list()), ["job", "unrecorded"])

    def test_sys_exit_leaves_the_period_for_a_retry(self):
        """A SIGTERM handler may exit with 0 in the middle of the job."""
        for code in (0, None, 3, ""):
            name = f"exit {code!r}"
            job = self.locks.once_per(name, "1h", record=True, retry_failed=True)
            self.assertRaises(SystemExit, job.run, sys.exit, code)
            self.assertEqual(self.locks.jobs(name)[0].last_run.outcome, "failed")
            self.assertTrue(self.is_free(name))

    @unix_only
    def test_ctrl_c_terminates_a_run(self) -> None:
        child = self.start("""
            try:
                locks.once_per("job", "1h", record=True).run(signal.raise_signal, signal.SIGINT)
            except KeyboardInterrupt:
                sys.exit(signal.SIGINT)
        """)
        self.finish(child, signal.SIGINT)
        self.assertEqual(self.locks.jobs()[0].last_run.outcome, "terminated")
