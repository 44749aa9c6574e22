"""The records of periodic jobs."""

import json
from datetime import UTC, datetime
from typing import Any, Literal, NamedTuple


class JobRun(NamedTuple):
    """One run of a periodic job."""

    outcome: Literal["running", "succeeded", "failed", "terminated", "crashed"]
    status: int | None
    """The exit status of a command that failed under the CLI."""
    host: str
    pid: int
    started_at: datetime
    duration: float | None
    """In seconds, and unknown after a crash."""
    fencing_token: int
    manual: bool
    """Whether it was started by hand, with `run_now` or `leasehold run --now`."""


class JobRecord(NamedTuple):
    """The last run and the last success of a periodic job."""

    name: str
    period: float
    """In seconds. For a `cron` job, it is the time from the last start to the next occurrence."""
    failed: bool
    """Whether the last run that is over did not succeed."""
    overdue: bool
    due_at: datetime
    last_run: JobRun
    last_success: JobRun | None


def to_records(text: str) -> list[JobRecord]:
    return list(json.loads(text, object_hook=_convert))


def _convert(fields: dict[str, Any]) -> JobRecord | JobRun:
    for key in fields.keys() & {"started_at", "due_at"}:
        fields[key] = datetime.fromtimestamp(fields[key], UTC)
    return JobRun(**fields) if "outcome" in fields else JobRecord(**fields)
