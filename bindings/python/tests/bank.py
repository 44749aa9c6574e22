"""An account in a database, for the tests of locks around transactions."""

import contextvars
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import sqlalchemy as sa
from sqlalchemy.orm import DeclarativeBase, Mapped, deferred, mapped_column

from leasehold.fence import create_table
from projects import POSTGRES
from support import TIMEOUT, Case, until

MYSQL = os.environ["LEASEHOLD_TEST_MYSQL"]


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]
    # A query of an object with an unloaded attribute reports a refresh, but reloads no column.
    lazy = deferred(sa.select(sa.literal(1)).scalar_subquery())


DEPOSIT = sa.update(Account).values(balance=Account.balance + 1)


class Bank(Case):
    database, driver = POSTGRES, "postgresql+psycopg"

    def setUp(self) -> None:
        super().setUp()
        self.address = sa.make_url(self.database).set(drivername=self.driver)
        self.engine = sa.create_engine(self.address, isolation_level="READ COMMITTED")
        self.addCleanup(self.engine.dispose)
        with self.engine.begin() as db:
            db.execute(sa.text("DROP TABLE IF EXISTS accounts, fences"))
            Base.metadata.create_all(db)
            create_table(db)
            db.execute(sa.insert(Account).values(id=7, balance=0))

    def balance(self) -> int:
        with self.engine.connect() as db:
            return int(db.scalar(sa.select(sa.func.sum(Account.balance))))

    def lose(self, name="a"):
        self.locks.simulate_loss(name)
        until(lambda: self.is_free(name))
        # The holder is notified before a later request of its client is answered.
        self.locks.lock("later").acquire().release()

    def elsewhere(self, work, *arguments):
        """Call `work` in another thread."""
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(work, *arguments).result()

    def contend(self, deposit):
        """Four threads make 100 deposits. Return the errors."""
        with ThreadPoolExecutor(4) as pool:
            errors = [it.exception() for it in [pool.submit(deposit) for _ in range(100)]]
        self.assertTrue(self.is_free("a"))
        return list(filter(None, errors))

    def kill(self, query):
        """End a connection from outside. `query` runs a statement on it, and returns its value."""
        with self.engine.connect() as db:
            if self.database == POSTGRES:
                pid = query("SELECT pg_backend_pid()")
                db.exec_driver_sql(f"SELECT pg_terminate_backend({pid}, {TIMEOUT * 1000})")
            else:
                db.exec_driver_sql(f"KILL {query('SELECT connection_id()')}")

    def outlive_a_block(self, work):
        """Run `work` in a thread that inherits a block's context. Its argument ends the block."""
        barrier = threading.Barrier(2, timeout=TIMEOUT)

        def await_the_end():
            barrier.wait()
            barrier.wait()

        with ThreadPoolExecutor(1) as pool:
            try:
                with self.locks.lock("a"):
                    done = pool.submit(contextvars.copy_context().run, work, await_the_end)
                    barrier.wait()
                self.assertFalse(self.is_free("a"))
            finally:
                barrier.wait()
            done.result()
        self.assertTrue(self.is_free("a"))
