"""Distributed locks with automatic renewal, fencing tokens and loss notification.

>>> locks = connect("memory:")
>>> with locks.lock("invoices/42", wait=5) as guard:
...     guard.held
True
"""

from . import _interpreter  # noqa: F401
from ._client import Client, connect
from ._decorator import Job, current_guard
from ._election import Election
from ._errors import Busy, Error, Invalid, Lost, Unavailable
from ._guard import Guard
from ._jobs import JobHistoryEntry, JobMiss, JobRecord, JobRun
from ._lock import Lock
from ._native import VERSION as __version__
from ._types import Duration, Event, Holder, Leader, Status

__all__ = [
    "Busy",
    "Client",
    "Duration",
    "Election",
    "Error",
    "Event",
    "Guard",
    "Holder",
    "Invalid",
    "Job",
    "JobHistoryEntry",
    "JobMiss",
    "JobRecord",
    "JobRun",
    "Leader",
    "Lock",
    "Lost",
    "Status",
    "Unavailable",
    "__version__",
    "connect",
    "current_guard",
]
