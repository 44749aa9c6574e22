"""Ends and explains the waits of a caller that may be waiting for itself."""

import threading
from collections.abc import Callable, Collection
from typing import Any
from weakref import WeakSet

from . import _native
from ._calls import Wait, has_running_loop
from ._errors import Busy, with_hint
from ._holds import kept


class _Thread(threading.local):
    def __init__(self) -> None:
        self.guards: WeakSet[Any] = WeakSet()
        """The guards that it has acquired. Some may have ended."""


thread = _Thread()


async def wait_unless(
    deadlock: Callable[[], Exception | None], wait: Wait, lock: _native.Lock, call: _native.Call
) -> Any:
    """Wait for `call` to acquire `lock`. Ask for a `deadlock` after each default wait."""
    try:
        while await wait(lock.overdue(call)):
            if error := deadlock():
                raise error
        return await wait(call)
    except BaseException:
        call.cancel()
        raise


def blocked_loop(names: Collection[str]) -> Busy | None:
    """The error for a blocking call that keeps a holder on its own event loop from running."""
    held = {name for it in thread.guards if it.held for name in it.fencing_tokens}
    name = next((it for it in names if it in held or is_kept(it)), None)
    if name is None or not has_running_loop():
        return None
    busy = Busy(f"lock {name!r} is held in this process, whose event loop this call has blocked")
    busy.lock, busy.retryable = name, True
    return with_hint(busy, "in an async function, use `async with` or `await acquire_async()`")


def explain(busy: Busy) -> None:
    if busy.lock and is_kept(busy.lock):
        with_hint(busy, "a transaction of this process keeps the lock until it ends: commit first")


def is_kept(name: str) -> bool:
    """Whether a transaction of this process keeps it, through any client."""
    return any(it == name for _, it in kept.copy())
