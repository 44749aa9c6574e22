"""Refuses to end a lock before Django or SQLAlchemy has committed the writes made under it.

The frameworks report their statements here, so a lock that writes nothing has nothing to look up.
"""

import gc
import re
import sys
import threading
from collections.abc import Callable
from contextvars import Context, ContextVar
from functools import partial
from operator import attrgetter
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, ref

from . import _native
from ._errors import Invalid

_CHANGES = r"(?:INSERT|UPDATE|DELETE|MERGE|REPLACE)\s"
_WRITE = re.compile(rf"(?is)(?:\s|/\*.*?\*/|--[^\n]*)*+(?:WITH\b.*[()]\s*)?{_CHANGES}")

# A guard that is left to expire never ends its watch.
_MAX_NESTING = 64


# If the transaction has unprotected changes, this marks it for rollback and returns True.
type Abort = Callable[[Any, Writes], bool]


class Use(NamedTuple):
    """What one transaction has done under one lock."""

    abort: Abort
    user: object
    """The task or thread that used it last."""
    has_finished: Callable[[], bool]
    """Whether that task, or that thread's call, is over."""
    is_claimed: bool


class Writes:
    """The transactions that one guard's work has used."""

    __slots__ = ("__weakref__", "earlier_error", "guard", "is_open", "uses")

    guard: _native.Guard | None
    is_open: bool
    uses: WeakKeyDictionary[Any, Use] | None
    earlier_error: BaseException | None
    """The exception that was being handled when the lock was taken."""

    def is_claimed(self, transaction: object) -> bool:
        use = self.uses.get(transaction) if self.uses and transaction else None
        return use is not None and use.is_claimed

    def replace_abort(self, transaction: object, abort: Abort | None) -> None:
        """Change what the lock's end does to a used `transaction`. None forgets the use."""
        if self.uses and (use := self.uses.pop(transaction, None)) and abort:
            self.uses[transaction] = use._replace(abort=abort)

    def close(self) -> None:
        """Drop what could keep a failed task alive, through the frames of its exception."""
        self.is_open, self.guard, self.earlier_error = False, None, None
        if self.uses:
            self.uses.clear()

    def excludes_others(self) -> bool:
        guard = self.guard
        return guard is not None and guard.remaining() > 0 and guard.is_exclusive()

    def refusal(self) -> Invalid | None:
        """Mark the uncommitted transactions for rollback, and return the error if there are any."""
        # A thread that was only given the guard does not answer for the giver's transactions.
        if not self.uses or self not in watching.get():
            return None
        current, is_early = task_or_thread(), False
        for reference in self.uses.keyrefs():
            if (transaction := reference()) is None or not (use := self.uses.get(transaction)):
                continue
            # A task or a thread that outlives the block has a transaction of its own.
            if not use.is_claimed and (use.user == current or use.has_finished()):
                is_early |= use.abort(transaction, self)
        return uncommitted() if is_early else None


watching: ContextVar[tuple[Writes, ...]] = ContextVar("leasehold.writes", default=())

_modules = sys.modules
_has_django = _has_sqlalchemy = False
_is_open = attrgetter("is_open")


def watch(guard: _native.Guard) -> Writes | None:
    """Begin to note the writes of this context. Without a framework there are none."""
    global _has_django, _has_sqlalchemy
    # Each module hooks its framework on import, which happens once however many threads ask.
    if not _has_django and "django.db" in _modules:
        from . import _transactions_django  # noqa: F401

        _has_django = True
    if not _has_sqlalchemy and "sqlalchemy" in _modules:
        from . import _transactions_sqlalchemy  # noqa: F401

        _has_sqlalchemy = True
    if not _has_django and not _has_sqlalchemy:
        return None
    writes = Writes()
    writes.is_open, writes.uses, writes.earlier_error = True, None, sys.exception()
    writes.guard = guard
    outer = watching.get()
    if outer and (outer[-1].is_open or len(outer) > 1):
        watching.set((*filter(_is_open, outer[-_MAX_NESTING:]), writes))
    else:
        watching.set((writes,))
    return writes


def is_locked_write(sql: object) -> bool:
    return any(map(_is_open, watching.get())) and isinstance(sql, str) and bool(_WRITE.match(sql))


def is_claim(sql: str) -> bool:
    return sql.startswith("INSERT INTO fences (resource, fence) ")


def note(transaction: object, abort: Abort, sql: str = "") -> None:
    """Tell the open locks of this context that `transaction` has been used."""
    for writes in filter(_is_open, watching.get()):
        if writes.uses is None:
            writes.uses = WeakKeyDictionary()
        is_claimed = is_claim(sql) or writes.is_claimed(transaction)
        user = task_or_thread()
        has_finished = getattr(user, "done", None) or partial(_has_left, ref(_current_context()))
        writes.uses[transaction] = Use(abort, user, has_finished, is_claimed)


def _current_context() -> Context:
    """`contextvars` returns only copies, but a token refers to the context that made it."""
    token = watching.set(watching.get())
    return next(it for it in gc.get_referents(token) if isinstance(it, Context))


def _has_left(reference: ref[Context]) -> bool:
    """A pool's thread outlives its calls, but each runs in a context that admits one at a time."""
    try:
        if (context := reference()) is not None:
            context.run(bool)
    except RuntimeError:
        return False
    return True


def uncommitted() -> Invalid:
    return refused(
        "the lock ended before its writes were committed, so they are rolled back: commit inside "
        "the lock, or call claim() before the first read"
    )


def refused(message: str) -> Invalid:
    error = Invalid(message)
    error.hint = "if the lock does not protect those rows, pass it check_transaction=False"
    error.add_note(f"hint: {error.hint}")
    return error


def take_option(options: Any) -> tuple[Any, bool]:
    """Split `check_transaction` from the options that the native module validates."""
    others = dict(options)
    checks = others.pop("check_transaction", True)
    if not isinstance(checks, bool):
        raise TypeError("check_transaction must be a boolean")
    return others, checks


def task_or_thread() -> object:
    # Unlike `get_running_loop`, this raises nothing outside a loop, which is slow.
    running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)
    task = running_loop and running_loop() and sys.modules["asyncio"].current_task()
    return task or threading.get_ident()
