"""The statements of a claim and their order, without I/O. A test compares them with Rust's."""

import re
from collections.abc import Callable, Generator, Mapping
from typing import Any, NamedTuple

from ._errors import Error, Invalid, Lost

type Row = tuple[Any, ...] | None
type Steps = Generator[tuple[str, tuple[object, ...]], Row]
"""Yields statements with their parameters, and receives each one's first row or its exception."""


class Stale(Lost):
    """A later holder has claimed the resource, so this one must not write to it."""

    __module__ = "leasehold.fence"
    reason = "taken"
    fencing_token: int
    """The token that was rejected."""
    seen: int
    """The greatest token that the resource has seen."""


class Dialect(NamedTuple):
    table: str
    claim: str
    seen: str


type InTransaction = Callable[[], bool]
"""True if the driver knows that its next statement runs in a transaction. False proves nothing."""

type Plan = Callable[[Dialect, InTransaction], Steps]

POSTGRES = Dialect(
    table="""\
CREATE TABLE IF NOT EXISTS fences (
  resource text PRIMARY KEY,
  fence bigint NOT NULL
)""",
    claim="""\
INSERT INTO fences (resource, fence) VALUES ($1, $2)
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence
  WHERE coalesce(fences.fence, 0) <= excluded.fence
RETURNING fence""",
    seen="SELECT fence FROM fences WHERE resource = $1",
)

SQLITE = Dialect(
    table="""\
CREATE TABLE IF NOT EXISTS fences (
  resource TEXT PRIMARY KEY,
  fence INTEGER NOT NULL
) WITHOUT ROWID""",
    claim=POSTGRES.claim.replace("$", "?"),
    seen=POSTGRES.seen.replace("$", "?"),
)

MYSQL = Dialect(
    table="""\
CREATE TABLE IF NOT EXISTS fences (
  resource VARBINARY(512) PRIMARY KEY,
  fence BIGINT NOT NULL
) ENGINE = InnoDB""",
    claim="""\
INSERT INTO fences (resource, fence) VALUES (?, ?)
ON DUPLICATE KEY UPDATE fence = GREATEST(COALESCE(fence, 0), VALUES(fence))""",
    seen="SELECT fence FROM fences WHERE resource = ? FOR UPDATE",
)

# A stale token fails a cast, which aborts the transaction and reports the mark.
_POSTGRES_ABORTING_CLAIM = POSTGRES.claim.replace(
    "coalesce(fences.fence, 0) <= excluded.fence",
    "CASE WHEN fences.fence > excluded.fence "
    "THEN CAST('stale fencing token, seen ' || fences.fence AS boolean) ELSE true END",
)

# Also sets the idle timeout, as SET LOCAL would.
_POSTGRES_TIMED_CLAIM = _POSTGRES_ABORTING_CLAIM.replace(
    "VALUES ($1, $2)",
    "SELECT $1, $2 FROM set_config('idle_in_transaction_session_timeout', $3, true)",
)

# IF NOT EXISTS fails if another transaction commits the table meanwhile. The block keeps the
# caller's transaction usable, and its second attempt reports a conflict that was not this race.
_POSTGRES_CONCURRENT_TABLE = f"""\
DO 'BEGIN
{POSTGRES.table};
EXCEPTION WHEN unique_violation OR duplicate_table OR duplicate_object THEN
{POSTGRES.table};
END'"""

_POSTGRES_PLPGSQL = (
    "SELECT 1 FROM pg_language WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE')"
)

# MySQL runs the first comment and MariaDB the second.
_MYSQL_SESSION = "SELECT @@autocommit, /*!50720 @@transaction_isolation */ /*M! @@tx_isolation */"


def create_table(dialect: Dialect, _: InTransaction) -> Steps:
    # Ask first: compatible databases may refuse the block, which would abort the transaction.
    version = (yield "SELECT version()", ()) if dialect is POSTGRES else None
    is_postgres = version and re.match("PostgreSQL .*compiled by", str(version[0]))
    has_plpgsql = is_postgres and (yield _POSTGRES_PLPGSQL, ())
    yield _POSTGRES_CONCURRENT_TABLE if has_plpgsql else dialect.table, ()


def claim(
    dialect: Dialect,
    in_transaction: InTransaction,
    tokens: Mapping[str, int],
    idle_ms: int | None,
    check_isolation: bool,
) -> Steps:
    try:
        if dialect is POSTGRES:
            yield from _claim_postgres(in_transaction, tokens, idle_ms)
        else:
            yield from _prepare_mysql(check_isolation) if dialect is MYSQL else _prepare_sqlite()
            yield from _raise_marks(dialect, tokens)
    except Exception as error:
        if _has_code(error, "42P01", 1146) or "no such table: fences" in str(error):
            statement = " ".join(dialect.table.split())
            hint = f"call create_table() once, or add this to a migration: {statement}"
            raise with_hint(Invalid('there is no table "fences"'), hint) from error
        raise


def _raise_marks(dialect: Dialect, tokens: Mapping[str, int], idle_ms: int | None = None) -> Steps:
    # Every language claims in this order, so that two multi-locks cannot deadlock.
    for name in sorted(tokens):
        # The column is binary, so a string would depend on the connection's character set.
        resource = name.encode() if dialect is MYSQL and not name.isascii() else name
        if dialect is POSTGRES:
            row = yield from _raise_postgres_mark(name, tokens[name], idle_ms)
        else:
            row = yield dialect.claim, (resource, tokens[name])
        row = row or (yield dialect.seen, (resource,))
        _judge(name, tokens[name], row[0] if row else None)


def _raise_postgres_mark(
    name: str, token: int, idle_ms: int | None
) -> Generator[tuple[str, tuple[object, ...]], Row, Row]:
    try:
        if idle_ms:
            return (yield _POSTGRES_TIMED_CLAIM, (name, token, str(idle_ms)))
        return (yield _POSTGRES_ABORTING_CLAIM, (name, token))
    except Exception as error:
        if seen := re.search(r"stale fencing token, seen (\d+)", str(error)):
            raise stale(name, token, int(seen[1])) from None
        raise


def _claim_postgres(
    in_transaction: InTransaction, tokens: Mapping[str, int], idle_ms: int | None
) -> Steps:
    """Any isolation level is safe: a claim fails with 40001 if its snapshot lacks another claim."""
    is_reported = in_transaction()
    if not is_reported:
        yield from _require_postgres_transaction()
    yield from _raise_marks(POSTGRES, tokens, idle_ms)
    # asyncpg's report is outdated while a cancelled COMMIT is under way.
    if is_reported and not in_transaction():
        yield from _require_postgres_transaction()


def _require_postgres_transaction() -> Steps:
    try:
        # The claim takes this lock anyway. Taking it explicitly fails outside a transaction.
        yield "LOCK TABLE fences IN ROW EXCLUSIVE MODE", ()
    except Exception as error:
        if _has_code(error, "25P01"):
            raise _no_transaction() from None
        raise


def _prepare_mysql(check_isolation: bool) -> Steps:
    """REPEATABLE READ keeps the snapshot of its first read, which may predate the claim."""
    autocommit, isolation = (yield _MYSQL_SESSION, ()) or ()
    keeps_snapshot = check_isolation and isolation in ("REPEATABLE-READ", b"REPEATABLE-READ")
    if not autocommit and not keeps_snapshot:
        return
    try:
        yield "SET TRANSACTION READ WRITE", ()  # fails if a transaction has begun
    except Exception as error:
        if not _has_code(error, 1568):
            raise
        if keeps_snapshot:
            raise with_hint(
                Invalid("under REPEATABLE READ, a transaction that has begun may read stale rows"),
                "set the connection to READ COMMITTED before the transaction begins; or, if "
                "nothing is read between BEGIN and the claim, pass check_isolation=False",
            ) from None
    else:
        if autocommit:
            raise _no_transaction()


def _prepare_sqlite() -> Steps:
    """SQLite refuses a write from a stale snapshot by itself."""
    yield "UPDATE fences SET fence = fence WHERE 0", ()  # `sqlite3` begins before a write
    try:
        yield "BEGIN", ()
    except Exception as error:
        if "within a transaction" not in str(error):
            raise
    else:
        yield "ROLLBACK", ()
        raise _no_transaction()


def _judge(name: str, token: int, seen: object) -> None:
    if isinstance(seen, int) and seen > token:
        raise stale(name, token, seen)
    if seen != token:
        found = "no row" if seen is None else repr(seen)
        raise with_hint(
            Invalid(f'table "fences" has {found} for {name!r} after a claim with {token}'),
            "check its column types, triggers and row policies",
        )


def _no_transaction() -> Invalid:
    return with_hint(
        Invalid("the connection is in autocommit mode, so the claim would protect nothing"),
        "claim inside the transaction that does the work, such as `with connection.transaction():` "
        "or Django's `with transaction.atomic():`",
    )


def _has_code(error: BaseException | None, *codes: str | int) -> bool:
    """Whether the driver's error has this SQLSTATE or MySQL number. ORMs keep it as the cause."""
    if error is None:
        return False
    own = (getattr(error, "sqlstate", None), getattr(error, "pgcode", None), *error.args[:1])
    return any(it in codes for it in own) or _has_code(error.__cause__, *codes)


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


def with_hint[E: Error](error: E, hint: str) -> E:
    error.hint = hint
    error.add_note(f"hint: {hint}")
    return error
