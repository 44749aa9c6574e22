"""A `lock_class` for redis-py: `client.lock(name, lock_class=leasehold.redis.Lock)`.

It uses the same key as redis-py's lock, so the two exclude each other during a migration.
"""

import logging
import threading
import time
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from types import SimpleNamespace
from typing import Self
from urllib.parse import quote, unquote

import redis
from redis.exceptions import LockError, LockNotOwnedError

from ._client import Client
from ._errors import Busy, Error, Invalid, Lost, Unavailable
from ._guard import Guard
from ._types import AdoptOptions, LockOptions

__all__ = ["Lock"]

_MIN_TTL = 0.1
_MAX_TTL = 24 * 60 * 60
# Leasehold always verifies the certificate and the host name.
_IMPLIED_TLS = {"ssl_cert_reqs", "ssl_check_hostname"}
_TLS_FILES = {"ssl_ca_certs": "ca", "ssl_certfile": "cert", "ssl_keyfile": "key"}

_clients: dict[tuple[str, int], Client] = {}
"""By URL and the id of the credential provider."""


class _ThreadLocal(threading.local):
    token: bytes | None = None


class Lock:
    """redis-py's `Lock` with FIFO waiting and, through `guard`, a fencing token.

    Without a `timeout` the lock is renewed while its process lives. `sleep` has no effect, because
    waiters are notified. Pass `client` (with `prefix=""`) if the connection settings cannot be
    derived from `redis`. `check_transaction` is the option of `Client.lock`.

    `local.token` is the fencing token as bytes between `acquire` and `release`, and otherwise
    `None`. Unlike redis-py's token, it is not the value of the lock's key.
    """

    def __init__(
        self,
        redis: redis.Redis,
        name: str | bytes,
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
        if type(redis).__module__.startswith("redis.asyncio"):
            raise TypeError("with redis.asyncio, use `async with leasehold.connect(url).lock(...)`")
        self.redis = redis
        self.name = name.decode() if isinstance(name, bytes) else name
        self.timeout = timeout
        self.sleep = sleep
        self.blocking = blocking
        self.blocking_timeout = blocking_timeout
        self.raise_on_release_error = raise_on_release_error
        self.local = _ThreadLocal() if thread_local else SimpleNamespace(token=None)
        self._check_transaction = check_transaction
        self._client = client or _client(*_connect_arguments(redis))

    @property
    def guard(self) -> Guard | None:
        """The guard, between `acquire` and `release`."""
        return getattr(self.local, "guard", None)

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: None = None,
    ) -> bool:
        """Return whether the lock was acquired."""
        if token is not None:
            raise Invalid("a custom token is not supported: use into_lease() and adopt()")
        wait = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        blocks = self.blocking if blocking is None else blocking
        wait = float("inf") if wait is None else max(wait, 0)
        options = LockOptions(wait=wait if blocks else 0, check_transaction=self._check_transaction)
        if self.timeout and self.timeout > _MAX_TTL:
            options["at_most"] = self.timeout
        elif self.timeout:
            options.update({"ttl": self.timeout, "renew": False})
        with _redis_errors(self.name), suppress(Busy):
            guard = self._client.lock(self.name, **options).acquire()
            self._set_guard(guard)
            self.local.expires_at = time.monotonic() + guard.ttl
            return True
        return False

    def release(self) -> None:
        """Release the lock. Raises `LockNotOwnedError` if it had been lost."""
        guard = self._acquired("release")
        self._set_guard(None)
        # A handler for an outage of Redis must not hide that a transaction is rolled back.
        with _redis_errors(self.name, unless=Invalid):
            guard.release()

    def into_lease(self) -> str:
        """Give the lock up without releasing it, and return a lease for `adopt` elsewhere."""
        guard = self._acquired("hand over")
        self._set_guard(None)
        with _redis_errors(self.name):
            return guard.into_lease()

    def adopt(self, lease: str) -> None:
        """Own the lock that another process handed over. Its TTL starts again."""
        options = AdoptOptions(renew=not self.timeout)
        if self.timeout and self.timeout > _MAX_TTL:
            options = AdoptOptions(at_most=self.timeout)
        options["check_transaction"] = self._check_transaction
        # Before adopting: a failure afterwards would release the other lock.
        fields = lease.split(":") if isinstance(lease, str) else []
        if len(fields) > 1 and unquote(fields[1]) != self.name:
            raise _error(LockError, "this is not a lease of this lock", self.name)
        with _redis_errors(self.name):
            self._set_guard(self._client.adopt(lease, **options))
        self.local.expires_at = None  # the earlier owner may have extended it

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        """Add to the TTL, up to 24 hours in all, or replace it with a longer one."""
        guard = self._acquired("extend")
        if not self.timeout:
            kind = LockError if self.timeout is None else LockNotOwnedError
            raise _error(kind, "cannot extend a lock that has no timeout", self.name)
        if self.timeout > _MAX_TTL:
            raise _error(LockError, "cannot extend a timeout of more than 24 h", self.name)
        with _redis_errors(self.name):
            ttl, left, now = additional_time, self._time_left(guard), time.monotonic()
            if not replace_ttl and ttl <= _MAX_TTL:  # the guard refuses a longer one
                ttl = min(ttl + left, _MAX_TTL)
            guard.extend(max(ttl, _MIN_TTL))
        self.local.expires_at = now + max(ttl, left)
        return True

    def reacquire(self) -> bool:
        """Reset the TTL to `timeout`."""
        if self.timeout == 0 and self.owned():
            return True
        return self.extend(self.timeout or 0, replace_ttl=True)

    def locked(self) -> bool:
        """Whether anyone holds the lock."""
        with _redis_errors(self.name):
            return bool(self._client.inspect(self.name).holders)

    def owned(self) -> bool:
        """Whether this object holds the lock, according to the server."""
        if not (guard := self.guard):
            return False
        with _redis_errors(self.name):
            holders = self._client.inspect(self.name).holders
        return guard.held and any(it.fencing_token == guard.fencing_token for it in holders)

    def __enter__(self) -> Self:
        if not self.acquire():
            raise _error(LockError, "timed out waiting for the lock", self.name)
        return self

    def __exit__(self, *exception: object) -> None:
        try:
            self.release()
        except LockError as error:
            if self.raise_on_release_error:
                raise
            logging.getLogger("leasehold").warning("%s", error)

    def _set_guard(self, guard: Guard | None) -> None:
        self.local.guard = guard
        self.local.token = None if guard is None else b"%d" % guard.fencing_token

    def _time_left(self, guard: Guard) -> float:
        """The key's TTL. `guard.remaining` is shorter by the allowance for clock drift."""
        left: float | None = None
        if expires_at := getattr(self.local, "expires_at", None):
            left = expires_at - time.monotonic()
        elif guard.held:
            for holder in self._client.inspect(self.name).holders:
                if holder.fencing_token == guard.fencing_token:
                    left = holder.remaining
        return max(left or 0, guard.remaining)

    def _acquired(self, verb: str) -> Guard:
        if not self.guard:
            raise _error(LockError, f"cannot {verb} a lock that is not acquired", self.name)
        return self.guard


def _error(kind: type[Exception], message: str, name: str) -> Exception:
    error = kind(message)
    vars(error)["lock_name"] = name
    return error


@contextmanager
def _redis_errors(name: str, unless: type[Error] | tuple[()] = ()) -> Iterator[None]:
    """Raise the exceptions that code written for redis-py catches."""
    try:
        yield
    except unless:
        raise
    except Error as error:
        kinds = {Lost: LockNotOwnedError, Unavailable: redis.ConnectionError}
        raise _error(kinds.get(type(error), redis.RedisError), str(error), name) from error


def _client(url: str, provider: redis.CredentialProvider | None) -> Client:
    key = url, id(provider)
    if key not in _clients:
        # setdefault is atomic. A client that loses the race has not connected yet.
        client = Client(url, prefix="") if provider is None else _with_provider(url, provider)
        if _clients.setdefault(key, client) is client and provider is not None:
            weakref.finalize(provider, _clients.pop, key).atexit = False
    return _clients[key]


def _with_provider(url: str, provider: redis.CredentialProvider) -> Client:
    *user, _ = provider.get_credentials()
    # The client must not keep the provider alive, or neither would ever be collected.
    source = weakref.proxy(provider)

    def password() -> str:
        *current_user, current = source.get_credentials()
        if current_user != user:
            raise ValueError("the credential provider changed the user; only passwords can rotate")
        return str(current)

    login = f"{quote(user[0], safe='')}@" if user else ""
    return Client(url.replace("://", f"://{login}", 1), prefix="", password=password)


def _connect_arguments(client: redis.Redis) -> tuple[str, redis.CredentialProvider | None]:
    schemes: dict[object, str] = {
        redis.Connection: "redis",
        redis.SSLConnection: "rediss",
        redis.UnixDomainSocketConnection: "unix",
    }
    pool = getattr(client, "connection_pool", None)
    if pool is None or not (scheme := schemes.get(pool.connection_class)):
        raise _needs_client("Sentinel, Cluster or a custom connection class")
    settings = {key: value for key, value in pool.connection_kwargs.items() if value}
    for key in settings.keys() - _IMPLIED_TLS - _TLS_FILES.keys():
        if key.startswith("ssl_") or key == "redis_connect_func":
            raise _needs_client(key)
    user, password = (quote(settings.get(it, ""), safe="") for it in ("username", "password"))
    login = f"{user}:{password}@" if user or password else ""
    if scheme == "unix":
        place = quote(settings["path"])
    else:
        host, port = settings.get("host", "localhost"), settings.get("port", 6379)
        place = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    query = f"db={settings.get('db', 0)}"
    for key, option in _TLS_FILES.items():
        query += f"&{option}={quote(str(settings[key]))}" if key in settings else ""
    return f"{scheme}://{login}{place}?{query}", settings.get("credential_provider")


def _needs_client(what: str) -> Invalid:
    return Invalid(
        f"cannot derive a URL from a Redis client that uses {what}: pass lock_class="
        'functools.partial(leasehold.redis.Lock, client=leasehold.connect(url, prefix=""))'
    )
