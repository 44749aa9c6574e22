"""A cancellation that is repeated if its task swallows it."""

import weakref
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

    def stop(self, *_: object) -> None:
        self._sent = None

    def _send(self) -> None:
        message = _messages.setdefault(id(self._task), _Message("the lock was lost"))
        self._sent = weakref.ref(message, self._on_swallowed)
        self._task.cancel(message)
        receiver = self._task
        while hasattr(awaited := getattr(receiver, "_fut_waiter", None), "_fut_waiter"):
            receiver = awaited
        self._task.get_loop().call_soon(_drop_message, receiver)

    def _on_swallowed(self, _: object) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._task.get_loop().call_soon_threadsafe(self._repeat)

    def _repeat(self) -> None:
        if self._sent and not self._task.done():
            self._task.uncancel()
            self._send()


def _drop_message(task: Any) -> None:
    """A task that was ready to run when it was cancelled keeps the message after raising it."""
    if isinstance(getattr(task, "_cancel_message", None), _Message) and not task._must_cancel:
        task._cancel_message = None
