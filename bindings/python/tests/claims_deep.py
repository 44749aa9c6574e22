"""`leasehold.fence` on the drivers of `examples/requirements.txt`."""

import asyncio
import os
import re
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import asyncpg
import django.conf
import psycopg
import psycopg2.extras
import psycopg_pool
import pymysql
import sqlalchemy
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from django.db.utils import ConnectionHandler
from sqlalchemy import orm
from sqlalchemy.ext import asyncio as sqlalchemy_async

from claims import POSTGRES, Database, DbApi, EveryDriver, OnPostgres
from leasehold.fence import Stale, claim, claim_async, create_table_async
from support import TIMEOUT, cli, until

MYSQL = os.environ.get("LEASEHOLD_TEST_MYSQL")


class Async:
    """Drives an async connection on an event loop of its own."""

    def __init__(self, connect):
        self.runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self.run = self.runner.run
        self.raw = self.run(connect())

    def claim(self, guard, **options):
        self.run(claim_async(self.raw, guard, **options))

    def create_table(self):
        self.run(create_table_async(self.raw))

    def commit(self):
        self.run(self.raw.commit())

    def rollback(self):
        self.run(self.raw.rollback())

    def close(self):
        with self.runner:
            self.run(self.raw.close())


class PsycopgAsync(Async):
    def sql(self, statement):
        cursor = self.run(self.raw.execute(statement))
        return [it for [it] in self.run(cursor.fetchall())] if cursor.description else []


class Asyncpg(Async):
    def __init__(self, url, autocommit):
        super().__init__(lambda: asyncpg.connect(url))
        if not autocommit:
            self.sql("BEGIN")

    def sql(self, statement):
        return [it for [it] in self.run(self.raw.fetch(statement))]

    def commit(self):
        self.sql("COMMIT AND CHAIN")

    def rollback(self):
        self.sql("ROLLBACK AND CHAIN")


class Alchemy(DbApi):
    def __init__(self, raw):
        super().__init__(raw)
        self.close = lambda: (raw.close(), raw.bind.dispose())

    def sql(self, statement):
        result = self.raw.connection().exec_driver_sql(statement)
        return result.scalars().all() if result.returns_rows else []


class AlchemyAsync(Async):
    def sql(self, statement):
        return self.run(self.raw.run_sync(lambda it: Alchemy(it).sql(statement)))

    def close(self):
        with self.runner:
            self.run(self.raw.close())
            self.run(self.raw.bind.dispose())


def engine_options(autocommit):
    return {"isolation_level": "AUTOCOMMIT"} if autocommit else {}


class OnSession(EveryDriver):
    def connect(self, autocommit):
        engine = sqlalchemy.create_engine(self.database, **engine_options(autocommit))
        return Alchemy(orm.Session(engine))


class Maintenance:
    def test_alembic_proposes_no_change_with_the_printed_model(self):
        connection, base = self.admin.raw.connection(), orm.declarative_base()
        options = {"include_name": lambda name, kind, _: kind != "table" or name == "fences"}
        context = MigrationContext.configure(connection, opts=options)
        [(change, _)] = compare_metadata(context, base.metadata)
        self.assertEqual(change, "remove_table")
        database = connection.dialect.name.replace("postgresql", "postgres")
        exec(cli("fence", "sqlalchemy", "--database", database), {"Base": base})
        self.assertEqual(compare_metadata(context, base.metadata), [])
        base.metadata.drop_all(connection)
        base.metadata.create_all(connection)
        self.open().claim({"A": 2**53, "a": 1})

    def test_the_documented_statements_delete_only_unchanged_rows(self):
        script = Path("../../docs/fencing.md").read_text().split("```sql prune")[1]
        save, delete, drop, *_ = script.split(";")
        self.admin.sql("INSERT INTO fences VALUES ('a', 5), ('b', 1)")
        self.admin.sql(save)
        db = self.open()
        db.claim({"b": 2, "c": 3})
        db.commit()
        self.admin.sql(delete)
        self.admin.sql(drop)
        self.assertEqual(self.marks(), [2, 3])


class OnAsyncSession(EveryDriver):
    def connect(self, autocommit):
        async def connect():
            options = engine_options(autocommit)
            engine = sqlalchemy_async.create_async_engine(self.database, **options)
            return sqlalchemy_async.AsyncSession(engine)

        return AlchemyAsync(connect)


def with_scheme(scheme, url):
    return url and f"{scheme}:{url.partition(':')[2]}"


class Account(orm.declarative_base()):
    __tablename__ = "accounts"
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
    balance = sqlalchemy.Column(sqlalchemy.Integer)
    doubled = orm.column_property(balance * 2, deferred=True)
    later = orm.relationship(
        "Account", primaryjoin=orm.remote(orm.foreign(id)) > id, viewonly=True, lazy="raise"
    )


class PostgresPsycopg2(OnPostgres, Database):
    def connect(self, autocommit):
        raw = psycopg2.connect(self.database, cursor_factory=psycopg2.extras.DictCursor)
        raw.autocommit = autocommit
        return DbApi(raw)


class PostgresPsycopgAsync(OnPostgres, Database):
    def connect(self, autocommit):
        connect = psycopg.AsyncConnection.connect
        return PsycopgAsync(lambda: connect(self.database, autocommit=autocommit))

    def test_a_pool_and_a_missing_await_are_refused(self):
        pool = psycopg_pool.ConnectionPool(POSTGRES, open=False)
        self.assertRaisesRegex(TypeError, "take one connection", claim, pool, {"a": 1})
        self.assertRaisesRegex(TypeError, "await claim_async", claim, self.admin.raw, {"a": 1})


class PostgresAsyncpg(OnPostgres, Database):
    def connect(self, autocommit):
        return Asyncpg(self.database, autocommit)

    def test_a_claim_behind_a_cancelled_commit_is_refused(self):
        async def use(raw):
            commit = asyncio.create_task(raw.execute("COMMIT"))
            await asyncio.sleep(0)  # sends it
            commit.cancel()
            await asyncio.sleep(0)
            await claim_async(raw, {"a": 1})

        db = self.open()
        with self.refused("autocommit", "inside the transaction"):
            db.run(use(db.raw))

    def test_a_pool_is_refused_and_its_connections_are_accepted(self):
        async def use():
            async with asyncpg.create_pool(POSTGRES, min_size=1) as pool:
                with self.assertRaisesRegex(TypeError, "take one connection"):
                    await claim_async(pool, {"a": 1})
                async with pool.acquire() as db, db.transaction():
                    await claim_async(db, {"a": 2})

        asyncio.run(use())
        self.assertEqual(self.marks(), [2])


class PostgresDjango(OnPostgres, Database):
    def connect(self, autocommit):
        if not django.conf.settings.configured:
            django.conf.settings.configure()
            django.setup()
        url = urlsplit(self.database)
        login = {"HOST": url.hostname, "PORT": url.port, "USER": url.username, "NAME": url.path[1:]}
        options = {"ENGINE": "django.db.backends.postgresql", "AUTOCOMMIT": autocommit, **login}
        return DbApi(ConnectionHandler({"default": options})["default"])


class PostgresSessionPsycopg2(OnSession, OnPostgres, Database):
    database = with_scheme("postgresql+psycopg2", POSTGRES)


class PostgresAsyncSessionPsycopg(OnAsyncSession, OnPostgres, Database):
    database = with_scheme("postgresql+psycopg", POSTGRES)


class PostgresSession(Maintenance, OnSession, OnPostgres, Database):
    database = with_scheme("postgresql+psycopg", POSTGRES)

    def test_loaded_objects_are_reloaded_and_new_ones_kept(self):
        session = orm.scoped_session(lambda: self.open().raw)
        account = session.get(Account, 7)
        session.add(Account(id=8, balance=1))
        self.admin.sql("UPDATE accounts SET balance = 5")
        claim(session, {"a": 1})
        self.assertEqual((account.balance, session.get(Account, 8).balance), (5, 1))

    def test_changes_made_before_the_claim_are_refused(self):
        changed, deleted = self.open().raw, self.open().raw
        changed.get(Account, 7).balance += 1
        deleted.delete(deleted.get(Account, 7))
        for session in (changed, deleted):
            with self.refused("loaded before the claim", "claim first"):
                claim(session, {"a": 1})

    def test_a_session_with_several_binds_is_refused(self):
        main, shop = (self.open().raw.get_bind() for _ in range(2))
        with orm.Session(main, binds={Account: shop}) as session:
            with self.refused("several binds", "bind_arguments"):
                claim(session, {"a": 1})
            claim(session.connection(bind_arguments={"mapper": Account}), {"a": 1})

    def test_an_engine_is_refused(self):
        engine = self.admin.raw.get_bind()
        for source in (engine, orm.sessionmaker(engine)):
            self.assertRaisesRegex(TypeError, "take one connection", claim, source, {"a": 1})


class PostgresAsyncSession(OnAsyncSession, OnPostgres, Database):
    database = with_scheme("postgresql+asyncpg", POSTGRES)

    def test_loaded_objects_stay_usable_and_are_never_stale(self):
        self.admin.sql("INSERT INTO accounts (id, balance) VALUES (8, 0)")
        db = self.open()
        options = [orm.selectinload(Account.later), orm.undefer(Account.doubled)]
        account = db.run(db.raw.get(Account, 7, options=options))
        [deleted] = account.later
        self.admin.sql("UPDATE accounts SET balance = 5")
        self.admin.sql("UPDATE accounts SET id = 9 WHERE id = 8")
        db.claim({"a": 1})
        self.assertEqual((account.balance, account.doubled), (5, 10))
        self.assertEqual([(it.id, it.balance) for it in account.later], [(9, 5)])
        self.assertRaises(sqlalchemy.exc.SQLAlchemyError, getattr, deleted, "balance")
        self.assertIsNone(db.run(db.raw.get(Account, 8)))

    def test_a_connection_and_a_scoped_session_are_accepted(self):
        db = self.open()
        scoped = sqlalchemy_async.async_scoped_session(lambda: db.raw, lambda: 0)
        db.run(claim_async(db.run(db.raw.connection()), {"a": 1}))
        db.run(claim_async(scoped, {"b": 2}))
        db.commit()
        self.assertEqual(self.marks(), [1, 2])


class Sqlite(Database):
    scheme = "sqlite"

    def setUp(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        self.database = f"{self.scheme}:///{folder}/db?timeout={TIMEOUT}"
        super().setUp()


class SqliteSession(Maintenance, OnSession, Sqlite):
    pass


class SqliteAsyncSession(OnAsyncSession, Sqlite):
    scheme = "sqlite+aiosqlite"


class MysqlSession(Maintenance, OnSession, Database):
    database = with_scheme("mysql+pymysql", MYSQL)


class MysqlAsyncSession(OnAsyncSession, Database):
    database = with_scheme("mysql+aiomysql", MYSQL)


class MysqlPymysql(EveryDriver, Database):
    def connect(self, autocommit):
        url = urlsplit(MYSQL)
        login = {"host": url.hostname, "port": url.port, "user": url.username, "database": "test"}
        options = {"cursorclass": pymysql.cursors.DictCursor, "charset": "latin1"}
        return DbApi(pymysql.connect(autocommit=autocommit, **login, **options))

    def test_the_program_on_the_mysql_page(self) -> None:
        page = Path("../../docs/stores/mysql.md").read_text("utf-8")
        [code] = re.findall(r"```python\n(.*?)```", page, re.S)
        url = urlsplit(MYSQL)
        login = f"host={url.hostname!r}, port={url.port}, user={url.username!r}, database='test'"
        code = re.sub(r'"mysql://.*?"', repr(MYSQL), re.sub(r'host=.*"', login, code))
        admin = self.open(autocommit=True)
        admin.sql("CREATE TABLE invoices AS SELECT 42 AS id, 0 AS total")
        self.addCleanup(admin.sql, "DROP TABLE invoices")
        exec(code, names := {})
        names["locks"].close()
        admin.sql("UPDATE fences SET fence = fence * 2")
        self.assertRaises(Stale, exec, code, names)
        names["locks"].close()
        self.assertEqual(admin.sql("SELECT total FROM invoices"), [1])

    def test_only_repeatable_read_keeps_a_stale_snapshot_and_it_is_refused(self):
        for level in ("READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"):
            early, other = self.open(autocommit=True), self.open()
            early.sql(f"SET SESSION TRANSACTION ISOLATION LEVEL {level}")
            early.sql("BEGIN")
            early.sql("SELECT count(*) FROM accounts" if level != "SERIALIZABLE" else "DO 0")
            self.deposit(other, {"a": 1})
            other.commit()
            if level == "REPEATABLE READ":
                with self.refused("REPEATABLE READ", "READ COMMITTED"):
                    early.claim({"a": 2})
                early.claim({"a": 2}, check_isolation=False)
                self.assertEqual(self.balance(early), self.balance() - 1)
            else:
                early.claim({"a": 2})
                self.assertEqual(self.balance(early), self.balance())
            early.rollback()

    def begin_as_an_orm(self):
        """The level is that of one transaction, which the server does not report."""
        db = self.open(autocommit=True)
        db.sql("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
        db.sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        db.sql("BEGIN")
        return db

    def test_an_outdated_snapshot_is_refused_whatever_the_level_of_the_session(self):
        other = self.open()
        for token in (2, 4):  # the snapshot lacks the mark's row, and then its value
            early, late = (self.begin_as_an_orm() for _ in range(2))
            self.assertEqual(self.balance(early), self.balance(late))
            self.deposit(other, {"b": token})
            other.commit()
            with self.refused('REPEATABLE READ.*"b"', "READ COMMITTED"):
                early.claim({"a": 9, "b": token + 1})
            early.rollback()
            self.assertRaises(Stale, late.claim, {"b": token - 1})
            late.rollback()

    def test_a_current_snapshot_passes_and_first_claims_do_not_block_each_other(self):
        both = [self.begin_as_an_orm() for _ in range(2)]
        for db, name in zip(both, "ab", strict=True):
            self.balance(db)
            db.sql("SET innodb_lock_wait_timeout = 1")
            db.claim({name: 1})
            db.claim({name: 2})
        for db in both:
            db.commit()
        self.assertEqual(self.marks(), [2, 2])

    def test_the_check_of_the_snapshot_follows_the_wait_for_every_name(self):
        first, second = self.open(), self.begin_as_an_orm()
        self.deposit(first, {"b": 1})
        waiting = "SELECT id FROM information_schema.processlist WHERE info LIKE 'INSERT%''b''%'"
        with ThreadPoolExecutor() as pool:
            deposit = pool.submit(self.deposit, second, {"a": 2, "b": 2})
            until(lambda: self.admin.sql(waiting))
            first.commit()
            deposit.result()
        second.commit()
        self.assertEqual(self.balance(), 2)

    def test_a_claim_takes_the_documented_statements(self):
        for level, statements in (("READ COMMITTED", 5), ("REPEATABLE READ", 4)):
            db, status = self.open(), "SHOW SESSION STATUS LIKE 'Questions'"
            db.sql(f"SET SESSION TRANSACTION ISOLATION LEVEL {level}")
            before = int(db.sql(status)[1])
            db.claim({level: 1})
            self.assertEqual(int(db.sql(status)[1]) - before - 1, statements)

    def test_an_implicit_transaction_that_has_read_is_refused(self):
        db = self.open()
        self.balance(db)
        with self.refused("REPEATABLE READ", "READ COMMITTED"):
            db.claim({"a": 1})

    def test_a_claim_that_waited_takes_its_snapshot_afterwards(self):
        first, second = self.open(), self.open()
        self.deposit(first, {"a": 1})
        waiting = "SELECT id FROM information_schema.processlist WHERE info LIKE 'INSERT INTO f%'"
        with ThreadPoolExecutor() as pool:
            deposit = pool.submit(self.deposit, second, {"a": 2})
            until(lambda: self.admin.sql(waiting))
            first.commit()
            deposit.result()
        second.commit()
        self.assertEqual(self.balance(), 2)

    def test_names_are_utf8_whatever_the_character_set(self):
        db = self.open()
        db.claim({"é": 1})
        self.assertEqual(db.sql("SELECT hex(resource) FROM fences"), ["C3A9"])
