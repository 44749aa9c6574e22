"""A cancellation that is repeated if its task swallows it."""

import weakref
from collections.abc import Iterator
from contextlib import suppress
from typing import Any
lazy import asyncio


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

    def stop(self) -> None:
        self._sent = None
        # The program may keep this exception, so a later loss needs a message of its own.
        _messages.pop(id(self._task), None)

    def _send(self) -> None:
        message = _messages.setdefault(id(self._task), _Message("the lock was lost"))
        self._sent = weakref.ref(message, self._on_swallowed)
        self._task.cancel(message)
        for future in _reached(self._task):
            if getattr(future, "_must_cancel", False):
                self._task.get_loop().call_soon(_drop_message, future)
            elif hasattr(future, "_children"):
                future.remove_done_callback(self._restore_message)  # that of an earlier `_send`
                future.add_done_callback(self._restore_message)

    def _restore_message(self, gather: Any) -> None:
        """With `return_exceptions`, it raises a bare exception if its last child had finished."""
        error, message = gather._exception, self._sent and self._sent()
        if message and isinstance(error, asyncio.CancelledError) and not error.args:
            error.args = (message,)

    def _on_swallowed(self, _: object) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._task.get_loop().call_soon_threadsafe(self._repeat)

    def _repeat(self) -> None:
        if self._sent and not self._task.done():
            self._task.uncancel()
            self._send()


def _reached(future: Any) -> Iterator[Any]:
    """Follow a cancellation through awaited tasks and `gather`."""
    yield future
    if awaited := getattr(future, "_fut_waiter", None):
        yield from _reached(awaited)
    for child in getattr(future, "_children", ()):
        yield from _reached(child)


def _drop_message(task: Any) -> None:
    """A task that was ready to run when it was cancelled keeps the message after raising it."""
    if isinstance(getattr(task, "_cancel_message", None), _Message) and not task._must_cancel:
        task._cancel_message = None
