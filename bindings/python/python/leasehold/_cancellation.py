"""A cancellation that is repeated if its task swallows it."""

import sys
import weakref
from contextlib import suppress
from functools import partial
from typing import Any


class _Message(str):
    """It lives as long as anything has the `CancelledError`, as a running clean-up does."""


# The locks of one task share a message, because two cancellations can raise one exception.
_messages: weakref.WeakValueDictionary[int, _Message] = weakref.WeakValueDictionary()


class Cancellation:
    """Cancels `task` now, and again whenever the exception disappears before `stop`."""

    def __init__(self, task: Any) -> None:
        self._task = task
        self._sent: weakref.ref[_Message] | None = None
        self._send()

    def stop(self, *_: object) -> None:
        self._sent = None

    def _send(self) -> None:
        message = _messages.setdefault(id(self._task), _Message("the lock was lost"))
        self._sent = weakref.ref(message, self._on_swallowed)
        self._task.cancel(message)
        if sys.version_info < (3, 12):
            _follow(self._task)

    def _on_swallowed(self, _: object) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._task.get_loop().call_soon_threadsafe(self._repeat)

    def _repeat(self) -> None:
        if self._sent and not self._task.done():
            self._task.uncancel()
            self._send()


def _follow(task: Any) -> None:
    """Follow a cancellation to the tasks that get it, where `wait_for` of 3.11 may swallow it."""
    coroutine = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        for value in frame.f_locals.values():
            if type(value) is sys.modules["asyncio"].TaskGroup:
                value._abort = partial(_abort, value)
        coroutine = coroutine.cr_await
    if hasattr(task._fut_waiter, "_fut_waiter"):
        _follow(task._fut_waiter)
    else:
        # A task that was ready to run would keep the message after its next step.
        task.get_loop().call_soon(setattr, task, "_cancel_message", None)


def _abort(group: Any) -> None:
    """`TaskGroup._abort`, which would cancel each child only once."""
    group._aborting = True
    for child in group._tasks:
        if not child.done():
            child.add_done_callback(Cancellation(child).stop)
