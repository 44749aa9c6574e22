"""Keeps a lock for the changes that a SQLAlchemy session has not flushed when the block ends."""

import os
import sys
from contextlib import suppress
from functools import partial
from typing import Any
from weakref import WeakSet

from sqlalchemy import inspect
from sqlalchemy.engine import Engine
from sqlalchemy.orm import Session, SessionTransaction

from ._calls import has_running_loop
from ._connection import test_stores
from ._errors import Invalid
from ._holds import Hold, open_holds
from ._hooks import wrap
from ._transactions import Transactions, await_releases
from ._transactions_sqlalchemy import Changes, current_changes, database_of, roots

sessions = Transactions(Changes)


def _use(method: Any, session: Any, *args: Any, **kwargs: Any) -> Any:
    holds = open_holds()
    if not (changes := sessions.of(session) if holds else sessions.find(session)):
        return method(session, *args, **kwargs)
    for hold in holds:
        hold.notes(_keep_for_changes, WeakSet).add(session)
    refused = [it for it in changes.roots if it.refusal]
    with changes, current_changes.set(changes):
        result = method(session, *args, **kwargs)
    # Not from the statement, because after an error in a flush, `with session.begin()` would roll
    # back without one. And a session on a connection may be in a test, which never commits.
    for root in changes.roots.difference(refused):
        if root.refusal and isinstance(session.bind, Engine):
            raise root.refusal()
    return result


def _connection(method: Any, session: Any, *args: Any, **kwargs: Any) -> Any:
    """A statement on this connection is in the session's own transaction."""
    # The caller may write on it, and a later flush would overwrite that.
    if _earlier_changes(session):
        session.flush()
    connection = _use(method, session, *args, **kwargs)
    if (changes := sessions.find(session)) and (root := connection.get_transaction()):
        changes.roots.add(roots.of(root))
    return connection


def _query(method: Any, session: Any, *args: Any, **kwargs: Any) -> Any:
    """Without autoflush, a write or `populate_existing` would undo an earlier block's changes."""
    if _earlier_changes(session) and not _is_plain_read(session, *args, **kwargs):
        session.flush()
    return _use(method, session, *args, **kwargs)


def _is_plain_read(session: Any, statement: Any = None, *_: Any, **kwargs: Any) -> bool:
    """For `get`, the statement is a mapped class."""
    options = {
        **getattr(session, "execution_options", {}),  # 2.1
        **getattr(statement, "get_execution_options", dict)(),
        **(kwargs.get("execution_options") or {}),
        **kwargs,
    }
    of_query = getattr(options.get("_sa_orm_load_options"), "_populate_existing", False)
    overwrites = options.get("populate_existing") or of_query
    return bool(getattr(statement, "is_select", True) and not overwrites)


def _reload(can_flush: bool, method: Any, session: Any, *args: Any, **kwargs: Any) -> Any:
    """A block begins by reloading its objects, which would discard an earlier block's changes."""
    earlier = _earlier_changes(session)
    if earlier and (instance := args[0] if args else kwargs.get("instance")) is not None:
        state = inspect(instance)
        cascade = state.mapper.cascade_iterator("refresh-expire", state)
        earlier &= {state, *(it for _, _, it, _ in cascade)}
    if earlier:
        extension = sys.modules.get("sqlalchemy.ext.asyncio")
        if not can_flush and extension and extension.async_session(session):
            raise Invalid("this would discard the changes of an earlier lock: await flush() first")
        session.flush()
    return method(session, *args, **kwargs)


def _earlier_changes(session: Any) -> set[Any]:
    """In a block, the states of the objects that an earlier block has left modified."""
    changes = sessions.find(session)
    # While one of the session's methods runs, the call is a listener's, perhaps in a flush.
    if not (changes and changes.holds and not changes.running and open_holds()):
        return set()
    return changes.modified & _modified(session)


def _modified(session: Any) -> set[Any]:
    return {inspect(it) for it in session.dirty if session.is_modified(it)}


def _keep_for_changes(hold: Hold, used: WeakSet[Any]) -> None:
    for session in used:
        if _has_changes(session):
            changes = sessions.of(session)
            changes.database = session.bind and database_of(session.bind)
            changes.keep([hold])
            with suppress(Exception):  # as in `_has_changes`
                changes.modified = _modified(session)


def _has_changes(session: Any) -> bool:
    try:
        return bool(session.new or session.deleted or _modified(session))
    except Exception:  # a thread that outlives the block is changing it, or a comparison has failed
        return True


def _flush(method: Any, session: Any, *args: Any, **kwargs: Any) -> None:
    flushed = False
    try:
        _use(method, session, *args, **kwargs)
        flushed = True
    finally:
        if (changes := sessions.find(session)) and changes.holds and not _has_changes(session):
            _await(changes.end(committed=flushed))


def _commit(method: Any, level: Any, *args: Any, **kwargs: Any) -> Any:
    if not (changes := _changes_of(level)):
        return method(level, *args, **kwargs)
    with current_changes.set(changes):
        return method(level, *args, **kwargs)


def _changes_of(level: Any) -> Changes | None:
    """None unless `level` is the outermost transaction of its session, and has not ended."""
    changes = None if level.session is None else sessions.find(level.session)
    return changes if changes and level.session.get_transaction() is level else None


def _close(method: Any, level: Any, *args: Any, **kwargs: Any) -> Any:
    """A commit, a rollback and a close all end here."""
    session = level.session  # SQLAlchemy 1.4 clears it
    if not (changes := _changes_of(level)):
        return method(level, *args, **kwargs)
    try:
        method(level, *args, **kwargs)
    finally:
        releases = sessions.end(session, committed=False)
        # A test binds its session to a transaction that it will only roll back.
        if test_stores or "PYTEST_CURRENT_TEST" in os.environ:
            releases += (it for root in changes.roots for it in root.end(committed=True))
        _await(releases)


def _await(releases: list[Any]) -> None:
    if not has_running_loop():
        await_releases(releases)


_USES = ("add", "add_all", "delete", "merge")
wrap(
    (SessionTransaction, "commit", _commit),
    (SessionTransaction, "close", _close),
    (Session, "flush", _flush),
    (Session, "refresh", partial(_reload, True)),
    # An async session calls these two without awaiting them.
    *((Session, it, partial(_reload, False)) for it in ("expire", "expire_all")),
    (Session, "connection", _connection),
    *((Session, it, _query) for it in ("execute", "scalar", "scalars", "get")),
    *((Session, it, _use) for it in _USES),
    *((Session, it, _use) for it in ("delete_all", "merge_all") if hasattr(Session, it)),  # 2.1
)
