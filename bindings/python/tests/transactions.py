"""A lock that ends before Django or SQLAlchemy commits is refused, and similar programs run."""

import asyncio
import contextvars
import gc
import threading
import unittest
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from dataclasses import dataclass

import django
import pymysql
import redis
import sqlalchemy as sa
from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.db import connections, models, transaction
from django.test import TestCase
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

import leasehold.redis
from bank import MYSQL, Account, Bank
from leasehold import Guard, Invalid
from leasehold.fence import claim, claim_async
from projects import POSTGRES, database_entry
from support import REDIS, TIMEOUT

pymysql.install_as_MySQLdb()
settings.configure(DATABASES={"default": database_entry(POSTGRES), "mysql": database_entry(MYSQL)})
django.setup()


class DjangoAccount(models.Model):
    balance = models.IntegerField()

    class Meta:
        app_label, db_table = "shop", "accounts"


DEPOSIT = sa.update(Account).values(balance=Account.balance + 1)


class Transactions(Bank):
    def refused(self) -> AbstractContextManager[object]:
        return self.assertRaisesRegex(Invalid, "commit inside the lock, or call claim")

    def outlive_a_lock(self, work: Callable[[Callable[[], None]], None]) -> None:
        """Run `work` in a thread that inherits a lock's context. Its argument ends the lock."""
        barrier = threading.Barrier(2, timeout=TIMEOUT)

        def await_the_release() -> None:
            barrier.wait()
            barrier.wait()

        with ThreadPoolExecutor(1) as pool:
            try:
                with self.locks.lock("a"):
                    done = pool.submit(contextvars.copy_context().run, work, await_the_release)
                    barrier.wait()
            finally:
                barrier.wait()
            done.result()


class Django(Transactions):
    alias = "default"

    def setUp(self) -> None:
        super().setUp()
        self.accounts = DjangoAccount.objects.using(self.alias)
        self.addCleanup(connections.close_all)

    def atomic(self) -> transaction.Atomic:
        return transaction.atomic(self.alias)

    def deposit(self) -> None:
        account = self.accounts.get()
        account.balance += 1
        account.save()

    def test_each_exclusive_lock_is_refused_and_rolled_back_even_if_that_is_caught(self) -> None:
        def block(lock: AbstractContextManager[object]) -> None:
            with lock, self.atomic():
                self.deposit()

        def by_hand() -> None:
            guard = self.locks.lock("a").acquire()
            self.deposit()
            guard.release()

        async def in_a_coroutine() -> None:
            async with self.locks.lock("a"):
                await sync_to_async(self.deposit)()

        lease = self.locks.lock("handed over").acquire().into_lease()
        client = self.enterContext(redis.from_url(REDIS))
        programs: list[Callable[[], object]] = [
            lambda: block(self.locks.lock("a")),
            lambda: block(self.locks.lock("a", "b")),
            lambda: block(self.locks.lock("a", permits=1)),
            lambda: block(self.locks.election("a").candidate("me")),
            lambda: block(self.locks.adopt(lease)),
            lambda: block(client.lock(self.id(), lock_class=leasehold.redis.Lock)),
            lambda: self.locks.once_per("job", "1h", record=True).run(self.deposit),
            self.locks.locked("a")(self.deposit),
            by_hand,
            async_to_sync(in_a_coroutine),
        ]
        for number, program in enumerate(programs):
            with self.subTest(number):
                with self.atomic(), self.refused():
                    program()
                self.assertEqual(self.balance(), 0)
                self.assertTrue(self.is_free("a"))
        self.assertEqual(self.locks.jobs("job")[0].last_run.outcome, "failed")

    def test_a_raw_statement_counts_if_it_writes(self) -> None:
        def run(sql: str) -> None:
            with self.atomic(), self.locks.lock("a"), connections[self.alias].cursor() as cursor:
                cursor.execute(sql)

        run("WITH a AS (SELECT 1) SELECT REPLACE('update', 'a', 'b') FROM accounts FOR UPDATE")
        with self.refused():
            run("/* why */ -- and how\n update accounts SET balance = 1")
        if self.alias == "default":
            with self.refused():
                run("WITH a AS (DELETE FROM accounts RETURNING id) SELECT * FROM a")

    def test_a_claim_covers_only_its_own_transaction(self) -> None:
        guard = self.locks.lock("a").acquire()
        with self.atomic():
            claim(connections[self.alias], guard)
        with self.atomic(), self.refused():
            self.deposit()
            guard.release()

    def test_each_call_of_an_atomic_function_is_another_transaction(self) -> None:
        step = self.atomic()(lambda work: work())
        guard = self.locks.lock("a").acquire()
        step(self.deposit)
        step(guard.release)
        guard = self.locks.lock("a").acquire()
        step(lambda: claim(connections[self.alias], guard))
        with self.refused():
            step(lambda: (self.deposit(), guard.release()))
        self.assertEqual(self.balance(), 1)

    def test_a_claim_or_the_option_lets_the_commit_follow_the_release(self) -> None:
        with self.atomic(), self.locks.lock("a") as guard:
            claim(connections[self.alias], guard)
            self.deposit()
        with self.atomic():
            self.locks.locked("a", check_transaction=False)(self.deposit)()
            self.locks.once_per("job", "1h", check_transaction=False).run(self.deposit)
        self.assertEqual(self.balance(), 3)

    def test_a_request_may_read_under_a_lock_and_write_around_it(self) -> None:
        with self.atomic():
            self.deposit()
            with self.locks.lock("a"):
                self.accounts.select_for_update().get()
            self.deposit()
        self.assertEqual(self.balance(), 2)

    def test_shared_locks_and_a_hand_over_are_not_checked(self) -> None:
        with self.atomic():
            with self.locks.lock("a", shared=True), self.locks.lock("b", permits=2):
                self.deposit()
            with self.locks.lock("c") as guard:
                self.deposit()
                guard.into_lease()
        self.assertEqual(self.balance(), 2)

    def test_a_leader_commits_inside_its_term(self) -> None:
        with self.locks.election("a").candidate("me"):
            self.deposit()
            with self.atomic():
                self.deposit()
        self.assertEqual(self.balance(), 2)

    def test_an_after_commit_hook_may_release_or_lock(self) -> None:
        with self.atomic():
            guard = self.locks.lock("a").acquire()
            self.deposit()
            transaction.on_commit(guard.release, self.alias)
            transaction.on_commit(self.locks.locked("a")(self.deposit), self.alias)
        self.assertEqual(self.balance(), 2)

    def test_a_thread_that_was_given_the_guard_leaves_the_giver_s_transaction_alone(self) -> None:
        def finish(guard: Guard) -> None:
            with guard:
                pass

        for end in (finish, Guard.release):
            with self.atomic(), ThreadPoolExecutor(1) as pool:
                guard = self.locks.lock("a").acquire()
                self.deposit()
                pool.submit(end, guard).result()
        self.assertEqual(self.balance(), 2)

    def test_a_thread_that_outlives_the_block_has_its_own_transaction(self) -> None:
        def audit(await_the_release: Callable[[], None]) -> None:
            with closing(connections[self.alias]), self.atomic():
                self.deposit()
                await_the_release()

        self.outlive_a_lock(audit)
        self.assertEqual(self.balance(), 1)

    def test_a_test_case_behaves_as_production_does(self) -> None:
        outer = self

        class Deposits(TestCase):
            databases = frozenset([outer.alias])

            def runTest(self) -> None:
                outer.locks.locked("a")(outer.deposit)()
                outer.locks.locked("a")(outer.atomic()(outer.deposit))()
                with outer.refused():
                    outer.atomic()(outer.locks.locked("a")(outer.deposit))()
                self.assertEqual(outer.accounts.get().balance, 2)

        # A fixture that several tests share has a block of its own around theirs.
        for fixture in (nullcontext(), self.atomic()):
            with fixture:
                result = unittest.TestSuite([Deposits()]).run(unittest.TestResult())
            self.assertEqual((result.testsRun, result.errors, result.failures), (1, [], []))


class DjangoOnMysql(Django):
    alias, database, driver = "mysql", MYSQL, "mysql+pymysql"


class SqlAlchemy(Transactions):
    def deposit(self, session: Session) -> None:
        session.get_one(Account, 7).balance += 1

    def test_each_kind_of_change_is_refused_and_cannot_be_committed(self) -> None:
        changes: list[Callable[[Session], object]] = [
            self.deposit,
            lambda it: (self.deposit(it), it.flush()),
            lambda it: it.add(Account(id=8, balance=1)),
            lambda it: it.delete(it.get(Account, 7)),
            lambda it: it.execute(DEPOSIT),
            lambda it: it.execute(sa.text("UPDATE accounts SET balance = 1")),
        ]
        for number, change in enumerate(changes):
            with self.subTest(number), Session(self.engine) as session:
                with self.refused(), self.locks.lock("a"):
                    change(session)
                with self.refused():
                    session.commit()
            self.assertEqual(self.balance(), 0)

    def test_a_refused_connection_returns_to_its_pool_without_the_writes(self) -> None:
        with self.refused(), self.engine.begin() as db, suppress(Invalid), self.locks.lock("a"):
            db.execute(DEPOSIT)
        with self.engine.begin() as db:
            db.execute(DEPOSIT)
        self.assertEqual(self.balance(), 1)

    def test_work_that_fails_before_its_commit_keeps_its_error(self) -> None:
        def work(session: Session) -> None:
            session.execute(DEPOSIT)
            raise KeyError

        with Session(self.engine) as session:
            self.assertRaises(KeyError, self.locks.locked("a")(work), session)
            with self.assertRaises(KeyError):
                guard = self.locks.lock("a").acquire()
                try:
                    work(session)
                finally:
                    guard.release()
            session.rollback()
            self.deposit(session)
            session.commit()
        self.assertEqual(self.balance(), 1)

    def test_an_error_that_takes_no_note_is_kept_too(self) -> None:
        @dataclass(frozen=True)
        class Rejected(Exception):
            pass

        with Session(self.engine) as session:
            # unittest cannot report an error that has a frozen one as its context.
            with self.assertRaises(Exception) as raised, self.locks.lock("a"):
                self.deposit(session)
                raise Rejected
            self.assertIsInstance(raised.exception, Rejected)
            self.assertTrue(self.is_free("a"))

    def test_a_statement_that_changes_no_row_needs_no_commit(self) -> None:
        nothing = DEPOSIT.where(Account.id == 8)
        with self.engine.connect() as db:
            with self.locks.lock("a"):
                db.execute(nothing)
                db.execute(sa.text("DELETE FROM accounts WHERE id = 8"))
                if self.database == POSTGRES:
                    db.execute(nothing.returning(Account.id))
            with self.refused(), self.locks.lock("a"):
                db.execute(DEPOSIT)
                db.execute(nothing)

    def test_a_write_counts_if_its_row_count_can_hide_it(self) -> None:
        deposit = "UPDATE accounts SET balance = 1 RETURNING id"
        sqlite = sa.create_engine("sqlite://")
        self.addCleanup(sqlite.dispose)
        Account.metadata.create_all(sqlite)
        writes = [(sqlite, "INSERT INTO accounts VALUES (8, 0) RETURNING id")]
        if self.database == POSTGRES:
            writes += [(self.engine, f"WITH a AS ({deposit}) DELETE FROM accounts WHERE false")]
            writes += [(self.engine, f"DELETE FROM accounts WHERE false; {deposit}")]
        for engine, sql in writes:
            with self.subTest(sql), engine.connect() as db, self.refused(), self.locks.lock("a"):
                db.exec_driver_sql(sql).close()

    def test_a_savepoint_s_rollback_undoes_only_its_own_writes(self) -> None:
        def attempt(session: Session) -> None:
            with suppress(KeyError), session.begin_nested():
                session.execute(DEPOSIT)
                raise KeyError

        with Session(self.engine) as session:
            with self.locks.lock("a"):
                attempt(session)
            session.commit()
            with self.refused(), self.locks.lock("a"):
                with session.begin_nested():
                    session.execute(DEPOSIT)
                attempt(session)
        self.assertEqual(self.balance(), 0)

    def test_the_writes_of_a_released_savepoint_belong_to_its_parent(self) -> None:
        with Session(self.engine) as session:
            with self.locks.lock("a"), session.begin_nested() as outer:
                with session.begin_nested(), session.begin_nested():
                    session.execute(DEPOSIT)
                outer.rollback()
            session.commit()
            with self.refused(), self.locks.lock("a"), session.begin_nested():
                with session.begin_nested():
                    session.execute(DEPOSIT)
                with session.begin_nested() as sibling:
                    session.execute(DEPOSIT)
                    sibling.rollback()
        self.assertEqual(self.balance(), 0)

    def test_a_commit_a_claim_a_read_or_autocommit_passes(self) -> None:
        with Session(self.engine) as session:
            with self.locks.lock("a"):
                self.deposit(session)
                session.commit()
                session.get(Account, 7)
            for target in (lambda: session, session.connection):
                with self.locks.lock("a") as guard:
                    claim(target(), guard)
                    self.deposit(session)
                session.commit()
        automatic = self.engine.execution_options(isolation_level="AUTOCOMMIT")
        with automatic.connect() as db, self.locks.lock("a"):
            db.execute(DEPOSIT)
        self.assertEqual(self.balance(), 4)

    def test_a_write_to_the_program_s_own_table_of_fences_is_no_claim(self) -> None:
        with self.engine.connect() as db:
            db.execute(sa.text("ALTER TABLE fences RENAME COLUMN fence TO height"))
            with self.refused(), self.locks.lock("a"):
                db.execute(sa.text("INSERT INTO fences (resource, height) VALUES ('garden', 2)"))

    def test_a_test_s_session_commits_inside_the_test_s_transaction(self) -> None:
        for mode in ("create_savepoint", "conditional_savepoint"):
            with self.engine.connect() as db:
                db.begin()
                with Session(db, join_transaction_mode=mode) as session, self.locks.lock("a"):
                    self.deposit(session)
                    session.commit()

    def test_a_rollback_after_a_session_s_commit_leaves_only_the_outer_commit_refused(self) -> None:
        with self.engine.connect() as db:
            db.begin()
            session = Session(db, join_transaction_mode="create_savepoint")
            with session, self.locks.lock("a"):
                self.deposit(session)
                session.commit()
                session.execute(DEPOSIT)
                session.rollback()
            with self.refused():
                db.commit()

    def test_a_transaction_counts_if_an_event_begins_it(self) -> None:
        """SQLAlchemy's manual recommends this for SQLite."""
        sqlite = sa.create_engine("sqlite://", connect_args={"isolation_level": None})
        self.addCleanup(sqlite.dispose)
        sa.event.listen(sqlite, "begin", lambda it: it.exec_driver_sql("BEGIN"))
        Account.metadata.create_all(sqlite)
        with sqlite.connect() as db, self.refused(), self.locks.lock("a"):
            db.execute(sa.insert(Account).values(id=8, balance=0))

    def test_an_outer_transaction_cannot_commit_after_the_lock(self) -> None:
        for mode in ("create_savepoint", "conditional_savepoint"):
            with (
                self.refused(),
                self.engine.begin() as db,
                Session(db, join_transaction_mode=mode) as session,
                self.locks.lock("a"),
            ):
                self.deposit(session)
                session.commit()
        self.assertEqual(self.balance(), 0)

    def test_an_outer_transaction_commits_inside_the_lock_or_with_a_claim(self) -> None:
        with self.locks.lock("a"), self.engine.begin() as db, Session(db) as session:
            self.deposit(session)
            session.commit()
        with self.engine.begin() as db, Session(db) as session, self.locks.lock("a") as guard:
            claim(session, guard)
            self.deposit(session)
            session.commit()
        with self.engine.begin() as db, Session(db) as session:
            self.deposit(session)
            session.flush()
            with self.locks.lock("a"):
                session.commit()
        self.assertEqual(self.balance(), 3)

    def test_a_session_that_only_closes_leaves_its_connection_s_writes_uncommitted(self) -> None:
        with self.engine.connect() as db, self.refused(), self.locks.lock("a"):
            db.execute(DEPOSIT)
            with Session(db) as session:
                session.get(Account, 7)

    def test_no_listener_changes_how_queries_run(self) -> None:
        """In SQLAlchemy 2.0, an empty one breaks `yield_per` with `selectinload`."""
        with Session(self.engine) as session, self.locks.lock("a"):
            self.assertFalse(session.dispatch.do_orm_execute)

    def test_another_thread_s_transaction_is_its_own(self) -> None:
        with Session(self.engine) as session:
            with self.locks.lock("a"):
                thread = threading.Thread(target=session.execute, args=[DEPOSIT])
                thread.start()
                thread.join()
            session.commit()
        self.assertEqual(self.balance(), 1)

    def test_a_thread_that_outlives_the_block_has_its_own_transaction(self) -> None:
        def audit(await_the_release: Callable[[], None]) -> None:
            with Session(self.engine) as session:
                session.execute(DEPOSIT)
                self.deposit(session)
                await_the_release()
                session.commit()

        self.outlive_a_lock(audit)
        self.assertEqual(self.balance(), 2)

    def test_a_write_of_a_finished_call_in_a_thread_is_refused(self) -> None:
        async def work(session: Session) -> None:
            async with self.locks.lock("a"):
                await asyncio.to_thread(session.execute, DEPOSIT)

        def with_a_kept_context(session: Session) -> None:
            with ThreadPoolExecutor(1) as pool, self.locks.lock("a"):
                context = contextvars.copy_context()
                pool.submit(context.run, session.execute, DEPOSIT).result()

        for program in (lambda it: asyncio.run(work(it)), with_a_kept_context):
            with Session(self.engine) as session:
                with self.refused():
                    program(session)
                with self.refused():
                    session.commit()
        self.assertEqual(self.balance(), 0)


class SqlAlchemyOnMysql(SqlAlchemy):
    database, driver = MYSQL, "mysql+pymysql"


class Asyncio(Transactions, unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        engine = create_async_engine(self.address.set(drivername="postgresql+asyncpg"))
        self.addAsyncCleanup(engine.dispose)
        self.session = await self.enterAsyncContext(AsyncSession(engine))

    async def test_a_task_that_fails_under_a_lock_is_not_kept(self) -> None:
        async def fail() -> None:
            engine = self.session.bind
            async with self.locks.lock("a"), engine.begin() as db, AsyncSession(db) as session:
                await session.get(Account, 7)
                raise KeyError

        task = weakref.ref(asyncio.create_task(fail()))
        with suppress(KeyError):
            await task()
        # The loop's callback that has resumed this coroutine still has the task.
        await asyncio.sleep(0)
        gc.collect()
        self.assertIsNone(task())

    async def test_a_write_of_the_task_or_of_a_finished_child_is_refused(self) -> None:
        for start in (lambda it: it, asyncio.create_task):
            with self.refused():
                async with self.locks.lock("a"):
                    await start(self.session.execute(DEPOSIT))
            with self.refused():
                await self.session.commit()
            await self.session.rollback()
        self.assertEqual(self.balance(), 0)

    async def test_an_object_from_before_the_lock_needs_a_claim(self) -> None:
        account = await self.session.get_one(Account, 7)
        with self.assertRaisesRegex(Invalid, "before the lock"):
            async with self.locks.lock("a"):
                (await self.session.get_one(Account, 7)).balance += 1
                await self.session.commit()
        await self.session.rollback()
        await self.session.refresh(account)
        async with self.locks.lock("a") as guard:
            await claim_async(self.session, guard)
            (await self.session.get_one(Account, 7)).balance += 1
            await self.session.commit()
        self.assertEqual(self.balance(), 1)

    async def test_a_claim_passes(self) -> None:
        async with self.session.begin(), self.locks.lock("a") as guard:
            await claim_async(self.session, guard)
            (await self.session.get_one(Account, 7)).balance += 1
        self.assertEqual(self.balance(), 1)

    async def test_a_task_that_outlives_the_block_has_its_own_transaction(self) -> None:
        written, released = asyncio.Event(), asyncio.Event()

        async def audit() -> None:
            await self.session.execute(DEPOSIT)
            written.set()
            await released.wait()
            await self.session.commit()

        async with asyncio.timeout(TIMEOUT), self.locks.lock("a"):
            task = asyncio.create_task(audit())
            await written.wait()
        released.set()
        await task
        self.assertEqual(self.balance(), 1)
