"""Options and reports, which cross the native boundary as JSON."""

import json
import math
from collections.abc import Mapping
from datetime import timedelta
from typing import Literal, NamedTuple, TypeAlias, TypedDict

Duration: TypeAlias = float | timedelta | str
"""Seconds, a timedelta, or a string with a unit such as "500ms"."""


class ClientOptions(TypedDict, total=False):
    prefix: str | None
    password: str | None
    label: str | None
    wait: Duration | None
    ttl: Duration | None
    connect_timeout: Duration | None
    call_timeout: Duration | None
    token_base: int | None


class LeaseOptions(TypedDict, total=False):
    ttl: Duration | None
    label: str | None
    at_most: Duration | None
    progress_within: Duration | None


class JobOptions(LeaseOptions, total=False):
    retry_failed: bool


class CandidateOptions(LeaseOptions, total=False):
    wait: Duration | None


class LockOptions(CandidateOptions, total=False):
    shared: bool
    permits: int | None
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


class Status(NamedTuple):
    """A snapshot of a lock: its holders and the number of waiters."""

    name: str
    holders: list[Holder]
    waiting: int


class Leader(NamedTuple):
    """The leader of an election. `value` is empty until the leader has published it."""

    term: int
    value: str


def to_status(text: str) -> Status:
    fields = json.loads(text)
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
        return -1  # JSON has no NaN or infinity; this is refused with the same message
    return value if value is None or isinstance(value, int | float | str) else {}
