"""Reports Django's statements, and the ends of its transactions."""

from contextlib import closing, suppress
from functools import partial
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper
from django.db.transaction import Atomic, atomic, get_connection

from ._holds import kept, open_holds
from ._hooks import wrap
from ._transactions import Statement, Transaction, Transactions, await_releases

_transactions = Transactions(Transaction)
_unhooked_exit = Atomic.__exit__


class _Database:
    def is_transactional(self, connection: Any) -> bool:
        if not connection.atomic_blocks:
            return not connection.autocommit
        # A durable block nests only in the blocks of a `TestCase`. This one sends nothing.
        probe = atomic(connection.alias, savepoint=False, durable=True)
        try:
            probe.__enter__()
        except RuntimeError:
            return True
        _unhooked_exit(probe, None, None, None)
        return False

    def keeps_snapshot(self, connection: Any) -> bool:
        if level := connection.isolation_level:
            return bool(level == "repeatable read")
        names = "('transaction_isolation', 'tx_isolation')"
        with closing(connection.connection.cursor()) as cursor:
            cursor.execute(f"SHOW VARIABLES WHERE variable_name IN {names}")
            return any(level == "REPEATABLE-READ" for _, level in cursor.fetchall())


_DATABASE = _Database()


def _execute(name: str, method: Any, cursor: Any, *args: Any, **kwargs: Any) -> Any:
    connection, holds = cursor.db, open_holds()
    is_mysql = connection.vendor == "mysql"
    may_matter = (holds or is_mysql) and (connection.in_atomic_block or not connection.autocommit)
    transaction = _transactions.of(connection) if may_matter else _transactions.find(connection)
    if transaction is None:
        return method(cursor, *args, **kwargs)
    sql = args[0] if args and name != "callproc" else kwargs.get("sql")
    parameters = args[1] if len(args) == 2 and name == "execute" else None
    statement = Statement(_DATABASE, connection, _text(sql, cursor), parameters, is_mysql)
    return transaction.run(statement, holds, partial(method, cursor, *args, **kwargs))


def _text(sql: Any, cursor: Any) -> str:
    """An unknown text, such as a procedure's, is empty, and so counts as a write."""
    with suppress(Exception):
        return sql if isinstance(sql, str) else str(sql.as_string(cursor.cursor))  # `psycopg.sql`
    return ""


def _commit(method: Any, connection: Any, *args: Any, **kwargs: Any) -> None:
    """The `on_commit` hooks run after this. If it fails, a rollback or a close follows."""
    if (transaction := _transactions.find(connection)) and (error := transaction.error()):
        connection.rollback()
        raise error
    method(connection, *args, **kwargs)
    if transaction:
        await_releases(_transactions.end(connection, committed=True))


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
            if transaction and transaction.holds and not _DATABASE.is_transactional(connection):
                await_releases(_transactions.end(connection, committed=kind is None))


wrap(
    (BaseDatabaseWrapper, "commit", _commit),
    (BaseDatabaseWrapper, "set_autocommit", _set_autocommit),
    (BaseDatabaseWrapper, "rollback", _abandon),
    (BaseDatabaseWrapper, "close", _abandon),
    (Atomic, "__exit__", _leave_atomic),
    *((CursorWrapper, it, partial(_execute, it)) for it in ("execute", "executemany", "callproc")),
)
