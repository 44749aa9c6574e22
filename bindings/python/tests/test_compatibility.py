"""A program written against each release, with each public call. Never edit it to make it pass."""

import asyncio
import inspect
import os
import pickle
import sqlite3
import subprocess
import sys
import tempfile
import unittest
from contextlib import closing
from datetime import UTC, datetime, timedelta
from importlib.util import find_spec
from pathlib import Path
from unittest.mock import patch

import redis
import redis.asyncio

import leasehold
import leasehold.fence
import leasehold.redis
import leasehold.testing
from support import REDIS, TIMEOUT, until


class Released(unittest.TestCase):
    """Commit fe9baf5."""

    def setUp(self):
        self.locks = self.enterContext(
            leasehold.connect(
                url="memory:",
                prefix=self.id(),
                password=None,
                label="web",
                wait="30s",
                ttl=timedelta(minutes=10),
                connect_timeout=30,
                call_timeout=30.0,
                token_base=1000,
            )
        )

    def test_mutex(self):
        lock = self.locks.lock("job", wait=0, ttl=600, label="a", progress_within=600)
        self.assertIsInstance(lock, leasehold.Lock)
        self.assertIsNone(self.locks.ping())
        with lock as guard:
            self.assertIsInstance(guard, leasehold.Guard)
            self.assertEqual(guard.fencing_tokens, {"job": guard.fencing_token})
            guard.check()
            guard.progress()
            guard.extend(ttl=1200)
            self.assertTrue(guard.held and guard.remaining > 600)
            self.assertIsNone(lock.try_acquire())
            status = self.locks.inspect(name="job")
            name, [holder], waiting = status
            self.assertEqual(status, leasehold.Status(name=name, holders=[holder], waiting=waiting))
            _, _, kind, mode, token, _, _ = holder
            self.assertEqual((kind, mode, token), ("held", "exclusive", guard.fencing_token))
            fields = "description owner kind mode fencing_token remaining held_for"
            self.assertEqual(leasehold.Holder._fields, tuple(fields.split()))
        with lock.acquire() as later:
            self.assertGreater(later.fencing_token, token)
        self.assertIsNone(later.wait_lost())
        later.release()

    def test_other_lock_types(self):
        for options in ({"shared": True}, {"permits": 2}):
            lock = self.locks.lock("job", **options)
            with lock, lock:
                self.assertEqual(len(self.locks.inspect("job").holders), 2)
        with self.locks.lock("a", "b", at_most="1h") as guard:
            self.assertEqual(set(guard.fencing_tokens), {"a", "b"})
        self.locks.lock("kept", at_least="1h", renew=False).acquire().release()
        self.assertEqual(self.locks.inspect("kept").holders[0].kind, "kept")

    def test_functions(self):
        @self.locks.locked("invoices/{number}", wait=30)
        def names(number):
            return list(leasehold.current_guard().fencing_tokens)

        self.assertEqual(names(42), ["invoices/42"])
        job = self.locks.once_per(name="report", period="1h", retry_failed=True, ttl=600)
        self.assertIsInstance(job, leasehold.Job)
        self.assertRaises(ValueError, job.run, lambda: int("x"))
        self.assertEqual(job.run(pow, 2, exp=3), 8)
        self.assertIsNone(job(lambda: 1)())

    def test_election(self):
        election = self.locks.election(name="scheduler")
        self.assertIsInstance(election, leasehold.Election)
        self.assertIsNone(election.leader())
        with election.candidate(value="a", wait=30, ttl=600) as guard:
            guard.proclaim(value="b")
            leader = leasehold.Leader(term=guard.fencing_token, value="b")
            self.assertEqual([election.leader(), next(election.observe())], [leader, leader])

    def test_errors(self):
        guard = self.locks.lock("job").try_acquire()
        with self.assertRaises(leasehold.Busy) as raised:
            self.locks.lock("job", wait=0).acquire()
        busy = pickle.loads(pickle.dumps(raised.exception))
        self.assertEqual((busy.code, busy.lock, busy.retryable), ("busy", "job", True))
        self.assertIn("web", busy.holder)
        self.locks.simulate_loss(name="job")
        lost = guard.wait_lost()
        self.assertEqual((type(lost), lost.code, lost.reason), (leasehold.Lost, "lost", "revoked"))
        self.assertRaises(leasehold.Lost, guard.release)
        with self.assertRaises(ValueError) as raised:
            leasehold.Client("nowhere://")
        self.assertIsInstance(raised.exception, leasehold.Invalid)
        self.assertTrue(raised.exception.hint)
        self.assertTrue(issubclass(leasehold.Unavailable, leasehold.Error))
        self.locks.close()
        self.assertRaises(leasehold.Error, self.locks.ping)
        self.assertTrue(leasehold.__version__.startswith("0.1."))
        self.assertIsInstance(timedelta(1), leasehold.Duration)

    def test_asyncio(self):
        async def main():
            await self.locks.ping_async()
            election = self.locks.election("job")
            async with election.candidate("a") as guard:
                await guard.extend_async(ttl=1200)
                await guard.proclaim_async(value="b")
                self.assertEqual((await election.leader_async()).value, "b")
                self.assertEqual((await anext(election.observe_async())).value, "b")
                self.assertIsNone(await self.locks.lock("job").try_acquire_async())
            guard = await self.locks.lock("job").acquire_async()
            await self.locks.simulate_loss_async("job")
            self.assertIsInstance(await guard.wait_lost_async(), leasehold.Lost)
            with self.assertRaises(leasehold.Lost):
                await guard.release_async()
            self.assertEqual(await self.locks.inspect_async("job"), ("job", [], 0))
            job = self.locks.once_per("report", 3600)
            self.assertEqual(await job.run_async(asyncio.sleep, 0, result=7), 7)
            async with self.locks:
                await self.locks.close_async()

        asyncio.run(main())

    def test_redis_py_lock_class(self):
        server = self.enterContext(redis.Redis.from_url(REDIS))
        lock = server.lock(self.id(), 600, blocking_timeout=30, lock_class=leasehold.redis.Lock)
        with lock:
            self.assertTrue(lock.locked() and lock.owned() and lock.guard.held)
            self.assertTrue(lock.extend(60, replace_ttl=False) and lock.reacquire())
            self.assertFalse(server.lock(self.id()).acquire(blocking=False))
        lock = leasehold.redis.Lock(server, "job", thread_local=False, client=self.locks)
        self.assertTrue(lock.acquire(sleep=1, blocking=True, blocking_timeout=30))
        lock.release()
        self.assertRaises(redis.exceptions.LockError, lock.release)


class Released011(unittest.TestCase):
    """What commit 0b86c38 added."""

    def setUp(self) -> None:
        self.locks = self.enterContext(leasehold.connect("memory:", prefix=self.id(), ttl=600))

    def test_leases(self) -> None:
        guard = self.locks.lock("job").acquire()
        self.assertEqual(guard.ttl, 600)
        lease = self.locks.renew(lease=self.locks.renew(guard.into_lease()), ttl=1200)
        adopted = self.locks.adopt(lease=lease, at_most="1h")
        adopted = self.locks.adopt(adopted.into_lease(), progress_within=600)
        self.assertEqual(adopted.fencing_token, guard.fencing_token)
        self.assertIsNone(self.locks.release(lease=adopted.into_lease()))
        self.assertRaises(leasehold.Lost, self.locks.adopt, lease)

    def test_list_and_force_release(self) -> None:
        guard = self.locks.lock("job").acquire()
        [(name, [holder], _)] = self.locks.list()
        self.assertEqual(self.locks.list(prefix="other"), [])
        self.assertIs(self.locks.force_release(name=name, owner=holder.owner), True)
        self.assertRaises(leasehold.Lost, guard.release)

    def test_asyncio(self) -> None:
        async def main() -> None:
            guard = await self.locks.lock("job").acquire_async()
            lease = await self.locks.renew_async(lease=await guard.into_lease_async(), ttl=1200)
            guard = await self.locks.adopt_async(lease=lease, renew=False)
            [(name, [holder], _)] = await self.locks.list_async(prefix="j")
            await self.locks.release_async(lease=await guard.into_lease_async())
            self.assertFalse(await self.locks.force_release_async(name=name, owner=holder.owner))

        asyncio.run(main())

    def test_unaligned_job(self) -> None:
        job = self.locks.once_per("report", "1h", unaligned=True)
        self.assertEqual([job.run(abs, -7), job.run(abs, -7)], [7, None])

    def test_environment_and_events(self) -> None:
        events: list[leasehold.Event] = []
        variables = {"URL": "memory:", "PREFIX": self.id(), "TOKEN_BASE": "1000"}
        with (
            patch.dict(os.environ, {f"LEASEHOLD_{key}": it for key, it in variables.items()}),
            leasehold.connect(on_event=events.append) as locks,
            locks.lock("job") as guard,
        ):
            leasehold.Client().close()
        until(lambda: len(events) == 2)
        expected = [(kind, "job", guard.fencing_token) for kind in ("acquired", "released")]
        self.assertEqual([(it.kind, it.lock, it.fencing_token) for it in events], expected)
        fields = "kind lock duration fencing_token reason message"
        self.assertEqual(leasehold.Event._fields, tuple(fields.split()))

    def test_passwords(self) -> None:
        server = self.enterContext(redis.Redis.from_url(REDIS))
        server.execute_command("ACL SETUSER released on >secret ~* &* +@all")
        self.addCleanup(server.acl_deluser, "released")
        file = Path(self.enterContext(tempfile.TemporaryDirectory()), "password")
        file.write_text("secret")
        url = REDIS.replace("//", "//released@")
        self.enterContext(leasehold.connect(url, password=lambda: "secret")).ping()
        self.enterContext(leasehold.connect(url, password_file=file)).ping()

        class Provider(redis.CredentialProvider):
            def get_credentials(self) -> tuple[str, str]:
                return "released", "secret"

        client = self.enterContext(redis.Redis.from_url(REDIS, credential_provider=Provider()))
        with leasehold.redis.Lock(client, self.id()) as lock:
            self.assertTrue(lock.owned())

    def test_redis_py_lock_class(self) -> None:
        server = self.enterContext(redis.Redis.from_url(REDIS))
        giver, taker = (leasehold.redis.Lock(server, self.id(), 600) for _ in range(2))
        giver.acquire()
        taker.adopt(lease=giver.into_lease())
        self.assertEqual((giver.owned(), taker.owned()), (False, True))
        taker.release()

    def test_fence(self) -> None:
        db = self.enterContext(closing(sqlite3.connect(":memory:")))
        leasehold.fence.create_table(connection=db)
        db.execute("BEGIN")
        with self.locks.lock("job") as guard:
            leasehold.fence.claim(connection=db, guard=guard, check_isolation=False)
        with self.assertRaises(leasehold.fence.Stale) as raised:
            leasehold.fence.claim(db, {"job": 1})
        stale = raised.exception
        self.assertIsInstance(stale, leasehold.Lost)
        self.assertEqual((stale.lock, stale.reason, stale.fencing_token), ("job", "taken", 1))
        self.assertEqual(stale.seen, guard.fencing_token)

    def test_async_fence(self) -> None:
        """Only the signatures: each async driver needs a database server."""
        claim, create_table = leasehold.fence.claim_async, leasehold.fence.create_table_async
        self.assertTrue(all(map(inspect.iscoroutinefunction, [claim, create_table])))
        inspect.signature(claim).bind(connection=None, guard={"job": 1}, check_isolation=False)
        inspect.signature(create_table).bind(connection=None)

    @unittest.skipUnless(find_spec("django"), "the deep tier installs Django")
    def test_django(self) -> None:
        program = """if True:
            import django
            from django.conf import settings
            from django.db import connection, transaction
            from leasehold.django import Stale, claim, create_table, locks

            settings.configure(
                DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
                LEASEHOLD={"URL": "memory:", "TTL": 600},
            )
            django.setup()
            with connection.schema_editor() as editor:
                create_table(None, editor)
            with locks.lock("job") as guard, transaction.atomic():
                claim(guard, using="default", check_isolation=False)
                try:
                    claim({"job": 1})
                except Stale:
                    print(int(guard.ttl))
        """
        output = subprocess.check_output([sys.executable, "-c", program], timeout=TIMEOUT)
        self.assertEqual(output.strip(), b"600")


class Released012(unittest.TestCase):
    """What commit 0436469 added."""

    def test_job_records(self) -> None:
        locks = self.enterContext(leasehold.connect("memory:", prefix=self.id()))
        self.assertEqual(locks.once_per("report", "1h", record=True).run(abs, -7), 7)
        [record] = locks.jobs()
        self.assertEqual(asyncio.run(locks.jobs_async(prefix="r")), [record])
        self.assertEqual(locks.jobs(prefix="other"), [])
        run = record.last_run
        due = run.started_at + timedelta(hours=1)
        self.assertEqual(record[:7], ("report", 3600, False, False, due, run, run))
        self.assertEqual((run.outcome, run.status, run.manual), ("succeeded", None, False))
        self.assertEqual((run.pid, run.started_at.utcoffset()), (os.getpid(), timedelta(0)))
        fields = "name period failed overdue due_at last_run last_success"
        self.assertEqual(leasehold.JobRecord._fields[:7], tuple(fields.split()))
        fields = "outcome status host pid started_at duration fencing_token manual"
        self.assertEqual(leasehold.JobRun._fields[:8], tuple(fields.split()))

    def test_memory_store(self) -> None:
        locks = self.enterContext(leasehold.connect("memory:", prefix=self.id()))
        with leasehold.testing.memory_store() as store, locks.lock("job"):
            self.assertEqual([it.name for it in store.list()], ["job"])


class Released013(unittest.TestCase):
    """What commit 8b28fc14 added."""

    def setUp(self) -> None:
        self.locks = self.enterContext(leasehold.connect("memory:", prefix=self.id()))

    def test_cron(self) -> None:
        job = self.locks.cron(
            name="report",
            expression="@yearly",
            timezone="UTC",
            deadline="365d",
            retry_failed=True,
            record=True,
            overdue_after="2h",
            ttl="10m",
            label="a",
            at_most="1h",
        )

        @job
        def report() -> datetime | None:
            return leasehold.current_guard().occurrence

        self.assertEqual(job.run_now(report), datetime(datetime.now(UTC).year, 1, 1, tzinfo=UTC))
        self.assertIsNone(report())
        [record] = self.locks.jobs()
        self.assertEqual((record.last_run.outcome, record.last_run.manual), ("succeeded", True))
        with self.locks.lock("plain") as guard:
            self.assertIsNone(guard.occurrence)
        self.locks.cron("other", "0 6 * * 1-5", timezone="Europe/Berlin", progress_within="10m")

    def test_manual_runs(self) -> None:
        job = self.locks.once_per("report", "1h", overdue_after=timedelta(hours=2))
        self.assertEqual(job.run(abs, -7), 7)
        self.assertEqual(job.run_now(pow, 2, exp=3), 8)
        self.assertEqual(asyncio.run(job.run_now_async(asyncio.sleep, 0, result=5)), 5)

    def test_drain(self) -> None:
        with self.locks.lock("job"):
            self.assertEqual(self.locks.drain(timeout="10ms"), ["job"])
        self.assertEqual(asyncio.run(self.locks.drain_async(timeout=TIMEOUT)), [])


class Released014(unittest.TestCase):
    """What commit d2362da7 added."""

    def test_cron_waits_or_skips_and_counts_misses(self) -> None:
        locks = self.enterContext(leasehold.connect("memory:", prefix=self.id()))
        job = locks.cron("report", "@yearly", timezone="UTC", wait="5s", record=True)
        locks.cron("other", "@yearly", timezone="UTC", skip_if_busy=True)
        job.run_now(abs, -7)
        [record] = locks.jobs()
        self.assertEqual((record.missed, record.last_miss, len(record)), (False, None, 7))
        self.assertEqual(leasehold.JobMiss._fields, ("occurrences", "last"))


class Released015(unittest.TestCase):
    """What commit a3e4ec07 added."""

    def test_a_run_tells_whether_it_is_detached(self) -> None:
        locks = self.enterContext(leasehold.connect("memory:", prefix=self.id()))
        locks.once_per("report", "1h", record=True).run(abs, -7)
        run = locks.jobs()[0].last_run
        self.assertIsInstance(run, leasehold.JobRun)
        self.assertEqual((run.detached, len(run)), (False, 8))
        self.assertIs(leasehold.JobRun(*run).detached, False)


class Released016(unittest.TestCase):
    """What commit ee205dfc added."""

    def test_a_record_tells_whether_its_job_is_healthy(self) -> None:
        locks = self.enterContext(leasehold.connect("memory:", prefix=self.id()))
        locks.once_per("a", "1h", record=True).run(abs, -7)
        self.assertRaises(TypeError, locks.once_per("b", "1h", record=True).run, abs, "seven")
        self.assertEqual([(it.healthy, len(it)) for it in locks.jobs()], [(True, 7), (False, 7)])


class Released017(unittest.IsolatedAsyncioTestCase):
    """What commit 22312aef added."""

    def test_a_claim_fences_data_in_redis(self) -> None:
        locks = self.enterContext(leasehold.connect("memory:"))
        client = self.enterContext(redis.Redis.from_url(REDIS))
        with locks.lock(self.id()) as guard:
            claim: leasehold.fence.RedisClaim = leasehold.fence.claim_redis(client, guard)
            self.assertEqual(claim.run(["INCR", self.id()], ["GET", self.id()]), [1, b"1"])
            leasehold.fence.claim_redis(client, {self.id(): guard.fencing_token + 1})
            self.assertRaises(leasehold.fence.Stale, claim.run, ["DEL", self.id()])

    async def test_an_async_claim_fences_data_in_redis(self) -> None:
        client = await self.enterAsyncContext(redis.asyncio.Redis.from_url(REDIS))
        claim: leasehold.fence.AsyncRedisClaim
        claim = await leasehold.fence.claim_redis_async(client, {self.id(): 7})
        self.assertEqual(await claim.run(["GET", f"fence:{{{self.id()}}}"]), [b"7"])


class Released019(unittest.TestCase):
    """What commit bf539bf6 added."""

    def test_a_record_keeps_its_last_failure(self) -> None:
        locks = self.enterContext(leasehold.connect("memory:", prefix=self.id()))
        self.assertRaises(TypeError, locks.once_per("a", "1h", record=True).run, abs, "seven")
        [record] = locks.jobs()
        failure: leasehold.JobRun | None = record.last_failure
        self.assertEqual((failure, len(record)), (record.last_run, 7))

    def test_a_lock_is_not_callable(self) -> None:
        """Django's templates call whatever is."""
        locks = self.enterContext(leasehold.connect("memory:", prefix=self.id()))
        self.assertFalse(callable(locks.lock("a")))
