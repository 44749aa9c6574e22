"""Locks that change hands, and what an operator does to them."""

import asyncio
import pickle
import unittest
from unittest import mock

import redis
from redis.exceptions import LockError

import leasehold.redis
from leasehold import Invalid, Lost
from support import REDIS, Case, cli, unix_only, until


class Leases(Case, unittest.IsolatedAsyncioTestCase):
    url = REDIS

    def test_a_lease_outlives_its_block_and_its_process(self):
        script = """
            with locks.lock("job") as guard:
                print(guard.into_lease(), guard.fencing_token, guard.held)
        """
        lease, token, held = self.finish(self.start(script)).split()
        self.assertEqual(held, "False")
        self.assertIsNone(self.locks.lock("job").try_acquire())
        with self.locks.adopt(lease) as guard:
            self.assertEqual((guard.fencing_token, guard.ttl), (int(token), 600))
            with leasehold.connect(self.url, prefix=self.id()) as other:
                self.assertRaisesRegex(leasehold.Busy, "adopted by", other.adopt, lease)
        self.assertTrue(self.is_free())
        for call in (self.locks.adopt, self.locks.renew, self.locks.release):
            self.assertRaises(Lost, call, lease)

    @unix_only
    def test_leases_pass_to_and_from_the_cli(self):
        store = ("--url", REDIS, "--prefix", self.id())
        lease = self.locks.adopt(cli(*store, "acquire", "job", "--ttl", "10m")).into_lease()
        cli(*store, "release", lease)
        self.assertTrue(self.is_free())

    def test_an_adopted_lease_is_renewed_unless_told_otherwise(self):
        def adopt(name, ttl, **options):
            return self.locks.adopt(
                self.locks.lock(name, ttl=ttl).acquire().into_lease(), **options
            )

        with adopt("renewed", 1):
            ending = [adopt("unrenewed", 2, renew=False), adopt("capped", 600, at_most=1)]
            until(lambda: not any(it.held for it in ending))

    async def test_a_lease_is_renewed_and_released_without_a_guard(self):
        async with self.locks.lock("job") as guard:
            await asyncio.sleep(0)
            lease = await guard.into_lease_async()
            await self.locks.ping_async()  # the body is not cancelled
        lease = await self.locks.renew_async(await self.locks.renew_async(lease, "1h"))
        self.assertGreater(self.locks.inspect("job").holders[0].remaining, 3000)
        guard = await self.locks.adopt_async(lease)
        self.assertEqual(guard.ttl, 3600)
        await self.locks.release_async(guard.into_lease())
        self.assertEqual(await self.locks.list_async(), [])

    async def test_a_lease_that_never_reaches_its_caller_is_released(self):
        server = self.enterContext(redis.from_url(REDIS))
        self.addCleanup(server.client_unpause)
        for has_finished in (False, True):
            with self.subTest(has_finished=has_finished):
                name, events = f"finished={has_finished}", []
                locks = leasehold.connect(REDIS, prefix=self.id(), on_event=events.append)
                guard = self.enterContext(locks).lock(name, ttl="1h").acquire()
                server.client_pause(600_000, all=False)
                task = asyncio.create_task(guard.into_lease_async())
                await asyncio.sleep(0)
                if has_finished:
                    server.client_unpause()
                    locks.inspect(name)  # its reply follows that of the hand-over
                task.cancel()
                await asyncio.wait([task])
                server.client_unpause()
                until(lambda name=name: self.is_free(name))
                locks.close()
                self.assertEqual([it.reason for it in events], [None, "cancelled"])

    def test_ctrl_c_during_a_hand_over_releases_the_lock(self):
        # The signal does not end the native wait, so the hand-over finishes before it is handled.
        script = f"""
            import redis
            server = redis.from_url({REDIS!r}, socket_keepalive=False)  # Wine rejects its options
            guard = locks.lock("job").acquire()

            def interrupt():
                while not guard._released:
                    time.sleep(0.001)
                signal.raise_signal(signal.SIGINT)
                server.client_unpause()

            server.client_pause(30_000, all=False)
            threading.Thread(target=interrupt).start()
            try:
                guard.into_lease()
            except KeyboardInterrupt:
                print("interrupted")
        """
        self.assertEqual(self.finish(self.start(script)), "interrupted\n")
        self.assertTrue(self.is_free())

    def test_what_cannot_be_handed_over_stays_held(self):
        with self.locks.lock("a", "b") as guard:
            self.assertRaises(Invalid, guard.into_lease)
            self.assertTrue(guard.held)
        job = self.locks.once_per("job", "1h")
        self.assertRaises(Invalid, job.run, lambda: leasehold.current_guard().into_lease())

    def test_misuse_names_the_remedy(self):
        with self.locks.lock("job") as guard:
            for value in (self.locks, self.locks.lock("a"), self.locks.once_per("a", 60)):
                self.assertRaisesRegex(TypeError, r"call connect\(\)", pickle.dumps, value)
            self.assertRaisesRegex(TypeError, "into_lease", pickle.dumps, guard)
            self.assertRaisesRegex(TypeError, "into_lease", self.locks.adopt, guard)
            self.assertRaises(Invalid, self.locks.adopt, "job")
            (holder,) = self.locks.inspect("job").holders
            self.assertRaisesRegex(TypeError, "`owner`", self.locks.force_release, "job", holder)
            lease = guard.into_lease()
        self.assertRaises(TypeError, self.locks.adopt, lease, wait=5)
        self.assertRaises(Invalid, self.locks.adopt, lease, at_most=0)
        self.locks.release(lease)

    def test_the_drop_in_hands_a_lock_over(self):
        server = self.enterContext(redis.from_url(REDIS))
        names = [f"{self.id()}:é 1", "other", f"{self.id()}:é 1"]
        request, other, job = (leasehold.redis.Lock(server, it, timeout=2) for it in names)
        request.acquire()
        lease = request.into_lease()
        with mock.patch.object(leasehold.Client, "adopt") as adopt:
            self.assertRaises(LockError, other.adopt, lease)
        adopt.assert_not_called()
        job.adopt(lease)
        self.assertEqual((request.owned(), job.owned()), (False, True))
        until(lambda: not job.locked())

    async def test_list_and_force_release(self):
        guards = [self.locks.lock(it).acquire() for it in ("a/1", "a/2", "b")]
        self.assertCountEqual([it.name for it in self.locks.list("a/")], ["a/1", "a/2"])
        owners = {it.name: it.holders[0].owner for it in self.locks.list()}
        self.assertIs(self.locks.force_release("b", owners["a/1"]), False)
        self.assertIs(await self.locks.force_release_async("b", owners["b"]), True)
        self.assertEqual(guards[2].wait_lost().reason, "revoked")
        guards[0].release(), guards[1].release()


class Schedules(Case):
    def test_an_unaligned_job_keeps_its_name_for_a_full_period(self):
        for unaligned, hold in [(False, 1800), (True, 3600)]:
            job = self.locks.once_per("job", "1h", unaligned=unaligned)
            self.assertEqual([job.run(abs, 7), job.run(abs, 7)], [7, None])
            self.assertAlmostEqual(self.locks.inspect("job").holders[0].remaining, hold, delta=100)
            self.locks.simulate_loss("job")  # starts the next period
