"""An exclusive lock that is released when its block and its transactions have all ended."""

import itertools
import json
import os
import sys
import threading
from collections.abc import Callable, Collection, Iterable
from contextvars import ContextVar, Token
from operator import attrgetter
from typing import Any

from . import _native
from ._errors import from_json

blocks: ContextVar[tuple[Hold, ...]] = ContextVar("leasehold.blocks", default=())
"""The holds whose blocks this context has entered. Some of those blocks may have ended."""

ticks = itertools.count()
"""Orders the grants and the statements of this process."""

mutex = threading.RLock()
"""Guards the links between holds and transactions. A finalizer can take it in any thread."""

kept: dict[tuple[_native.Client, str], Hold] = {}
"""By client and name, the holds that only a transaction still needs."""

_probe: ContextVar[None] = ContextVar("leasehold.probe")
_is_open = attrgetter("is_open")


class Hold:
    """One grant of the store. The defaults are in the class, because most holds change none."""

    is_open = True
    """Whether a block has the lock."""
    succeeded = True
    interrupted = False
    users: frozenset[Any] = frozenset()
    """The transactions that have written under it, and have not ended."""
    block_ends = 0
    """How many of its blocks have ended before their transactions."""
    redis_py_blocks = 0
    """How many of its blocks were those of the class for redis-py."""
    _notes: dict[Callable[[Hold, Any], None], Any] | None = None
    _kept: frozenset[str] = frozenset()
    """Its names in `kept`."""
    _taken_again: frozenset[str] = frozenset()
    """The names of its open blocks, after the first. Nested ones can each have some."""
    _context: Token[None] | None = None
    _loss: Exception | None = None

    def __init__(self, native: _native.Guard, client: _native.Client, is_reusable: bool) -> None:
        self.native, self._client, self._is_reusable = native, client, is_reusable
        self.granted_at = next(ticks)

    def enter(self) -> None:
        """Let the statements of this context find the hold."""
        if self not in (outer := blocks.get()):
            blocks.set((*filter(_is_open, outer), self))

    def notes[T](self, reader: Callable[[Hold, T], None], new: Callable[[], T]) -> T:
        """What `reader` gets when the block ends."""
        all_notes = self._notes or vars(self).setdefault("_notes", {})
        found: T = all_notes[reader] if reader in all_notes else all_notes.setdefault(reader, new())
        return found

    def leave(
        self, names: Collection[str], succeeded: bool, interrupted: bool = False
    ) -> _native.Call | None:
        """End a block that took `names` again. Return the release, unless the lock is kept."""
        while self._notes:
            reader, notes = self._notes.popitem()
            reader(self, notes)
        if not succeeded:
            self.succeeded, self.interrupted = False, interrupted
        with mutex:
            if names:
                self._taken_again = self._taken_again.difference(names)
            self.is_open = bool(self._taken_again)
            if not (self.users or self.is_open):
                return self.release()
            self.block_ends += 1
            if loss := self.loss():
                return self.give_up(loss)
            self._kept = frozenset(self.tokens()) - self._taken_again
            self._context = _probe.set(None)
            kept.update({(self._client, it): self for it in self._kept})
            return None

    def detach(self) -> None:
        """No block will release the lock, so no transaction may either."""
        with mutex:
            self.is_open = False
            self.users = frozenset()

    def release(self) -> _native.Call:
        if self._context is not None:
            self._unlist(self._kept)
            self._context = None
        return self.native.release(self.succeeded, self.interrupted)

    def give_up(self, loss: Exception) -> _native.Call:
        """Release the lock before its transactions have ended. They can no longer commit."""
        self._loss = loss
        self.succeeded = False
        return self.release()

    def loss(self) -> Exception | None:
        failure = self.native.check()
        return failure and (self._loss or from_json(failure.json()))

    def tokens(self) -> dict[str, int]:
        return dict(json.loads(self.native.tokens()))

    def is_held(self) -> bool:
        return self.native.remaining() > 0

    def is_mine(self) -> bool:
        """Whether its last block ended in the current context.

        Each task, thread and greenlet has a context, and a token fits only its own.
        """
        if self._context is None:
            return False
        try:
            _probe.reset(self._context)
        except ValueError:
            return False
        self._context = _probe.set(None)
        return True

    def reopen(self, name: str) -> bool:
        """Take `name` again, if the current context has left the hold to a transaction."""
        if not (self._is_reusable and self.is_mine() and self.is_held()):
            return False
        self._unlist({name})
        self._taken_again |= {name}
        self.is_open = True
        return True

    def _unlist(self, names: Collection[str]) -> None:
        for name in names:
            if kept.get((self._client, name)) is self:
                del kept[self._client, name]
        self._kept = self._kept.difference(names)


def open_holds() -> list[Hold]:
    return list(filter(_is_open, blocks.get()))


def take_again(client: _native.Client, names: Iterable[str], most: int | None) -> dict[str, Hold]:
    """Reopen the holds of these names that the current context has left to a transaction."""
    with mutex:
        found = ((it, hold) for it in names if (hold := kept.get((client, it))) and hold.reopen(it))
        return dict(itertools.islice(found, most))


def _forget_parent() -> None:
    kept.clear()
    blocks.set(())
    mutex.release()


if sys.platform != "win32":
    # eventlet replaces the mutex, and reports it if a bound method keeps the old one.
    os.register_at_fork(
        before=lambda: mutex.acquire(),
        after_in_parent=lambda: mutex.release(),
        after_in_child=_forget_parent,
    )
