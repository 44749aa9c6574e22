"""A cancellation that is repeated if its task swallows it."""

import weakref
from collections.abc import Iterator
from contextlib import suppress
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

    def stop(self) -> None:
        self._sent = None
        # The program may keep this exception, so a later loss needs a message of its own.
        _messages.pop(id(self._task), None)

    def _send(self) -> None:
        message = _messages.setdefault(id(self._task), _Message("the lock was lost"))
        self._sent = weakref.ref(message, self._on_swallowed)
        self._task.cancel(message)
        for task in _ready_tasks(self._task):
            self._task.get_loop().call_soon(_drop_message, task)

    def _on_swallowed(self, _: object) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._task.get_loop().call_soon_threadsafe(self._repeat)

    def _repeat(self) -> None:
        if self._sent and not self._task.done():
            self._task.uncancel()
            self._send()


def _ready_tasks(future: Any) -> Iterator[Any]:
    """Follow a cancellation through awaited tasks and `gather`, to those that it could not wake."""
    if getattr(future, "_must_cancel", False):
        yield future
    elif awaited := getattr(future, "_fut_waiter", None):
        yield from _ready_tasks(awaited)
    else:
        for child in getattr(future, "_children", ()):
            yield from _ready_tasks(child)


def _drop_message(task: Any) -> None:
    """A task that was ready to run when it was cancelled keeps the message after raising it."""
    if isinstance(getattr(task, "_cancel_message", None), _Message) and not task._must_cancel:
        task._cancel_message = None
