"""Refuses to update a row under a lock if SQLAlchemy answered its read with older values.

A session returns the objects that it has without reloading them, and MySQL's default isolation
level answers from the snapshot of a transaction's first read.
"""

import functools
from collections.abc import Callable
from enum import Enum, auto
from typing import Any
from weakref import WeakKeyDictionary

from sqlalchemy import engine, event, inspect, orm, sql

from ._errors import Invalid
from ._transactions import Writes, refused, watching


class _Source(Enum):
    """Where a read under a lock got an object's values."""

    SESSION = auto()
    QUERY = auto()
    LOCKED_ROW = auto()


_sources: WeakKeyDictionary[Writes, WeakKeyDictionary[Any, _Source]] = WeakKeyDictionary()

# For each connection, the locks around the beginning of its transaction.
_begun_under: WeakKeyDictionary[Any, tuple[Writes, ...]] = WeakKeyDictionary()


def listen() -> None:
    # Each query and each `get` looks here first, and no event reports that.
    identity_map: Any = type(orm.Session().identity_map)
    identity_map.get = _reporting(identity_map.get)
    event.listen(orm.Mapper, "load", _on_load, raw=True)
    event.listen(orm.Mapper, "refresh", _on_load, raw=True)
    event.listen(orm.Mapper, "before_update", _on_update, raw=True)
    event.listen(engine.Engine, "begin", _on_begin)


def _sources_of(writes: Writes) -> WeakKeyDictionary[Any, _Source]:
    sources = _sources.get(writes)
    return _sources.setdefault(writes, WeakKeyDictionary()) if sources is None else sources


def _reporting(get: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(get)
    def wrapper(identity_map: Any, key: object, default: object = None) -> Any:
        found = get(identity_map, key, default)
        if found is not default:
            for writes in watching.get():
                # No query has loaded an object that the session inserted itself.
                if writes.is_open and (state := inspect(found)).runid and not state.modified:
                    _sources_of(writes).setdefault(state, _Source.SESSION)
        return found

    return wrapper


def _on_load(state: Any, context: Any, *_: object) -> None:
    for writes in watching.get():
        if writes.is_open:
            locks_row = getattr(getattr(context, "query", None), "_for_update_arg", None)
            _sources_of(writes)[state] = _Source.QUERY if locks_row is None else _Source.LOCKED_ROW


def _on_begin(connection: Any) -> None:
    _begun_under[connection] = watching.get()


def _on_update(mapper: Any, connection: Any, state: Any) -> None:
    for writes in watching.get():
        source = _sources[writes].get(state) if writes.is_open and writes in _sources else None
        error = source and _outdated(source, writes, connection, mapper.class_.__name__)
        if error and _is_unprotected(state) and writes.excludes_others():
            raise error


def _outdated(source: _Source, writes: Writes, connection: Any, name: str) -> Invalid | None:
    if source is _Source.SESSION:
        return refused(
            f"the session loaded this {name} before the lock, so updating it can undo another "
            "holder's work: call claim() or session.refresh() first in the lock"
        )
    if source is _Source.QUERY and _has_older_snapshot(connection, writes):
        return refused(
            f"this {name} was read from a snapshot that is older than the lock: create the engine "
            'with isolation_level="READ COMMITTED", or commit before you take the lock'
        )
    return None


def _has_older_snapshot(connection: Any, writes: Writes) -> bool:
    """PostgreSQL itself refuses an update from an outdated snapshot."""
    if connection.dialect.name not in ("mysql", "mariadb"):
        return False
    return (
        writes not in _begun_under.get(connection, ())
        and not is_autocommit(connection)
        and connection.default_isolation_level == "REPEATABLE READ"
        and connection.get_isolation_level() == "REPEATABLE READ"  # a query, so it comes last
    )


def _is_unprotected(state: Any) -> bool:
    """Whether its update replaces a value that was read, and nothing compares that with the row."""
    # A test binds its session to a connection, and shares it with the code under test.
    if state.mapper.version_id_col is not None or isinstance(state.session.bind, engine.Connection):
        return False
    changes = (state.attrs[it.key].history for it in state.mapper.column_attrs)
    return any(
        it.deleted and not isinstance(next(iter(it.added), None), sql.ClauseElement)
        for it in changes
    )


def is_autocommit(connection: Any) -> bool:
    try:
        return bool(connection.dialect.detect_autocommit_setting(connection.connection))
    except (AttributeError, NotImplementedError):  # it is new in 2.0.43, and optional
        return bool(connection._is_autocommit_isolation())
