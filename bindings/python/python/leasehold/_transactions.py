"""Keeps an exclusive lock until the transactions that wrote under it have ended.

The frameworks report their statements and the ends of their transactions here, so a lock under
which nothing is written has nothing to look up.
"""

import os
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from operator import attrgetter
from typing import Any, NamedTuple, Protocol
from weakref import WeakKeyDictionary, finalize
lazy import logging

from . import _native
from ._calls import wait
from ._errors import Error, Invalid, Lost, with_hint
from ._holds import Hold, mutex, ticks
from ._statements import Kind, kind_of, savepoint_name

MAX_IDLE = 15 * 60
"""The seconds without a statement, after which a transaction loses the locks that it keeps."""

_has_outlived_a_block = attrgetter("block_ends")


class Database(Protocol):
    """What a framework knows about the connection that runs a statement."""

    def is_transactional(self, connection: Any, /) -> bool:
        """Whether a write now needs a commit, other than that of a test's own transaction."""

    def keeps_snapshot(self, connection: Any, /) -> bool:
        """Whether a MySQL connection is at REPEATABLE READ. It may send a query."""


class Statement(NamedTuple):
    database: Database
    connection: Any
    sql: str
    parameters: Any
    is_mysql: bool


class Transaction:
    """The uncommitted work of one connection, or the unflushed changes of one session."""

    def __init__(self) -> None:
        self.holds: dict[Hold, int] = {}
        """The locks that it keeps, each with its `block_ends` at the first write."""
        self.claimed: frozenset[Hold] = frozenset()
        """The locks for which a claim stands in."""
        self.refusal: Callable[[], Exception] | None = None
        self.snapshot: int | None = None
        """On MySQL, the tick of its first plain read."""
        self.running = 0
        self.last_use = 0.0
        self._read_old_snapshot: frozenset[Hold] = frozenset()
        self._missed_writes: frozenset[Hold] = frozenset()
        self._claimed_at_savepoint: dict[str, frozenset[Hold]] = {}
        self._written_before_savepoint: set[Hold] = set()

    def run[T](self, statement: Statement, holds: list[Hold], execute: Callable[[], T]) -> T:
        """Execute a statement under `holds`."""
        sql = statement.sql
        needs_kind = holds or self.claimed or (statement.is_mysql and self.snapshot is None)
        kind = kind_of(sql, is_mysql=statement.is_mysql) if needs_kind else Kind(0)
        if Kind.ROLLBACK in kind and self.claimed:
            # A claim ends with its savepoint.
            self.claimed &= self._claimed_at_savepoint.get(savepoint_name(sql), frozenset())
        if Kind.READ in kind or Kind.WRITE in kind:
            self._look_for_hidden_writes(holds)
        if Kind.WRITE in kind:
            # First, because a block can end while another thread still runs its statement.
            self._note_write(statement, set(holds))
        elif Kind.SNAPSHOT in kind:
            self._note_snapshot(holds)
        with self:
            result = execute()
        if Kind.CLAIM in kind:
            self._note_claim(statement.parameters, holds)
        elif Kind.SAVEPOINT in kind:
            self._written_before_savepoint |= self.holds.keys() & holds
            if self.claimed:
                self._claimed_at_savepoint[savepoint_name(sql)] = self.claimed
        return result

    def __enter__(self) -> None:
        self.running += 1

    def __exit__(self, *exception: object) -> None:
        self.running -= 1
        self.last_use = time.monotonic()

    def is_hidden_from(self, reader: Transaction) -> bool:
        """Whether `reader` is another transaction in the same database."""
        return False  # a thread of Django has one connection to each

    def _note_write(self, statement: Statement, holds: set[Hold]) -> None:
        database, connection, *_ = statement
        new = holds.difference(self.holds) - self.claimed
        has_missed = not holds.isdisjoint(self._missed_writes)
        is_stale = not self.claimed and not holds.isdisjoint(self._read_old_snapshot)
        if not (new or has_missed or is_stale):
            return
        if not database.is_transactional(connection):
            if has_missed:
                raise _missed_writes()
            return
        self.keep(new)
        if has_missed:
            self.refusal = _missed_writes
        elif is_stale:
            self._read_old_snapshot = frozenset()
            if database.keeps_snapshot(connection):
                self.refusal = _old_snapshot

    def _look_for_hidden_writes(self, holds: list[Hold]) -> None:
        """The calls of a thread pool can share a context, and so take each other's locks again."""
        for hold in filter(_has_outlived_a_block, holds):
            others = (it for it in hold.users if it.is_hidden_from(self))
            if hold.is_open and any(it._keeps(hold) for it in others):
                self._missed_writes |= {hold}

    def _note_snapshot(self, holds: list[Hold]) -> None:
        if self.snapshot is None:
            self.snapshot = next(ticks)
        # Of nested locks, any may be the one that protects the rows.
        if all(self.snapshot < it.granted_at for it in filter(Hold.is_held, holds)):
            self._read_old_snapshot = frozenset(filter(Hold.is_held, holds))

    def _note_claim(self, parameters: Any, holds: list[Hold]) -> None:
        """It may name another resource than the lock, but has the lock's token."""
        values = parameters.values() if isinstance(parameters, Mapping) else parameters or ()
        texts = set(map(str, values))
        covered = [it for it in holds if not texts.isdisjoint(map(str, it.tokens().values()))]
        with mutex:
            self.claimed = frozenset(it for it in (*self.claimed, *covered) if it.is_open)
            # It covers neither an earlier block, nor a write that can outlast its savepoint.
            for hold in set(covered) - self._written_before_savepoint:
                if hold in self.holds and not self._keeps(hold):
                    del self.holds[hold]
                    hold.users -= {self}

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
