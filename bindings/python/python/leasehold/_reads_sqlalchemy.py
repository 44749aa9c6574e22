"""Refuses to update a row under a lock if SQLAlchemy answered its read with older values.

A session returns the objects that it has without reloading them, and MySQL's default isolation
level answers from the snapshot of a transaction's first read.
"""

import functools
from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import Any
from weakref import WeakKeyDictionary

from sqlalchemy import engine, event, inspect, orm, sql

from ._transactions import Writes, refused, watching


class _Source(Enum):
    """Where a read under a lock got an object's values."""

    SESSION = auto()
    QUERY = auto()
    LOCKED_ROW = auto()
    """The transaction has read it `FOR UPDATE`, or has inserted it."""
    PROGRAM = auto()
    """The program had already changed the attribute."""


# The source of each attribute. The key None stands for those without an entry.
_Sources = dict[str | None, _Source]

_sources: WeakKeyDictionary[Writes, WeakKeyDictionary[Any, _Sources]] = WeakKeyDictionary()

# For each connection, the locks around the beginning of its transaction.
_begun_under: WeakKeyDictionary[Any, tuple[Writes, ...]] = WeakKeyDictionary()

# For each SQLite connection, whether its outermost savepoint came without a BEGIN.
_lacks_begin: WeakKeyDictionary[Any, bool] = WeakKeyDictionary()

# The transactions that must fail at their commit, each with what makes its error.
refusals: WeakKeyDictionary[Any, Callable[[], Exception]] = WeakKeyDictionary()


def listen() -> None:
    # Each query and each `get` looks here first, and no event reports that.
    identity_map: Any = type(orm.Session().identity_map)
    identity_map.get = _reporting(identity_map.get)
    event.listen(orm.Mapper, "load", _on_load, raw=True)
    event.listen(orm.Mapper, "refresh", _on_load, raw=True)
    event.listen(orm.Mapper, "after_insert", _on_insert, raw=True)
    event.listen(orm.Mapper, "before_update", _on_update, raw=True)
    event.listen(engine.Engine, "begin", _on_begin)
    event.listen(engine.Engine, "savepoint", _on_savepoint)


def _sources_of(writes: Writes, state: Any) -> _Sources:
    if writes not in _sources:
        _sources.setdefault(writes, WeakKeyDictionary())
    return _sources[writes].setdefault(state, {})


def _reporting(get: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(get)
    def wrapper(identity_map: Any, key: object, default: object = None) -> Any:
        found = get(identity_map, key, default)
        if found is not default:
            for writes in watching.get():
                # No query has loaded an object that the session inserted itself.
                if writes.is_open and (state := inspect(found)).runid:
                    _on_reuse(state, _sources_of(writes, state))
        return found

    return wrapper


def _on_reuse(state: Any, sources: _Sources) -> None:
    if None not in sources:
        sources[None] = _Source.SESSION
        for key in state.committed_state:
            sources.setdefault(key, _Source.PROGRAM)


def _on_load(state: Any, context: Any, keys: Iterable[str] | None = None) -> None:
    for writes in watching.get():
        if (
            writes.is_open
            and (sources := _sources_of(writes, state)).get(None) is not _Source.LOCKED_ROW
        ):
            locks_row = getattr(getattr(context, "query", None), "_for_update_arg", None)
            source = _Source.QUERY if locks_row is None else _Source.LOCKED_ROW
            if keys is None:
                sources.clear()
            sources.update(dict.fromkeys([None] if keys is None else keys, source))


def _on_insert(mapper: Any, connection: Any, state: Any) -> None:
    for writes in watching.get():
        if writes.is_open:
            _sources_of(writes, state)[None] = _Source.LOCKED_ROW


def _on_begin(connection: Any) -> None:
    _begun_under[connection] = watching.get()


def _on_savepoint(connection: Any, _name: object) -> None:
    # Afterwards, the driver reports the savepoint itself as a transaction.
    if connection.dialect.name == "sqlite" and not connection.in_nested_transaction():
        driver = connection.connection.driver_connection
        _lacks_begin[connection] = not getattr(driver, "in_transaction", True)


def _commits_at_release(connection: Any) -> bool:
    """Without a BEGIN, SQLite commits when it releases the outermost savepoint."""
    # A savepoint from before the process's first lock has no entry.
    lacks_begin = _lacks_begin.get(connection, connection._is_autocommit_isolation())
    return bool(lacks_begin and connection.in_nested_transaction())


def _on_update(mapper: Any, connection: Any, state: Any) -> None:
    readers = [
        it for it in watching.get() if state in _sources.get(it, ()) and it.excludes_others()
    ]
    if not readers or mapper.version_id_col is not None:
        return
    for key in _replaced(state):
        # Of nested locks, any may be the one that protects the row.
        problems = [_problem(it, state, key, connection) for it in readers]
        if all(problems) and not is_in_memory(connection):
            refusal = functools.partial(refused, f"this {mapper.class_.__name__} {problems[0]}")
            _, transaction, commits, _ = state.session.get_transaction()._connections[connection]
            root = connection.get_transaction()
            is_outermost = commits and transaction is root
            if is_outermost or is_autocommit(connection) or _commits_at_release(connection):
                raise refusal()
            # A test binds its session to an outer transaction too, but never commits that.
            refusals[root] = refusal


def is_in_memory(connection: Any) -> bool:
    """Such a database is a test's, which may share its session with the code under test."""
    return connection.dialect.name == "sqlite" and not any(
        file for *_, file in connection.exec_driver_sql("PRAGMA database_list").all()
    )


def _replaced(state: Any) -> Iterable[str]:
    """The columns whose loaded values an update replaces with ones that Python has computed."""
    for column in state.mapper.column_attrs:
        added, _, deleted = state.attrs[column.key].history
        if deleted and not any(isinstance(it, sql.ClauseElement) for it in added):
            yield column.key


def _problem(writes: Writes, state: Any, key: str, connection: Any) -> str | None:
    sources = _sources[writes][state]
    source = sources.get(key) or sources.get(None)
    if source is _Source.SESSION and not _refuses_lost_updates(state.session, connection):
        return (
            "was loaded before the lock, so updating it can undo another holder's work: call "
            "claim() or session.refresh() first in the lock"
        )
    if source is _Source.QUERY and _has_older_snapshot(connection, writes):
        return (
            "was read from a snapshot that is older than the lock: create the engine with "
            'isolation_level="READ COMMITTED", or commit before you take the lock'
        )
    return None


def _refuses_lost_updates(session: Any, connection: Any) -> bool:
    """PostgreSQL protects only what the same transaction has read."""
    return (
        connection.dialect.name == "postgresql"
        and session.expire_on_commit
        and not is_autocommit(connection)
        and connection.get_isolation_level() in ("REPEATABLE READ", "SERIALIZABLE")
    )


def _has_older_snapshot(connection: Any, writes: Writes) -> bool:
    return (
        connection.dialect.name in ("mysql", "mariadb")
        and writes not in _begun_under.get(connection, ())
        and not writes.is_claimed(connection.get_transaction())
        and not is_autocommit(connection)
        and connection.default_isolation_level == "REPEATABLE READ"
        and connection.get_isolation_level() == "REPEATABLE READ"  # a query, so it comes last
    )


def is_autocommit(connection: Any) -> bool:
    driver = connection.connection.driver_connection
    # A program can leave SQLite's driver in that mode, and send BEGIN itself.
    if getattr(driver, "in_transaction", False) is True:
        return False
    # SQLAlchemy overlooks this attribute of `sqlite3`.
    if getattr(driver, "autocommit", False) is True:
        return True
    try:
        return bool(connection.dialect.detect_autocommit_setting(connection.connection))
    except AttributeError, NotImplementedError:  # it is new in 2.0.43, and optional
        return bool(connection._is_autocommit_isolation())
