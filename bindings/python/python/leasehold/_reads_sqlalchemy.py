"""Refuses to update an object under a lock if SQLAlchemy answered its read with older values.

A session returns the objects that it already has without reloading them. SQLAlchemy numbers its
queries, and an object's `runid` is that of the query which last loaded it.
"""

from collections.abc import Collection, Iterator
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from sqlalchemy import inspect
from sqlalchemy.engine import Connection
from sqlalchemy.orm import Session, loading
from sqlalchemy.sql import ClauseElement

from ._holds import Hold, blocks, open_holds
from ._hooks import wrap
from ._sessions_sqlalchemy import sessions
from ._transactions import refused
from ._transactions_sqlalchemy import Changes, is_autocommit, roots


class _Earlier:
    """An object that was loaded before a lock, and was queried or refreshed under it."""

    def __init__(self, state: Any) -> None:
        self.runid = state.runid
        self.keys = set(state.dict)
        """The attributes that still have their values from before the lock."""
        self.is_read = False
        """Whether a query or `get` has returned it."""

    def update(self, state: Any) -> None:
        """An attribute is expired before it is loaded again, except by `populate_existing`."""
        self.keys = self.keys.intersection(state.dict) if state.runid == self.runid else set()


class _Reads:
    """What has been loaded under one lock."""

    def __init__(self) -> None:
        self.first_runid: int | None = None
        self.earlier: WeakKeyDictionary[Any, _Earlier] = WeakKeyDictionary()

    def is_earlier(self, state: Any) -> bool:
        # No query has loaded an object that the session inserted itself.
        return bool(state.runid) and (self.first_runid is None or state.runid < self.first_runid)

    def see(self, state: Any) -> _Earlier | None:
        if found := self.earlier.get(state):
            found.update(state)
        elif self.is_earlier(state):
            found = self.earlier[state] = _Earlier(state)
        return found


_reads: WeakKeyDictionary[Hold, _Reads] = WeakKeyDictionary()

# The stale updates that were still unflushed when their blocks ended: a runid, and attributes.
_unflushed: WeakKeyDictionary[Changes, dict[Any, tuple[int, set[str]]]] = WeakKeyDictionary()


def _reads_of(hold: Hold) -> _Reads:
    return _reads.get(hold) or _reads.setdefault(hold, _Reads())


def _load(method: Any, cursor: Any, context: Any) -> Any:
    """It only numbers the query. The objects are loaded as the result is read."""
    result = method(cursor, context)
    for reads in map(_reads_of, open_holds()):
        reads.first_runid = reads.first_runid or context.runid
        if (state := context.refresh_state) and (earlier := reads.see(state)):
            earlier.runid = context.runid
    return result


def _look_up(method: Any, identity_map: Any, key: object, default: object = None) -> Any:
    """Each query and each `get` looks here first."""
    found = method(identity_map, key, default)
    if found is not default and blocks.get():
        for hold in open_holds():
            if earlier := _reads_of(hold).see(state := inspect(found)):
                hold.notes(_note_unflushed, WeakSet).add(state)
                if not earlier.is_read:
                    earlier.keys.difference_update(state.committed_state)  # the program's values
                    earlier.is_read = True
    return found


def _stale_keys(state: Any, holds: Collection[Hold]) -> set[str]:
    """The attributes that a read has answered with values from before all of these locks."""
    keys, is_read = set(state.committed_state), False
    for reads in map(_reads_of, filter(Hold.is_held, holds)):
        earlier = reads.see(state)
        keys &= earlier.keys if earlier else set()
        is_read |= bool(earlier and earlier.is_read)
    return keys if is_read else set()


def _note_unflushed(hold: Hold, states: WeakSet[Any]) -> None:
    for state in states:
        keys = state.modified and state.session and _stale_keys(state, {hold, *open_holds()})
        if keys:
            _unflushed.setdefault(sessions.of(state.session), {})[state] = state.runid, keys


def _flush(method: Any, session: Any, *args: Any, **kwargs: Any) -> None:
    changes, holds = sessions.find(session), open_holds()
    unflushed = _unflushed.get(changes, {}) if changes else {}
    if unflushed or any(_reads_of(it).earlier for it in holds):
        for state in map(inspect, session.dirty):
            runid, keys = unflushed.get(state, (None, set()))
            keys = _stale_keys(state, holds) | (keys if runid == state.runid else set())
            if keys and not keys.isdisjoint(_replaced(state)):
                _refuse(session, state.mapper)
        unflushed.clear()
    method(session, *args, **kwargs)


def _replaced(state: Any) -> Iterator[str]:
    """The columns whose loaded values an update replaces with ones that Python has computed."""
    for column in state.mapper.column_attrs:
        added, _, deleted = state.attrs[column.key].history
        if deleted and not any(isinstance(it, ClauseElement) for it in added):
            yield column.key


def _refuse(session: Any, mapper: Any) -> None:
    if mapper.version_id_col is not None:
        return
    connection = session.connection(bind_arguments={"mapper": mapper})
    if _refuses_lost_updates(session, connection) or _is_in_memory(connection):
        return
    refusal = partial(
        refused,
        f"this {mapper.class_.__name__} was loaded before the lock, so updating it can undo "
        "another holder's work: call session.refresh() first in the lock",
    )
    root = roots.of(connection.get_transaction())
    # Without a BEGIN, SQLite commits when it releases the outermost savepoint.
    in_savepoint = connection.dialect.name == "sqlite" and connection.in_nested_transaction()
    awaits_commit = not is_autocommit(connection) and (root.has_begin or not in_savepoint)
    # A test binds its session to a connection whose transaction it never commits.
    if not (awaits_commit and isinstance(session.get_bind(mapper=mapper), Connection)):
        raise refusal()
    root.refusal = refusal


def _is_in_memory(connection: Any) -> bool:
    """Such a database is a test's, which may share its session with the code under test."""
    return connection.dialect.name == "sqlite" and not any(
        file for *_, file in connection.exec_driver_sql("PRAGMA database_list").all()
    )


def _refuses_lost_updates(session: Any, connection: Any) -> bool:
    """PostgreSQL protects only what the same transaction has read."""
    return (
        connection.dialect.name == "postgresql"
        and session.expire_on_commit
        and not is_autocommit(connection)
        and connection.get_isolation_level() in ("REPEATABLE READ", "SERIALIZABLE")
    )


wrap(
    (loading, "instances", _load),
    (type(Session().identity_map), "get", _look_up),
    (Session, "flush", _flush),
)
