"""A lock that has not been acquired yet."""

import sys
import threading
from collections.abc import Mapping
from functools import partial
from types import FrameType
from typing import Any

from . import _native
from ._calls import Wait, complete, has_running_loop, wait_async, wait_blocking
from ._connection import Connection
from ._deadlocks import blocked_loop, explain, wait_unless
from ._errors import Busy, checked
from ._guard import Guard, to_guard
from ._holds import Hold, kept, take_again
from ._hooks import install


class Lock:
    """A lock's names and options. Threads and tasks may share it. It is not reentrant.

    `with` raises `Lost` at the end of the block if the lock was lost. `async with` also cancels
    its body, at an `await` that suspends it.
    """

    __slots__ = ("_blocks", "_checks", "_connection", "_native", "_request", "_unmatched")

    def __init__(
        self,
        connection: Connection,
        kind: str,
        arguments: tuple[object, ...],
        options: Mapping[str, object],
    ) -> None:
        self._checks = True
        if "check_transaction" in options:
            options, self._checks = take_option(options)
        self._connection, self._request = connection, (kind, arguments, options)
        self._native = connection.describe(kind, arguments, options)
        self._blocks: dict[Guard, tuple[FrameType, object]] = {}
        self._unmatched: dict[object, int] = {}

    def acquire(self) -> Guard:
        """Wait for the lock. Raise `Busy` or `Unavailable` when the option `wait` runs out."""
        guard: Guard = complete(self._acquire(wait_blocking, blocking=True))
        return guard

    async def acquire_async(self) -> Guard:
        """See `acquire`."""
        guard: Guard = await self._acquire(wait_async, blocking=True)
        return guard

    def try_acquire(self) -> Guard | None:
        """Acquire the lock if it is free, and return None otherwise."""
        guard: Guard | None = complete(self._acquire(wait_blocking, blocking=False))
        return guard

    async def try_acquire_async(self) -> Guard | None:
        """See `try_acquire`."""
        guard: Guard | None = await self._acquire(wait_async, blocking=False)
        return guard

    async def _acquire(self, wait: Wait, *, blocking: bool) -> Any:
        client, native = self._native
        if self._connection.ready() is not client:
            # Decorators and module-level locks are created before a test switches the store.
            client, native = self._connection.describe(*self._request)
        checks = self._checks and install()
        try:
            if kept and (holds := take_again(client, self._reusable_names(), self._most())):
                return await self._resume(native, holds, wait, blocking)
            if (
                blocking
                and wait is wait_blocking
                and has_running_loop()
                and self._waits_without_limit()
            ):
                wait = partial(wait_unless, partial(blocked_loop, self._names()), wait, native)
            granted = await wait(native.acquire(blocking))
        except Busy as busy:
            explain(busy)
            raise
        return granted and to_guard(granted, client, checks, checks and self._is_reusable())

    async def _resume(
        self, native: _native.Lock, reopened: dict[str, Hold], wait: Wait, blocking: bool
    ) -> Guard | None:
        """Acquire only the names that the caller's transaction has not kept."""
        holds, guard = set(reopened.values()), None
        try:
            if self._most():
                _, native = self._connection.describe("lock", (tuple(reopened),), self._request[2])
            elif missing := tuple(it for it in self._reusable_names() if it not in reopened):
                client, rest = self._connection.describe("lock", (missing,), self._request[2])
                if not (granted := await wait(rest.acquire(blocking))):
                    return None
                checked(granted.deliver())
                holds.add(Hold(granted, client, is_reusable=True))
            borrowed = await wait(native.resume(tuple(it.native for it in holds)))
            guard = Guard(borrowed, tuple(holds), tuple(reopened))
            return guard
        finally:
            for hold in () if guard else holds:
                hold.native.outlive_block()
                hold.leave(reopened, succeeded=True)

    def _most(self) -> int | None:
        """How many names it takes, unless it takes all."""
        return 1 if self._request[2].get("any") else None

    def _is_reusable(self) -> bool:
        """A minimum hold and a job must refuse their own caller too."""
        kind, _, options = self._request
        return kind != "job" and not options.get("at_least")

    def _reusable_names(self) -> tuple[str, ...]:
        return self._names() if self._is_reusable() else ()

    def _names(self) -> tuple[str, ...]:
        kind, (names, *_), _ = self._request
        found: Any = names if kind == "lock" else (names,)
        return tuple(found)

    def _waits_without_limit(self) -> bool:
        """Whether it does so by default, and nobody has chosen a wait."""
        kind, _, options = self._request
        is_permit = bool(options.get("permits")) and self._connection.wait is None
        return (is_permit or kind == "candidate") and options.get("wait") is None

    def __enter__(self) -> Guard:
        block = (sys._getframe(1), _task_or_thread())
        guard = self.acquire()
        self._blocks[guard] = block
        return guard

    def __exit__(self, *exception: Any) -> None:
        ended = None
        try:
            for guard in (ended := self._leave(sys._getframe(1))):
                guard.__exit__(*exception)
        except BaseException:
            # A signal handler can raise between any two steps.
            for guard in self._leave(sys._getframe(1)) if ended is None else ended:
                guard._release(succeeded=False)
            raise

    async def __aenter__(self) -> Guard:
        block = (sys._getframe(1), _task_or_thread())
        guard = await (await self.acquire_async()).__aenter__()
        self._blocks[guard] = block
        return guard

    async def __aexit__(self, *exception: Any) -> None:
        ended = self._leave(sys._getframe(1))
        try:
            for guard in ended:
                await guard.__aexit__(*exception)
        finally:
            for guard in ended[1:]:
                guard._release(succeeded=False)

    def _leave(self, frame: FrameType) -> list[Guard]:
        """Take the guard of the block that `frame` is leaving.

        Several blocks can be open: readers, or a holder that lost the lock and its successor. A
        `with` statement exits in the frame that entered it, even if that is a generator resumed
        by another thread. Wrappers such as ExitStack are recognized by `self`, then by thread.
        """
        blocks = self._blocks.copy()
        found = [it for it in blocks if blocks[it][0] is frame]
        if not found:
            wrapper, context = frame.f_locals.get("self", frame), _task_or_thread()
            wrapped = [it for it in blocks if blocks[it][0].f_locals.get("self") is wrapper]
            candidates = wrapped or list(blocks)
            found = [it for it in candidates if blocks[it][1] == context or len(candidates) == 1]
            if len(found) > 1 and not wrapped:
                self._unmatched[context] = self._unmatched.get(context, 0) + 1
                return self._leave_unmatched(context)
        if not found:
            raise RuntimeError("cannot tell which block ends here: use `with lock.acquire():`")
        _, context = self._blocks.pop(found[-1])
        return [found[-1], *self._leave_unmatched(context)] if self._unmatched else [found[-1]]

    def _leave_unmatched(self, context: object) -> list[Guard]:
        """Blocks that cannot be told apart end together, with the last of them."""
        if context not in self._unmatched:
            return []
        guards = [it for it, block in self._blocks.copy().items() if block[1] == context]
        if len(guards) > self._unmatched[context]:
            return []
        del self._unmatched[context]
        for guard in guards:
            del self._blocks[guard]
        return guards


def take_option(options: Any) -> tuple[Any, bool]:
    """Split `check_transaction` from the options that the native module validates."""
    others = dict(options)
    checks = others.pop("check_transaction", True)
    if not isinstance(checks, bool):
        raise TypeError("check_transaction must be a boolean")
    return others, checks


def _task_or_thread() -> object:
    return (has_running_loop() and sys.modules["asyncio"].current_task()) or threading.get_ident()
