"""Reports SQLAlchemy's writes, and the sessions that may have more, to the locks around them."""

import functools
from collections.abc import Callable
from typing import Any
from weakref import WeakSet

from sqlalchemy import engine, event, orm

from ._reads_sqlalchemy import is_autocommit, listen
from ._transactions import Writes, forget, is_locked_write, note, uncommitted

# They fail at their commit, because the end of a lock cannot roll an async session back.
_aborted: WeakSet[Any] = WeakSet()


def _on_statement(connection: Any, cursor: object, sql: str, *_: object) -> None:
    if is_locked_write(sql) and (transaction := connection.get_transaction()):
        note(transaction, _abort_connection, sql)


def _abort_connection(transaction: Any, _: Writes) -> bool:
    connection = transaction.connection
    if not transaction.is_active or connection.invalidated or is_autocommit(connection):
        return False
    _aborted.add(transaction)
    return True


def _on_commit(connection: Any) -> None:
    if connection.get_transaction() in _aborted:
        # SQLAlchemy takes a transaction whose commit has failed for ended.
        connection.dialect.do_rollback(connection.connection)
        raise uncommitted()


def _on_session_use(session: Any, *_: object) -> None:
    note(session, _abort_session)


def _reporting(connect: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(connect)
    def wrapper(session: Any, *args: Any, **kwargs: Any) -> Any:
        _on_session_use(session)
        return connect(session, *args, **kwargs)

    return wrapper


def _abort_session(session: Any, writes: Writes) -> bool:
    """Its changes reach the database only with the next flush."""
    transaction = session.get_transaction()
    if transaction is None or any(map(writes.is_claimed, _roots(transaction))):
        return False
    if not (session.new or session.deleted or any(map(session.is_modified, session.dirty))):
        return False
    _aborted.add(transaction)
    return True


def _on_session_commit(session: Any) -> None:
    if session.get_transaction() in _aborted:
        raise uncommitted()


def _on_session_end(_: object, transaction: Any) -> None:
    """A test binds its session to a transaction that it never commits."""
    if transaction.parent is None:
        for root in filter(None, _roots(transaction)):
            forget(root)


def _roots(transaction: Any) -> list[Any]:
    """The transactions of the connections that a session's transaction uses."""
    used = getattr(transaction, "_connections", None) or {}
    return [connection.get_transaction() for connection, *_ in used.values()]


if hasattr(orm, "ORMExecuteState"):  # version 1.4 or later
    event.listen(engine.Engine, "after_cursor_execute", _on_statement)
    event.listen(engine.Engine, "commit", _on_commit)
    # In SQLAlchemy 2.0, any listener for `do_orm_execute` breaks `yield_per` with `selectinload`.
    _session: Any = orm.Session
    _session._connection_for_bind = _reporting(_session._connection_for_bind)
    event.listen(orm.Session, "after_attach", _on_session_use)
    event.listen(orm.Session, "before_commit", _on_session_commit)
    event.listen(orm.Session, "after_transaction_end", _on_session_end)
    listen()
