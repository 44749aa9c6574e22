"""A lock that has not been acquired yet."""

import sys
from collections.abc import Mapping
from types import FrameType
from typing import Any

from . import _native
from ._calls import wait, wait_async
from ._connection import Connection
from ._guard import Guard
from ._transactions import take_option, task_or_thread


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
        return Guard(wait(self._acquire(blocking=True)), self._checks)

    async def acquire_async(self) -> Guard:
        """See `acquire`."""
        return Guard(await wait_async(self._acquire(blocking=True)), self._checks)

    def try_acquire(self) -> Guard | None:
        """Acquire the lock if it is free, and return None otherwise."""
        native = wait(self._acquire(blocking=False))
        return Guard(native, self._checks) if native else None

    async def try_acquire_async(self) -> Guard | None:
        """See `try_acquire`."""
        native = await wait_async(self._acquire(blocking=False))
        return Guard(native, self._checks) if native else None

    def _acquire(self, *, blocking: bool) -> _native.Call:
        client, native = self._native
        if self._connection.ready() is not client:
            # Decorators and module-level locks are created before a test switches the store.
            _, native = self._connection.describe(*self._request)
        return native.acquire(blocking)

    def __enter__(self) -> Guard:
        block = (sys._getframe(1), task_or_thread())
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
        block = (sys._getframe(1), task_or_thread())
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
            wrapper, context = frame.f_locals.get("self", frame), task_or_thread()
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
