"""Turns the native steps of a SQL claim into statements for a driver, and into exceptions."""

import json
from collections.abc import Callable, Generator

from . import _native
from ._errors import Error, Lost, checked, with_hint

type Row = tuple[object, ...] | None
type Statements = Generator[tuple[str, tuple[object, ...]], Row]
"""Yields statements with their parameters, and receives each one's first row or its exception."""

type InTransaction = Callable[[], bool]
"""True if the driver knows that its next statement runs in a transaction. False proves nothing."""

type Plan = Callable[[str, InTransaction], Statements]
"""Takes the dialect: postgres, mysql or sqlite."""


class Stale(Lost):
    """A later holder has claimed the resource, so this one must not write to it."""

    __module__ = "leasehold.fence"
    reason = "taken"
    fencing_token: int
    """The token that was rejected."""
    seen: int
    """The greatest token that the resource has seen."""


def create_table(dialect: str, _: InTransaction) -> Statements:
    return _statements(checked(_native.create_table(dialect)), lambda: False)


def claim(
    dialect: str, in_transaction: InTransaction, request: dict[str, object], options: str
) -> Statements:
    steps = checked(_native.claim(json.dumps({"dialect": dialect, **request}), options))
    return _statements(steps, in_transaction)


def _statements(steps: _native.Steps, in_transaction: InTransaction) -> Statements:
    row: Row = None
    error: Exception | None = None
    while True:
        if error:
            outcome: object = {"error": _describe(error)}
        else:
            outcome = {
                "row": list(map(_text, row or ())),
                "inTransaction": in_transaction() or None,
            }
        step = steps.next(json.dumps(outcome))
        if isinstance(step, _native.Failure):
            _refuse(step, error)
        match json.loads(checked(step)):
            case [sql, values]:
                try:
                    row, error = (yield sql, tuple(map(_parameter, values))), None
                except Exception as failure:
                    row, error = None, failure
            case "rethrow" if error:
                raise error
            case _:
                return


def _refuse(failure: _native.Failure, cause: Exception | None) -> None:
    fields = json.loads(failure.json())
    if fields["code"] == "stale":
        raise stale(fields["lock"], fields["fencing_token"], fields["seen"])
    try:
        checked(failure)
    except Error as refusal:
        raise refusal from cause


def _text(column: object) -> str | None:
    if isinstance(column, bytes | bytearray):
        return column.decode(errors="replace")
    return None if column is None else str(column)


def _parameter(value: object) -> object:
    return value["bytes"].encode() if isinstance(value, dict) else value


def _describe(error: BaseException) -> str:
    """The driver's SQLSTATE and message. ORMs keep its error as the cause of their own."""
    if error.__cause__ is not None:
        return _describe(error.__cause__)
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    return f"{state} {error}".encode(errors="replace").decode()


def explain_idle_timeout(error: BaseException) -> None:
    """Name the option on the driver's error for a transaction that PostgreSQL found idle."""
    hint = "hint: if a claim set this timeout, raise it with claim(..., idle_timeout=...)"
    match error.args:
        case [str(text), *_] if "idle-in-transaction timeout" in text:
            if hint not in getattr(error, "__notes__", ()):
                error.add_note(hint)


def stale(name: str, token: int, seen: int) -> Stale:
    error = Stale(f"{name!r} has been claimed with fencing token {seen}, and {token} is older")
    error.lock = name
    error.fencing_token = token
    error.seen = seen
    hint = "stop, and roll back any transaction: a later holder has acquired the lock"
    return with_hint(error, hint)
