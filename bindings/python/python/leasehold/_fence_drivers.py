"""Runs statements on the user's connection. It imports no driver: it recognizes those loaded."""

import itertools
import re
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing, suppress
from functools import partial
from typing import Any

from ._errors import Invalid, with_hint
from ._fence_sql import Plan, Row

_DIALECTS = {"postgresql": "postgres", "mysql": "mysql", "mariadb": "mysql", "sqlite": "sqlite"}

_DJANGO = (
    "django.db.backends.base.base.BaseDatabaseWrapper",
    "django.utils.connection.ConnectionProxy",
)
_MYSQL = ("pymysql.connections.Connection", "MySQLdb.connections.Connection")
_SESSION = ("sqlalchemy.orm.Session", "sqlalchemy.orm.scoped_session")
_ASYNC_SESSION = "sqlalchemy.ext.asyncio.AsyncSession"
_ASYNC_CONNECTION = "sqlalchemy.ext.asyncio.AsyncConnection"
_ASYNC_SCOPED_SESSION = "sqlalchemy.ext.asyncio.async_scoped_session"
_ASYNC = (
    "asyncpg.Connection",
    "psycopg.AsyncConnection",
    _ASYNC_SCOPED_SESSION,
    _ASYNC_SESSION,
    _ASYNC_CONNECTION,
)

# libpq's PGTransactionStatusType
_IDLE, _IN_TRANSACTION = 0, 2


def run(connection: Any, plan: Plan) -> None:
    if _is(connection, *_SESSION):
        _run_in_session(connection() if callable(connection) else connection, plan)
        return
    if (driver := _driver(connection)) is None:
        if _is(connection, *_ASYNC):
            raise TypeError("this connection is async: await claim_async() or create_table_async()")
        raise _unusable(connection)
    dialect, execute = driver
    steps = plan(dialect, partial(_in_transaction, connection))
    with suppress(StopIteration):
        statement = next(steps)
        while True:
            try:
                row = execute(*statement)
            except Exception as error:
                statement = steps.throw(error)
            else:
                statement = steps.send(row)


async def run_async(connection: Any, plan: Plan) -> None:
    if _is(connection, _ASYNC_SCOPED_SESSION):
        connection = connection()
    if _is(connection, _ASYNC_SESSION):
        await connection.run_sync(_run_and_reload, plan)
    elif _is(connection, _ASYNC_CONNECTION):
        await connection.run_sync(run, plan)
    elif _is(connection, "asyncpg.Connection"):
        await _drive_async(connection, plan, _execute_asyncpg)
    elif _is(connection, "psycopg.AsyncConnection"):
        await _drive_async(connection, plan, _execute_psycopg_async)
    elif _is(connection, *_SESSION) or _driver(connection):
        raise TypeError("this connection is not async: call claim() or create_table()")
    else:
        raise _unusable(connection)


def _run_in_session(session: Any, plan: Plan) -> None:
    # The attribute was private before SQLAlchemy 2.1.
    binds = getattr(session, "binds", None) or getattr(session, "_Session__binds", {})
    if any(it is not session.bind for it in binds.values()):
        raise with_hint(
            Invalid("the session has several binds, and so several transactions"),
            'pass session.connection(bind_arguments={"mapper": Model}), then call expire_all()',
        )
    if session.deleted or any(map(session.is_modified, session.dirty)):
        raise with_hint(
            Invalid("the session has changes to objects that it loaded before the claim"),
            "claim first, then load and change them: they may be stale",
        )
    run(session.connection(), plan)
    # The session would otherwise answer later reads with the objects that it loaded earlier.
    session.expire_all()


def _run_and_reload(session: Any, plan: Plan) -> None:
    """An AsyncSession cannot load an expired attribute on access, so reload what it had loaded."""
    inspect = sys.modules["sqlalchemy"].inspect
    loaded = [(it, set(inspect(it).dict)) for it in session.identity_map.values()]
    _run_in_session(session, plan)
    with session.no_autoflush:
        for instance, keys in loaded:
            state = inspect(instance)
            if not keys & state.unloaded:
                continue
            # Unlike `refresh`, this tolerates a deleted row. Its object stays expired.
            found = session.get(state.mapper, state.identity, identity_token=state.identity_token)
            if found is instance and (missing := keys & state.unloaded):
                session.refresh(instance, missing)  # relationships and deferred columns


async def _drive_async(connection: Any, plan: Plan, execute: Callable[..., Awaitable[Row]]) -> None:
    steps = plan("postgres", partial(_in_transaction, connection))
    with suppress(StopIteration):
        statement = next(steps)
        while True:
            try:
                row = await execute(connection, *statement)
            except Exception as error:
                statement = steps.throw(error)
            else:
                statement = steps.send(row)


def _driver(connection: Any) -> tuple[str, Callable[..., Row]] | None:
    if _is(connection, "sqlalchemy.engine.Connection"):
        return _dialect(connection.dialect.name), partial(_execute_sqlalchemy, connection)
    if _is(connection, *_DJANGO):
        return _dialect(connection.vendor), partial(_execute, connection.cursor, "%s")
    if _is(connection, "psycopg.Connection"):
        cursor = partial(connection.cursor, row_factory=sys.modules["psycopg.rows"].tuple_row)
        return "postgres", partial(_execute, cursor, "%s")
    if _is(connection, "psycopg2.extensions.connection"):
        return "postgres", partial(_execute, connection.cursor, "%s")
    if _is(connection, *_MYSQL):
        return "mysql", partial(_execute, connection.cursor, "%s")
    if _is(connection, "sqlite3.Connection"):
        return "sqlite", partial(_execute, partial(_sqlite_cursor, connection), "?")
    return None


def _in_transaction(connection: Any) -> bool:
    """Whether a PostgreSQL driver is in a transaction, or begins one with its next statement."""
    if _is(connection, *_DJANGO):
        return _in_transaction(connection.connection)
    if _is(connection, "sqlalchemy.engine.Connection"):
        pooled = connection.connection
        # The adapter for asyncpg begins lazily, and has no public way to tell whether it has.
        if connection.dialect.driver == "asyncpg" and getattr(pooled, "_transaction", True) is None:
            return not getattr(pooled, "autocommit", True)
        return _in_transaction(getattr(pooled, "driver_connection", None))
    if _is(connection, "asyncpg.Connection"):
        return bool(connection.is_in_transaction())
    if _is(connection, "psycopg.Connection", "psycopg.AsyncConnection"):
        if getattr(connection.pgconn, "pipeline_status", 0):
            raise with_hint(
                Invalid("in pipeline mode, a claim sees neither its transaction nor its result"),
                "claim before `with connection.pipeline():`, in the transaction around it",
            )
        begins = not connection.autocommit
    elif _is(connection, "psycopg2.extensions.connection"):
        # It does not begin again after a COMMIT that was sent as a statement.
        is_ready = connection.status == sys.modules["psycopg2.extensions"].STATUS_READY
        begins = is_ready and not connection.autocommit
    else:
        return False
    status: int = connection.info.transaction_status
    return status == _IN_TRANSACTION or (status == _IDLE and begins)


def _sqlite_cursor(connection: Any) -> Any:
    cursor = connection.cursor()
    cursor.row_factory = None
    return cursor


def _execute(new_cursor: Callable[[], Any], mark: str, sql: str, values: tuple[object, ...]) -> Row:
    with closing(new_cursor()) as cursor:
        cursor.execute(_with_placeholders(sql, mark), values)
        return _row(next(iter(cursor.fetchall()), None)) if cursor.description else None


def _execute_sqlalchemy(connection: Any, sql: str, values: tuple[object, ...]) -> Row:
    statement = sys.modules["sqlalchemy"].text(_with_placeholders(sql, ":p{}"))
    result = connection.execute(statement, {f"p{at}": it for at, it in enumerate(values)})
    return _row(result.first()) if result.returns_rows else None


async def _execute_asyncpg(connection: Any, sql: str, values: tuple[object, ...]) -> Row:
    return _row(await connection.fetchrow(sql, *values))


async def _execute_psycopg_async(connection: Any, sql: str, values: tuple[object, ...]) -> Row:
    async with connection.cursor(row_factory=sys.modules["psycopg.rows"].tuple_row) as cursor:
        await cursor.execute(_with_placeholders(sql, "%s"), values)
        return _row(await cursor.fetchone()) if cursor.description else None


def _with_placeholders(sql: str, mark: str) -> str:
    """Every statement uses its parameters once and in order."""
    positions = itertools.count()
    return re.sub(r"\$\d|\?", lambda _: mark.format(next(positions)), sql)


def _row(row: Any) -> Row:
    return None if row is None else tuple(row.values() if isinstance(row, Mapping) else row)


def _dialect(name: str) -> str:
    if name not in _DIALECTS:
        raise with_hint(
            Invalid(f"there are no fencing statements for {name}"),
            "use PostgreSQL, MySQL, MariaDB or SQLite, or adapt `leasehold fence sql`",
        )
    return _DIALECTS[name]


def _is(value: object, *classes: str) -> bool:
    paths = (it.rpartition(".") for it in classes)
    return any(isinstance(value, getattr(sys.modules.get(it), name, ())) for it, _, name in paths)


def _unusable(value: object) -> TypeError:
    kind = type(value).__name__
    if hasattr(type(value), "evalsha"):
        fix = "for Redis, use claim_redis() or claim_redis_async()"
    elif re.search("Pool$|Engine$|sessionmaker$", kind):
        fix = "take one connection or session from it, begin a transaction, and pass that"
    elif re.search("Cursor|Transaction", kind, re.IGNORECASE):
        fix = "pass the connection or session that it belongs to"
    else:
        fix = (
            "the first argument is a connection of psycopg, psycopg2, asyncpg, PyMySQL, "
            "mysqlclient, sqlite3, Django or SQLAlchemy"
        )
    return TypeError(f"expected a database connection, not {kind}: {fix}")
