import asyncio
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import redis
import redis.asyncio
from redis.exceptions import LockError, LockNotOwnedError

from leasehold import Invalid, connect
from leasehold.redis import AsyncLock, Lock
from leasehold.testing import memory_store
from support import REDIS, TIMEOUT, until


class FirstTry(unittest.TestCase):
    def test_the_arguments_of_redis_py_get_the_next_step(self):
        with self.assertRaisesRegex(TypeError, "redis://HOST.*prefix plus name"):
            connect(redis.from_url(REDIS))
        with self.assertRaisesRegex(TypeError, "as a URL"):
            connect(host="cache", port=6379, db=0)
        with self.assertRaisesRegex(TypeError, "prefix plus name"):
            connect(REDIS, key_prefix="app:")


class DropIn(unittest.TestCase):
    def setUp(self):
        self.redis = self.enterContext(redis.from_url(REDIS, db=3))

    def lock(self, **options):
        return self.redis.lock(self.id(), lock_class=Lock, **options)

    def test_it_and_redis_py_exclude_each_other(self):
        ours, theirs = self.lock(blocking_timeout=0.05), self.redis.lock(self.id())
        with ours:
            self.assertTrue(ours.owned())
            self.assertFalse(theirs.acquire(blocking=False))
        with theirs:
            self.assertTrue(ours.locked() and not ours.owned())
            self.assertRaises(LockError, ours.__enter__)

    def test_the_wait_of_its_client_stands_in_for_blocking_timeout(self) -> None:
        client = self.enterContext(connect(REDIS, prefix="", wait="50ms"))
        lock = Lock(self.redis, self.id(), thread_local=False, client=client)
        with ThreadPoolExecutor(1) as pool, client.lock(self.id()):
            self.assertFalse(pool.submit(lock.acquire).result(TIMEOUT))
            longer = pool.submit(lock.acquire, blocking_timeout=TIMEOUT)
            self.assertRaises(TimeoutError, longer.result, 0.5)
        self.assertTrue(longer.result())
        lock.release()

    def test_local_token_is_set_whenever_redis_py_sets_it(self):
        for options in [{}, {"lock_class": Lock}, {"lock_class": Lock, "thread_local": False}]:
            lock, rival = (self.redis.lock(self.id(), **options) for _ in range(2))
            self.assertIsNone(lock.local.token)
            with lock:
                self.assertFalse(lock.acquire(blocking=False) or rival.acquire(blocking=False))
                self.assertIsInstance(lock.local.token, bytes)
                self.assertIsNone(rival.local.token)
            self.assertIsNone(lock.local.token)
            lock.acquire()
            self.redis.delete(self.id())
            self.assertRaises(LockNotOwnedError, lock.release)
            self.assertIsNone(lock.local.token)

    def test_local_token_is_the_fencing_token_and_follows_the_guard(self):
        first, second = self.lock(), self.lock(thread_local=False)
        thread = self.enterContext(ThreadPoolExecutor(1))
        first.acquire()
        token = str(first.guard.fencing_token).encode()
        self.assertEqual(first.local.token, token)
        self.assertIsNone(thread.submit(lambda: first.local.token).result())
        second.adopt(first.into_lease())
        self.addCleanup(second.release)
        self.assertIsNone(first.local.token)
        self.assertEqual(thread.submit(lambda: second.local.token).result(), token)

    def test_the_timeout_is_the_ttl_and_can_be_extended(self):
        with self.lock(timeout=100) as lock:
            self.assertTrue(50 < self.redis.ttl(self.id()) <= 100)
            lock.extend(100)
            lock.extend(0, replace_ttl=True)
            self.assertTrue(150 < self.redis.ttl(self.id()) <= 200)

    def test_extensions_add_all_of_their_time(self) -> None:
        with self.lock(timeout=60_000) as lock:
            for _ in range(10):
                lock.extend(100)
                lock.reacquire()
            self.assertAlmostEqual(self.redis.ttl(self.id()), 61_000, delta=TIMEOUT)
            lock.extend(70_000, replace_ttl=True)
            lock.extend(100)
            self.assertAlmostEqual(self.redis.ttl(self.id()), 70_100, delta=TIMEOUT)

    def test_an_adopter_adds_to_the_extensions_of_the_earlier_owner(self) -> None:
        first, second = self.lock(timeout=600), self.lock(timeout=600)
        first.acquire()
        first.extend(600)
        second.adopt(first.into_lease())
        self.addCleanup(second.release)
        second.extend(100)
        self.assertAlmostEqual(self.redis.ttl(self.id()), 1300, delta=TIMEOUT)

    def test_the_sum_of_extensions_stops_at_a_day(self) -> None:
        with self.lock(timeout=86_000) as lock:
            self.assertRaises(redis.RedisError, lock.extend, 86_401)
            for _ in range(3):
                lock.extend(300)
            self.assertAlmostEqual(self.redis.ttl(self.id()), 86_400, delta=TIMEOUT)

    def test_a_loss_raises_the_error_of_redis_py(self):
        with self.assertRaises(LockNotOwnedError), self.lock():
            self.redis.delete(self.id())
        self.assertRaises(LockError, self.lock().release)

    def test_a_lock_with_a_timeout_is_not_renewed(self):
        lock = self.lock(timeout=1)
        lock.acquire()
        until(lambda: not lock.locked())
        self.assertRaises(LockNotOwnedError, lock.release)

    def test_owned_asks_the_server(self):
        with self.lock(timeout=100, raise_on_release_error=False) as lock:
            self.redis.delete(self.id())
            with self.lock():
                self.assertFalse(lock.owned())

    def test_another_thread_owns_the_lock_only_without_thread_local(self):
        for is_local in (True, False):
            with self.lock(thread_local=is_local) as lock, ThreadPoolExecutor() as pool:
                self.assertEqual(pool.submit(lock.owned).result(), not is_local)

    def test_no_setting_is_dropped(self):
        tls = REDIS.replace("redis:", "rediss:")
        with self.assertRaisesRegex(Invalid, "ssl_password"):
            Lock(redis.from_url(tls, ssl_password="secret"), "job")
        for file in ("ssl_ca_certs", "ssl_certfile"):
            with self.assertRaisesRegex((Invalid, redis.RedisError), r"absent\.pem"):
                Lock(redis.from_url(tls, **{file: "absent.pem"}), "job").acquire(blocking=False)
        self.assertRaises(Invalid, self.lock().acquire, token="mine")

    def test_the_memory_store_serves_a_fake_client_but_only_while_it_is_open(self):
        with memory_store() as store:
            lock = Lock(mock.Mock(), "job", timeout=5)
            with lock:
                self.assertTrue(store.inspect("job").holders and lock.owned() and lock.extend(5))
                self.assertFalse(Lock(mock.Mock(), "job").acquire(blocking=False))
        self.assertRaisesRegex(redis.RedisError, "cannot derive a URL", lock.acquire)

    def test_each_class_names_the_other_for_the_other_kind_of_client(self):
        self.assertRaisesRegex(TypeError, r"redis\.Lock", AsyncLock, self.redis, "job")
        self.assertRaisesRegex(TypeError, "AsyncLock", Lock, redis.asyncio.from_url(REDIS), "job")


class AsyncDropIn(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.redis = await self.enterAsyncContext(redis.asyncio.from_url(REDIS, db=3))

    def lock(self, **options):
        return self.redis.lock(self.id(), lock_class=AsyncLock, **options)

    async def test_it_and_redis_py_exclude_each_other(self):
        ours, theirs = self.lock(blocking_timeout=0.05), self.redis.lock(self.id())
        async with ours:
            self.assertTrue(await ours.owned())
            self.assertFalse(await theirs.acquire(False))
        async with theirs:
            self.assertTrue(await ours.locked() and not await ours.owned())
            self.assertFalse(await ours.acquire(False))
            with self.assertRaises(LockError):
                await ours.__aenter__()

    async def test_tasks_may_share_one_object(self):
        lock, steps = self.lock(), []

        async def work():
            async with lock:
                steps.append("begins")
                await self.redis.ping()
                steps.append("ends")

        await asyncio.gather(*(work() for _ in range(20)))
        self.assertEqual(steps, ["begins", "ends"] * 20)

    async def test_it_can_be_extended_and_handed_over(self):
        first, second = self.lock(timeout=600), self.lock(timeout=600)
        await first.acquire()
        self.assertTrue(await first.extend(600) and await first.reacquire())
        await second.adopt(await first.into_lease())
        await second.extend(100)
        self.assertAlmostEqual(await self.redis.ttl(self.id()), 1300, delta=TIMEOUT)
        await second.release()

    async def test_a_loss_raises_the_error_of_redis_py(self):
        with self.assertRaises(LockNotOwnedError):
            async with self.lock():
                await self.redis.delete(self.id())
        with self.assertLogs("leasehold"):
            async with self.lock(raise_on_release_error=False):
                await self.redis.delete(self.id())
        with self.assertRaises(LockError):
            await self.lock().release()

    async def test_a_cancelled_waiter_and_a_cancelled_holder_leave_the_lock_free(self):
        is_held = asyncio.Event()

        async def work():
            async with self.lock():
                is_held.set()
                await asyncio.Future()

        tasks = [asyncio.create_task(work()) for _ in range(2)]
        await is_held.wait()
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        async with self.lock(blocking_timeout=5):
            pass
