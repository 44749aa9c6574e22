"""Reports the writes inside Django's `atomic` blocks to the locks around them."""

import functools
from collections.abc import Callable
from typing import Any

from django.db.backends.utils import CursorWrapper  # type: ignore[import-untyped, unused-ignore]
from django.db.transaction import (  # type: ignore[import-untyped, unused-ignore]
    Atomic,
    get_connection,
)

from ._transactions import Writes, is_locked_write, note


class _Transaction:
    """One run of an outermost `atomic` block, on one connection."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection

    def abort(self, _: Writes) -> bool:
        connection = self.connection
        is_open = connection._leasehold_transaction is self and _is_atomic(connection)
        if not is_open or connection.needs_rollback:
            return False
        connection.set_rollback(True)
        return True


def _is_atomic(connection: Any) -> bool:
    """Production has neither the blocks of a `TestCase`, nor those of fixtures around them."""
    blocks = getattr(connection, "atomic_blocks", [])
    return bool(blocks) and not getattr(blocks[-1], "_from_testcase", False)


def _reporting(execute: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(execute)
    def wrapper(self: Any, sql: Any, *args: Any, **kwargs: Any) -> Any:
        result = execute(self, sql, *args, **kwargs)
        if is_locked_write(sql) and _is_atomic(self.db):
            transaction = getattr(self.db, "_leasehold_transaction", None)
            if transaction is None:
                transaction = self.db._leasehold_transaction = _Transaction(self.db)
            note(transaction, _Transaction.abort, sql)
        return result

    return wrapper


def _beginning(enter: Callable[[Any], None]) -> Callable[[Any], None]:
    """Every call of a decorated function enters the same block."""

    @functools.wraps(enter)
    def wrapper(block: Any) -> None:
        connection = get_connection(block.using)
        if not _is_atomic(connection):
            connection._leasehold_transaction = None
        enter(block)

    return wrapper


Atomic.__enter__ = _beginning(Atomic.__enter__)
# `execute_wrapper` reaches only one thread's connection, and finding that costs more than a lock.
CursorWrapper.execute = _reporting(CursorWrapper.execute)
CursorWrapper.executemany = _reporting(CursorWrapper.executemany)
