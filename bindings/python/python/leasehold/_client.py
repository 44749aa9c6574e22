"""The entry point."""

import builtins
import json
from collections.abc import Callable, Mapping
from functools import partial
from types import EllipsisType
from typing import Any, Literal, Self, Unpack, overload
lazy import asyncio

from . import _native
from ._calls import Wait, complete, wait, wait_async, wait_blocking
from ._connection import Connection
from ._decorator import Job, SkippingDecorator, locked
from ._election import Election
from ._errors import checked
from ._guard import Guard, to_guard
from ._hooks import install
from ._jobs import JobHistoryEntry, JobRecord, to_history, to_records
from ._lock import Lock, take_option
from ._types import (
    AdoptOptions,
    ClientOptions,
    CronOptions,
    Duration,
    JobOptions,
    LockOptions,
    Status,
    encode,
    string,
    to_status,
)


class Client:
    """A connection to a store. Threads, event loops and forked children may share it."""

    def __init__(self, url: str | EllipsisType = ..., **options: Unpack[ClientOptions]) -> None:
        self._connection = Connection(None if url is ... else _url(url), options)
        install()  # early, to see the reads that precede the first lock

    def lock(self, *names: str, **options: Unpack[LockOptions]) -> Lock:
        """Describe a lock. Several names are acquired together, or not at all.

        Args:
            wait: How long to wait for the lock or for an unavailable store. `math.inf` waits
                without a limit, as permits do by default. Other locks give up after about 30
                seconds, or after their TTL if that is longer.
            ttl: How long the lock outlives a holder that crashed. Default: 30 s on most stores.
            any: Acquire only one of the names, whichever is free. `Guard.name` tells which.
            shared: Acquire a read lock. The plain lock of the same name is the write lock.
            permits: Acquire one permit of a semaphore of this size.
            weight: Acquire so many of those permits instead of one.
            at_least: Keep the name taken for this long, even after the release. With `permits`,
                that is a rate limit.
            at_most: Lose the lock after this long.
            progress_within: Renew only while `Guard.progress` is called this often.
            renew: If False, the lock expires after `ttl` unless it is extended.
            label: Shown by `inspect` and `leasehold status`.
            check_transaction: If False, the lock does not wait for Django or SQLAlchemy to commit
                the writes made under it. Use it for a lock that protects something else.
        """
        for position, name in enumerate(names):
            if not isinstance(name, str):
                string(name, "a lock name", _name_hint(name, position))
        return Lock(self._connection, "lock", (names,), options)

    @overload
    def locked[F: Callable[..., Any]](
        self, *names: str, skip_if_busy: Literal[False] = False, **options: Unpack[LockOptions]
    ) -> Callable[[F], F]: ...
    @overload
    def locked(
        self, *names: str, skip_if_busy: bool, **options: Unpack[LockOptions]
    ) -> SkippingDecorator: ...
    def locked(
        self, *names: str, skip_if_busy: bool = False, **options: Unpack[LockOptions]
    ) -> Callable[..., Any]:
        """Decorate a plain or async function so that each call holds the lock.

        The names are format strings over the function's arguments: `"invoices/{invoice.id}"`.

        Args:
            skip_if_busy: Return None instead of calling the function if the lock is held. The call
                then waits only if you also pass `wait` here, whatever the client's `wait` is. An
                outage still raises `Unavailable`.
        """
        if not isinstance(skip_if_busy, bool):
            raise TypeError(f"skip_if_busy must be True or False, not {skip_if_busy!r}")
        if skip_if_busy and options.get("wait") is None:
            options["wait"] = 0
        self.lock(*names, **options)  # validates both
        return lambda work: locked(work, names, partial(self.lock, **options), skip_if_busy)

    def cron(
        self,
        name: str,
        expression: str,
        *,
        timezone: str,
        deadline: Duration | None = None,
        wait: Duration | None = None,
        skip_if_busy: bool = False,
        **options: Unpack[CronOptions],
    ) -> Job:
        """Describe a job that starts at most once per occurrence of a cron schedule.

        It schedules nothing: every host calls it at the scheduled times, or every minute.

        Args:
            expression: Five fields such as "0 6 * * 1-5", or an alias such as "@daily".
            timezone: An IANA name, such as "Europe/Berlin" or "UTC".
            deadline: How long after an occurrence a late call still runs it. The default is one
                hour, or half the time to the next occurrence if that is less.
            wait: How long a call waits for an unavailable store or an earlier run, at most until
                the deadline. By default it does not wait, whatever the client's `wait` is.
            skip_if_busy: Skip the call instead of raising `Busy` if an earlier run still holds the
                lock. The record does not count that as a miss.
            options: Those of `once_per`, except `unaligned`.
        """
        timing = {"cron": string(expression, "the cron expression")}
        own = {"deadline": deadline, "wait": wait, "skip_if_busy": skip_if_busy}
        return self._job(name, timing, {**options, "timezone": timezone, **own})

    def once_per(self, name: str, period: Duration, **options: Unpack[JobOptions]) -> Job:
        """Describe a job that every host schedules and only one runs in each period.

        Args:
            unaligned: For interval timers that start at different times. All hosts must set it.
            retry_failed: Let a later call in the same period run the job if this run fails.
            record: Leave a record of each run, for `jobs` and `leasehold jobs`.
            overdue_after: How late a run may be before the record counts as overdue.
            ttl, label, at_most, progress_within, check_transaction: As for `lock`.
        """
        return self._job(name, {"period": period}, options)

    def _job(self, name: str, timing: Mapping[str, object], options: Mapping[str, object]) -> Job:
        def lock(now: bool) -> Lock:
            arguments = (_name(name), encode({**timing, "now": now}))
            return Lock(self._connection, "job", arguments, options)

        return Job(lock(False), partial(lock, True))

    def jobs(self, prefix: str = "") -> builtins.list[JobRecord]:
        """Report the records of the periodic jobs whose names begin with `prefix`."""
        return to_records(wait(self._ready().jobs(string(prefix, "the prefix"))))

    async def jobs_async(self, prefix: str = "") -> builtins.list[JobRecord]:
        """See `jobs`."""
        return to_records(await wait_async(self._ready().jobs(string(prefix, "the prefix"))))

    def job_history(self, name: str) -> list[JobHistoryEntry]:
        """Report the last twenty recorded runs of a job and the misses between, newest first."""
        return to_history(wait(self._ready().job_history(_name(name))))

    async def job_history_async(self, name: str) -> list[JobHistoryEntry]:
        """See `job_history`."""
        return to_history(await wait_async(self._ready().job_history(_name(name))))

    def is_job_healthy(self, name: str) -> bool:
        """Report whether the job `name` has a healthy record, without a scan of the store."""
        return bool(wait(self._ready().is_job_healthy(_name(name))) == "true")

    async def is_job_healthy_async(self, name: str) -> bool:
        """See `is_job_healthy`."""
        return bool(await wait_async(self._ready().is_job_healthy(_name(name))) == "true")

    def election(self, name: str) -> Election:
        """Describe a leader election."""
        return Election(self._connection, _name(name))

    def adopt(self, lease: str, **options: Unpack[AdoptOptions]) -> Guard:
        """Take over a lease from `Guard.into_lease` or the CLI. Raise `Lost` if it has ended.

        Raises `Busy` while another process has adopted it. The options are those of `lock`.
        """
        return complete(self._adopt(lease, options, wait_blocking))

    async def adopt_async(self, lease: str, **options: Unpack[AdoptOptions]) -> Guard:
        """See `adopt`."""
        return await self._adopt(lease, options, wait_async)

    async def _adopt(self, lease: str, options: AdoptOptions, wait: Wait) -> Guard:
        others, checks = take_option(options)
        client, checks = self._ready(), checks and install()
        native = await wait(checked(client.adopt(_lease(lease), encode(others))))
        return to_guard(native, client, checks)

    def renew(self, lease: str, ttl: Duration | None = None) -> str:
        """Restart a lease's TTL, or raise it to `ttl`, without adopting it. Return the lease."""
        return str(wait(self._ready().renew(_lease(lease), encode({"ttl": ttl}))))

    async def renew_async(self, lease: str, ttl: Duration | None = None) -> str:
        """See `renew`."""
        return str(await wait_async(self._ready().renew(_lease(lease), encode({"ttl": ttl}))))

    def release(self, lease: str) -> None:
        """Release a lease without adopting it. Raise `Lost` if it has ended."""
        wait(self._ready().release(_lease(lease)))

    async def release_async(self, lease: str) -> None:
        """See `release`."""
        await wait_async(self._ready().release(_lease(lease)))

    def inspect(self, name: str) -> Status:
        """Report who holds a lock and how many wait for it."""
        return to_status(json.loads(wait(self._ready().inspect(_name(name)))))

    async def inspect_async(self, name: str) -> Status:
        """See `inspect`."""
        return to_status(json.loads(await wait_async(self._ready().inspect(_name(name)))))

    def list(self, prefix: str = "") -> builtins.list[Status]:
        """Report the locks that are held or waited for, and whose names begin with `prefix`."""
        call = self._ready().list(string(prefix, "the prefix"))
        return [to_status(it) for it in json.loads(wait(call))]

    async def list_async(self, prefix: str = "") -> builtins.list[Status]:
        """See `list`."""
        call = self._ready().list(string(prefix, "the prefix"))
        return [to_status(it) for it in json.loads(await wait_async(call))]

    def force_release(self, name: str, owner: str) -> bool:
        """End the hold of `owner`, from `inspect`. Return False if it no longer holds the lock.

        The holder may still be working: only a fencing token stops its writes.
        """
        return bool(json.loads(wait(self._force_release(name, owner))))

    async def force_release_async(self, name: str, owner: str) -> bool:
        """See `force_release`."""
        return bool(json.loads(await wait_async(self._force_release(name, owner))))

    def _force_release(self, name: str, owner: str) -> _native.Call:
        owner = string(owner, "the owner", "pass the `owner` of one of inspect(name).holders")
        return self._ready().force_release(_name(name), owner)

    def ping(self) -> None:
        """Connect if necessary, and raise an error unless the store responds."""
        wait(self._ready().ping())

    async def ping_async(self) -> None:
        """See `ping`."""
        await wait_async(self._ready().ping())

    def simulate_loss(self, name: str) -> None:
        """Make the holders of a lock lose it. For tests on `memory:`."""
        wait(self._ready().simulate_loss(_name(name)))

    async def simulate_loss_async(self, name: str) -> None:
        """See `simulate_loss`."""
        await wait_async(self._ready().simulate_loss(_name(name)))

    def drain(self, timeout: Duration) -> builtins.list[str]:
        """Refuse new acquisitions, wait up to `timeout` for open guards, and then close.

        If guards remain, return their names and stay open. They are renewed until they are
        released or the process ends.
        """
        if self._connection.is_redirected():
            return []
        held: builtins.list[str] = json.loads(wait(self._connection.drain(timeout)))
        if not held:
            self.close()
        return held

    async def drain_async(self, timeout: Duration) -> builtins.list[str]:
        """See `drain`."""
        if self._connection.is_redirected():
            return []
        held: builtins.list[str] = json.loads(await wait_async(self._connection.drain(timeout)))
        if not held:
            await self.close_async()
        return held

    def close(self) -> None:
        """Release all locks and fail all pending and future calls. Runs at exit by itself."""
        if not self._connection.is_redirected():
            self._disconnect()

    def _disconnect(self) -> None:
        try:
            wait(self._connection.close())
        finally:
            self._connection.flush()

    async def close_async(self) -> None:
        """See `close`."""
        if self._connection.is_redirected():
            return
        try:
            await wait_async(self._connection.close())
        finally:
            if self._connection.has_hook():
                await asyncio.to_thread(self._connection.flush)

    def _ready(self) -> _native.Client:
        return self._connection.ready()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close_async()


def connect(url: str | EllipsisType = ..., **options: Unpack[ClientOptions]) -> Client:
    """Validate the URL and return a client, which connects on first use.

    Args:
        url: The store, such as `redis://HOST`, `postgres://USER@HOST/DB`, `file:` or `memory:`.
            Without it, LEASEHOLD_URL, LEASEHOLD_PREFIX and LEASEHOLD_TOKEN_BASE are read.
            With it, the last two must be unset or replaced by their options.
        prefix: Prepended to every name. Default: `lock:` on Redis and Redlock, `lock/` on etcd,
            `/locks` on ZooKeeper, and none elsewhere.
        password: Replaces the password in the URL. A function is called for each new connection,
            in a thread of its own.
        password_file: A file with the password, which is read for each new connection.
        wait, ttl, label: Defaults for `Client.lock`.
        connect_timeout, call_timeout: Default: 5 s each.
        token_base: Added to fencing tokens, after a migration from another store.
        on_event: Called with each `Event`, in a thread of its own.
    """
    return Client(url, **options)


def _url(url: object) -> str:
    if isinstance(url, Mapping):
        return string(url, "the URL", "for an entry of Django's DATABASES, use leasehold.django")
    if hasattr(url, "evalsha"):
        hint = (
            'Leasehold opens its own connections, so call connect("redis://HOST:PORT/DB", '
            "prefix=...), where prefix plus name must equal the old lock's full key"
        )
        return string(url, "the URL", hint)
    if hasattr(url, "cursor") or hasattr(url, "dialect"):
        return string(url, "the URL", 'pass one such as "postgres://USER@HOST/DB"')
    return string(url, "the URL", "to read LEASEHOLD_URL, call connect() without one")


def _name(name: object) -> str:
    return string(name, "a lock name")


def _name_hint(name: object, position: int) -> str:
    if callable(name):
        return 'give the decorator a name, as in @locked("a")'
    if isinstance(name, list | tuple | set | frozenset):
        return "pass several names as separate arguments, as in lock(*names)"
    if isinstance(name, bytes):
        return "decode it"
    if position > 0:
        return 'options are keywords, as in lock("a", "b", wait=5)'
    return 'put it in a name, as in f"invoices/{id}"'


def _lease(lease: object) -> str:
    return string(lease, "a lease", "pass what guard.into_lease() returned")
