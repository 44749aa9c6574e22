"""An account in a database, for the tests of locks around transactions."""

import os

import sqlalchemy as sa
from sqlalchemy.orm import DeclarativeBase, Mapped, deferred, mapped_column

from leasehold.fence import create_table
from projects import POSTGRES
from support import Case

MYSQL = os.environ["LEASEHOLD_TEST_MYSQL"]


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]
    # A query of an object with an unloaded attribute reports a refresh, but reloads no column.
    lazy = deferred(sa.select(sa.literal(1)).scalar_subquery())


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
