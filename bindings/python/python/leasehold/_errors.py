"""The exceptions. Their fields are plain instance attributes, so they can be pickled."""

import json

from ._native import Failure


class Error(Exception):
    """The base class of Leasehold's errors."""

    __module__ = "leasehold"
    code: str = "internal"
    hint: str | None = None
    """What to do about it. Tracebacks show it as a note."""
    lock: str | None = None
    """The name of the lock concerned."""
    retryable: bool = False
    """Whether the same call may succeed later."""


class Busy(Error):
    """The wait timed out while others held the lock, or with the code contended competed for it."""

    __module__ = "leasehold"
    code = "busy"
    holder: str | None = None
    """A description of the holder, if it is known. The next three fields are the holder's too."""
    label: str | None = None
    host: str | None = None
    pid: int | None = None


class Lost(Error):
    """The lock is no longer held, so the work may have overlapped with another holder's."""

    __module__ = "leasehold"
    code = "lost"
    reason: str = "expired"
    """One of expired, missing, revoked, session_ended, taken, released and forked."""


class Unavailable(Error):
    """The store cannot be reached or did not respond in time."""

    __module__ = "leasehold"
    code = "unavailable"


class Invalid(Error, ValueError):
    """A name, URL or option has a value that is not allowed."""

    __module__ = "leasehold"
    code = "invalid"


_CLASSES: dict[str, type[Error]] = {
    "ambiguous": Unavailable,
    "contended": Busy,
    **{it.code: it for it in (Busy, Lost, Unavailable, Invalid)},
}


def checked[T](result: T | Failure) -> T:
    """Raise the error that the native module has returned, if it is one."""
    if isinstance(result, Failure):
        raise from_json(result.json())
    return result


def from_json(text: str) -> Exception:
    fields = {key: value for key, value in json.loads(text).items() if value is not None}
    if fields["code"] == "type":
        return TypeError(fields["message"])
    error = _CLASSES.get(fields["code"], Error)(fields.pop("message"))
    vars(error).update(fields)
    if error.hint:
        error.add_note(f"hint: {error.hint}")
    return error


def copy(error: Exception, kind: type[Exception] | None = None) -> Exception:
    """The same message and fields, without the traceback, and perhaps in another class."""
    new = (kind or type(error))(*error.args)
    vars(new).update(vars(error))
    return new


def with_hint[E: Error](error: E, hint: str) -> E:
    error.hint = hint
    error.__notes__ = [f"hint: {hint}"]
    return error
