import asyncio
import gc
import os
import threading
import time
import unittest
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial

import redis.asyncio

import leasehold
from leasehold import Lost
from support import REDIS, TIMEOUT, Case, unix_only, until


class Asyncio(Case, unittest.IsolatedAsyncioTestCase):
    async def lose(self):
        async with self.locks.lock("job"):
            await self.locks.simulate_loss_async("job")
            await asyncio.sleep(TIMEOUT)
            self.fail("not cancelled")

    async def test_a_loss_cancels_the_body_inside_a_timeout(self):
        with self.assertRaises(Lost) as raised:
            async with asyncio.timeout(2 * TIMEOUT):
                await self.lose()
        self.assertIsInstance(raised.exception.__cause__, asyncio.CancelledError)
        self.assertEqual(asyncio.current_task().cancelling(), 0)

    async def test_a_loss_fails_a_task_group(self):
        with self.assertRaises(ExceptionGroup) as raised:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.lose())
        self.assertEqual([type(it) for it in raised.exception.exceptions], [Lost])

    async def test_the_clean_up_after_a_gather_that_collects_errors_is_left_alone(self) -> None:
        async def lose_after(last: asyncio.Task[None]) -> None:
            await last
            self.locks.simulate_loss("job")
            await asyncio.sleep(TIMEOUT)

        is_clean = False
        with self.assertRaises(Lost):
            async with self.locks.lock("job"):
                last = asyncio.create_task(asyncio.sleep(0))
                with suppress(asyncio.CancelledError):
                    try:
                        await asyncio.gather(lose_after(last), last, return_exceptions=True)
                    finally:
                        await asyncio.sleep(0.05)
                        is_clean = True
                await asyncio.sleep(TIMEOUT)
                self.fail("not cancelled")
        self.assertEqual((is_clean, asyncio.current_task().cancelling()), (True, 0))

    async def test_a_timeout_stays_a_timeout(self):
        with self.assertRaises(TimeoutError):
            async with asyncio.timeout(None) as timeout, self.locks.lock("job"):
                self.locks.simulate_loss("job")
                timeout.reschedule(0)
                await asyncio.sleep(TIMEOUT)

    async def test_an_early_release_does_not_cancel_the_body(self):
        async with self.locks.lock("job") as guard:
            watcher = asyncio.create_task(guard.wait_lost_async())
            await self.locks.ping_async()
            await guard.release_async()
            self.assertIsNone(await watcher)
            await self.locks.ping_async()

    async def test_a_cancelled_waiter_leaves_nothing_even_if_it_was_just_granted_the_lock(self):
        for is_granted in (False, True):
            guard = await self.locks.lock("job").try_acquire_async()
            waiter = asyncio.create_task(self.locks.lock("job").acquire_async())
            await asyncio.sleep(0)
            until(lambda: self.locks.inspect("job").waiting)
            if is_granted:
                guard.release()
                self.assertFalse(self.is_free())
            waiter.cancel()
            await asyncio.wait([waiter])
            until(lambda: not self.locks.inspect("job").waiting)
            guard.release()
            until(self.is_free)

    async def test_decorators_hold_the_lock_across_awaits(self):
        count = 0

        async def increment():
            nonlocal count
            seen = count
            await leasehold.current_guard().extend_async(60)
            count = seen + 1

        for decorator in (self.locks.locked("job"), self.locks.once_per("hourly", "1h")):
            await asyncio.gather(*(decorator(increment)() for _ in range(10)))
        self.assertEqual(count, 11)

    async def test_tasks_that_are_returned_unfinished_are_refused(self) -> None:
        @self.locks.locked("job")
        async def start(waits: bool) -> list[asyncio.Task[None]]:
            tasks.append(asyncio.create_task(asyncio.sleep(0)))
            if waits:
                await tasks[-1]
            return tasks

        tasks: list[asyncio.Task[None]] = []
        self.assertIs(await start(True), tasks)
        with self.assertRaisesRegex(TypeError, "Task, which would run after the release"):
            await start(False)
        await asyncio.wait(tasks)
        self.assertTrue(tasks[1].cancelled())

    async def test_a_block_may_end_in_another_task(self):
        async def dependency():
            async with self.locks.lock("job"):
                yield

        block = dependency()
        for holders in (1, 0):
            await asyncio.ensure_future(anext(block, None))
            self.assertEqual(len((await self.locks.inspect_async("job")).holders), holders)

    async def test_an_election(self):
        election = self.locks.election("job")
        async with election.candidate("a") as lead:
            await lead.proclaim_async("b")
            self.assertEqual((await anext(election.observe_async())).value, "b")
        self.assertIsNone(await election.leader_async())


class Deadline(Case, unittest.IsolatedAsyncioTestCase):
    """A blocked event loop stands in for a paused process: both find their timers overdue."""

    async def pause_until_expiry(self, guard: leasehold.Guard) -> None:
        def pause() -> None:
            until(lambda: not guard.held)
            loop.call_soon(reply.set)

        loop, reply = asyncio.get_running_loop(), asyncio.Event()
        loop.call_soon(pause)
        await reply.wait()

    async def test_no_step_follows_an_await_during_which_the_lock_expired(self) -> None:
        async def work() -> None:
            await self.pause_until_expiry(leasehold.current_guard())
            self.fail("resumed")

        lock = self.locks.locked("a", "b", ttl=0.5, renew=False)
        for decorator in (lock, self.locks.once_per("job", "1h", at_most=0.5)):
            with self.assertRaises(Lost) as raised:
                await decorator(work)()
            self.assertIsInstance(raised.exception.__cause__, asyncio.CancelledError)

    async def test_the_cancellation_follows_a_deadline_that_has_moved(self) -> None:
        with self.assertRaises(Lost) as raised:
            async with self.locks.lock("job", ttl=1, renew=False) as guard:
                await asyncio.sleep(0)
                guard.extend(2)
                await asyncio.sleep(1)
                await self.pause_until_expiry(guard)
        self.assertIsInstance(raised.exception.__cause__, asyncio.CancelledError)

    async def test_the_clean_up_after_a_loss_is_not_cancelled_again(self) -> None:
        is_clean = False
        with self.assertRaises(Lost):
            async with self.locks.lock("job", ttl=0.5, renew=False) as guard:
                try:
                    await self.pause_until_expiry(guard)
                finally:
                    await asyncio.sleep(guard.ttl)
                    is_clean = True
        self.assertEqual((is_clean, asyncio.current_task().cancelling()), (True, 0))

    async def test_a_timeout_that_expires_in_the_pause_does_not_swallow_the_loss(self) -> None:
        def pause(guard: leasehold.Guard) -> None:
            guard.wait_lost()
            # An uncontended lock's round trip lets the watcher's notification arrive too.
            self.locks.lock("other").acquire().release()
            loop.call_at(0, task.cancel, "timeout")

        loop = asyncio.get_running_loop()
        task = asyncio.current_task()
        with self.assertRaises(Lost) as raised:
            async with self.locks.lock("job", ttl=0.5, renew=False) as guard:
                await asyncio.sleep(0)
                loop.call_soon(pause, guard)
                try:
                    await asyncio.Event().wait()
                except asyncio.CancelledError as error:
                    # anyio 4.12 recognises its own cancellation by the message alone.
                    if error.args != ("timeout",):
                        raise
                    task.uncancel()
                await asyncio.sleep(TIMEOUT)
        self.assertIsInstance(raised.exception.__cause__, asyncio.CancelledError)
        self.assertEqual(task.cancelling(), 0)

    async def test_nested_locks_that_expire_in_one_pause_leave_the_cleanup_alone(self) -> None:
        def pause(*guards: leasehold.Guard) -> None:
            for guard in guards:
                guard.wait_lost()
            self.locks.lock("other").acquire().release()

        is_clean = False
        with self.assertRaises(Lost):
            async with (
                self.locks.lock("outer", ttl=1, renew=False) as outer,
                self.locks.lock("inner", ttl=1, renew=False) as inner,
            ):
                asyncio.get_running_loop().call_soon(pause, outer, inner)
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(0.2)
                    is_clean = True
        self.assertTrue(is_clean)

    async def test_a_task_that_ignored_an_earlier_cancellation_is_still_cancelled(self) -> None:
        with self.assertRaises(asyncio.CancelledError):
            async with self.locks.lock("job", ttl=0.5, renew=False):
                asyncio.current_task().cancel()
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(0)
                await asyncio.sleep(TIMEOUT)
        self.assertEqual(asyncio.current_task().uncancel(), 0)

    async def test_a_renewed_released_or_handed_over_lock_cancels_nothing(self) -> None:
        async def outlast(name: str, step: Callable[[leasehold.Guard], object]) -> bool:
            async with self.locks.lock(name, ttl=2) as guard:
                await asyncio.sleep(0)
                step(guard)
                await asyncio.sleep(guard.ttl)
                return guard.held

        steps = (leasehold.Guard.check, leasehold.Guard.release, leasehold.Guard.into_lease)
        self.assertEqual(
            await asyncio.gather(*map(outlast, "abc", steps, strict=True)), [True, False, False]
        )


class RedisCalls(Case, unittest.IsolatedAsyncioTestCase):
    """A loss can arrive at any step of a `redis.asyncio` call, which has timeouts of its own."""

    async def assert_loop_stops(self, start: Callable[..., Awaitable[None]]) -> None:
        client = redis.asyncio.from_url(REDIS, socket_timeout=TIMEOUT)
        self.addAsyncCleanup(client.aclose)
        calls = cleaned = 0

        def after(turns: int, then: Callable[[], None]) -> None:
            asyncio.get_running_loop().call_soon(partial(after, turns - 1, then) if turns else then)

        async def work(turns: int) -> None:
            nonlocal calls, cleaned
            try:
                while calls < 500:
                    if calls == 3:
                        after(turns, partial(self.locks.simulate_loss, "job"))
                    await client.ping()
                    calls += 1
            finally:
                for _ in range(20):
                    cleaned += await client.ping()
                await asyncio.sleep(0.05)
                cleaned += 1

        # Each round delivers the cancellation at another step.
        for turns in range(12):
            calls = cleaned = 0
            with self.assertRaises(Lost):
                async with self.locks.lock("job"):
                    await start(work(turns))
            self.assertEqual((calls < 500, cleaned), (True, 21))

    async def test_a_loss_stops_a_loop_and_leaves_its_clean_up_alone(self) -> None:
        await self.assert_loop_stops(lambda it: it)

    async def test_a_loss_stops_a_task_that_the_block_awaits(self) -> None:
        await self.assert_loop_stops(asyncio.create_task)

    async def test_a_loss_stops_the_child_of_a_task_group(self) -> None:
        async def in_a_group(work: Coroutine[None, None, None]) -> None:
            async with asyncio.TaskGroup() as group:
                group.create_task(work)

        await self.assert_loop_stops(in_a_group)

    async def test_a_cancellation_that_is_swallowed_is_repeated(self) -> None:
        with self.assertRaises(Lost):
            async with self.locks.lock("job"):
                self.locks.simulate_loss("job")
                for _ in range(3):
                    with suppress(asyncio.CancelledError):
                        await asyncio.sleep(TIMEOUT)
                await asyncio.sleep(TIMEOUT)
                self.fail("not cancelled")
        self.assertEqual(asyncio.current_task().cancelling(), 0)

    async def test_a_cancellation_is_repeated_although_the_task_keeps_an_earlier_loss(self) -> None:
        losses = []
        for _ in range(2):
            try:
                async with self.locks.lock("job"):
                    self.locks.simulate_loss("job")
                    with suppress(asyncio.CancelledError):
                        await asyncio.sleep(TIMEOUT)
                    await asyncio.sleep(TIMEOUT)
            except Lost as lost:
                losses.append(lost)
        self.assertEqual([type(it.__cause__) for it in losses], [asyncio.CancelledError] * 2)

    async def test_a_cancellation_is_repeated_if_its_task_was_ready_to_run(self) -> None:
        async def work() -> None:
            self.locks.simulate_loss("job")
            deadline = time.monotonic() + TIMEOUT
            for _ in range(3):
                with suppress(asyncio.CancelledError):
                    while time.monotonic() < deadline:
                        await asyncio.sleep(0)
            try:
                await asyncio.sleep(deadline - time.monotonic())
                self.fail("not cancelled")
            finally:
                await asyncio.sleep(0.05)
                cleaned.append(True)

        for start in (lambda it: it, asyncio.create_task, asyncio.gather):
            cleaned: list[bool] = []
            with self.subTest(start=start):
                with self.assertRaises(Lost) as raised:
                    async with self.locks.lock("job"):
                        await start(work())
                self.assertIsInstance(raised.exception.__cause__, asyncio.CancelledError)
                self.assertEqual((cleaned, asyncio.current_task().cancelling()), ([True], 0))


class Loops(Case):
    @unix_only
    def test_closed_loops_leak_no_descriptors(self):
        before = len(os.listdir("/dev/fd"))
        for _ in range(30):
            asyncio.run(self.locks.ping_async())
        gc.collect()
        self.assertLess(len(os.listdir("/dev/fd")), before + 20)

    def test_a_loop_without_add_reader_works_and_leaves_no_thread(self):
        class Loop(type(self.enterContext(asyncio.Runner()).get_loop())):
            def add_reader(self, *_):
                raise NotImplementedError  # as on Windows

        async def increment():
            async with self.locks.lock("job") as guard:
                return guard.fencing_token

        async def main():
            return await asyncio.wait_for(asyncio.gather(increment(), increment()), TIMEOUT)

        with asyncio.Runner(loop_factory=Loop) as runner:
            self.assertEqual(len(set(runner.run(main()))), 2)
            relays = [it for it in threading.enumerate() if it.name == "leasehold-relay"]
        self.assertTrue(relays)
        until(lambda: not any(it.is_alive() for it in relays))

    def test_a_waiter_whose_loop_is_closed_leaves_nothing(self):
        async def wait():
            async with lock:
                self.fail("ran without a loop")

        lock = self.locks.lock("job")
        for is_granted in (False, True):
            loop = asyncio.new_event_loop()
            loop.set_exception_handler(lambda *_: None)
            with lock as guard:
                task = loop.create_task(wait())
                loop.run_until_complete(asyncio.sleep(0))
                until(lambda: self.locks.inspect("job").waiting)
                if is_granted:
                    guard.release()
                    self.assertFalse(self.is_free())
                loop.close()
            until(self.is_free)
            self.assertFalse(task.done())

    def test_a_block_that_is_collected_with_its_closed_loop_releases(self):
        async def hold():
            async with self.locks.lock("job"):
                await asyncio.sleep(0.01)
                loop.stop()
                await asyncio.sleep(TIMEOUT)

        loop = asyncio.new_event_loop()
        loop.set_exception_handler(lambda *_: None)
        self.assertFalse(loop.create_task(hold()).done())
        loop.run_forever()
        loop.close()
        gc.collect()
        until(self.is_free)
