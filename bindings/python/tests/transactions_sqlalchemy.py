"""A lock lasts until the SQLAlchemy transaction that wrote under it has ended."""

import contextvars
import gc
import itertools
import os
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from unittest import mock

import sqlalchemy as sa
from fastapi import Depends, FastAPI
from fastapi.testclient import TestClient
from sqlalchemy.orm import Session

from bank import DEPOSIT, MYSQL, Account, Bank
from leasehold import Invalid, Lost, _guard
from leasehold.fence import Stale, claim, create_table
from leasehold.testing import memory_store
from projects import POSTGRES
from support import until


def deposit(session):
    session.get_one(Account, 7).balance += 1


CHANGES = [
    deposit,
    lambda it: (deposit(it), it.flush()),
    lambda it: it.execute(DEPOSIT),
    lambda it: it.add(Account(id=8, balance=1)),
    lambda it: it.query(Account).update({"balance": 1}),
    lambda it: it.execute(sa.text("UPDATE accounts SET balance = 1")),
    lambda it: it.connection().exec_driver_sql("/* why */ update accounts set balance = 1"),
    lambda it: it.bulk_update_mappings(Account, [{"id": 7, "balance": n} for n in (1, 2)]),
    lambda it: it.delete(it.get(Account, 7)),
]


class SqlAlchemy(Bank):
    def locked(self, work, *arguments, name="a"):
        return self.locks.locked(name)(work)(*arguments)

    def test_contending_sessions_and_connections_store_every_update(self):
        def in_a_session():
            with Session(self.engine) as session, session.begin():
                self.locked(deposit, session)

        def on_a_connection():
            with self.engine.begin() as db, self.locks.lock("a"):
                balance = db.scalar(sa.select(Account.balance))
                db.execute(sa.update(Account).values(balance=balance + 1))

        self.assertEqual((self.contend(in_a_session), self.balance()), ([], 100))
        self.assertEqual((self.contend(on_a_connection), self.balance()), ([], 200))

    def test_each_change_keeps_the_lock_until_each_kind_of_end(self):
        for end in (Session.rollback, Session.close, Session.invalidate, Session.commit):
            for number, change in enumerate(CHANGES):
                with self.subTest(f"{end} {number}"), Session(self.engine) as session:
                    self.locked(change, session)
                    self.assertFalse(self.is_free("a"))
                    end(session)
                    self.assertTrue(self.is_free("a"))

    def test_a_write_counts_wherever_the_statement_has_it(self):
        sqlite = sa.create_engine("sqlite://")
        self.addCleanup(sqlite.dispose)
        Account.metadata.create_all(sqlite)
        writes = [(sqlite, sa.text("INSERT INTO accounts VALUES (8, 0) RETURNING id"))]
        if self.database == POSTGRES:
            writes += [(self.engine, sa.select(DEPOSIT.returning(Account.id).cte()))]
            writes += [(self.engine, sa.text("SELECT 1; DELETE FROM accounts RETURNING id"))]
        for engine, statement in writes:
            with self.subTest(str(statement)), engine.connect() as db:
                self.locked(db.scalar, statement)
                self.assertFalse(self.is_free("a"))

    def test_a_write_that_finds_no_row_keeps_nothing_and_frees_no_earlier_one(self) -> None:
        for write in (DEPOSIT, sa.delete(Account)):
            with self.subTest(str(write)), Session(self.engine) as session:
                miss = write.where(Account.id == 8)
                self.locked(session.execute, miss)
                self.assertTrue(self.is_free("a"))
                with self.locks.lock("a"):
                    for statement in (miss, DEPOSIT, miss):
                        session.execute(statement)
                self.assertFalse(self.is_free("a"))

    def test_a_trigger_s_write_counts_although_its_statement_reports_no_row(self) -> None:
        if self.database != POSTGRES:
            self.skipTest("a trigger of MySQL cannot skip its row")
        with self.engine.connect() as db:
            db.exec_driver_sql("""
                CREATE OR REPLACE FUNCTION clear() RETURNS trigger LANGUAGE plpgsql
                    AS 'BEGIN UPDATE accounts SET balance = 0; RETURN NULL; END';
                CREATE TRIGGER soft BEFORE DELETE ON accounts FOR EACH ROW EXECUTE FUNCTION clear()
                """)
            db.commit()
            self.assertEqual(self.locked(db.execute, sa.delete(Account)).rowcount, 0)
            self.assertFalse(self.is_free("a"))

    def test_an_update_keeps_the_lock_if_mysql_counts_only_changed_rows(self):
        if self.database == POSTGRES:
            self.skipTest("PostgreSQL counts the rows that it finds")
        engine = sa.create_engine(self.address, connect_args={"client_flag": 0})
        self.addCleanup(engine.dispose)
        with engine.connect() as db:
            self.locked(db.exec_driver_sql, "UPDATE accounts SET balance = balance")
            self.assertFalse(self.is_free("a"))

    def test_a_write_that_explain_executes_keeps_the_lock(self):
        if self.database != POSTGRES:
            self.skipTest("MySQL's EXPLAIN writes nothing")
        with self.engine.connect() as db:
            self.locked(db.exec_driver_sql, "EXPLAIN ANALYZE UPDATE accounts SET balance = 0")
            self.assertFalse(self.is_free("a"))

    def test_a_commit_a_read_or_autocommit_keeps_nothing(self):
        with Session(self.engine) as session:
            with self.locks.lock("a"):
                deposit(session)
                session.commit()
                session.get_one(Account, 7).balance += 0
            self.assertTrue(session.in_transaction() and self.is_free("a"))
        automatic = sa.create_engine(self.address, isolation_level="AUTOCOMMIT")
        self.addCleanup(automatic.dispose)
        for engine in (automatic, self.engine.execution_options(isolation_level="AUTOCOMMIT")):
            with engine.connect() as db:
                self.locked(db.execute, DEPOSIT)
                self.assertTrue(self.is_free("a"))
        self.assertEqual(self.balance(), 3)

    def test_in_autocommit_mode_an_unflushed_change_needs_the_lock_until_its_flush(self):
        with Session(self.engine.execution_options(isolation_level="AUTOCOMMIT")) as session:
            self.locked(deposit, session)
            self.assertFalse(self.is_free("a"))
            session.flush()
            self.assertTrue(self.is_free("a"))
            self.locked(deposit, session)
            self.lose()
            self.assertRaises(Lost, session.commit)
        self.assertEqual(self.balance(), 1)

    def test_a_transaction_counts_if_an_event_begins_it(self):
        """SQLAlchemy's manual recommends this for SQLite."""
        sqlite = sa.create_engine("sqlite://", connect_args={"isolation_level": None})
        self.addCleanup(sqlite.dispose)
        sa.event.listen(sqlite, "begin", lambda it: it.exec_driver_sql("BEGIN"))
        Account.metadata.create_all(sqlite)
        with sqlite.connect() as db:
            self.locked(db.execute, sa.insert(Account).values(id=8, balance=0))
            self.assertFalse(self.is_free("a"))

    def test_claiming_and_plain_writers_store_every_update(self):
        claims = itertools.cycle([True, False])

        def post():
            with Session(self.engine) as session, session.begin(), self.locks.lock("a") as guard:
                if next(claims):
                    claim(session, guard)
                deposit(session)

        self.assertEqual((self.contend(post), self.balance()), ([], 100))

    def test_a_claim_under_a_lost_lock_fails_no_commit_on_sqlite(self):
        with self.other_database().begin() as db:
            create_table(db)
            claim(db, {"a": 2**53})
            with self.assertRaises(Stale), self.locks.lock("a") as guard:
                self.lose()
                claim(db, guard)

    def test_a_claim_keeps_its_lock_as_any_write_does(self):
        with Session(self.engine) as session:
            for target in (lambda: session, session.connection):
                for change in CHANGES[:3]:
                    with self.locks.lock("a") as guard:
                        claim(target(), guard)
                        change(session)
                    self.assertFalse(self.is_free("a"))
                    session.commit()
                    self.assertTrue(self.is_free("a"))
        self.assertEqual(self.balance(), 6)

    def test_an_error_in_the_block_is_unchanged_and_keeps_the_lock(self):
        @dataclass(frozen=True)
        class Rejected(Exception):
            pass

        with Session(self.engine) as session:
            # unittest cannot report an error that has a frozen one as its context.
            with self.assertRaises(Exception) as raised, self.locks.lock("a"):
                deposit(session)
                raise Rejected
            self.assertIsInstance(raised.exception, Rejected)
            self.assertFalse(self.is_free("a"))
            session.commit()
        self.assertEqual((self.is_free("a"), self.balance()), (True, 1))

    def test_the_reload_of_a_later_block_keeps_the_changes_of_an_earlier_one(self):
        with Session(self.engine) as session:
            account = session.get_one(Account, 7)
            for reload in (session.refresh, session.expire, lambda _: session.expire_all()):
                for name in "aab":
                    with self.locks.lock(name):
                        reload(account)
                        account.balance += 1
                session.commit()
        self.assertEqual(self.balance(), 9)

    def test_a_query_that_overwrites_objects_keeps_the_changes_of_an_earlier_block(self):
        query = sa.select(Account).execution_options(populate_existing=True)
        with Session(self.engine, autoflush=False) as session:
            for reload in (
                lambda: session.get(Account, 7, populate_existing=True),
                lambda: session.scalars(query).one(),
                lambda: session.query(Account).populate_existing().one(),
            ):
                for _ in range(2):
                    with self.locks.lock("a"):
                        reload().balance += 1
                session.commit()
        self.assertEqual(self.balance(), 6)

    def test_an_update_in_a_later_block_keeps_the_changes_of_an_earlier_one(self):
        with Session(self.engine, autoflush=False) as session:
            for update in (DEPOSIT, sa.text("UPDATE accounts SET balance = balance + 1")):
                with self.locks.lock("a"):
                    session.get(Account, 7).balance += 50
                with self.locks.lock("a"):
                    session.execute(update, execution_options={})
                session.commit()
            with self.locks.lock("a"):
                session.get(Account, 7).balance += 50
            with self.locks.lock("a"):
                session.connection().execute(DEPOSIT)
            session.commit()
        self.assertEqual(self.balance(), 153)

    def test_a_later_block_can_discard_its_own_change(self):
        with Session(self.engine) as session:
            session.add(other := Account(id=8, balance=0))
            session.commit()
            account = session.get_one(Account, 7)
            session.refresh(other)
            with self.locks.lock("a"):
                session.refresh(account)
                account.balance += 1
            with self.locks.lock("b"):
                other.balance = 100
                with session.no_autoflush:
                    session.scalar(sa.select(1))
                session.refresh(other)
            session.commit()
            self.assertEqual((account.balance, other.balance), (1, 0))

    def test_what_sqlite_runs_outside_a_transaction_keeps_nothing(self):
        with self.other_database().connect() as db:
            for sql in ("CREATE TABLE notes (id int)", "VACUUM"):
                self.locked(db.exec_driver_sql, sql)
                self.assertTrue(self.is_free("a"))

    def test_a_savepoint_ends_nothing(self):
        with Session(self.engine) as session:
            self.locked(deposit, session)
            with session.begin_nested():
                pass
            with self.locks.lock("b"), suppress(KeyError), session.begin_nested():
                session.execute(DEPOSIT)
                raise KeyError
            self.assertEqual(len(self.locks.list()), 2)
            session.commit()
        self.assertEqual((self.locks.list(), self.balance()), ([], 1))

    def test_an_after_commit_listener_finds_the_lock_free(self):
        with Session(self.engine) as session:
            seen = []
            sa.event.listen(session, "after_commit", lambda _: seen.append(self.is_free("a")))
            self.locked(deposit, session)
            session.commit()
        self.assertEqual(seen, [True])

    def test_a_session_in_an_outer_transaction_keeps_the_lock_for_that(self):
        for mode in ("create_savepoint", "rollback_only"):
            with self.engine.begin() as db:
                with Session(db, join_transaction_mode=mode) as session:
                    self.locked(deposit, session)
                    session.commit()
                self.assertFalse(self.is_free("a"))
            self.assertTrue(self.is_free("a"))
        self.assertEqual(self.balance(), 2)

    def test_a_test_s_outer_transaction_keeps_nothing(self):
        for test in (memory_store(), mock.patch.dict(os.environ, PYTEST_CURRENT_TEST="test")):
            with test, self.engine.connect() as db:
                db.begin()
                with Session(db, join_transaction_mode="create_savepoint") as session:
                    self.locked(deposit, session)
                    self.assertFalse(self.is_free("a"))
                    session.commit()
                    self.assertTrue(self.is_free("a"))
                    self.locked(lambda: (deposit(session), session.commit()))
                    self.assertTrue(self.is_free("a"))

    def test_a_collected_session_or_connection_releases(self):
        for new, change in ((Session, deposit), (Session, CHANGES[2]), (sa.Connection, CHANGES[2])):
            owner = new(self.engine)
            self.locked(change, owner)
            self.assertFalse(self.is_free("a"))
            del owner
            gc.collect()
            until(lambda: self.is_free("a"))

    def test_a_failed_flush_releases(self):
        with Session(self.engine) as session:
            self.locked(session.add, Account(id=7, balance=0))
            self.assertRaises(sa.exc.IntegrityError, session.commit)
            self.assertTrue(self.is_free("a"))

    def test_a_killed_connection_releases(self):
        with Session(self.engine) as session:
            self.locked(session.execute, DEPOSIT)
            self.kill(lambda sql: session.scalar(sa.text(sql)))
            self.assertRaises(sa.exc.DBAPIError, session.commit)
            self.assertTrue(self.is_free("a"))

    def test_a_commit_after_a_loss_rolls_back_and_fails_again(self):
        self.enterContext(warnings.catch_warnings(action="error"))
        for change in CHANGES[:3]:
            with Session(self.engine) as session:
                self.locked(change, session)
                self.lose()
                self.assertRaisesRegex(Lost, "rolled back", session.commit)
                self.assertRaisesRegex(Lost, "rolled back", session.commit)
                with self.engine.begin() as db:
                    db.execute(sa.select(Account.id).with_for_update(nowait=True))
                session.rollback()
                session.commit()
        fails = self.assertRaises(Lost)
        with fails, self.engine.begin() as db, suppress(Lost), self.locks.lock("a"):
            db.execute(DEPOSIT)
            self.lose()
        with self.engine.begin() as db:  # from the pool, without the earlier write
            db.execute(DEPOSIT)
        self.assertEqual(self.balance(), 1)

    def test_a_job_whose_unflushed_change_is_rolled_back_has_failed(self):
        with Session(self.engine) as session:
            for name, end in (("committed", session.commit), ("rolled back", session.rollback)):
                self.locks.once_per(name, "24h", record=True).run(deposit, session)
                end()
        self.assertEqual([it.last_run.outcome for it in self.locks.jobs()], ["succeeded", "failed"])

    def test_a_pooled_thread_does_not_pass_its_lock_to_the_next_call(self):
        with Session(self.engine) as session, ThreadPoolExecutor(1) as pool:

            def call(*work):
                return pool.submit(contextvars.copy_context().run, *work).result()

            call(self.locked, deposit, session)
            self.assertIsNone(call(self.locks.lock("a").try_acquire))
            call(session.commit)
            self.assertTrue(self.is_free("a"))

    def test_calls_that_share_a_pool_s_context_lose_no_update(self):
        for change in CHANGES[:2]:
            first, second = (self.enterContext(Session(self.engine)) for _ in "12")
            before = self.balance()
            with ThreadPoolExecutor(1) as pool:
                pool.submit(self.locked, change, first).result()
                pool.submit(self.locked, deposit, second).result()
            first.commit()
            self.assertRaisesRegex(Invalid, "took the lock again", second.commit)
            second.rollback()
            self.assertEqual((self.balance(), self.is_free("a")), (before + 1, True))

    def test_a_second_transaction_is_refused_however_it_reads(self):
        add = sa.text("INSERT INTO accounts SELECT max(id) + 10, 1 FROM accounts")
        twin = sa.create_engine(self.address.update_query_dict({"connect_timeout": "60"}))
        self.addCleanup(twin.dispose)
        cases = (self.engine, False, add), (self.engine, True, add), (twin, False, add)
        for engine, claims, write in (*cases, (self.engine, False, DEPOSIT)):
            with Session(self.engine) as first, engine.connect() as second:
                self.locked(deposit, first)
                with self.locks.lock("a") as guard:
                    if claims:
                        claim(second, guard)
                    second.execute(write)
                self.assertRaisesRegex(Invalid, "took the lock again", second.commit)

    def other_database(self):
        other = sa.create_engine("sqlite://")
        self.addCleanup(other.dispose)
        with other.begin() as db:
            Account.metadata.create_all(db)
            db.execute(sa.insert(Account).values(id=7, balance=0))
        return other

    def test_a_later_block_may_use_another_database(self):
        with Session(self.engine) as first, Session(self.other_database()) as second:
            self.locked(first.add, Account(id=8, balance=0))
            for session in (second, first, second, first):
                self.locked(deposit, session)
            second.commit()
            first.commit()
        self.assertEqual((self.balance(), self.is_free("a")), (2, True))

    def test_after_a_loss_a_session_commits_to_none_of_its_databases(self):
        other = self.other_database()
        for _ in range(12):  # SQLAlchemy commits them in a random order
            with Session(self.engine) as session:
                session.execute(DEPOSIT, bind_arguments={"bind": other})
                self.locked(deposit, session)
                self.lose()
                self.assertRaises(Lost, session.commit)
        with other.connect() as db:
            self.assertEqual((db.scalar(sa.select(Account.balance)), self.balance()), (0, 0))

    def test_a_default_may_need_a_query_of_its_own(self):
        key = sa.Column("id", sa.Integer, primary_key=True, default=sa.func.abs(-8))
        columns = key, sa.Column("balance", sa.Integer)
        table = sa.Table("accounts", sa.MetaData(), *columns, implicit_returning=False)
        with self.engine.begin() as db:
            self.locked(db.execute, table.insert().values(balance=1))
        self.assertEqual(self.balance(), 1)

    def test_another_thread_s_transaction_is_its_own(self):
        with Session(self.engine) as session:
            self.locked(self.elsewhere, session.execute, DEPOSIT)
            self.assertTrue(self.is_free("a"))

    def test_a_thread_that_outlives_the_block_keeps_the_lock_for_its_own_transaction(self):
        def audit(await_the_end):
            with Session(self.engine) as session:
                session.execute(DEPOSIT)
                deposit(session)
                await_the_end()
                session.commit()

        self.outlive_a_block(audit)
        self.assertEqual(self.balance(), 2)

    def test_the_driver_and_a_function_are_not_seen(self):
        with self.engine.begin() as db:
            with self.locks.lock("a"):
                db.connection.cursor().execute("UPDATE accounts SET balance = 1")
            self.assertTrue(self.is_free("a"))

    def test_fastapi_stores_what_it_answers_with_a_commit_in_a_dependency(self):
        app = FastAPI()

        def transaction():
            with Session(self.engine) as session, session.begin():
                yield session

        @app.post("/")
        def endpoint(session=Depends(transaction)):  # noqa: B008
            self.locked(deposit, session)

        with TestClient(app) as client:
            errors = self.contend(lambda: client.post("/").raise_for_status())
        self.assertEqual((errors, self.balance()), ([], 100))

    def test_a_lock_in_a_def_dependency_of_fastapi_warns_once(self):
        def block():
            with self.locks.lock("a"):
                yield

        def by_hand():
            guard = self.locks.lock("a").acquire()
            yield
            guard.release()

        async def in_the_request_s_context():
            async with self.locks.lock("a"):
                yield

        def unchecked():
            with self.locks.lock("a", check_transaction=False):
                yield

        cases = {block: 1, by_hand: 1, in_the_request_s_context: 0, unchecked: 0}
        for dependency, count in cases.items():
            app = FastAPI(dependencies=[Depends(dependency)])
            app.post("/")(lambda: None)
            _guard._warn_of_unseen_writes.cache_clear()
            with mock.patch("logging.Logger.warning") as warn, TestClient(app) as client:
                for _ in range(2):
                    client.post("/").raise_for_status()
                self.elsewhere(self.locks.lock("a").acquire().release)
            found = [it for it in warn.call_args_list if "commit inside the block" in it.args[0]]
            self.assertEqual(len(found), count, dependency)

    def test_no_listener_is_added(self):
        with Session(self.engine) as session, self.locks.lock("a"):
            for target in (session, self.engine, sa.inspect(Account)):
                names = target.dispatch._event_names
                self.assertEqual([it for it in names if getattr(target.dispatch, it)], [])


class SqlAlchemyOnMysql(SqlAlchemy):
    database, driver = MYSQL, "mysql+pymysql"

    def test_ddl_commits_itself_and_keeps_nothing(self) -> None:
        with self.engine.connect() as db:
            for sql in ("ALTER TABLE accounts MODIFY balance bigint", "DROP TABLE fences;"):
                self.locked(db.exec_driver_sql, sql)
                self.assertTrue(self.is_free("a"))
            self.locked(db.execute, DEPOSIT)
            self.locked(db.exec_driver_sql, "CREATE TEMPORARY TABLE notes (id int)")
            self.assertFalse(self.is_free("a"))


class SqlAlchemyWithPsycopg2(SqlAlchemy):
    """Its dialect has its own method for a batch."""

    driver = "postgresql+psycopg2"
