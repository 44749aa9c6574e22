"""The records of periodic jobs."""

import asyncio
import sys
from datetime import UTC, datetime, timedelta

from support import REDIS, Case, until


class Records(Case):
    url = REDIS

    def test_a_failure_and_its_retry_are_recorded_only_on_request(self) -> None:
        self.locks.once_per("unrecorded", "1h").run(lambda: None)
        job = self.locks.once_per("job", "1h", record=True, retry_failed=True)
        self.assertRaises(ZeroDivisionError, job.run, lambda: 1 / 0)
        [record] = self.locks.jobs()
        self.assertEqual(record[:4], ("job", 3600, True, False))
        self.assertEqual((record.last_run.outcome, record.last_success), ("failed", None))
        job.run(until, lambda: self.locks.jobs()[0].last_run.outcome == "running")
        [record] = asyncio.run(self.locks.jobs_async("j"))
        self.assertEqual((record.failed, record.last_success), (False, record.last_run))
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
