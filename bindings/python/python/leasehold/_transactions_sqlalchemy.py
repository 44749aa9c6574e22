"""Reports SQLAlchemy's writes, and the sessions that may have more, to the locks around them."""

import functools
import re
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

from sqlalchemy import engine, event, orm

from ._reads_sqlalchemy import is_autocommit, is_in_memory, listen, refusals
from ._transactions import Abort, Writes, is_claim, is_locked_write, note, uncommitted, watching

# For each savepoint, how each lock would have aborted the transaction before the savepoint wrote.
_earlier: WeakKeyDictionary[Any, dict[Writes, Abort | None]] = WeakKeyDictionary()

_SINGLE_WRITE = re.compile(r"(?i)\s*(?:INSERT|UPDATE|DELETE)\s[^;]*")


def _on_statement(
    connection: Any, cursor: Any, sql: str, _values: object, _context: object, is_batch: bool
) -> None:
    if not is_locked_write(sql) or not (transaction := connection.get_transaction()):
        return
    if not is_batch and not is_claim(sql) and _has_changed_nothing(connection, cursor, sql):
        return
    if savepoint := connection.get_nested_transaction():
        for writes in watching.get():
            use = writes.uses.get(transaction) if writes.uses else None
            _earlier.setdefault(savepoint, {}).setdefault(writes, use.abort if use else None)
    note(transaction, _abort_connection, sql)


def _has_changed_nothing(connection: Any, cursor: Any, sql: str) -> bool:
    # With RETURNING, only PostgreSQL counts the rows before they are fetched.
    has_count = cursor.description is None or connection.dialect.name == "postgresql"
    return has_count and cursor.rowcount == 0 and bool(_SINGLE_WRITE.fullmatch(sql))


def _on_savepoint_rollback(connection: Any, *_: object) -> None:
    if savepoint := connection.get_nested_transaction():
        for writes, abort in _earlier.pop(savepoint, {}).items():
            writes.replace_abort(connection.get_transaction(), abort)


def _on_savepoint_release(connection: Any, *_: object) -> None:
    if (savepoint := connection.get_nested_transaction()) and (outer := savepoint._previous_nested):
        for writes, abort in _earlier.pop(savepoint, {}).items():
            _earlier.setdefault(outer, {}).setdefault(writes, abort)


def _abort_connection(transaction: Any, _: Writes) -> bool:
    connection = transaction.connection
    if not transaction.is_active or connection.invalidated or is_autocommit(connection):
        return False
    # It fails at its commit, because the end of a lock cannot roll an async session back.
    refusals[transaction] = uncommitted
    return True


def _abort_silently(transaction: Any, writes: Writes) -> bool:
    _abort_connection(transaction, writes)
    return False


def _on_commit(connection: Any) -> None:
    if (transaction := connection.get_transaction()) in refusals:
        # SQLAlchemy takes a transaction whose commit has failed for ended.
        connection.dialect.do_rollback(connection.connection)
        raise refusals[transaction]()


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
    refusals[transaction] = uncommitted
    return True


def _on_session_commit(session: Any) -> None:
    if session.get_transaction() in refusals:
        raise uncommitted()


def _after_session_commit(session: Any) -> None:
    """An outer transaction that is still open may be a test's, so only its commit is refused."""
    if session.in_nested_transaction():
        return
    for root in filter(None, _roots(session.get_transaction())):
        for writes in watching.get():
            if root in (writes.uses or ()):
                writes.replace_abort(
                    root, None if is_in_memory(root.connection) else _abort_silently
                )


def _roots(transaction: Any) -> list[Any]:
    """The transactions of the connections that a session's transaction uses."""
    used = getattr(transaction, "_connections", None) or {}
    return [connection.get_transaction() for connection, *_ in used.values()]


if hasattr(orm, "ORMExecuteState"):  # version 1.4 or later
    event.listen(engine.Engine, "after_cursor_execute", _on_statement)
    event.listen(engine.Engine, "commit", _on_commit)
    event.listen(engine.Engine, "rollback_savepoint", _on_savepoint_rollback)
    event.listen(engine.Engine, "release_savepoint", _on_savepoint_release)
    # In SQLAlchemy 2.0, any listener for `do_orm_execute` breaks `yield_per` with `selectinload`.
    _session: Any = orm.Session
    _session._connection_for_bind = _reporting(_session._connection_for_bind)
    event.listen(orm.Session, "after_attach", _on_session_use)
    event.listen(orm.Session, "before_commit", _on_session_commit)
    event.listen(orm.Session, "after_commit", _after_session_commit)
    listen()
