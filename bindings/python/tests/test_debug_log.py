"""`LEASEHOLD_DEBUG` is read once, so each test starts an interpreter."""

import os
import re
import textwrap
from unittest import mock

from support import REDIS, Case

LOGGING = """
    logging.basicConfig(stream=sys.stdout, format="%(levelname)s %(message)s")
    logging.getLogger("leasehold").setLevel("DEBUG")
"""

CONTENTION = """
    holder = locks.lock("job").acquire()
    waiter = threading.Thread(target=lambda: locks.lock("job").acquire().release())
    waiter.start()
    while not locks.inspect("job").waiting:
        time.sleep(0.005)
    holder.release()
    waiter.join()
"""


class DebugLog(Case):
    url = REDIS

    def log_of(self, *scripts: str, variable: str = "1") -> str:
        parts = [LOGGING, *scripts]
        with mock.patch.dict(os.environ, LEASEHOLD_DEBUG=variable):
            child = self.start("\n".join(map(textwrap.dedent, parts)))
        return str(self.finish(child))

    def test_it_shows_the_steps_of_a_contended_lock(self) -> None:
        slow = "logging.getLogger('leasehold').addFilter(lambda _: time.sleep(0.05) or True)"
        log = self.log_of(slow, CONTENTION)
        self.assertRegex(log, r'DEBUG lock "job": waiting, holder=process \d+ .*ahead=0')
        acquired, released = (
            re.findall(rf'DEBUG lock "job": {step}=\d+.*, fencing_token=(\d+)\n', log)
            for step in ("acquired, waited_ms", "released, held_ms")
        )
        self.assertEqual((len(set(acquired)), acquired), (2, released), log)

    def test_without_the_variable_debug_shows_only_skipped_jobs(self) -> None:
        skip = "for _ in 1, 2: locks.once_per('hourly', '1h').run(abs, 1)"
        for variable in ("", "0", "False"):
            lines = self.log_of(CONTENTION, skip, variable=variable).splitlines()
            self.assertTrue(lines and all("already started" in it for it in lines), lines)

    def test_a_flood_displaces_no_warning_and_its_loss_is_counted(self) -> None:
        log = self.log_of("""
            import contextlib
            memory = leasehold.connect("memory:")
            def lose(name):
                guard = memory.lock(name).acquire()
                memory.simulate_loss(name)
                with contextlib.suppress(leasehold.Lost):
                    guard.release()

            # A multi-lock logs each name, at a fifth of the cost of single locks.
            flood = memory.lock(*(f"flood/{number}" for number in range(50)))
            [handler] = logging.getLogger().handlers
            with handler.lock:  # blocks the logger
                for number in range(250):
                    lose(f"lost/{number}")
                    if number % 5 == 4:
                        flood.acquire().release()
            has_caught_up = threading.Event()
            handler.addFilter(lambda it: '"last"' in it.getMessage() and has_caught_up.set() or 1)
            memory.lock("last").acquire().release()
            has_caught_up.wait()
        """)
        self.assertEqual(len(re.findall(r'ERROR lock "lost/\d+": lost', log)), 250)
        dropped = sum(map(int, re.findall(r"DEBUG (\d+) debug records were dropped", log)))
        logged = len(re.findall(r'DEBUG lock "(flood|lost)/\d+"', log))
        self.assertEqual((dropped > 0, dropped + logged), (True, 250 * 11 * 2))

    def test_it_has_no_password_and_no_lease(self) -> None:
        log = self.log_of(f"""
            import contextlib, socket
            guard = locks.lock("job").acquire()
            [holder] = locks.inspect("job").holders
            assert locks.lock("job").try_acquire() is None
            lease = guard.into_lease()
            locks.adopt(lease).release()

            refusing = socket.socket()
            refusing.bind(("127.0.0.1", 0))
            for url in (
                {REDIS!r}.replace("://", "://app:s3cret@"),
                "redis://app:s3cret@%s:%d" % refusing.getsockname(),
                "zookeeper://app:s3cret@%s:%d" % refusing.getsockname(),
            ):
                with contextlib.suppress(leasehold.Error):
                    leasehold.connect(url, connect_timeout=0.2).lock("other", wait=0).acquire()
            locks.close()
            print(lease, holder.owner.split()[0])
        """)
        *lines, secrets = log.splitlines()
        self.assertIn('lock "job": not acquired', log)
        for secret in ["s3cret", *secrets.split()]:
            self.assertNotIn(secret, "".join(lines))
