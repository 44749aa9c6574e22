import os
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import redis

import leasehold
from leasehold import Error, Invalid, Lost
from leasehold.redis import Lock
from support import REDIS, TIMEOUT, Case, unix_only, until


def renew(guard):
    """`extend` makes one attempt, which may meet the connection that was just dropped."""

    def attempt():
        try:
            guard.extend(60)
        except Error as error:
            if isinstance(error, Lost):
                raise
            return False
        return True

    until(attempt)


class Passwords(Case):
    url = REDIS

    def setUp(self):
        super().setUp()
        self.admin = self.enterContext(redis.from_url(REDIS))
        self.login = REDIS.replace("//", "//rotated@")
        self.addCleanup(self.admin.acl_deluser, "rotated")
        self.file = Path(self.enterContext(tempfile.TemporaryDirectory()), "password")
        self.rotate("first")

    def rotate(self, password):
        self.password = password
        self.file.write_bytes(f"{password}\n".encode())
        rules = f"resetpass on >{password} ~* &* +@all"
        self.admin.execute_command("ACL SETUSER rotated", *rules.split())

    def drop_connections(self):
        self.assertTrue(self.admin.client_kill_filter(user="rotated"))

    def connect(self, **options):
        client = leasehold.connect(self.login, prefix=self.id(), wait=TIMEOUT, **options)
        return self.enterContext(client)

    def test_a_holder_and_a_waiter_survive_a_rotation(self):
        holder = self.connect(password=lambda: self.password)
        waiter = self.connect(password_file=self.file)
        with ThreadPoolExecutor() as pool, holder.lock("job").acquire() as guard:
            waiting = pool.submit(lambda: waiter.lock("job").acquire().release())
            until(lambda: self.locks.inspect("job").waiting == 1)
            self.rotate("second")
            self.drop_connections()
            renew(guard)
            guard.release()
            waiting.result(TIMEOUT)

    def test_a_callback_that_hangs_or_fails_later_costs_no_lock(self):
        stuck = threading.Event()
        self.addCleanup(stuck.set)
        calls = iter([lambda: "first", stuck.wait])
        with self.connect(password=lambda: next(calls)()).lock("job") as guard:
            for _ in range(2):
                self.drop_connections()
                renew(guard)

    def test_a_slow_callback_runs_once_and_serves_the_next_attempt(self) -> None:
        ready = threading.Event()
        self.addCleanup(ready.set)
        callback = Mock(side_effect=lambda: ready.wait() and "first")
        locks = self.connect(password=callback, connect_timeout=1)
        for _ in range(2):
            self.assertRaises(leasehold.Unavailable, locks.ping)
        until(lambda: callback.called)
        callback.assert_called_once()
        ready.set()
        locks.lock("job").acquire().release()

    def test_a_callback_that_never_worked_is_named(self):
        for callback, expected in [
            (lambda: 1 / 0, "ZeroDivisionError"),
            (lambda: b"first", "returned bytes, not a string"),
            (lambda: "\udcff", "UnicodeEncodeError"),
        ]:
            self.assertRaisesRegex(Error, expected, self.connect(password=callback).ping)

    def test_a_wrong_option_is_refused_at_once(self):
        async def fetch():
            return "first"

        for password in (fetch, b"first", {}):
            self.assertRaisesRegex(TypeError, "password must be", self.connect, password=password)
        with self.assertRaisesRegex(Invalid, "cannot combine"):
            self.connect(password="first", password_file=self.file)

    @unix_only
    def test_a_forked_child_asks_the_callback_too(self):
        child = self.start(f"""
            locks = leasehold.connect({self.login!r}, password=lambda: "first")
            locks.ping()
            if not os.fork():
                locks.ping()
                os._exit(7)
            print(os.waitstatus_to_exitcode(os.wait()[1]))
        """)
        self.assertEqual(self.finish(child), "7\n")

    def test_the_drop_in_follows_a_credential_provider(self):
        class Provider(redis.CredentialProvider):
            def get_credentials(_):
                return "rotated", self.password

        client = self.enterContext(redis.from_url(REDIS, credential_provider=Provider()))
        with Lock(client, f"{self.id()}{os.getpid()}", timeout=60) as lock:
            self.rotate("second")
            self.drop_connections()
            renew(lock.guard)
