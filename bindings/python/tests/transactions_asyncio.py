"""A lock lasts until the transaction of an async session has ended."""

import asyncio
import gc
import unittest
import weakref
from contextlib import suppress

import redis.asyncio
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from bank import DEPOSIT, MYSQL, Account, Bank
from leasehold import Invalid, Lost
from leasehold.fence import claim_async
from leasehold.redis import AsyncLock
from support import REDIS, TIMEOUT


class Asyncio(Bank, unittest.IsolatedAsyncioTestCase):
    async_driver = "postgresql+asyncpg"

    async def asyncSetUp(self):
        address = self.address.set(drivername=self.async_driver)
        self.async_engine = create_async_engine(address, isolation_level="READ COMMITTED")
        self.addAsyncCleanup(self.async_engine.dispose)
        self.session = await self.enterAsyncContext(AsyncSession(self.async_engine))

    async def test_contending_tasks_store_every_update_and_a_child_task_waits(self):
        async def work():
            for _ in range(25):
                async with AsyncSession(self.async_engine) as session, session.begin():
                    for _ in range(2):
                        async with self.locks.lock("a"):
                            (await session.get_one(Account, 7)).balance += 1
                    child = asyncio.create_task(self.locks.lock("a").try_acquire_async())
                    self.assertIsNone(await child)

        await asyncio.gather(*(work() for _ in range(4)))
        self.assertEqual((self.balance(), self.is_free("a")), (200, True))

    async def test_a_write_of_the_task_a_child_or_a_thread_keeps_the_lock(self):
        for start in (lambda it: it, asyncio.create_task):
            async with self.locks.lock("a"):
                await start(self.session.execute(DEPOSIT))
            self.assertFalse(self.is_free("a"))
            await self.session.commit()
            self.assertTrue(self.is_free("a"))
        with Session(self.engine) as session:
            async with self.locks.lock("a"):
                await asyncio.to_thread(session.execute, DEPOSIT)
            self.assertFalse(self.is_free("a"))

    async def test_the_reload_of_a_later_block_discards_no_change(self):
        account = await self.session.get_one(Account, 7)
        for _ in range(2):
            async with self.locks.lock("a"):
                await self.session.refresh(account)
                account.balance += 1
        async with self.locks.lock("a"):
            self.assertRaisesRegex(Invalid, "flush", self.session.expire_all)
        await self.session.commit()
        self.assertEqual(self.balance(), 2)

    async def test_a_write_that_finds_no_row_keeps_nothing(self) -> None:
        async with self.locks.lock("a"):
            await self.session.execute(DEPOSIT.where(Account.id == 8))
        self.assertTrue(self.is_free("a"))

    async def test_autocommit_keeps_nothing(self):
        automatic = self.async_engine.execution_options(isolation_level="AUTOCOMMIT")
        async with automatic.connect() as db:
            async with self.locks.lock("a"):
                await db.execute(DEPOSIT)
            self.assertTrue(self.is_free("a"))

    async def test_the_replacement_for_redis_py_s_lock_follows_the_same_rules(self):
        lock = AsyncLock(redis.asyncio.from_url(REDIS), "a", timeout=60, client=self.locks)
        async with self.session.begin():
            for _ in range(2):
                async with lock:
                    (await self.session.get_one(Account, 7)).balance += 1
            self.assertTrue(await lock.locked() and not await lock.owned())
        self.assertEqual((await lock.locked(), self.balance()), (False, 2))

    async def test_a_commit_after_a_loss_fails(self):
        with self.assertRaises(Lost):
            async with self.session.begin():
                async with self.locks.lock("a"):
                    await self.session.execute(DEPOSIT)
                self.lose()
        self.assertEqual(self.balance(), 0)

    async def test_a_cancelled_task_releases(self):
        has_written = asyncio.Event()

        async def work():
            async with AsyncSession(self.async_engine) as session:
                async with self.locks.lock("a"):
                    await session.execute(DEPOSIT)
                has_written.set()
                await asyncio.Future()

        task = asyncio.create_task(work())
        await has_written.wait()
        task.cancel()
        await asyncio.wait([task])
        self.assertEqual((self.is_free("a"), self.balance()), (True, 0))

    async def test_a_cancelled_wait_for_further_names_leaves_the_kept_lock(self):
        async with self.locks.lock("b"), self.session.begin():
            async with self.locks.lock("a"):
                await self.session.execute(DEPOSIT)
            with self.assertRaises(TimeoutError):
                async with asyncio.timeout(0.05):
                    await self.locks.lock("a", "b").acquire_async()
            async with self.locks.lock("a", wait=0):
                pass
        self.assertEqual((self.locks.list(), self.balance()), ([], 1))

    async def test_a_task_that_fails_under_a_lock_is_not_kept(self):
        async def fail():
            engine = self.session.bind
            async with self.locks.lock("a"), engine.begin() as db, AsyncSession(db) as session:
                await session.get(Account, 7)
                raise KeyError

        task = weakref.ref(asyncio.create_task(fail()))
        with suppress(KeyError):
            await task()
        # The loop's callback that has resumed this coroutine still has the task.
        await asyncio.sleep(0)
        gc.collect()
        self.assertIsNone(task())

    async def test_an_object_from_before_the_lock_needs_a_claim_or_a_refresh(self):
        account = await self.session.get_one(Account, 7)
        with self.assertRaisesRegex(Invalid, "before the lock"):
            async with self.locks.lock("a"):
                (await self.session.get_one(Account, 7)).balance += 1
                await self.session.commit()
        await self.session.rollback()
        await self.session.refresh(account)
        async with self.locks.lock("a") as guard:
            await claim_async(self.session, guard)
            (await self.session.get_one(Account, 7)).balance += 1
        self.assertFalse(self.is_free("a"))
        await self.session.commit()
        self.assertEqual(self.balance(), 1)

    async def test_a_task_that_outlives_the_block_keeps_the_lock_for_its_own_transaction(self):
        written, ended = asyncio.Event(), asyncio.Event()

        async def audit():
            await self.session.execute(DEPOSIT)
            written.set()
            await ended.wait()
            await self.session.commit()

        async with asyncio.timeout(TIMEOUT), self.locks.lock("a"):
            task = asyncio.create_task(audit())
            await written.wait()
        self.assertFalse(self.is_free("a"))
        ended.set()
        await task
        self.assertEqual((self.is_free("a"), self.balance()), (True, 1))


class AsyncioOnMysql(Asyncio):
    database, driver, async_driver = MYSQL, "mysql+pymysql", "mysql+aiomysql"
