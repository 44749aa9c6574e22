"""Keeps an exclusive lock until the transactions that wrote under it have ended.

The frameworks report their statements and the ends of their transactions here, so a lock under
which nothing is written has nothing to look up.
"""

import os
import sys
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from operator import attrgetter
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, finalize
lazy import logging

from . import _native
from ._calls import wait
from ._errors import Error, Invalid, Lost, with_hint
from ._holds import Hold, mutex, ticks
from ._statements import Kind, kind_of

MAX_IDLE = 15 * 60
"""The seconds without a statement, after which a transaction loses the locks that it keeps."""

_has_outlived_a_block = attrgetter("block_ends")


class Statement(NamedTuple):
    sql: str
    is_mysql: bool
    connection: Any
    is_transactional: Callable[[Any], bool]
    """Whether a write on the connection needs a commit, other than that of a test."""
    keeps_snapshot: Callable[[Any], bool]
    """Whether a MySQL connection is at REPEATABLE READ. It may send a query."""


class Transaction:
    """The uncommitted work of one connection, or the unflushed changes of one session."""

    def __init__(self) -> None:
        self.holds: dict[Hold, int] = {}
        """The locks that it keeps, each with its `block_ends` at the first write."""
        self.refusal: Callable[[], Exception] | None = None
        self.snapshot: int | None = None
        """On MySQL, the tick of its first plain read."""
        self.running = 0
        self.last_use = 0.0
        self._claimed: set[Hold] = set()
        self._read_old_snapshot: set[Hold] = set()
        self._missed_writes: set[Hold] = set()

    def run[T](self, statement: Statement, holds: list[Hold], execute: Callable[[], T]) -> T:
        """Execute a statement under `holds`. Their blocks can end meanwhile, so note it first."""
        if holds or (statement.is_mysql and self.snapshot is None):
            self._look_for_hidden_writes(holds)
            match kind_of(statement.sql, is_mysql=statement.is_mysql):
                case Kind.SNAPSHOT:
                    self._note_snapshot(_current(holds))
                case Kind.WRITE:
                    self._note_write(statement, set(holds))
                case Kind.CLAIM:
                    self._note_claim(statement, _current(holds))
        with self:
            return execute()

    def __enter__(self) -> None:
        self.running += 1

    def __exit__(self, *exception: object) -> None:
        self.running -= 1
        self.last_use = time.monotonic()

    def is_hidden_from(self, reader: Transaction) -> bool:
        """Whether `reader` is another transaction in the same database."""
        return False  # a thread of Django has one connection to each

    def _note_write(self, statement: Statement, holds: set[Hold]) -> None:
        new = holds.difference(self.holds)
        has_missed = not holds.isdisjoint(self._missed_writes)
        is_stale = not holds.isdisjoint(self._read_old_snapshot)
        if not (new or has_missed or is_stale):
            return
        if not statement.is_transactional(statement.connection):
            if has_missed:
                raise _missed_writes()
            return
        self.keep(new)
        if has_missed:
            self.refusal = _missed_writes
        elif is_stale:
            self._read_old_snapshot.clear()
            if statement.keeps_snapshot(statement.connection):
                self.refusal = _old_snapshot

    def _look_for_hidden_writes(self, holds: list[Hold]) -> None:
        """The calls of a thread pool can share a context, and so take each other's locks again."""
        for hold in filter(_has_outlived_a_block, holds):
            others = (it for it in hold.users if it.is_hidden_from(self))
            if hold.is_open and any(it._keeps(hold) for it in others):
                self._missed_writes.add(hold)

    def _note_snapshot(self, holds: set[Hold]) -> None:
        if self.snapshot is None:
            self.snapshot = next(ticks)
        # Of nested locks, any may be the one that protects the rows.
        if self._claimed.isdisjoint(holds) and all(self.snapshot < it.granted_at for it in holds):
            self._read_old_snapshot |= holds

    def _note_claim(self, statement: Statement, holds: set[Hold]) -> None:
        """A claim is a write that checks the age of its snapshot by itself."""
        self._claimed |= holds
        self._read_old_snapshot -= holds
        self._note_write(statement, holds)

    def _keeps(self, hold: Hold) -> bool:
        """Whether it has written in a block of this lock that has ended."""
        return self in hold.users and self.holds.get(hold, hold.block_ends) < hold.block_ends

    def keep(self, holds: Iterable[Hold]) -> None:
        """Make these locks last until `end`, unless they have been released."""
        with mutex:
            for hold in holds:
                if hold.is_open or hold.users:
                    # A session's unflushed changes come from a block that has ended.
                    self.holds.setdefault(hold, hold.block_ends if hold.is_open else -1)
                    hold.users |= {self}
            self.last_use = time.monotonic()
            _keeping.add(self)
        _start_reaper()

    def error(self) -> Exception | None:
        """Why it must not commit.

        A lock whose block is still open is its holder's to check. Otherwise a guard that is left to
        expire would fail every later commit of its thread.
        """
        for hold in self.holds.copy():
            if self._keeps(hold) and (loss := hold.loss()):
                lost = Lost(f"{loss}, so the transaction that wrote under it is rolled back")
                vars(lost).update(vars(loss))
                return lost
        return self.refusal() if self.refusal else None

    def end(self, *, committed: bool) -> list[_native.Call]:
        """Give up its locks, and return the releases that this has started."""
        releases = []
        with mutex:
            holds, self.holds = self.holds, {}
            _keeping.discard(self)
            for hold, block_ends in holds.items():
                if self in hold.users:
                    hold.users -= {self}
                    hold.succeeded &= committed or hold.block_ends == block_ends
                    if not hold.is_open and not hold.users:
                        releases.append(hold.release())
        return releases

    def is_idle(self) -> bool:
        return not self.running and time.monotonic() - self.last_use > MAX_IDLE


class Transactions[T: Transaction]:
    """The transaction of each connection or session. It ends if its owner is garbage-collected."""

    def __init__(self, new: Callable[[], T]) -> None:
        self._new = new
        self._open: WeakKeyDictionary[Any, tuple[T, finalize[..., Any]]] = WeakKeyDictionary()
        if sys.platform != "win32":
            os.register_at_fork(after_in_child=self._open.clear)

    def find(self, owner: object) -> T | None:
        found = self._open.get(owner) if self._open else None
        return found[0] if found else None

    def of(self, owner: object) -> T:
        if (found := self.find(owner)) is None:
            found = self._new()
            end = finalize(owner, found.end, committed=False)
            end.atexit = False
            self._open[owner] = found, end
        return found

    def end(self, owner: object, *, committed: bool) -> list[_native.Call]:
        if not (found := self._open.pop(owner, None)):
            return []
        transaction, end = found
        end.detach()
        return transaction.end(committed=committed)


def _current(holds: list[Hold]) -> set[Hold]:
    """Those whose blocks are open and have not lost them."""
    return {it for it in holds if it.is_open and it.is_held()}


def await_releases(releases: Iterable[_native.Call]) -> None:
    """The transaction's outcome stands whatever happens to them, and the library logs a loss."""
    for release in releases:
        with suppress(Error):
            wait(release)


def refused(message: str) -> Invalid:
    hint = "if the lock does not protect those rows, pass it check_transaction=False"
    return with_hint(Invalid(message), hint)


def _old_snapshot() -> Invalid:
    return refused(
        "a read under the lock was answered from a snapshot that is older than the lock, so the "
        "transaction cannot commit: use the isolation level READ COMMITTED, or take the lock "
        "before the transaction's first read"
    )


def _missed_writes() -> Invalid:
    return refused(
        "this thread or task took the lock again while another of its transactions kept it, and "
        "cannot see that one's changes: commit inside the lock, or use one session for both"
    )


_keeping: set[Transaction] = set()
_reaper: threading.Thread | None = None


def _start_reaper() -> None:
    global _reaper
    if _reaper is None:
        _reaper = threading.Thread(target=_reap, name="leasehold-transactions", daemon=True)
        try:
            _reaper.start()
        except RuntimeError:  # the interpreter is finalizing, or has no thread left
            _reaper = None


def _reap() -> None:
    never = threading.Event()
    while not never.wait(MAX_IDLE / 60):  # tests replace `time.sleep`
        for lost in _give_up_idle_holds():
            logging.getLogger("leasehold").warning("%s", lost)


def _give_up_idle_holds() -> list[Lost]:
    losses = []
    with mutex:
        idle = {it for it in _keeping.copy() if it.is_idle()}
        for hold in {hold for it in idle for hold in it.holds.copy()}:
            if not hold.is_open and hold.users and hold.users <= idle and hold.is_held():
                name = next(iter(hold.tokens()))
                lost = Lost(f"lock {name!r} was given up after {MAX_IDLE} s without a statement")
                lost.lock = name
                hold.give_up(lost)
                losses.append(lost)
    return losses


def _forget_parent() -> None:
    global _reaper
    _keeping.clear()
    _reaper = None


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_forget_parent)
