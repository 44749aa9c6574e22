"""The records of periodic jobs."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Literal


@dataclass(frozen=True)
class JobRun:
    """One run of a periodic job."""

    outcome: Literal["running", "succeeded", "failed", "terminated", "crashed", "started"]
    """A `started` run had no lock, and the record has only its start. That counts as a success."""
    status: int | None
    """The exit status of a CLI command that failed, or that has left descendants running."""
    host: str
    pid: int
    started_at: datetime
    duration: float | None
    """In seconds, and unknown for a `crashed` or `started` run."""
    fencing_token: int
    manual: bool
    """Whether it was started by hand, with `run_now` or `leasehold run --now`."""


@dataclass(frozen=True)
class JobMiss:
    """Consecutive occurrences of a `cron` job that have no run on record."""

    occurrences: int
    last: datetime
    """The scheduled time of the last of them."""


@dataclass(frozen=True)
class JobRecord:
    """The last run, the last success and the last failure of a periodic job."""

    name: str
    period: float
    """In seconds. For a `cron` job, it is the time from the last start to the next occurrence."""
    failed: bool
    """Whether the last run that is over did not succeed, and is not acknowledged."""
    overdue: bool
    due_at: datetime
    last_run: JobRun
    last_success: JobRun | None
    healthy: bool
    """The verdict of `leasehold jobs --check`: neither failed, overdue, missed nor unconfirmed."""
    missed: bool
    """Whether a run has noticed missed occurrences in the last 15 minutes."""
    last_miss: JobMiss | None
    last_failure: JobRun | None
    """The last run that failed, was terminated or crashed, even if the job has recovered since."""
    unconfirmed: bool
    """Whether the store may have lost a run or a resume, in a crash or a failover.

    Read the hosts' logs before you run the job by hand.
    """


@dataclass(frozen=True)
class JobHistoryEntry:
    """An entry of a job's history. It has either a `run` or a `miss`."""

    due_at: datetime | None
    """The occurrence of a `cron` job's scheduled run, or the first that was missed."""
    run: JobRun | None
    miss: JobMiss | None
    unconfirmed: bool
    """Whether the store may have lost the run's result, or the runs that seem to be missed."""
    acknowledged_by: str | None
    """Who has closed its alert with `leasehold jobs --ack`."""
    acknowledged_at: datetime | None


def to_history(text: str) -> list[JobHistoryEntry]:
    return list(json.loads(text, object_hook=_convert))


def to_records(text: str) -> list[JobRecord]:
    return list(json.loads(text, object_hook=_convert))


def _convert(values: dict[str, Any]) -> JobRecord | JobRun | JobMiss | JobHistoryEntry:
    for key in values.keys() & {"started_at", "due_at", "last", "acknowledged_at"}:
        if values[key] is not None:
            values[key] = datetime.fromtimestamp(values[key], UTC)
    if "last" in values:
        return JobMiss(values["count"], values["last"])
    if "miss" in values:
        return JobHistoryEntry(**values)
    kind = JobRun if "outcome" in values else JobRecord
    return kind(**values)
