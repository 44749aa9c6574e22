"""The entry point."""

from collections.abc import Callable
from functools import partial
from typing import Self, Unpack

from . import _native
from ._calls import start_logging, wait, wait_async
from ._decorator import F, Job, locked
from ._election import Election
from ._lock import Lock
from ._types import ClientOptions, Duration, JobOptions, LockOptions, Status, encode, to_status


class Client:
    """A connection to a store. Threads, event loops and forked children may share it."""

    def __init__(self, url: str, **options: Unpack[ClientOptions]) -> None:
        self._native = _native.Client(url, encode(options))

    def lock(self, *names: str, **options: Unpack[LockOptions]) -> Lock:
        """Describe a lock. Several names are acquired together, or not at all.

        Args:
            wait: How long to wait for the lock or for an unavailable store. Default: a year.
            ttl: How long the lock outlives a holder that crashed. Default: 30 s.
            shared: Acquire a read lock. The plain lock of the same name is the write lock.
            permits: Acquire one permit of a semaphore of this size.
            at_least: Keep the name taken for this long, even after the release.
            at_most: Lose the lock after this long.
            progress_within: Renew only while `Guard.progress` is called this often.
            renew: If False, the lock expires after `ttl` unless it is extended.
            label: Shown by `inspect` and `leasehold status`.
        """
        for name in names:
            if not isinstance(name, str):
                raise TypeError(
                    f"a lock name must be a str, not {type(name).__name__}: "
                    'write lock("a", "b", wait=5) or @locked("a")'
                )
        return Lock(self._native.lock(names, encode(options)))

    def locked(self, *names: str, **options: Unpack[LockOptions]) -> Callable[[F], F]:
        """Decorate a plain or async function so that each call holds the lock.

        The names are format strings over the function's arguments: `"invoices/{invoice.id}"`.
        """
        self.lock(*names, **options)  # validates both
        return lambda work: locked(work, names, partial(self.lock, **options))

    def once_per(self, name: str, period: Duration, **options: Unpack[JobOptions]) -> Job:
        """Describe a job that every host schedules and only one runs in each period."""
        return Job(Lock(self._native.job(name, encode({"period": period}), encode(options))))

    def election(self, name: str) -> Election:
        """Describe a leader election."""
        return Election(self._logged(), name)

    def inspect(self, name: str) -> Status:
        """Report who holds a lock and how many wait for it."""
        return to_status(wait(self._logged().inspect(name)))

    async def inspect_async(self, name: str) -> Status:
        """See `inspect`."""
        return to_status(await wait_async(self._logged().inspect(name)))

    def ping(self) -> None:
        """Connect if necessary, and raise an error unless the store responds."""
        wait(self._logged().ping())

    async def ping_async(self) -> None:
        """See `ping`."""
        await wait_async(self._logged().ping())

    def simulate_loss(self, name: str) -> None:
        """Make the holders of a lock lose it. For tests on `memory:`."""
        wait(self._native.simulate_loss(name))

    async def simulate_loss_async(self, name: str) -> None:
        """See `simulate_loss`."""
        await wait_async(self._native.simulate_loss(name))

    def close(self) -> None:
        """Release all locks and fail all pending and future calls. Runs at exit by itself."""
        wait(self._native.close())

    async def close_async(self) -> None:
        """See `close`."""
        await wait_async(self._native.close())

    def _logged(self) -> _native.Client:
        """The native client, for a call that may connect and warn about the store's settings."""
        start_logging()
        return self._native

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close_async()


def connect(url: str, **options: Unpack[ClientOptions]) -> Client:
    """Validate the URL and return a client, which connects on first use.

    Args:
        url: The store, such as `redis://HOST`, `postgres://USER@HOST/DB`, `file:` or `memory:`.
        prefix: Prepended to every name. Default: `lock:` on Redis.
        password: Replaces the password in the URL.
        wait, ttl, label: Defaults for `Client.lock`.
        connect_timeout, call_timeout: Default: 5 s each.
        token_base: Added to fencing tokens, after a migration from another store.
    """
    return Client(url, **options)
