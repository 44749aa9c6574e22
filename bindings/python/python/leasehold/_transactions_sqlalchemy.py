"""Reports the statements of SQLAlchemy's connections, and the ends of their transactions."""

from collections.abc import Iterable
from contextlib import closing, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any
from weakref import ref

from sqlalchemy.engine import Connection, RootTransaction
from sqlalchemy.engine.default import DefaultDialect
from sqlalchemy.util import await_only

from . import _native
from ._calls import wait_async
from ._errors import Error, copy
from ._holds import open_holds
from ._hooks import in_transaction, wrap
from ._statements import commits_itself, counts_every_change
from ._transactions import Statement, Transaction, Transactions, await_releases

_MYSQL = ("mysql", "mariadb")
_FOUND_ROWS = 2  # among the client flags of MySQL


class Root(Transaction):
    """The outermost transaction of a connection."""

    has_begin = False
    """Whether SQLite was in a transaction before the outermost savepoint."""
    database: object = None

    def is_hidden_from(self, reader: Transaction) -> bool:
        return reader is not self and isinstance(reader, Root) and reader.database == self.database


class Changes(Transaction):
    """The unflushed changes of a session. A connection that it writes to takes its locks over."""

    def __init__(self) -> None:
        super().__init__()
        self.roots: set[Root] = set()
        self.modified: set[object] = set()
        """The states of the objects that were modified when a block last ended."""
        self.database: object = None
        """That of the session's bind, if it has one."""

    def is_hidden_from(self, reader: Transaction) -> bool:
        if not isinstance(reader, Root) or reader in self.roots:
            return False
        return self.database in (None, reader.database)


roots = Transactions(Root)
current_changes: ContextVar[Changes | None] = ContextVar("leasehold.changes", default=None)
"""Those of the session whose method is running, if it has to do with a lock."""
_used: ContextVar[tuple[ref[Any], ...]] = ContextVar("leasehold.roots", default=())
"""The transactions in which this context has run a statement. Some may have ended."""


def database_of(bind: Any) -> object:
    url = bind.engine.url
    return url.get_backend_name(), url.host, url.port, url.database


def is_autocommit(connection: Any) -> bool:
    driver = connection.connection.driver_connection
    if connection.dialect.name == "sqlite":
        # A program can leave the driver in that mode, and send BEGIN itself.
        is_chosen = getattr(driver, "autocommit", None) is True or driver.isolation_level is None
        return is_chosen and not driver.in_transaction
    if connection.dialect.name in _MYSQL and hasattr(driver, "get_autocommit"):
        return bool(driver.get_autocommit())
    return getattr(connection.connection, "autocommit", None) is True


def _is_transactional(connection: Any) -> bool:
    return not is_autocommit(connection)


def _keeps_snapshot(connection: Any) -> bool:
    chosen = connection.get_execution_options().get("isolation_level")
    level = (chosen or connection.default_isolation_level).replace("_", " ").upper()
    # The last call is a query.
    return bool(level == "REPEATABLE READ" == connection.get_isolation_level())


def _execute(
    method: Any, dialect: Any, cursor: Any, statement: str, *args: Any, **kwargs: Any
) -> Any:
    context: Any = kwargs.get("context", args[-1] if args else None)
    connection: Any = getattr(context, "root_connection", None)
    holds, changes, is_mysql = open_holds(), current_changes.get(), dialect.name in _MYSQL
    if changes and changes.holds:
        holds += changes.holds
        # No commit follows, which could fail.
        if is_autocommit(connection) and (error := changes.error()):
            raise error
    execute = partial(method, dialect, cursor, statement, *args, **kwargs)
    if not (root := connection and connection.get_transaction()):
        return execute()
    if ref(root) not in _used.get():
        _used.set((*filter(_is_active, _used.get()), ref(root)))
    if dialect.name == "sqlite" and statement.startswith("SAVEPOINT"):
        _note_savepoint(connection, roots.of(root))
    transaction = roots.find(root)
    if transaction is None:
        if not holds:
            return execute()
        transaction = roots.of(root)
        # `_begin` has not seen it, so it may have read before it was hooked.
        transaction.snapshot = -1
    if changes:
        changes.roots.add(transaction)
    transaction.database = database_of(connection)
    # A listener may have put a comment before it. The query for a default has no original text.
    sql = getattr(context, "statement", None) or statement
    described = Statement(sql, is_mysql, connection, _is_transactional, _keeps_snapshot)
    had_written = bool(transaction.holds)
    result = transaction.run(described, holds, execute)
    if dialect.name == "sqlite":
        # Its driver begins no transaction for DDL, and the release of a savepoint can commit.
        needs_no_lock = not connection.connection.driver_connection.in_transaction
    else:
        is_first_write = bool(transaction.holds) and not had_written
        needs_no_lock = is_first_write and _has_left_nothing(described, cursor)
    if needs_no_lock:
        _await(root, transaction.end(committed=True))
    return result


def _is_active(used: ref[Any]) -> bool:
    return bool((root := used()) and root.is_active and not root.connection.invalidated)


def _is_in_transaction() -> bool:
    active: Iterable[Any] = filter(_is_active, _used.get())
    return any(_is_transactional(it().connection) for it in active)


def _has_left_nothing(write: Statement, cursor: Any) -> bool:
    """Whether it is certain that a commit would store nothing of this statement."""
    if write.is_mysql:
        # Without this flag, the count omits a row that was left as it is, although triggers ran.
        flags = getattr(write.connection.connection.driver_connection, "client_flag", 0)
        has_no_row = bool(flags & _FOUND_ROWS) and cursor.rowcount == 0 and not cursor.description
        return commits_itself(write.sql) or (has_no_row and counts_every_change(write.sql))
    if cursor.rowcount != 0 or write.connection.dialect.name != "postgresql":
        return False
    # The count omits what triggers and rules write, but any write gives the transaction an ID.
    with closing(write.connection.connection.cursor()) as probe:
        probe.execute("SELECT txid_current_if_assigned()")
        return probe.fetchone()[0] is None


def _note_savepoint(connection: Any, transaction: Root) -> None:
    if not connection.in_nested_transaction():
        transaction.has_begin = connection.connection.driver_connection.in_transaction


def _begin(method: Any, connection: Any, *args: Any, **kwargs: Any) -> Any:
    root = method(connection, *args, **kwargs)
    if connection.dialect.name in _MYSQL and root is not None:
        roots.of(root)
    return root


def _commit(method: Any, root: Any) -> Any:
    """A session's `after_commit` listeners run after this."""
    changes = current_changes.get()
    if not (roots.find(root) or changes):
        return method(root)
    transaction = roots.of(root)
    # A session with several databases must not commit the first if the second will fail.
    others = changes.roots if changes else ()
    if error := next(filter(None, map(Root.error, {transaction, *others})), None):
        # SQLAlchemy expects a rollback after a failed commit. Until then, each commit fails.
        # It raises copies, because a raised error refers to the transaction through its frames.
        transaction.refusal = partial(copy, error.with_traceback(None))
        with suppress(Exception):
            root.connection.dialect.do_rollback(root.connection.connection)
        _await(root, transaction.end(committed=False))
        raise copy(error)
    committed = False
    try:
        method(root)
        committed = True
    finally:
        _await(root, roots.end(root, committed=committed))


def _abandon(method: Any, root: Any) -> None:
    try:
        method(root)
    finally:
        _await(root, roots.end(root, committed=False))


def _await(root: Any, releases: Iterable[_native.Call]) -> None:
    if not root.connection.dialect.is_async:
        return await_releases(releases)
    for release in releases:
        with suppress(Error):
            await_only(wait_async(release))


def _hook_dialect(dialect: type) -> None:
    """Dialects override these methods, and are imported when the first engine needs them."""
    names = ("do_execute", "do_execute_no_params", "do_executemany")
    wrap(*((dialect, it, _execute) for it in names if it in vars(dialect)))


def _init_subclass(dialect: Any, /, **kwargs: Any) -> None:
    super(DefaultDialect, dialect).__init_subclass__(**kwargs)
    _hook_dialect(dialect)


def _family(dialect: type) -> set[type]:
    return {dialect}.union(*map(_family, dialect.__subclasses__()))


wrap(
    (Connection, "begin", _begin),
    (Connection, "begin_twophase", _begin),
    (RootTransaction, "commit", _commit),
    (RootTransaction, "rollback", _abandon),
    (RootTransaction, "close", _abandon),
)
in_transaction.append(_is_in_transaction)
_base: Any = DefaultDialect
_base.__init_subclass__ = classmethod(_init_subclass)
for _dialect in _family(DefaultDialect):
    _hook_dialect(_dialect)
