"""The decorator `locked` with `skip_if_busy`."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor

import leasehold
from leasehold import Busy, Unavailable
from leasehold._errors import from_json
from support import REDIS, TIMEOUT, Case, until


class SkipIfBusy(Case):
    url = REDIS

    def test_a_held_lock_skips_the_call_whatever_the_clients_wait_is(self) -> None:
        locks = self.enterContext(leasehold.connect(self.url, prefix=self.id()))  # waits by default

        @locks.locked("job/{number}", skip_if_busy=True)
        def double(number: int) -> int:
            leasehold.current_guard().check()
            return 2 * number

        @locks.locked("job/{number}", skip_if_busy=True, wait=None)
        async def triple(number: int) -> int:
            return 3 * number

        with locks.lock("job/1"):
            self.assertEqual([double(1), asyncio.run(triple(1))], [None, None])
            self.assertEqual([double(2), asyncio.run(triple(2))], [4, 6])
        self.assertEqual(double(1), 2)
        self.assertTrue(self.is_free("job/1"))

    def test_contention_is_busy_and_no_outage(self) -> None:
        error = from_json('{"code": "contended", "message": "every write lost"}')
        self.assertEqual((type(error), vars(error)["code"]), (Busy, "contended"))

    def test_it_waits_first_if_it_is_given_a_wait(self) -> None:
        brief, patient = (
            self.locks.locked("job", skip_if_busy=True, wait=it)(abs) for it in (0.05, TIMEOUT)
        )
        with ThreadPoolExecutor() as pool:
            with self.locks.lock("job"):
                self.assertIsNone(brief(-1))
                until(lambda: self.locks.inspect("job").waiting == 0)
                result = pool.submit(patient, -1)
                until(lambda: self.locks.inspect("job").waiting == 1)
            self.assertEqual(result.result(), 1)

    def test_a_busy_lock_inside_the_work_is_raised(self) -> None:
        def work() -> None:
            self.locks.lock("inner", wait=0).acquire()

        async def work_async() -> None:
            work()

        skipping = self.locks.locked("job", skip_if_busy=True)
        with self.locks.lock("inner"):
            self.assertRaises(Busy, skipping(work))
            self.assertRaises(Busy, asyncio.run, skipping(work_async)())
            self.assertRaises(Busy, self.locks.locked("inner", wait=0)(abs), 1)

    def test_an_outage_is_raised(self) -> None:
        refusing = self.enterContext(socket.socket())
        refusing.bind(("127.0.0.1", 0))
        url = f"redis://127.0.0.1:{refusing.getsockname()[1]}"
        locks = self.enterContext(leasehold.connect(url, connect_timeout=0.2))
        for wait in (None, 0.1):
            work = locks.locked("job", skip_if_busy=True, wait=wait)(abs)
            self.assertRaises(Unavailable, work, 1)

    def test_mistakes_name_their_fix(self) -> None:
        with self.assertRaisesRegex(TypeError, "True or False"):
            self.locks.locked("job", skip_if_busy="false")
