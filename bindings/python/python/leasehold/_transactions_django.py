"""Reports Django's statements, and the ends of its transactions."""

from contextlib import closing, suppress
from functools import partial
from typing import Any

from django.conf import settings
from django.db import DatabaseError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorDebugWrapper, CursorWrapper
from django.db.transaction import Atomic, get_connection

from ._errors import copy
from ._holds import kept, open_holds
from ._hooks import in_transaction, wrap
from ._transactions import Statement, Transaction, Transactions, await_releases

_transactions = Transactions(Transaction)


def _is_transactional(connection: Any) -> bool:
    blocks = connection.atomic_blocks
    return not (blocks[-1]._from_testcase if blocks else connection.autocommit)


def _keeps_snapshot(connection: Any) -> bool:
    if level := connection.isolation_level:
        return bool(level == "repeatable read")
    names = "('transaction_isolation', 'tx_isolation')"
    with closing(connection.connection.cursor()) as cursor:
        cursor.execute(f"SHOW VARIABLES WHERE variable_name IN {names}")
        return any(level == "REPEATABLE-READ" for _, level in cursor.fetchall())


def _execute(name: str, method: Any, cursor: Any, *args: Any, **kwargs: Any) -> Any:
    connection, holds = cursor.db, open_holds()
    is_mysql = connection.vendor == "mysql"
    may_matter = (holds or is_mysql) and (connection.in_atomic_block or not connection.autocommit)
    transaction = _transactions.of(connection) if may_matter else _transactions.find(connection)
    if transaction is None:
        return method(cursor, *args, **kwargs)
    sql = _text(args[0] if args and name != "callproc" else kwargs.get("sql"), cursor)
    statement = Statement(sql, is_mysql, connection, _is_transactional, _keeps_snapshot)
    return transaction.run(statement, holds, partial(method, cursor, *args, **kwargs))


def _driver_s_attribute(method: Any, cursor: Any, name: str) -> Any:
    """Django passes these methods of psycopg through."""
    found = method(cursor, name)
    if name.startswith(("copy", "stream")):
        return partial(_execute, name, lambda _, *args, **kwargs: found(*args, **kwargs), cursor)
    return found


def _text(sql: Any, cursor: Any) -> str:
    """An unknown text, such as a procedure's, is empty, and so counts as a write."""
    with suppress(Exception):
        return sql if isinstance(sql, str) else str(sql.as_string(cursor.cursor))  # `psycopg.sql`
    return ""


def _is_in_transaction() -> bool:
    used = connections.all(initialized_only=True) if settings.configured else ()
    return any(it.connection and _is_transactional(it) for it in used)


def _commit(method: Any, connection: Any, *args: Any, **kwargs: Any) -> None:
    """The `on_commit` hooks run after this. If it fails, a rollback or a close follows."""
    if (transaction := _transactions.find(connection)) and (error := transaction.error()):
        connection.rollback()
        raise copy(error, _with_database_error(type(error)))
    method(connection, *args, **kwargs)
    if transaction:
        await_releases(_transactions.end(connection, committed=True))


def _with_database_error(kind: type[Exception]) -> type[Exception]:
    """After any other error in a commit, django-cacheops stops invalidating for that thread."""
    as_kind = {"__module__": kind.__module__, "__reduce__": lambda it: (kind, it.args, vars(it))}
    return type(kind.__name__, (kind, DatabaseError), as_kind)


def _set_autocommit(
    method: Any, connection: Any, autocommit: bool, *args: Any, **kwargs: Any
) -> None:
    """On MySQL and SQLite, turning it on commits."""
    if autocommit:
        _commit(method, connection, autocommit, *args, **kwargs)
    else:
        method(connection, autocommit, *args, **kwargs)


def _abandon(method: Any, connection: Any) -> None:
    try:
        method(connection)
    finally:
        # Inside `atomic`, a rollback is refused, and the transaction goes on.
        if not connection.in_atomic_block or connection.closed_in_transaction:
            await_releases(_transactions.end(connection, committed=False))


def _leave_atomic(method: Any, block: Any, kind: object, *exception: object) -> Any:
    """In a `TestCase`, the application's outermost block ends without a commit."""
    try:
        return method(block, kind, *exception)
    finally:
        if kept or open_holds():
            connection = get_connection(block.using)
            transaction = connection.in_atomic_block and _transactions.find(connection)
            if transaction and transaction.holds and not _is_transactional(connection):
                await_releases(_transactions.end(connection, committed=kind is None))


wrap(
    (BaseDatabaseWrapper, "commit", _commit),
    (BaseDatabaseWrapper, "set_autocommit", _set_autocommit),
    (BaseDatabaseWrapper, "rollback", _abandon),
    (BaseDatabaseWrapper, "close", _abandon),
    (Atomic, "__exit__", _leave_atomic),
    *((CursorWrapper, it, partial(_execute, it)) for it in ("execute", "executemany", "callproc")),
    (CursorWrapper, "__getattr__", _driver_s_attribute),
    (CursorDebugWrapper, "debug_sql", partial(_execute, "debug_sql")),  # its COPY calls only this
)
in_transaction.append(_is_in_transaction)
