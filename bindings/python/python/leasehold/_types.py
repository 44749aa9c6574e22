"""Options and reports, which cross the native boundary as JSON."""

import json
import math
from collections.abc import Callable, Mapping
from datetime import timedelta
from os import PathLike
from typing import Any, Literal, NamedTuple, TypedDict

Duration = float | timedelta | str
"""Seconds, a timedelta, or a string with a unit such as "500ms"."""


class Event(NamedTuple):
    """What happened to one name of a lock. It is passed to the option `on_event`."""

    kind: Literal["acquired", "not_acquired", "released", "expired", "lost", "renewal_failing"]
    lock: str
    duration: float
    """Seconds waited or held, or for `renewal_failing` the validity left."""
    fencing_token: int | None
    reason: str | None
    """One of a few fixed words, so it suits a metric's label."""
    message: str | None
    """The text of the error, if there was one."""


class ClientOptions(TypedDict, total=False):
    prefix: str | None
    password: str | Callable[[], str] | None
    password_file: str | PathLike[str] | None
    label: str | None
    wait: Duration | None
    ttl: Duration | None
    connect_timeout: Duration | None
    call_timeout: Duration | None
    token_base: int | None
    on_event: Callable[[Event], object] | None


class AdoptOptions(TypedDict, total=False):
    at_most: Duration | None
    progress_within: Duration | None
    check_transaction: bool
    renew: bool


class LeaseOptions(TypedDict, total=False):
    ttl: Duration | None
    label: str | None
    at_most: Duration | None
    progress_within: Duration | None
    check_transaction: bool


class CronOptions(LeaseOptions, total=False):
    retry_failed: bool
    record: bool
    overdue_after: Duration | None


class JobOptions(CronOptions, total=False):
    unaligned: bool


class CandidateOptions(LeaseOptions, total=False):
    wait: Duration | None


class LockOptions(CandidateOptions, total=False):
    any: bool
    shared: bool
    permits: int | None
    weight: int | None
    at_least: Duration | None
    renew: bool


class Holder(NamedTuple):
    """A holder of a lock. Times are in seconds; a field is None if the store cannot tell."""

    description: str
    owner: str
    kind: Literal["held", "kept", "foreign"]
    """`kept`: released but within its minimum hold. `foreign`: written by another library."""
    mode: Literal["exclusive", "shared", "permit"]
    fencing_token: int | None
    remaining: float | None
    held_for: float | None
    label: str | None
    host: str | None
    pid: int | None


class Status(NamedTuple):
    """A snapshot of a lock: its holders and the number of waiters."""

    name: str
    holders: list[Holder]
    waiting: int


class Leader(NamedTuple):
    """The leader of an election. `value` is empty until the leader has published it."""

    term: int
    value: str


def string(value: object, what: str, hint: str = "") -> str:
    """Refuse anything but a str. The message never quotes the value, which could be a secret."""
    if isinstance(value, str):
        return value
    raise TypeError(f"{what} must be a str, not {type(value).__name__}{hint and ': '}{hint}")


def to_status(fields: Mapping[str, Any]) -> Status:
    return Status(fields["name"], [Holder(**it) for it in fields["holders"]], fields["waiting"])


def to_leader(text: str) -> Leader | None:
    fields = json.loads(text)
    return Leader(**fields) if fields else None


def encode(options: Mapping[str, object]) -> str:
    """Serialize options for the native module, which validates them."""
    return json.dumps({key: _plain(it) for key, it in options.items()}) if options else "{}"


def _plain(value: object) -> object:
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, float) and not math.isfinite(value):
        # JSON has neither infinity nor NaN. Only `wait` accepts 1e308, and no option accepts -1.
        return 1e308 if value > 0 else -1
    return value if value is None or isinstance(value, int | float | str) else {}
