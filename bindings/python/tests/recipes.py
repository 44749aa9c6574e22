"""Runs examples/python and the files of docs/recipes-python.md under their real servers."""

import os
import runpy
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from textwrap import indent
from threading import Barrier
from typing import Any
from unittest import mock

import httpx
import psycopg
import redis
from celery import Celery

import leasehold
from leasehold.fence import Stale, create_table
from projects import POSTGRES, Project, database_entry
from support import REDIS, TIMEOUT, samples, until

# Loading the user also loads the account, before the lock is held.
MODELS = """
from sqlalchemy import ForeignKey
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, relationship

class Base(DeclarativeBase): pass

class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]

class User(Base):
    __tablename__ = "users"
    id: Mapped[int] = mapped_column(ForeignKey("accounts.id"), primary_key=True)
    name: Mapped[str]
    account: Mapped[Account] = relationship(lazy="joined")
"""

REFUSE_RETRIES = """
def send_task(*arguments, send=app.send_task, **options):
    if options.get("retries"):
        print("refusing a retry")
        raise ConnectionError("the broker is unreachable")
    return send(*arguments, **options)

app.send_task = send_task
"""

FAIL_ONCE = """
def mail_report():
    if send_report.request.retries == 0:
        raise ConnectionError("the mail server is unreachable")
    return "sent again"
"""

START_TWICE = """
from fastapi.testclient import TestClient
from api import app

for balance in (1, 2):
    with TestClient(app) as client:
        assert client.post("/accounts/7/deposit").json() == {"balance": balance}
"""

ENDLESS_STATEMENT = """
def read_lines(account):
    while True:
        yield "x" * 1000 + "\\n"
"""

# The lock is lost between two lines of account 8's statement.
INTERRUPTED_STATEMENT = """
import leasehold
from api import app

@app.middleware("http")
async def log(request, call_next):
    return await call_next(request)

def read_lines(account):
    yield "first\\n"
    if account == 8:
        with leasehold.connect() as operator, operator.lock("accounts/8"):
            pass
    yield "second\\n"
"""

GUIDE_NAMES = """
import leasehold, redis

locks, redis_client = leasehold.connect(), redis.Redis()
def charge(token: int) -> None: ...
async def charge_async(token: int) -> None: ...
"""


class Recipes(Project):
    route = "/accounts/{}/deposit"

    def setUp(self):
        super().setUp()
        self.db = self.enterContext(psycopg.connect(POSTGRES, autocommit=True))
        self.db.execute("DROP TABLE IF EXISTS accounts, exports, users, fences, django_migrations")
        self.locks = self.enterContext(leasehold.connect(REDIS))
        self.socket = str(self.folder / "socket")
        with redis.from_url(REDIS) as server:
            server.flushdb()

    def create_tables(self):
        self.db.execute("CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance")
        create_table(self.db)

    def balance(self):
        return self.db.execute("SELECT balance FROM accounts").fetchone()[0]

    def client(self):
        transport = httpx.HTTPTransport(uds=self.socket, retries=8)
        return httpx.Client(transport=transport, base_url="http://localhost", timeout=TIMEOUT)

    def post(self, account="7", method="POST"):
        with self.client() as client:
            return client.request(method, self.route.format(account)).status_code

    def serve_downloads(self, statements):
        self.append("statements.py", statements)
        server = self.launch("uvicorn", "--uds", self.socket, "downloads:app")
        until(lambda: os.path.exists(self.socket) or server.poll() is not None)
        return server, self.enterContext(self.client())

    @contextmanager
    def blocked_update(self):
        """Yield a function that waits until a deposit is stuck at its UPDATE."""
        waiting = "SELECT 1 FROM pg_locks WHERE NOT granted"
        with psycopg.connect(POSTGRES) as blocker:
            blocker.execute("SELECT FROM accounts FOR UPDATE")
            yield lambda: until(lambda: self.db.execute(waiting).fetchone())

    def check_shutdown(self, server, announcement, start_deposit):
        """SIGTERM lets a running deposit finish under its lock. Returns what started it."""
        before = self.balance()
        with self.blocked_update() as wait_until_stuck:
            started = start_deposit()
            wait_until_stuck()
            server.terminate()
            until(lambda: announcement in server.output())
            self.assertFalse(self.is_free("accounts/7"))
        self.assertIn(server.wait(TIMEOUT), (0, -signal.SIGTERM), server.output())
        self.assertEqual((self.balance(), self.is_free("accounts/7")), (before + 1, True))
        return started

    def check_web_server(self, server, announcement):
        until(lambda: os.path.exists(self.socket) or server.poll() is not None)
        self.assertEqual(self.post(), 200, server.output())
        with ThreadPoolExecutor(8) as pool:
            spellings = ["7", "007", "%37"]
            self.assertEqual(list(pool.map(self.post, spellings * 13)), [200] * 39)
            self.assertEqual(self.balance(), 40)

            with self.locks.lock("accounts/7"):
                self.assertEqual(list(pool.map(self.post, spellings)), [409] * 3)

            self.assertEqual((self.post("8"), self.post(method="GET")), (404, 405))
            for account in ("undefined", "7abc", "7.5", "x" * 600):
                self.assertIn(self.post(account), (404, 422), account)
            marks = self.db.execute("SELECT resource FROM fences").fetchall()
            self.assertEqual(marks, [("accounts/7",)])

            self.db.execute("UPDATE fences SET fence = %s", [2**53])
            self.assertEqual((self.post(), self.balance()), (500, 40))
            until(lambda: "Stale" in server.output())
            self.db.execute("DELETE FROM fences")

            request = self.check_shutdown(server, announcement, lambda: pool.submit(self.post))
            self.assertEqual(request.result(), 200)

    def test_an_overtaken_export_never_replaces_the_newer_file(self) -> None:
        self.create_tables()
        self.db.execute("INSERT INTO accounts SELECT generate_series(8, 2500), 0")
        self.db.execute("CREATE TABLE published (name text PRIMARY KEY, path text)")
        publish = runpy.run_path(str(self.folder / "publish.py"))["publish"]
        self.addCleanup(self.db.execute, "DROP TABLE published")
        paused = self.enterContext(psycopg.connect(POSTGRES, autocommit=True))
        other = self.enterContext(leasehold.connect(REDIS))

        def assert_published(balance: int) -> None:
            [[path]] = self.db.execute("SELECT path FROM published")
            rows = {f"{it},{balance}" for it in range(7, 2501)}
            self.assertCountEqual(Path(path).read_text().split(), rows)

        def overtake() -> Any:
            self.assertEqual(paused.info.transaction_status.name, "IDLE")
            self.assertRaises(leasehold.Busy, publish, other, self.db, self.folder)
            assert_published(0)
            [holder] = other.inspect("publish/accounts").holders
            other.force_release("publish/accounts", holder.owner)
            self.db.execute("UPDATE accounts SET balance = 2")
            publish(other, self.db, self.folder)
            return psycopg.Connection.transaction(paused)

        publish(self.locks, self.db, self.folder)
        self.db.execute("UPDATE accounts SET balance = 1")
        with mock.patch.object(paused, "transaction", overtake), self.assertRaises(Stale):
            publish(self.locks, paused, self.folder)
        assert_published(2)

    def test_one_of_twenty_cache_misses_computes_the_value(self) -> None:
        cached = runpy.run_path(str(self.folder / "cached.py"))["cached"]
        cache = self.enterContext(redis.from_url(REDIS))
        failure = OSError("the first attempt fails")
        name = f"compute/{sha256(b'prices').hexdigest()}"

        def compute() -> bytes:
            if attempts.call_count == 1:
                until(lambda: self.locks.inspect(name).waiting == 20)
                raise failure
            return b"42"

        attempts = mock.Mock(side_effect=compute)
        with ThreadPoolExecutor(21) as pool:
            calls = [pool.submit(cached, self.locks, cache, "prices", attempts) for _ in range(21)]
        outcomes = [it.exception() or it.result() for it in calls]
        self.assertCountEqual(outcomes, [failure, *[b"42"] * 20])
        with self.locks.lock(name):
            self.assertEqual(cached(self.locks, cache, "prices", attempts), b"42")
        self.assertEqual(attempts.call_count, 2)

    def test_those_who_wait_for_a_cached_value_read_it_together(self):
        cached = runpy.run_path(str(self.folder / "cached.py"))["cached"]
        name, together, stored = f"compute/{sha256(b'a').hexdigest()}", Barrier(5), []

        def get(key):
            if stored:
                together.wait(TIMEOUT)
            return stored[0] if stored else None

        def compute():
            until(lambda: self.locks.inspect(name).waiting == 5)
            return b"42"

        cache = mock.Mock(get=get, set=lambda key, value, ex: stored.append(value))
        with ThreadPoolExecutor(6) as pool:
            calls = [pool.submit(cached, self.locks, cache, "a", compute) for _ in range(6)]
        self.assertEqual([it.result() for it in calls], [b"42"] * 6)

    def test_a_value_is_cached_under_any_key(self):
        cached = runpy.run_path(str(self.folder / "cached.py"))["cached"]
        cache = self.enterContext(redis.from_url(REDIS))
        for key in ("page:/search?q=" + "x" * 600, "sql:SELECT 1\nFROM t", "städte"):
            self.assertEqual(cached(self.locks, cache, key, lambda: b"42"), b"42")
            self.assertEqual(cache.get(key), b"42")

    def test_a_flush_of_the_cache_neither_loses_a_value_nor_hides_a_failure(self):
        cached = runpy.run_path(str(self.folder / "cached.py"))["cached"]
        cache = self.enterContext(redis.from_url(REDIS))
        self.assertEqual(cached(self.locks, cache, "a", lambda: cache.flushdb() and b"42"), b"42")
        with self.assertRaises(leasehold.Lost) as raised:
            cached(self.locks, cache, "b", lambda: cache.flushdb() / 0)
        self.assertIsInstance(raised.exception.__cause__, ZeroDivisionError)

    def test_django(self):
        self.use_database({**database_entry(POSTGRES), "ATOMIC_REQUESTS": True})
        self.append("settings.py", "DEBUG = True  # logs errors")
        self.run_module("django", "migrate")
        self.db.execute("INSERT INTO accounts VALUES (7, 0)")
        self.locks = self.enterContext(leasehold.connect(POSTGRES))
        options = ["--preload", "--workers=2", "--threads=4", f"--bind=unix:{self.socket}"]
        application = "django.core.wsgi:get_wsgi_application()"
        server = self.launch("gunicorn", "--no-control-socket", *options, application)
        self.check_web_server(server, "Handling signal: term")

    def test_fastapi(self):
        self.create_tables()
        server = self.launch("uvicorn", "--uds", self.socket, "api:app")
        self.check_web_server(server, "Waiting for connections to close")

    def test_a_streaming_response_holds_its_lock_until_the_client_disconnects(self) -> None:
        server, client = self.serve_downloads(ENDLESS_STATEMENT)
        with client.stream("GET", "/accounts/7/statement") as response:
            lines = response.iter_lines()
            self.assertEqual(next(lines), "x" * 1000)
            self.assertFalse(self.is_free("accounts/7"))
        until(lambda: self.is_free("accounts/7"))
        self.assertIsNone(server.poll(), server.output())

    def test_a_download_keeps_its_lock_only_while_the_client_reads(self):
        recipe = self.folder / "downloads.py"
        recipe.write_text(recipe.read_text().replace('"30s"', '"6s", ttl="6s"'))
        _, client = self.serve_downloads(ENDLESS_STATEMENT)
        with client.stream("GET", "/accounts/007/statement") as response:
            chunks = response.iter_raw()
            while self.locks.inspect("accounts/7").holders[0].held_for < 14:
                next(chunks)
            until(lambda: self.is_free("accounts/7"))

    def test_a_statement_that_a_loss_has_cut_lacks_its_last_line(self):
        _, client = self.serve_downloads(INTERRUPTED_STATEMENT)
        self.assertEqual(
            client.get("/accounts/7/statement").text, "first\nsecond\nend of statement\n"
        )
        with ThreadPoolExecutor(1) as pool:
            download = pool.submit(client.get, "/accounts/8/statement")
            until(lambda: self.locks.inspect("accounts/8").waiting)
            [holder] = self.locks.inspect("accounts/8").holders
            self.locks.force_release("accounts/8", holder.owner)
        self.assertEqual((download.result().status_code, download.result().text), (200, "first\n"))

    def test_fastapi_starts_twice_in_one_process(self):
        self.create_tables()
        self.append("twice.py", START_TWICE)
        self.run_module("twice")

    def test_the_samples_pass_mypy(self):
        options = ["--check-untyped-defs", "--ignore-missing-imports"]
        files = ["api.py", "cached.py", "downloads.py", "publish.py", "tasks.py"]
        self.run_module("mypy", *options, *files, PYTHONPATH="", MYPYPATH=os.path.abspath("python"))

    def test_the_guides_pass_strict_mypy(self):
        self.append("guide.py", GUIDE_NAMES)
        guides = samples(*(f"../../docs/{it}.md" for it in ("python", "lock-types", "service")))
        hooks = [it.read_text() for it in Path("../../examples/metrics").glob("*.py")]
        for number, sample in enumerate(guides + hooks):
            self.append(
                "guide.py", f"async def sample_{number}() -> None:\n{indent(sample, '    ')}"
            )
        # As for an installed package, mypy reports nothing inside it. The lint checks that code.
        options = ["--strict", "--follow-imports=silent"]
        self.run_module(
            "mypy", *options, "guide.py", PYTHONPATH="", MYPYPATH=os.path.abspath("python")
        )

    def test_fastapi_with_sqlalchemy(self):
        self.create_tables()
        self.db.execute("CREATE TABLE users AS SELECT 7 AS id, 'ada' AS name")
        self.route = f"/orm{self.route}"
        self.append("models.py", MODELS)
        self.append("auth.py", "async def authenticated_id(): return 7")
        server = self.launch("uvicorn", "--uds", self.socket, "orm_api:app")
        self.check_web_server(server, "Waiting for connections to close")

    def start_celery(self):
        options = ["--concurrency=3", "--without-mingle", "--without-gossip"]
        worker = self.launch("celery", "-A", "tasks", "worker", *options)
        return worker, self.enterContext(Celery(broker=REDIS, backend=REDIS))

    def test_celery(self):
        self.create_tables()
        worker, celery = self.start_celery()
        send = celery.send_task

        reports = [send("tasks.send_report") for _ in range(3)]
        self.assertCountEqual([it.get(2 * TIMEOUT) for it in reports], ["sent", None, None])

        with self.locks.lock("accounts/7"):
            retried = send("tasks.deposit", ["007"])
            until(lambda: retried.state != "PENDING")
            self.assertEqual(retried.state, "RETRY")
        for deposit in [retried, *[send("tasks.deposit", [it]) for it in [7, "7", "07"] * 13]]:
            deposit.get(TIMEOUT)
        self.assertEqual(self.balance(), 40)

        task = self.check_shutdown(worker, "Warm shutdown", lambda: send("tasks.deposit", [7]))
        task.get(TIMEOUT)

    def test_a_retry_of_a_periodic_task_runs_it(self):
        self.append("tasks.py", FAIL_ONCE)
        _, celery = self.start_celery()
        self.assertEqual(celery.send_task("tasks.send_report").get(2 * TIMEOUT), "sent again")

    def prepare_exports(self, failures):
        """The first inserts fail. There is no primary key, so that a repetition would show."""
        self.create_tables()
        self.db.execute("DROP SEQUENCE IF EXISTS attempts; CREATE SEQUENCE attempts")
        check = f"CHECK (nextval('attempts') > {failures})"
        self.db.execute(f"CREATE TABLE exports (id text, balance integer, {check})")
        self.append("request.py", "import sys, tasks; print(tasks.request_export(sys.argv[1]))")

    def request_export(self, account="7"):
        return self.run_module("request", account).split()[-1]

    def assert_exported(self, tasks):
        self.assertEqual([it for [it] in self.db.execute("SELECT id FROM exports")], tasks)
        self.assertEqual(self.locks.list(), [])

    def test_a_unique_task_fails_twice_and_is_done_once(self):
        self.prepare_exports(failures=2)
        task = self.request_export()
        self.assertEqual(self.request_export("07"), "None")
        _, celery = self.start_celery()
        result = celery.AsyncResult(task)
        until(lambda: result.state == "RETRY" and not self.is_free("queued/exports/7"))
        result.get(TIMEOUT)
        self.assertEqual(self.db.execute("SELECT last_value FROM attempts").fetchone(), (3,))
        self.assert_exported([task])

        result.forget()
        marker = self.locks.lock("queued/exports/7").acquire().into_lease()
        celery.send_task("tasks.export", [7, marker], task_id=task).get(TIMEOUT)
        self.assert_exported([task])

    def test_a_unique_task_survives_a_retry_that_cannot_be_queued(self) -> None:
        self.prepare_exports(failures=1)
        self.append("tasks.py", REFUSE_RETRIES)
        task = self.request_export()
        worker, celery = self.start_celery()
        celery.AsyncResult(task).get(2 * TIMEOUT)
        self.assertIn("refusing a retry", worker.output())
        self.assert_exported([task])

    def test_a_unique_task_survives_a_killed_worker(self):
        self.prepare_exports(failures=0)
        worker, celery = self.start_celery()
        with psycopg.connect(POSTGRES) as blocker:
            blocker.execute("LOCK exports IN SHARE MODE")
            task = self.request_export()
            until(lambda: self.db.execute("SELECT 1 FROM pg_locks WHERE NOT granted").fetchone())
            self.assertEqual(self.request_export(), "None")
            [(_, [holder], _)] = self.locks.list()
            self.assertLessEqual(holder.remaining, 30)
            pid = int(holder.description.split()[1])
            self.assertEqual(os.getpgid(pid), worker.pid)
            os.kill(pid, signal.SIGKILL)
        celery.AsyncResult(task).get(4 * TIMEOUT)
        self.assert_exported([task])

    def test_a_failed_enqueue_and_a_final_failure_leave_no_marker(self):
        self.prepare_exports(failures=100)
        script = """if True:
            import psycopg, pytest, tasks
            from unittest.mock import patch
            with patch.object(tasks.app, "send_task", side_effect=OSError), pytest.raises(OSError):
                tasks.request_export(7)
            with pytest.raises(psycopg.errors.CheckViolation):
                tasks.export.apply([7, tasks.mark_queued(7)]).get()
        """
        self.append("failing.py", script)
        self.run_module("failing")
        self.assert_exported([])
