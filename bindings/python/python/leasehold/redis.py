"""Lock classes for redis-py: `client.lock(name, lock_class=leasehold.redis.Lock)`.

A client of `redis.asyncio` takes `AsyncLock`. Both use the same key as redis-py's lock, so they
exclude it during a migration.
"""

import logging
import math
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import SimpleNamespace
from typing import ClassVar, Self
from urllib.parse import unquote

import redis
import redis.asyncio
from redis.exceptions import LockError, LockNotOwnedError

from ._calls import Wait, complete, has_running_loop, wait_async, wait_blocking
from ._client import Client
from ._connection import test_stores
from ._deadlocks import blocked_loop, is_kept, wait_unless
from ._errors import Busy, Error, Invalid, Lost, Unavailable
from ._guard import Guard
from ._holds import Hold, kept, mutex
from ._hooks import in_transaction, install
from ._redis_clients import client_for
from ._types import AdoptOptions, Holder, LockOptions

__all__ = ["AsyncLock", "Lock"]

_MIN_TTL = 0.1
_MAX_TTL = 24 * 60 * 60


class _ThreadLocal(threading.local):
    token: bytes | None = None


class _Base:
    """The logic of both classes, as coroutines. Those of the blocking class never suspend."""

    _is_async: ClassVar[bool]

    def __init__(
        self,
        redis: redis.Redis | redis.asyncio.Redis,
        name: str | bytes | memoryview,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        thread_local: bool = True,
        raise_on_release_error: bool = True,
        *,
        client: Client | None = None,
        check_transaction: bool = True,
    ) -> None:
        if isinstance(redis, _BLOCKING if self._is_async else _ASYNC):
            other = "Lock" if self._is_async else "AsyncLock"
            raise TypeError(f"this kind of Redis client needs lock_class=leasehold.redis.{other}")
        self.redis = redis
        self.name = str(name, "utf-8") if isinstance(name, bytes | memoryview) else name
        self.timeout = timeout
        self.sleep = sleep
        self.blocking = blocking
        self.blocking_timeout = blocking_timeout
        self.thread_local = bool(thread_local)
        self.raise_on_release_error = raise_on_release_error
        self.local = _ThreadLocal() if thread_local else SimpleNamespace(token=None)
        self._check_transaction = check_transaction
        # A test's client may be a fake, which has no address.
        self._own_client = client or (None if test_stores else client_for(redis))

    @property
    def guard(self) -> Guard | None:
        """The guard, between `acquire` and `release`."""
        return getattr(self.local, "guard", None)

    @property
    def _client(self) -> Client:
        # The test store receives the calls of any client.
        return self._own_client or (Client("memory:") if test_stores else client_for(self.redis))

    async def _call[**P, T](
        self,
        blocking: Callable[P, T],
        asynchronous: Callable[P, Awaitable[T]],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        with _redis_errors(self.name):
            if self._is_async:
                return await asynchronous(*args, **kwargs)
            return blocking(*args, **kwargs)

    async def _acquire(self, blocking: bool | None, limit: float | None, token: object) -> bool:
        if token is not None:
            raise Invalid("a custom token is not supported: use into_lease() and adopt()")
        limit = self.blocking_timeout if limit is None else limit
        limit = limit if (self.blocking if blocking is None else blocking) else 0
        default = self._own_client._connection.wait if self._own_client else None
        chosen = default if limit is None else max(limit, 0)
        options = LockOptions(check_transaction=self._check_transaction)
        options["wait"] = math.inf if chosen is None else chosen
        if self.timeout and self.timeout > _MAX_TTL:
            options["at_most"] = self.timeout
        elif self.timeout:
            options.update({"ttl": self.timeout, "renew": False})
        with _redis_errors(self.name), suppress(Busy):
            lock = self._client.lock(self.name, **options)
            wait: Wait = wait_async if self._is_async else wait_blocking
            if chosen is None and (install() or has_running_loop()):
                deadlock = partial(self._deadlock, time.monotonic())
                wait = partial(wait_unless, deadlock, wait, lock._native[1])
            guard = await lock._acquire(wait, blocking=True)
            self._set_guard(guard)
            self.local.expires_at = time.monotonic() + guard.ttl
            return True
        return False

    def _deadlock(self, began: float) -> Exception | None:
        """An error, because callers ignore the result of an `acquire` that has no limit."""
        if time.monotonic() - began < (self.timeout or 0):
            return None
        with mutex:
            keeps_a_lock = any(map(Hold.is_mine, list(kept.values())))
        if is_kept(self.name):
            cause = "a transaction of this process keeps the lock until it ends: commit first"
        elif keeps_a_lock or (self._check_transaction and any(it() for it in in_transaction)):
            cause = "the holder may be waiting for the caller's open transaction: commit first"
        elif not self._is_async and blocked_loop([self.name]):
            cause = "this call has blocked the holder's event loop: use AsyncLock"
        else:
            return None
        message = f"gave up waiting, because {cause}, or pass blocking_timeout"
        return _error(LockError, message, self.name)

    async def _release(self) -> None:
        guard = self._acquired("release")
        self._set_guard(None)
        for hold in (holds := guard._holds):
            hold.redis_py_blocks += 1
        try:
            await self._call(guard.release, guard.release_async)
        except LockNotOwnedError:
            # As with redis-py, a caller that ignores this error can still commit.
            for hold in holds:
                if hold.redis_py_blocks == hold.block_ends:
                    hold.detach()
            raise

    async def _into_lease(self) -> str:
        guard = self._acquired("hand over")
        self._set_guard(None)
        return await self._call(guard.into_lease, guard.into_lease_async)

    async def _adopt(self, lease: str) -> None:
        options = AdoptOptions(renew=not self.timeout)
        if self.timeout and self.timeout > _MAX_TTL:
            options = AdoptOptions(at_most=self.timeout)
        options["check_transaction"] = self._check_transaction
        # Before adopting: a failure afterwards would release the other lock.
        fields = lease.split(":") if isinstance(lease, str) else []
        if len(fields) > 1 and unquote(fields[1]) != self.name:
            raise _error(LockError, "this is not a lease of this lock", self.name)
        client = self._client
        self._set_guard(await self._call(client.adopt, client.adopt_async, lease, **options))
        self.local.expires_at = None  # the earlier owner may have extended it

    async def _extend(self, additional_time: float, replace_ttl: bool) -> bool:
        guard = self._acquired("extend")
        if not self.timeout:
            kind = LockError if self.timeout is None else LockNotOwnedError
            raise _error(kind, "cannot extend a lock that has no timeout", self.name)
        if self.timeout > _MAX_TTL:
            raise _error(LockError, "cannot extend a timeout of more than 24 h", self.name)
        ttl, left, now = additional_time, await self._time_left(guard), time.monotonic()
        if not replace_ttl and ttl <= _MAX_TTL:  # the guard refuses a longer one
            ttl = min(ttl + left, _MAX_TTL)
        await self._call(guard.extend, guard.extend_async, max(ttl, _MIN_TTL))
        self.local.expires_at = now + max(ttl, left)
        return True

    async def _reacquire(self) -> bool:
        if self.timeout == 0 and await self._owned():
            return True
        return await self._extend(self.timeout or 0, replace_ttl=True)

    async def _holders(self) -> list[Holder]:
        client = self._client
        return (await self._call(client.inspect, client.inspect_async, self.name)).holders

    async def _owned(self) -> bool:
        if not (guard := self.guard):
            return False
        holders = await self._holders()
        return guard.held and any(it.fencing_token == guard.fencing_token for it in holders)

    def _entered(self, is_acquired: bool) -> Self:
        if not is_acquired:
            raise _error(LockError, "timed out waiting for the lock", self.name)
        return self

    @contextmanager
    def _exiting(self) -> Iterator[None]:
        try:
            yield
        except LockError as error:
            if self.raise_on_release_error:
                raise
            logging.getLogger("leasehold").warning("%s", error)

    def _set_guard(self, guard: Guard | None) -> None:
        self.local.guard = guard
        self.local.token = None if guard is None else b"%d" % guard.fencing_token

    async def _time_left(self, guard: Guard) -> float:
        """The key's TTL. `guard.remaining` is shorter by the allowance for clock drift."""
        left: float | None = None
        if expires_at := getattr(self.local, "expires_at", None):
            left = expires_at - time.monotonic()
        elif guard.held:
            for holder in await self._holders():
                if holder.fencing_token == guard.fencing_token:
                    left = holder.remaining
        return max(left or 0, guard.remaining)

    def _acquired(self, verb: str) -> Guard:
        if not self.guard:
            raise _error(LockError, f"cannot {verb} a lock that is not acquired", self.name)
        return self.guard


class Lock(_Base):
    """redis-py's `Lock` with FIFO waiting and, through `guard`, a fencing token.

    Without a `timeout` the lock is renewed while its process lives. `sleep` has no effect, because
    waiters are notified. Pass `client` (with `prefix=""`) if the connection settings cannot be
    derived from `redis`. Its `wait`, if it has one, is the default for `blocking_timeout`.
    `check_transaction` is the option of `Client.lock`.

    `local.token` is the fencing token as bytes between `acquire` and `release`, and otherwise
    `None`. Unlike redis-py's token, it is not the value of the lock's key.
    """

    _is_async = False

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: None = None,
    ) -> bool:
        """Return whether the lock was acquired."""
        return complete(self._acquire(blocking, blocking_timeout, token))

    def release(self) -> None:
        """Release the lock. Raises `LockNotOwnedError` if it had been lost."""
        complete(self._release())

    def into_lease(self) -> str:
        """Give the lock up without releasing it, and return a lease for `adopt` elsewhere."""
        return complete(self._into_lease())

    def adopt(self, lease: str) -> None:
        """Own the lock that another process handed over. Its TTL starts again."""
        complete(self._adopt(lease))

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        """Add to the TTL, up to 24 hours in all, or replace it with a longer one."""
        return complete(self._extend(additional_time, replace_ttl))

    def reacquire(self) -> bool:
        """Reset the TTL to `timeout`."""
        return complete(self._reacquire())

    def locked(self) -> bool:
        """Whether anyone holds the lock."""
        return bool(complete(self._holders()))

    def owned(self) -> bool:
        """Whether this object holds the lock, according to the server."""
        return complete(self._owned())

    def __enter__(self) -> Self:
        return self._entered(self.acquire())

    def __exit__(self, *exception: object) -> None:
        with self._exiting():
            self.release()


class AsyncLock(_Base):
    """`Lock` for the clients of `redis.asyncio`. As there, a loss does not cancel the task."""

    _is_async = True

    async def acquire(
        self,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: None = None,
        *,
        sleep: float | None = None,
    ) -> bool:
        """See `Lock.acquire`."""
        return await self._acquire(blocking, blocking_timeout, token)

    async def release(self) -> None:
        """See `Lock.release`."""
        await self._release()

    async def into_lease(self) -> str:
        """See `Lock.into_lease`."""
        return await self._into_lease()

    async def adopt(self, lease: str) -> None:
        """See `Lock.adopt`."""
        await self._adopt(lease)

    async def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        """See `Lock.extend`."""
        return await self._extend(additional_time, replace_ttl)

    async def reacquire(self) -> bool:
        """See `Lock.reacquire`."""
        return await self._reacquire()

    async def locked(self) -> bool:
        """See `Lock.locked`."""
        return bool(await self._holders())

    async def owned(self) -> bool:
        """See `Lock.owned`."""
        return await self._owned()

    async def __aenter__(self) -> Self:
        return self._entered(await self.acquire())

    async def __aexit__(self, *exception: object) -> None:
        with self._exiting():
            await self.release()


_BLOCKING = redis.Redis, redis.RedisCluster
_ASYNC = redis.asyncio.Redis, redis.asyncio.RedisCluster


def _error(kind: type[Exception], message: str, name: str) -> Exception:
    error = kind(message)
    vars(error)["lock_name"] = name
    return error


@contextmanager
def _redis_errors(name: str) -> Iterator[None]:
    """Raise the exceptions that code written for redis-py catches."""
    try:
        yield
    except Error as error:
        kinds = {Lost: LockNotOwnedError, Unavailable: redis.ConnectionError}
        raise _error(kinds.get(type(error), redis.RedisError), str(error), name) from error
