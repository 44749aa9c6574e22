"""A wait without a limit ends if its caller may be waiting for itself, and otherwise goes on."""

import asyncio
import math
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

import redis
import redis.asyncio
import sqlalchemy as sa
from django.db import connections
from redis.exceptions import LockError
from sqlalchemy.ext.asyncio import create_async_engine

from django_bank import Django
from leasehold import Busy, connect
from leasehold.redis import AsyncLock, Lock
from support import REDIS, TIMEOUT, until

LONGEST_DEFAULT_WAIT = 36


class Deadlocks(Django):
    url = REDIS

    def test_one_side_of_a_deadlock_commits_also_with_the_replacements_for_redis_py_s_lock(self):
        """The waits take half a minute, so all kinds of deadlock run side by side."""
        client, barrier = self.enterContext(redis.from_url(REDIS)), threading.Barrier(6)
        engine = sa.create_engine(self.address, poolclass=sa.NullPool)
        patient = self.enterContext(connect(self.url, prefix=self.id()))

        def write(db, name):
            db.execute(sa.text(f"INSERT INTO fences VALUES ('{name}', 1) ON CONFLICT DO NOTHING"))

        def ours(name):
            return self.locks.lock(name, wait=1 if name == "a" else TIMEOUT)

        def theirs(name):
            return Lock(client, name, client=patient)

        def in_opposite_orders(lock, first, second):
            with engine.begin() as db:
                with lock(first):
                    write(db, first)
                barrier.wait()
                with lock(second):
                    pass

        def name_then_row():
            with engine.begin() as db:
                with theirs("e"):
                    write(db, "e")
                    barrier.wait()
                    until(lambda: self.locks.inspect("e").waiting)
                write(db, "row")

        async def row_then_name():
            with engine.begin() as db:
                write(db, "row")
                barrier.wait()
                async with AsyncLock(redis.asyncio.from_url(REDIS), "e", client=patient):
                    pass

        with ThreadPoolExecutor(6) as pool:
            pairs = [(ours, *"ab"), (ours, *"ba"), (theirs, *"cd"), (theirs, *"dc")]
            runs = [pool.submit(in_opposite_orders, *it) for it in pairs]
            runs += [pool.submit(name_then_row), pool.submit(asyncio.run, row_then_name())]
            try:
                errors = [type(it.exception(3 * TIMEOUT)) for it in runs]
                self.assertEqual(self.locks.list(), [])
            finally:
                self.locks.close()
                patient.close()
        none = type(None)
        self.assertEqual(errors[:2] + errors[4:], [none, Busy, none, LockError])
        self.assertIn(LockError, errors[2:4])

    def test_only_a_wait_that_may_block_its_holder_ends_by_default(self):
        """The waits take half a minute, so all of them run side by side."""
        client = self.enterContext(redis.from_url(REDIS))
        patient = self.enterContext(connect(self.url, prefix=self.id()))
        engine = sa.create_engine(self.address, poolclass=sa.NullPool)

        def take(lock):
            with lock:
                pass

        def theirs(name="busy", **options):
            take(Lock(client, name, client=patient, **options))

        def in_django(**options):
            with closing(connections["default"]), self.atomic():
                theirs(**options)

        def after_django():
            with closing(connections["default"]):
                self.atomic()(self.query)("SELECT 1")
                connections["mysql"].get_connection_params()  # which does not connect
                theirs()

        def in_sqlalchemy(end=lambda _: None, **options):
            with engine.execution_options(**options).connect() as db:
                db.scalar(sa.select(1))
                end(db)
                theirs()

        async def in_async_sqlalchemy():
            address = self.address.set(drivername="postgresql+asyncpg")
            async with create_async_engine(address, poolclass=sa.NullPool).begin() as db:
                await db.scalar(sa.select(1))
                async with AsyncLock(redis.asyncio.from_url(REDIS), "busy", client=patient):
                    pass

        def on_a_loop(work, *arguments):
            async def main():
                work(*arguments)

            return lambda: asyncio.run(main())

        def beside_a_task(holder, work):
            async def main():
                async with holder:
                    work()

            return lambda: asyncio.run(main())

        def permit(name, locks=patient, **options):
            return locks.lock(name, permits=2, **options)

        def candidate(name):
            return self.locks.election(name).candidate("me")

        failing = {
            in_django: LockError,
            in_sqlalchemy: LockError,
            lambda: asyncio.run(in_async_sqlalchemy()): LockError,
            beside_a_task(permit("a"), lambda: take(permit("a"))): Busy,
            beside_a_task(candidate("b"), lambda: take(candidate("b"))): Busy,
            beside_a_task(patient.lock("c"), lambda: theirs("c")): LockError,
        }
        waiting = [
            theirs,
            after_django,
            lambda: in_django(blocking_timeout=math.inf),
            lambda: in_django(check_transaction=False),
            lambda: in_django(timeout=2 * 24 * 60 * 60),
            lambda: in_sqlalchemy(sa.Connection.commit),
            lambda: in_sqlalchemy(isolation_level="AUTOCOMMIT"),
            on_a_loop(theirs),
            on_a_loop(take, permit("busy")),
            on_a_loop(take, candidate("busy")),
            beside_a_task(permit("d"), lambda: take(permit("d", wait=math.inf))),
            beside_a_task(permit("e"), lambda: take(permit("e", endless))),
            beside_a_task(permit("f"), lambda: take(permit("busy"))),
        ]
        endless = self.enterContext(connect(self.url, prefix=self.id(), wait=math.inf))
        guards = [self.locks.lock("busy").acquire(), *(permit(it).acquire() for it in "ade")]
        with ThreadPoolExecutor(len(failing) + len(waiting)) as pool:
            try:
                began = time.monotonic()
                failures = [pool.submit(it) for it in failing]
                waits = [pool.submit(it) for it in waiting]
                errors = [type(it.exception(3 * TIMEOUT)) for it in failures]
                self.assertEqual(errors, list(failing.values()))
                self.assertGreater(time.monotonic() - began, 30)
                wait(waits, began + LONGEST_DEFAULT_WAIT + 3 - time.monotonic())
                self.assertEqual([it.done() for it in waits], [False] * len(waits))
                for guard in guards:
                    guard.release()
                self.assertEqual([it.exception(TIMEOUT) for it in waits], [None] * len(waits))
                until(lambda: not self.locks.list())
            finally:
                for locks in (self.locks, patient, endless):
                    locks.close()
