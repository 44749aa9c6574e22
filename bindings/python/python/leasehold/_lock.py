"""A lock that has not been acquired yet."""

import sys
import threading
from contextlib import suppress
from types import FrameType
from typing import Any

from . import _native
from ._calls import start_logging, wait, wait_async
from ._guard import Guard


class Lock:
    """A lock's names and options. Threads and tasks may share it. It is not reentrant.

    `with` raises `Lost` at the end of the block if the lock was lost. `async with` also cancels
    its body as soon as that happens.
    """

    __slots__ = ("_blocks", "_native")

    def __init__(self, native: _native.Lock) -> None:
        self._native = native
        self._blocks: dict[Guard, tuple[FrameType, object]] = {}

    def acquire(self) -> Guard:
        """Wait for the lock. Raise `Busy` or `Unavailable` when the option `wait` runs out."""
        return _guard(wait(self._acquire(blocking=True)))

    async def acquire_async(self) -> Guard:
        """See `acquire`."""
        return _guard(await wait_async(self._acquire(blocking=True)))

    def try_acquire(self) -> Guard | None:
        """Acquire the lock if it is free, and return None otherwise."""
        native = wait(self._acquire(blocking=False))
        return _guard(native) if native else None

    async def try_acquire_async(self) -> Guard | None:
        """See `try_acquire`."""
        native = await wait_async(self._acquire(blocking=False))
        return _guard(native) if native else None

    def _acquire(self, *, blocking: bool) -> _native.Call:
        start_logging()
        return self._native.acquire(blocking)

    def __enter__(self) -> Guard:
        block = (sys._getframe(1), _task_or_thread())
        guard = self.acquire()
        self._blocks[guard] = block
        return guard

    def __exit__(self, *exception: Any) -> None:
        guard = None
        try:
            guard = self._leave(sys._getframe(1))
            guard.__exit__(*exception)
        except BaseException:
            # A signal handler can raise between any two steps.
            (guard or self._leave(sys._getframe(1)))._release(succeeded=False)
            raise

    async def __aenter__(self) -> Guard:
        block = (sys._getframe(1), _task_or_thread())
        guard = await (await self.acquire_async()).__aenter__()
        self._blocks[guard] = block
        return guard

    async def __aexit__(self, *exception: Any) -> None:
        await self._leave(sys._getframe(1)).__aexit__(*exception)

    def _leave(self, frame: FrameType) -> Guard:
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
                found.clear()  # a guess could release a block that is still running
        if not found:
            raise RuntimeError("cannot tell which block ends here: use `with lock.acquire():`")
        del self._blocks[found[-1]]
        return found[-1]


def _guard(native: _native.Guard) -> Guard:
    native.check()  # the lock may have been lost while the caller was not scheduled
    return Guard(native)


def _task_or_thread() -> object:
    if current_task := getattr(sys.modules.get("asyncio"), "current_task", None):
        with suppress(RuntimeError):
            return current_task() or threading.get_ident()
    return threading.get_ident()
