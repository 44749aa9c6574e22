"""Reports the writes inside Django's `atomic` blocks to the locks around them."""

import functools
from collections.abc import Callable
from typing import Any

from django.db.backends.utils import CursorWrapper  # type: ignore[import-untyped, unused-ignore]

from ._transactions import Writes, is_locked_write, note


class _Transaction:
    """One run of an outermost `atomic` block, on one connection."""

    def __init__(self, connection: Any, block: object) -> None:
        self.connection, self.block = connection, block

    def abort(self, _: Writes) -> bool:
        if _outermost_block(self.connection) is not self.block or self.connection.needs_rollback:
            return False
        self.connection.set_rollback(True)
        return True


def _outermost_block(connection: Any) -> object:
    """Production has neither the blocks of a `TestCase`, nor those of fixtures around them."""
    outermost = None
    for block in getattr(connection, "atomic_blocks", ()):
        outermost = None if getattr(block, "_from_testcase", False) else outermost or block
    return outermost


def _reporting(execute: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(execute)
    def wrapper(self: Any, sql: Any, *args: Any, **kwargs: Any) -> Any:
        result = execute(self, sql, *args, **kwargs)
        if is_locked_write(sql) and (block := _outermost_block(self.db)):
            transaction = getattr(self.db, "_leasehold_transaction", None)
            if transaction is None or transaction.block is not block:
                transaction = self.db._leasehold_transaction = _Transaction(self.db, block)
            note(transaction, _Transaction.abort, sql)
        return result

    return wrapper


# `execute_wrapper` reaches only one thread's connection, and finding that costs more than a lock.
CursorWrapper.execute = _reporting(CursorWrapper.execute)
CursorWrapper.executemany = _reporting(CursorWrapper.executemany)
