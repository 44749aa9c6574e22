"""`leasehold.fence` on sqlite3 and psycopg. `claims_deep.py` has the other drivers."""

import io
import os
import pickle
import re
import signal
import sqlite3
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, redirect_stdout, suppress
from functools import partial
from pathlib import Path

import psycopg
from psycopg.rows import dict_row

import leasehold
from leasehold.fence import Stale, claim, claim_async, create_table
from relay import Relay
from support import REDIS, TIMEOUT, Case, until

POSTGRES = os.environ.get("LEASEHOLD_TEST_POSTGRES")


class DbApi:
    """What the tests need of a connection. Other kinds of drivers override it."""

    def __init__(self, raw):
        self.raw = raw
        self.commit, self.rollback, self.close = raw.commit, raw.rollback, raw.close

    def claim(self, guard, **options):
        claim(self.raw, guard, **options)

    def create_table(self):
        create_table(self.raw)

    def sql(self, statement):
        with closing(self.raw.cursor()) as cursor:
            cursor.execute(statement)
            rows = cursor.fetchall() if cursor.description else []
        return [value for row in rows for value in (row.values() if type(row) is dict else row)]


class Database(Case):
    """`connect(autocommit)` opens the driver under test, and `admin` is another connection."""

    def setUp(self):
        super().setUp()
        self.admin = self.open(autocommit=True)
        for table in ("fences", "accounts"):
            self.admin.sql(f"DROP TABLE IF EXISTS {table}")
        self.admin.sql("CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance")
        self.admin.create_table()

    def open(self, autocommit=False):
        return self.enterContext(closing(self.connect(autocommit)))

    def marks(self):
        return self.admin.sql("SELECT fence FROM fences ORDER BY resource")

    def balance(self, db=None):
        return (db or self.admin).sql("SELECT balance FROM accounts")[0]

    def deposit(self, db, guard):
        db.claim(guard)
        db.sql(f"UPDATE accounts SET balance = {self.balance(db) + 1}")

    @contextmanager
    def refused(self, message, hint):
        with self.assertRaisesRegex(leasehold.Invalid, message) as caught:
            yield
        self.assertIn(hint, caught.exception.hint)


class EveryDriver:
    def test_an_older_token_is_stale_and_an_equal_one_passes(self):
        db, name = self.open(), "100% 'a' :b ?"
        for token in (2**53 - 1, 2**53, 2**53):
            db.claim({name: token})
            db.commit()
        with self.assertRaises(Stale) as caught:
            db.claim({name: 2**53 - 1})
        db.rollback()
        stale = pickle.loads(pickle.dumps(caught.exception))
        self.assertIsInstance(stale, leasehold.Lost)
        self.assertEqual((stale.lock, stale.fencing_token, stale.seen), (name, 2**53 - 1, 2**53))
        self.assertEqual(self.marks(), [2**53])

    def test_a_guard_claims_all_its_names_in_the_transaction(self):
        db = self.open()
        with self.locks.lock("b", "a") as guard:
            db.claim(guard)
            db.rollback()
            self.assertEqual(self.marks(), [])
            db.claim(guard)
            db.commit()
        self.assertEqual(self.marks(), [guard.fencing_tokens[it] for it in "ab"])

    def test_a_guard_that_is_lost_cannot_claim(self) -> None:
        db, guard = self.open(), self.locks.lock("a").acquire()
        self.locks.force_release("a", self.locks.inspect("a").holders[0].owner)
        lost = guard.wait_lost()
        with self.assertRaises(leasehold.Lost) as caught:
            db.claim(guard)
        self.assertEqual(caught.exception.reason, lost.reason)

    def test_autocommit_is_refused(self):
        with self.refused("autocommit", "inside the transaction"):
            self.admin.claim({"a": 1})
        self.admin.sql("UPDATE accounts SET balance = 1")
        self.assertEqual((self.marks(), self.balance(self.open())), ([], 1))

    def test_a_missing_table_is_reported_with_its_statement(self):
        self.admin.sql("DROP TABLE fences")
        with self.refused("no table", "CREATE TABLE IF NOT EXISTS fences ("):
            self.open().claim({"a": 1})

    def test_no_deposit_is_lost_when_the_commit_follows_the_release(self):
        def customer(_):
            with closing(self.connect(False)) as db:
                for _ in range(3):
                    with self.locks.lock("accounts/7") as guard:
                        self.deposit(db, guard)
                    time.sleep(0.01)  # gives the next holder time to read too early
                    db.commit()

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(customer, range(4)))
        self.assertEqual(self.balance(), 12)


class OnPostgres(EveryDriver):
    """`connect` uses the URL in `database`."""

    database = POSTGRES

    def test_replicas_create_the_table_together(self) -> None:
        def replica(autocommit: bool) -> None:
            with closing(self.connect(autocommit)) as db:
                db.create_table()
                if not autocommit:
                    db.claim({"a": 1})
                    db.commit()

        self.admin.sql("DROP TABLE fences")
        with ThreadPoolExecutor() as pool, closing(self.connect(False)) as first:
            first.create_table()
            others = pool.map(replica, (False, True))
            until(lambda: self.admin.sql("SELECT count(*) FROM pg_locks WHERE NOT granted") == [2])
            first.commit()
            list(others)
        self.assertEqual(self.marks(), [1])

    def test_a_claim_adds_one_round_trip_to_a_transaction(self):
        relay = Relay(self.database)
        self.database = relay.url
        db = self.open()

        def cost(*steps):
            before = relay.round_trips
            for step in steps:
                step()
            db.commit()
            return relay.round_trips - before

        with self.locks.lock("a") as guard:
            fence, read = partial(db.claim, guard), partial(self.balance, db)
            cost(fence, read)  # some drivers prepare a statement when they first see it
            extra = [cost(*steps) - cost(read) for steps in ((fence, read), (read, fence))]
        self.assertEqual(extra, [1, 1])

    def test_the_idle_timeout_lasts_for_the_transaction(self):
        db, show = self.open(), "SHOW idle_in_transaction_session_timeout"
        with self.locks.lock("a", ttl=77) as guard, self.locks.lock("b", ttl="2h") as long:
            with self.refused("autocommit", "inside the transaction"):
                self.admin.claim(guard)
            self.assertEqual((self.admin.sql(show), self.marks()), (["0"], []))
            for claimed, idle_timeout, expected in [
                (guard, None, "15min"),
                (long, None, "2h"),
                (guard, "77s", "77s"),
                (guard, 0, "0"),
                ({"c": 1}, 77, "77s"),
                ({"c": 1}, None, "0"),
            ]:
                db.claim(claimed, idle_timeout=idle_timeout)
                self.assertEqual(db.sql(show), [expected])
                db.commit()

    def test_only_the_option_loosens_the_idle_timeout_of_the_database(self):
        db, setting = self.open(), "idle_in_transaction_session_timeout"
        with self.locks.lock("a") as guard:
            for own, idle_timeout, expected in [
                ("90500ms", None, "90500ms"),
                ("2min", None, "2min"),
                ("2min", "1h", "1h"),
                ("1d", None, "15min"),
            ]:
                db.sql(f"SET {setting} = '{own}'")
                db.claim(guard, idle_timeout=idle_timeout)
                self.assertEqual(db.sql(f"SHOW {setting}"), [expected])
                db.commit()
                self.assertEqual(db.sql(f"SHOW {setting}"), [own])

    def test_a_stale_claim_keeps_its_transaction_from_committing(self) -> None:
        db = self.open()
        db.claim({"a": 2})
        db.commit()
        db.sql("UPDATE accounts SET balance = 1")
        self.assertRaises(Stale, db.claim, {"a": 1})
        db.commit()
        self.assertEqual(self.balance(), 0)

    def test_a_commit_that_bypasses_the_driver_leaves_no_claim_unprotected(self):
        db = self.open()
        db.sql("COMMIT")
        with suppress(leasehold.Invalid):  # psycopg begins another transaction instead
            db.claim({"a": 1})
        self.assertEqual(self.marks(), [])


class Sqlite(EveryDriver, Database):
    def setUp(self):
        self.path = self.enterContext(tempfile.TemporaryDirectory()) + "/db"
        super().setUp()

    def connect(self, autocommit):
        raw = sqlite3.connect(
            self.path, timeout=TIMEOUT, isolation_level=None if autocommit else ""
        )
        raw.row_factory = lambda _, row: dict(enumerate(row))
        return DbApi(raw)

    def test_a_stale_snapshot_cannot_claim(self):
        self.admin.sql("PRAGMA journal_mode = WAL")
        early, other = self.open(), self.open()
        early.sql("BEGIN")
        self.balance(early)
        self.deposit(other, {"a": 1})
        other.commit()
        with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
            early.claim({"a": 2})

    def test_a_table_that_drops_the_mark_admits_nobody(self):
        self.admin.sql("CREATE TRIGGER t BEFORE INSERT ON fences BEGIN SELECT RAISE(IGNORE); END")
        with self.refused("has no row", "triggers"):
            self.open().claim({"a": 1})

    def test_wrong_arguments_fail_at_the_call(self):
        raw, lock = self.open().raw, self.locks.lock("a")
        for guard in (lock, 34, "a", None, {}, {"a": "34"}, {"a": True}, {1: 1}):
            self.assertRaisesRegex(TypeError, "with lock as guard", claim, raw, guard)
        for token in (0, 2**53 + 1):
            self.assertRaisesRegex(leasehold.Invalid, "not a fencing", claim, raw, {"a": token})
        self.assertRaisesRegex(TypeError, "belongs to", claim, raw.cursor(), {"a": 1})
        self.assertRaisesRegex(TypeError, "not str: the first", claim, self.path, {"a": 1})
        self.assertRaisesRegex(TypeError, "bool", claim, raw, {"a": 1}, check_isolation="no")
        self.assertRaisesRegex(TypeError, "not async", claim_async(raw, {"a": 1}).send, None)
        self.assertEqual(self.marks(), [])


class Psycopg(OnPostgres, Database):
    url = REDIS

    def connect(self, autocommit):
        return DbApi(psycopg.connect(self.database, autocommit=autocommit, row_factory=dict_row))

    def test_a_type_with_the_name_of_the_table_is_reported(self) -> None:
        db = self.open()
        db.sql("DROP TABLE fences; CREATE TYPE fences AS ENUM ()")
        self.assertRaises(psycopg.errors.DuplicateObject, db.create_table)

    def test_the_table_is_created_without_plpgsql(self) -> None:
        revoke = """REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC;
            CREATE ROLE plain; GRANT CREATE ON SCHEMA public TO plain; SET ROLE plain"""
        for restriction in ("DROP EXTENSION plpgsql CASCADE", revoke):
            db = self.open()
            db.sql(f"DROP TABLE fences; {restriction}")
            db.create_table()
            self.assertEqual(db.sql("SELECT count(*) FROM fences"), [0])
            db.rollback()

    def test_the_table_is_created_in_pipeline_mode(self) -> None:
        self.admin.sql("DROP TABLE fences")
        with self.admin.raw.pipeline():
            self.admin.create_table()
        self.assertEqual(self.marks(), [])

    def test_pipeline_mode_is_refused_and_leaves_no_mark(self):
        raw = self.open(autocommit=True).raw
        raw.execute("BEGIN")
        with self.refused("pipeline mode", "claim before"), raw.pipeline():
            raw.execute("COMMIT")
            raw.execute("SELECT 1").fetchall()  # libpq still reports the transaction
            claim(raw, {"a": 1})
        self.assertEqual(self.marks(), [])

    def test_no_isolation_level_reads_a_stale_row(self):
        for level in ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"):
            # The first claim inserts the row, and the second leaves its value as it is.
            self.admin.sql("DELETE FROM fences")
            for _ in range(2):
                early, other = self.open(), self.open()
                early.sql(f"SET TRANSACTION ISOLATION LEVEL {level}")
                self.balance(early)
                self.deposit(other, {"a": 1})
                other.commit()
                if level == "READ COMMITTED":
                    early.claim({"a": 2})
                    self.assertEqual(self.balance(early), self.balance())
                else:
                    self.assertRaises(psycopg.errors.SerializationFailure, early.claim, {"a": 2})
                early.rollback()

    def pause_a_holder(self, before, after):
        """Stop a holder between two statements, deposit as its successor, and resume it."""
        child = self.start(f"""
            import psycopg
            from leasehold.fence import claim

            db = psycopg.connect({POSTGRES!r})
            try:
                with locks.lock("accounts/7", ttl=1) as guard, db.transaction():
                    {before}
                    print(flush=True)
                    os.kill(os.getpid(), signal.SIGSTOP)
                    {after}
                    db.execute("UPDATE accounts SET balance = 100")
            except leasehold.Lost as lost:
                print(type(lost).__name__, end="")
        """)
        child.stdout.readline()
        db = self.open()
        db.sql(f"SET lock_timeout = '{TIMEOUT}s'")
        with self.locks.lock("accounts/7") as guard:
            self.deposit(db, guard)
            db.commit()
        until(lambda: ") T " in Path(f"/proc/{child.pid}/stat").read_text())
        child.send_signal(signal.SIGCONT)
        output, _ = child.communicate(timeout=TIMEOUT)
        self.assertEqual(self.balance(), 1)
        return output

    def test_a_paused_holder_is_rejected(self):
        self.assertEqual(self.pause_a_holder("", "claim(db, guard)"), "Stale")

    def test_a_holder_paused_after_its_claim_does_not_block_its_successor(self):
        self.assertEqual(self.pause_a_holder("claim(db, guard, idle_timeout=1)", ""), "Lost")

    def test_the_error_of_an_idle_transaction_names_the_option(self) -> None:
        db = self.open()
        is_there = f"SELECT 1 FROM pg_stat_activity WHERE pid = {db.raw.info.backend_pid}"
        with self.assertRaises(psycopg.Error) as caught, self.locks.lock("a") as guard:
            db.claim(guard, idle_timeout=0.1)
            until(lambda: not self.admin.sql(is_there))
            db.commit()
        self.assertIn("idle_timeout=", caught.exception.__notes__[0])

    def test_the_example_runs(self):
        self.admin.sql("DROP TABLE fences")
        page = Path("../../docs/fencing.md").read_text()
        deposit, stale = re.findall(r"```python\n(.*?)```", page, re.S)
        names = {"db": self.enterContext(psycopg.connect(POSTGRES)), "locks": self.locks}
        exec(deposit, names)
        self.assertEqual((self.balance(), len(self.marks())), (1, 1))
        with redirect_stdout(io.StringIO()) as printed:
            exec(stale, names)
        self.assertIn(f"{stale}```\n\n```text\n{printed.getvalue()}```", page)
