"""An update of values that SQLAlchemy read before the lock is refused, and similar programs run."""

import sqlite3
from collections.abc import Callable, Iterator
from tempfile import TemporaryDirectory
from typing import Any

import sqlalchemy as sa
from sqlalchemy.orm import Session, registry

from bank import MYSQL, Account, Bank, Base
from leasehold import Guard, Invalid
from leasehold.fence import claim
from support import TIMEOUT


class EarlierReads(Bank):
    """A request loads the account before it takes the lock, as for its authentication."""

    def setUp(self) -> None:
        super().setUp()
        self.session = self.enterContext(Session(self.engine))
        self.account = self.session.get_one(Account, 7)

    def deposit(self) -> None:
        self.session.get_one(Account, 7).balance += 1
        self.session.commit()

    def assert_refused(self, session: Session) -> None:
        with session as self.session:
            self.account = session.get_one(Account, 7)
            self.assertRaisesRegex(Invalid, "before the lock", self.locks.locked("a")(self.deposit))

    def test_an_update_of_an_object_that_the_session_did_not_reload_is_refused(self) -> None:
        reads: list[Callable[[], Any]] = [
            lambda: self.session.get(Account, 7),
            lambda: self.session.scalar(sa.select(Account)),
            lambda: (it := self.session.get(Account, 7), self.session.refresh(it, ["lazy"]))[0],
            lambda: self.session.scalar(sa.select(Account).with_for_update()),
        ]
        for number, read in enumerate(reads):
            self.session.refresh(self.account)
            refused = self.assertRaisesRegex(Invalid, "Account .* call session.refresh")
            with self.subTest(number), refused, self.locks.lock("a"):
                read().balance += 1
                self.session.commit()
            self.session.rollback()
        self.assertEqual(self.balance(), 0)

    def test_an_update_is_refused_after_its_block_too_and_each_commit_fails(self):
        with self.locks.lock("a"):
            self.session.get_one(Account, 7).balance += 1
        for end in (self.session.flush, self.session.commit, self.session.commit):
            self.assertRaisesRegex(Invalid, "before the lock", end)
        self.session.rollback()
        self.assertEqual((self.balance(), self.is_free("a")), (0, True))

    def test_an_error_that_is_caught_still_fails_the_commit(self):
        self.session.expire_on_commit = False
        self.session.commit()
        refused = self.assertRaisesRegex(Invalid, "before the lock")
        with refused, self.session.begin(), self.locks.lock("a"):
            self.session.get_one(Account, 7).balance += 1
            self.assertRaises(Invalid, self.session.flush)
        self.assertEqual(self.balance(), 0)

    def test_a_claim_on_the_connection_reloads_nothing_and_excuses_nothing(self):
        with self.locks.lock("a") as guard:
            claim(self.session.connection(), guard)
            self.session.get_one(Account, 7).balance += 1
        self.assertRaisesRegex(Invalid, "before the lock", self.session.commit)

    def test_an_object_that_was_not_read_under_the_lock_is_not_checked(self):
        with self.locks.lock("a"):
            self.account.balance += 1
            self.session.commit()
        self.assertEqual(self.balance(), 1)

    def test_an_object_stays_current_while_its_transaction_keeps_the_lock(self):
        self.session.commit()
        for _ in range(3):
            with self.locks.lock("a"):
                self.session.scalar(sa.select(Account)).balance += 1
        self.session.commit()
        self.assertEqual(self.balance(), 3)

    def test_a_second_lock_is_refused_only_if_the_commit_expires_nothing(self) -> None:
        self.session.commit()
        deposit = self.locks.locked("a")(self.deposit)
        deposit()
        self.session.expire_on_commit = False
        deposit()
        self.assertRaisesRegex(Invalid, "before the lock", deposit)
        self.assertEqual(self.balance(), 2)

    def test_a_reload_under_the_lock_passes(self) -> None:
        reloads: list[Callable[[Guard], object]] = [
            lambda guard: claim(self.session, guard),
            lambda _: self.session.refresh(self.account),
            lambda _: self.session.expire_all(),
            lambda _: self.session.commit(),
            lambda _: self.session.get(Account, 7, populate_existing=True),
            lambda _: (self.session.expire(self.account), self.account.balance),
        ]
        for reload in reloads:
            self.session.refresh(self.account)
            with self.locks.lock("a") as guard:
                self.session.get(Account, 7)
                reload(guard)
                self.deposit()
        self.assertEqual(self.balance(), len(reloads))

    def test_work_that_updates_nothing_that_it_has_read_passes(self) -> None:
        with self.locks.lock("a"):
            self.session.add(new := Account(id=8, balance=0))
            self.session.flush()
            self.session.get_one(Account, 8).balance += 1
            self.account.balance = 10
            self.session.commit()
        self.session.refresh(self.account)
        new.balance += 100
        with self.locks.lock("a"):
            self.session.get(Account, 7)
            self.session.get(Account, 8)
            self.session.commit()
        self.assertEqual(self.balance(), 111)

    def test_an_object_from_under_an_enclosing_lock_passes(self) -> None:
        with self.locks.lock("account"):
            self.session.refresh(self.account)
            self.locks.locked("ledger")(self.deposit)()
        self.assertEqual(self.balance(), 1)

    def test_postgres_protects_a_transaction_at_repeatable_read(self) -> None:
        strict = self.engine.execution_options(isolation_level="REPEATABLE READ")
        with Session(strict) as self.session:
            self.account = self.session.get_one(Account, 7)
            self.locks.locked("a")(self.deposit)()
        self.assertEqual(self.balance(), 1)

    def test_repeatable_read_does_not_protect_an_object_from_an_earlier_transaction(self) -> None:
        strict = self.engine.execution_options(isolation_level="REPEATABLE READ")
        session = Session(strict, expire_on_commit=False)
        self.account = session.get_one(Account, 7)
        session.commit()
        self.assert_refused(session)

    def test_a_strict_default_of_the_server_does_not_protect_autocommit(self) -> None:
        strict = {"options": "-c default_transaction_isolation=serializable"}
        engine = sa.create_engine(self.address, isolation_level="AUTOCOMMIT", connect_args=strict)
        self.addCleanup(engine.dispose)
        self.assert_refused(Session(engine))

    def test_a_change_from_before_the_lock_does_not_excuse_another_column(self) -> None:
        self.account.id = 8
        self.assert_refused(self.session)

    def test_an_update_that_the_database_computes_passes(self) -> None:
        with self.locks.lock("a"):
            self.session.get_one(Account, 7).balance = Account.balance + 1
            self.session.commit()
        self.assertEqual(self.balance(), 1)

    def test_a_version_column_protects_its_object(self) -> None:
        class Versioned:
            balance: int

        table = Account.__table__
        registry().map_imperatively(
            Versioned, table, version_id_col=table.c.balance, version_id_generator=False
        )
        account = self.session.get(Versioned, 7)
        with self.locks.lock("a"):
            self.session.get_one(Versioned, 7).balance += 1
            self.session.commit()
        self.assertEqual(account.balance, 1)

    def test_shared_locks_and_the_option_are_not_checked(self) -> None:
        for options in ({"shared": True}, {"permits": 2}, {"check_transaction": False}):
            self.session.refresh(self.account)
            self.locks.locked("a", **options)(self.deposit)()
        self.assertEqual(self.balance(), 3)

    def test_a_test_may_share_its_session_with_the_code_under_test(self) -> None:
        memory = sa.create_engine("sqlite://")
        self.addCleanup(memory.dispose)
        with memory.begin() as db:
            Base.metadata.create_all(db)
            db.execute(sa.insert(Account).values(id=7, balance=0))
        with self.engine.connect() as db:
            db.begin()
            for number, session in enumerate(
                [Session(db), Session(binds={Base: db}), Session(memory)]
            ):
                with self.subTest(number), session as self.session:
                    self.account = self.session.get_one(Account, 7)
                    self.locks.locked("a")(self.deposit)()
            self.assertEqual(db.scalar(sa.select(Account.balance)), 2)
        with memory.begin() as db, Session(db) as self.session:
            self.account = self.session.get_one(Account, 7)
            self.locks.locked("a")(self.deposit)()

    def test_an_outer_transaction_that_commits_is_refused_then(self) -> None:
        with self.engine.connect() as db:
            db.begin()
            with Session(db) as self.session:
                self.account = self.session.get_one(Account, 7)
                with self.locks.lock("a"):
                    self.deposit()
                    self.assertRaisesRegex(Invalid, "before the lock", db.commit)
        self.assertEqual(self.balance(), 0)

    def test_a_connection_in_autocommit_mode_has_no_outer_commit_to_wait_for(self) -> None:
        with self.engine.execution_options(isolation_level="AUTOCOMMIT").begin() as db:
            self.assert_refused(Session(db))
        self.assertEqual(self.balance(), 0)

    def test_the_drivers_own_autocommit_mode_has_none_either(self) -> None:
        url = next(self.sqlite_files()).url
        engine = sa.create_engine(url, connect_args={"autocommit": True})
        self.addCleanup(engine.dispose)
        with engine.begin() as db:
            self.assert_refused(Session(db))

    def sqlite_files(self) -> Iterator[sa.Engine]:
        """In none of these modes does the driver send BEGIN before a savepoint."""
        driver = {"connect_args": {"isolation_level": None}}
        for mode in ({"isolation_level": "AUTOCOMMIT"}, driver, {}):
            path = f"{self.enterContext(TemporaryDirectory())}/bank.db"
            engine = sa.create_engine(f"sqlite:///{path}", **mode)
            self.addCleanup(engine.dispose)
            with engine.begin() as db:
                Base.metadata.create_all(db)
                db.execute(sa.insert(Account).values(id=7, balance=0))
            yield engine

    def test_a_savepoint_without_a_begin_has_none_either(self) -> None:
        for number, engine in enumerate(self.sqlite_files()):
            with self.subTest(number), engine.begin() as db, Session(db) as session:
                self.account = session.get_one(Account, 7)
                refused = self.assertRaisesRegex(Invalid, "before the lock")
                with refused, self.locks.lock("a"), session.begin_nested():
                    session.get_one(Account, 7).balance += 1

    def test_a_savepoint_from_before_the_first_lock_of_a_process_has_none_either(self) -> None:
        url = next(self.sqlite_files()).url
        child = self.start(f"""
            import sqlalchemy as sa
            from sqlalchemy.orm import Session
            from bank import Account
            engine = sa.create_engine("{url}", isolation_level="AUTOCOMMIT")
            with engine.begin() as db, Session(db) as session, session.begin_nested():
                account = session.get(Account, 7)
                with locks.lock("a"):
                    session.get(Account, 7).balance += 1
                    session.flush()
            """)
        self.assertIn("was loaded before the lock", child.communicate(timeout=TIMEOUT)[1])

    def test_a_test_may_begin_its_outer_transaction_in_an_event(self) -> None:
        for number, engine in enumerate(self.sqlite_files()):
            sa.event.listen(engine, "begin", lambda it: it.exec_driver_sql("BEGIN"))
            with self.subTest(number), engine.connect() as db:
                db.begin()
                with Session(db, join_transaction_mode="create_savepoint") as self.session:
                    self.account = self.session.get_one(Account, 7)
                    self.locks.locked("a")(self.deposit)()
                self.assertEqual(db.scalar(sa.select(Account.balance)), 1)
                self.assertRaisesRegex(Invalid, "before the lock", db.commit)

    def test_an_outer_transaction_in_another_database_excuses_nothing(self) -> None:
        other = sa.create_engine("sqlite://")
        self.addCleanup(other.dispose)
        with other.begin() as db:
            session = Session(db, binds={Account: self.engine})
            session.execute(sa.select(1))
            self.assert_refused(session)

    def test_a_session_that_commits_the_connection_that_it_was_given_is_checked(self) -> None:
        with self.engine.connect() as db:
            self.assert_refused(Session(db))

    def test_a_file_is_checked_even_if_the_url_does_not_name_it(self) -> None:
        path = f"{self.enterContext(TemporaryDirectory())}/bank.db"
        engine = sa.create_engine("sqlite://", creator=lambda: sqlite3.connect(path))
        self.addCleanup(engine.dispose)
        with engine.begin() as db:
            Base.metadata.create_all(db)
            db.execute(sa.insert(Account).values(id=7, balance=0))
        self.assert_refused(Session(engine))


class SnapshotsOnMysql(Bank):
    """A request runs a query before it takes the lock, at the server's default isolation level."""

    database, driver = MYSQL, "mysql+pymysql"

    def setUp(self) -> None:
        super().setUp()
        self.default = sa.create_engine(self.address)
        self.addCleanup(self.default.dispose)

    def deposit(self, engine: Any, *, commits_first: bool = False, locks_row: bool = False) -> None:
        with Session(engine) as session:
            session.scalar(sa.select(Account.id))
            with self.locks.lock("a"):
                if commits_first:
                    session.commit()
                session.get_one(Account, 7, with_for_update=locks_row or None).balance += 1
                session.commit()

    def test_an_update_from_a_snapshot_that_is_older_than_the_lock_is_refused(self) -> None:
        self.assertRaisesRegex(Invalid, "READ COMMITTED", self.deposit, self.default)
        self.assertEqual(self.balance(), 0)

    def test_a_current_read_passes(self) -> None:
        self.deposit(self.engine)
        for level in ("AUTOCOMMIT", "READ COMMITTED"):
            self.deposit(self.default.execution_options(isolation_level=level))
        self.deposit(self.default, commits_first=True)
        self.deposit(self.default, locks_row=True)
        with Session(self.default) as session, self.locks.lock("a"):
            session.get_one(Account, 7).balance += 1
            session.commit()
        self.assertEqual(self.balance(), 6)

    def test_plain_statements_lose_no_update_under_contention(self):
        def deposit(new):
            with new(self.default) as db:
                db.scalar(sa.select(Account.id))
                with self.locks.lock("a"):
                    balance = db.scalar(sa.select(Account.balance))
                    db.execute(sa.update(Account).values(balance=balance + 1))
                db.commit()

        for new in (Session, sa.Connection):
            errors = self.contend(lambda new=new: deposit(new))
            self.assertEqual([type(it) for it in errors], [Invalid] * 100)
        self.assertEqual(self.balance(), 0)

    def test_an_error_that_is_caught_still_fails_the_commit(self):
        refused = self.assertRaisesRegex(Invalid, "READ COMMITTED")
        with refused, Session(self.default) as session, session.begin():
            session.scalar(sa.select(Account.id))
            with self.locks.lock("a"):
                session.get_one(Account, 7).balance += 1
                self.assertRaises(Invalid, session.flush)
        self.assertEqual(self.balance(), 0)

    def test_a_second_lock_in_one_transaction_reads_the_snapshot_of_the_first(self):
        with self.assertRaisesRegex(Invalid, "READ COMMITTED"), self.default.begin() as db:
            for name in "ab":
                with self.locks.lock(name):
                    db.execute(sa.update(Account).values(balance=db.scalar(sa.select(Account.id))))

    def test_a_snapshot_from_under_the_same_or_an_enclosing_lock_passes(self):
        with self.default.begin() as db:
            db.scalar(sa.select(1))
            db.scalar(sa.select(Account.id).with_for_update())
            for inner in "bc":
                with self.locks.lock("a"), self.locks.lock(inner):
                    balance = db.scalar(sa.select(Account.balance))
                    db.execute(sa.update(Account).values(balance=balance + 1))
        self.assertEqual(self.balance(), 2)

    def test_a_row_that_the_transaction_has_inserted_or_locked_passes(self) -> None:
        with Session(self.default) as session:
            session.scalar(sa.select(Account.id))
            with self.locks.lock("a"):
                session.add(new := Account(id=8, balance=0))
                session.flush()
                for account in (new, session.get_one(Account, 7, with_for_update=True)):
                    account.balance += 1
                session.commit()
        self.assertEqual(self.balance(), 2)

    def test_a_test_s_outer_transaction_is_refused_only_if_it_commits(self):
        with self.default.connect() as db:
            db.scalar(sa.select(Account.id))
            self.deposit(db)
            self.assertRaisesRegex(Invalid, "READ COMMITTED", db.commit)

    def test_a_claim_stands_in_only_for_the_locks_that_are_open(self):
        def deposit(db):
            balance = db.scalar(sa.select(Account.balance))
            db.execute(sa.update(Account).values(balance=balance + 1))

        with self.default.connect() as db:
            db.scalar(sa.select(Account.id))
            with self.locks.lock("a") as guard:
                claim(db, guard, check_isolation=False)
                deposit(db)
                self.locks.locked("b")(deposit)(db)
            db.commit()
            with self.locks.lock("a") as guard:
                claim(db, guard)
                deposit(db)
            self.locks.locked("b")(deposit)(db)
            self.assertRaisesRegex(Invalid, "READ COMMITTED", db.commit)
        self.assertEqual(self.balance(), 2)

    def test_a_claimed_transaction_passes(self) -> None:
        with Session(self.default) as session:
            session.connection()
            with self.locks.lock("a") as guard:
                claim(session, guard)
                session.get_one(Account, 7).balance += 1
                session.commit()
        self.assertEqual(self.balance(), 1)
