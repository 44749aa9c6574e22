"""A held lock."""

import functools
import json
import warnings
from datetime import UTC, datetime
from typing import NoReturn, Self
lazy import inspect
lazy import logging
lazy import traceback

from . import _native
from ._calls import is_exiting, wait, wait_async
from ._canceller import Canceller
from ._deadlocks import thread
from ._errors import Invalid, Lost, checked
from ._fence_sql import explain_idle_timeout
from ._holds import Hold, blocks
from ._types import Duration, encode, string


class Guard:
    """A held lock, renewed in the background until it is released or lost.

    `with` and `async with` release it at the end of the block.
    """

    __slots__ = ("__weakref__", "_canceller", "_holds", "_names", "_native", "_released")

    def __init__(
        self, native: _native.Guard, holds: tuple[Hold, ...], names: tuple[str, ...] = ()
    ) -> None:
        """Without a framework there are no `holds`. `names` are those that it takes again."""
        if failure := native.deliver():
            checked(failure)
        for hold in holds:
            hold.enter()
        self._native, self._holds, self._names = native, holds, names
        self._canceller: Canceller | None = None
        self._released = False
        thread.guards.add(self)

    @property
    def name(self) -> str:
        """The name that is held, which the option `any` has chosen."""
        name, *others = self.fencing_tokens
        if others:
            raise Invalid("a multi-lock has several names: use fencing_tokens")
        return name

    @property
    def fencing_token(self) -> int:
        """A number greater than that of every earlier holder, for the resource to check."""
        token, *others = self.fencing_tokens.values()
        if others:
            raise Invalid("each name of a multi-lock has its own token: use fencing_tokens")
        return token

    @property
    def fencing_tokens(self) -> dict[str, int]:
        """The fencing token of each name."""
        return dict(json.loads(self._native.tokens()))

    @property
    def occurrence(self) -> datetime | None:
        """The scheduled time of a `cron` job's run, in UTC. It can serve as an idempotency key."""
        seconds = self._native.occurrence()
        return None if seconds is None else datetime.fromtimestamp(seconds, UTC)

    @property
    def ttl(self) -> float:
        """The TTL that the store granted, in seconds."""
        return self._native.ttl()

    @property
    def remaining(self) -> float:
        """Seconds for which the lock is valid without another renewal; 0 unless it is held."""
        return self._native.remaining()

    @property
    def held(self) -> bool:
        """Whether the lock is held, by the local clock."""
        return self._native.remaining() > 0

    def check(self) -> None:
        """Raise `Lost` unless the lock is held. Sends no request."""
        checked(self._native.check())

    def progress(self) -> None:
        """Report progress for the option `progress_within`, and `check`."""
        checked(self._native.progress())

    def extend(self, ttl: Duration) -> None:
        """Make the lease last at least `ttl` from now."""
        wait(self._native.extend(encode({"ttl": ttl})))

    async def extend_async(self, ttl: Duration) -> None:
        """See `extend`."""
        await wait_async(self._native.extend(encode({"ttl": ttl})))

    def proclaim(self, value: str) -> None:
        """As the leader of an election, publish a new value."""
        wait(self._native.proclaim(string(value, "the value")))

    async def proclaim_async(self, value: str) -> None:
        """See `proclaim`."""
        await wait_async(self._native.proclaim(string(value, "the value")))

    def wait_lost(self) -> Lost | None:
        """Block while the lock is held. Return the loss, or None after `release`."""
        try:
            wait(self._native.watch())
        except Lost as lost:
            return self._unless_released(lost)
        return None

    async def wait_lost_async(self) -> Lost | None:
        """See `wait_lost`."""
        try:
            await wait_async(self._native.watch())
        except Lost as lost:
            return self._unless_released(lost)
        return None

    def _unless_released(self, lost: Lost) -> Lost | None:
        return None if self._released and lost.reason == "released" else lost

    def release(self) -> None:
        """Release the lock, and raise `Lost` if it had been lost. Further calls do nothing.

        It waits for the store for up to `call_timeout`, 5 s by default. If the store has not
        responded by then, the release is retried in the background.

        If Django or SQLAlchemy has not committed the writes made under it, the lock lasts until
        that transaction ends.
        """
        for release in self._release(succeeded=True):
            wait(release)

    async def release_async(self) -> None:
        """See `release`."""
        for release in self._release(succeeded=True):
            await wait_async(release)

    def into_lease(self) -> str:
        """Stop renewing without releasing, and return a lease for `Client.adopt` elsewhere.

        The lock then lasts one TTL. Whoever has the lease can release it, so keep it secret.
        """
        return str(wait(self._hand_over()))

    async def into_lease_async(self) -> str:
        """See `into_lease`."""
        return str(await wait_async(self._hand_over()))

    def _hand_over(self) -> _native.Call:
        owner = self._holds[0].native if len(self._holds) == 1 else self._native
        call = checked(owner.hand_over())
        self._released = True
        self._detach()
        return call

    def _detach(self) -> None:
        holds, self._holds = self._holds, ()
        for hold in holds:
            hold.detach()

    def _release(
        self, *, succeeded: bool, error: BaseException | None = None
    ) -> list[_native.Call]:
        """End the block, and return the releases that do not wait for a transaction."""
        self._released = True
        interrupted = isinstance(error, KeyboardInterrupt)
        if not (holds := self._holds):
            return [self._native.release(succeeded, interrupted)]
        if holds[0] not in blocks.get() and self.held and _is_in_generator():
            _warn_of_unseen_writes()
        releases = [call for it in holds if (call := it.leave(self._names, succeeded, interrupted))]
        if len(releases) < len(holds):
            self._native = self._native.outlive_block()
        self._holds = ()  # last, so that a call which a signal has interrupted can be repeated
        return releases

    def _enter(self) -> None:
        checked(self._native.check())
        for hold in self._holds:
            hold.enter()  # another thread or task may have acquired the lock

    def __enter__(self) -> Self:
        self._enter()
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is not None:
            explain_idle_timeout(error)
        try:
            for release in self._release(succeeded=error is None, error=error):
                wait(release)
        except Lost as lost:
            if _yields_to_loss(error):
                raise lost from error

    async def __aenter__(self) -> Self:
        if self._canceller:
            raise RuntimeError("this guard is already in use by an `async with` block")
        self._enter()
        self._canceller = Canceller(self)
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        canceller, self._canceller = self._canceller, None
        if error is not None:
            explain_idle_timeout(error)
        releases = self._release(succeeded=error is None, error=error)
        if canceller and canceller.is_loop_closed():
            return  # the task is being garbage-collected, and cannot wait
        cancelled_by = canceller.stop(error) if canceller else None
        try:
            for release in releases:
                await wait_async(release)
        except Lost as lost:
            if _yields_to_loss(error):
                raise lost from error
        if cancelled_by:
            raise cancelled_by from error

    def __del__(self) -> None:
        if getattr(self, "_released", True) or is_exiting():
            return
        self._detach()
        if self._native.is_renewed() and self.held:
            names = ", ".join(map(repr, self.fencing_tokens))
            warnings.warn(
                f"the guard of lock {names} was garbage-collected without release(); "
                "the lock stays held until the client is closed or the process exits",
                RuntimeWarning,
                stacklevel=2,
            )

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a guard cannot be pickled: pass guard.into_lease() and call adopt() in the other "
            "process, or pass only guard.fencing_token"
        )

    def __repr__(self) -> str:
        return f"<leasehold.Guard {self.fencing_tokens} held={self.held}>"


def _is_in_generator() -> bool:
    flags = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
    return any(frame.f_code.co_flags & flags for frame, _ in traceback.walk_stack(None))


@functools.cache
def _warn_of_unseen_writes() -> None:
    logging.getLogger("leasehold").warning(
        "a lock's block in a generator ended in another context than it began in, as in a `def` "
        "dependency of FastAPI, so the lock cannot wait for the writes made under it: commit "
        "inside the block, or take the lock in the function that writes"
    )


def _yields_to_loss(error: BaseException | None) -> bool:
    """Whether `Lost` replaces the way a block ended. Ctrl-C and cancellation pass through."""
    return error is None or (isinstance(error, Exception) and not isinstance(error, Lost))


def to_guard(
    native: _native.Guard, client: _native.Client, checks: bool, is_reusable: bool = True
) -> Guard:
    """The guard of a new grant. `checks` says whether its lock waits for transactions."""
    has_hold = checks and native.is_exclusive()
    return Guard(native, (Hold(native, client, is_reusable),) if has_hold else ())
