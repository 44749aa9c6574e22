"""A lock is released when its work has ended: not earlier, and not never."""

import asyncio
from contextlib import ExitStack, asynccontextmanager, contextmanager
from unittest import mock

import redis

import leasehold.redis
from support import REDIS, Case, until


class Release(Case):
    url = REDIS

    def test_a_decorated_function_may_not_return_work_that_runs_later(self):
        @contextmanager
        def plain():
            yield

        @asynccontextmanager
        async def awaited():
            yield

        async def main():
            future = asyncio.Future()
            for work in (plain, awaited, lambda: future):
                with self.assertRaisesRegex(TypeError, "after the release"):
                    self.locks.locked("job")(work)()
            self.assertTrue(future.cancelled())

        asyncio.run(main())

    def test_an_ambiguous_exit_releases_no_other_block(self):
        lock = self.locks.lock("job", permits=2)

        def enter():
            with ExitStack() as stack:
                return stack.enter_context(lock), stack.pop_all()

        (_, first), (guard, second) = enter(), enter()
        first.close()
        self.assertTrue(guard.held)
        second.close()
        self.assertTrue(self.is_free())

    def test_an_interrupt_while_a_block_is_left_still_releases(self):
        lock, leave = self.locks.lock("job"), leasehold.Lock._leave
        for target, name, effect in [
            (leasehold.Guard, "__exit__", [KeyboardInterrupt]),
            (leasehold.Lock, "_leave", lambda *a: leave(*a) if spy.call_count > 1 else interrupt()),
        ]:
            patch = mock.patch.object(target, name, autospec=True, side_effect=effect)
            with patch as spy, self.assertRaises(KeyboardInterrupt), lock as guard:
                pass
            self.assertFalse(guard.held)
            until(self.is_free)

    def test_exit_handlers_run_before_the_release(self):
        script = f"""
            import subprocess

            subprocess.check_call([sys.executable, "-c", '''if True:
                import atexit, logging
                atexit.register(lambda: print(guard.held))
                import leasehold
                logging.disable()
                guard = leasehold.connect({REDIS!r}, prefix={self.id()!r}).lock("job").acquire()
            '''])
        """
        self.assertEqual(self.finish(self.start(script)), "True\n")
        self.assertTrue(self.is_free())

    def test_the_drop_in_takes_a_deadline_that_has_passed_or_never_comes(self):
        server = self.enterContext(redis.from_url(REDIS))
        for wait in (-0.1, float("inf")):
            with leasehold.redis.Lock(server, self.id(), blocking_timeout=wait) as lock:
                self.assertTrue(lock.owned())

    def test_the_drop_in_does_not_pretend_to_extend_a_timeout_above_a_day(self):
        server = self.enterContext(redis.from_url(REDIS))
        with leasehold.redis.Lock(server, self.id(), timeout=90_000) as lock:
            self.assertRaises(redis.exceptions.LockError, lock.extend, 10)


def interrupt():
    raise KeyboardInterrupt

    def test_drain_waits_for_running_work_refuses_new_work_and_then_closes(self):
        guard = self.locks.lock("job").acquire()
        self.assertEqual(self.locks.drain(0.01), ["job"])
        self.assertRaisesRegex(leasehold.Unavailable, "shutting down", self.locks.lock("b").acquire)

        async def main():
            return await asyncio.gather(self.locks.drain_async("1m"), guard.release_async())

        self.assertEqual(asyncio.run(main()), [[], None])
        self.assertRaisesRegex(leasehold.Error, "closed", self.locks.ping)
        self.assertEqual(leasehold.connect(REDIS).drain(60), [])
