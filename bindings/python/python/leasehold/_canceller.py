"""Cancels the task of an `async with` block when its lock is lost."""

import weakref
from typing import Protocol
lazy import asyncio

from ._cancellation import Cancellation
from ._errors import Lost

# The tasks that a lost lock has cancelled in this turn of their loop.
_just_cancelled: weakref.WeakSet[object] = weakref.WeakSet()


class _Guard(Protocol):
    @property
    def remaining(self) -> float: ...
    def check(self) -> None: ...
    async def wait_lost_async(self) -> Lost | None: ...
    def _unless_released(self, lost: Lost) -> Lost | None: ...


class Canceller:
    """Cancels the current task when a lock is lost, as `asyncio.timeout` does at its deadline."""

    def __init__(self, guard: _Guard) -> None:
        if (task := asyncio.current_task()) is None:
            raise RuntimeError("`async with` on a lock must run inside an asyncio task")
        self._task = task
        self._earlier_requests = task.cancelling()
        self._lost: Lost | None = None
        self._cancellation: Cancellation | None = None
        self._timer: asyncio.TimerHandle | None = None
        # A body that never yields cannot be cancelled, and so never pays for the watcher.
        self._watcher: asyncio.Handle | asyncio.Task[None]
        self._watcher = task.get_loop().call_soon(self._start, guard)

    def _start(self, guard: _Guard) -> None:
        self._watcher = self._task.get_loop().create_task(self._watch(guard))
        self._check_deadline(guard)

    async def _watch(self, guard: _Guard) -> None:
        lost = await guard.wait_lost_async()
        if self._is_cancelling():
            await asyncio.sleep(0)  # the task receives that cancellation first
        self._cancel(lost)

    def _check_deadline(self, guard: _Guard) -> None:
        """After a pause, an overdue timer runs before the task resumes. The watcher runs after."""
        try:
            guard.check()
        except Lost as lost:
            if not self._is_cancelling():
                self._cancel(guard._unless_released(lost))
        else:
            loop = self._task.get_loop()
            # In this order, a pause between the two readings cannot make the timer late.
            self._timer = loop.call_at(loop.time() + guard.remaining, self._check_deadline, guard)

    def _is_cancelling(self) -> bool:
        """Two pending cancellations raise one exception, which a timeout may take for its own."""
        is_pending = self._task.cancelling() > self._earlier_requests
        return is_pending and self._task not in _just_cancelled

    def _cancel(self, lost: Lost | None) -> None:
        if lost and not self._lost and not self._task.done():
            self._lost, self._cancellation = lost, Cancellation(self._task)
            _just_cancelled.add(self._task)
            self._task.get_loop().call_soon(_just_cancelled.discard, self._task)

    def is_loop_closed(self) -> bool:
        return self._task.get_loop().is_closed()

    def stop(self, error: BaseException | None) -> Lost | None:
        """Stop watching. Return the loss if `error` is a cancellation that it alone caused."""
        self._watcher.cancel()
        if self._cancellation:
            self._cancellation.stop()
        if self._timer:
            self._timer.cancel()
        is_only_request = self._lost and self._task.uncancel() <= self._earlier_requests
        return self._lost if is_only_request and isinstance(error, asyncio.CancelledError) else None
