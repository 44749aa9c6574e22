"""Makes a SQL database or Redis reject the writes of a stale holder.

Call `claim` in a SQL transaction, or `claim_redis`, before you read anything. The statements and
the script are those of `leasehold fence`, so programs in other languages fence each other too.
"""

from collections.abc import Mapping
from functools import partial

from . import _fence_sql as sql
from ._errors import Invalid
from ._fence_drivers import run, run_async
from ._fence_redis import AsyncRedisClaim, RedisClaim
from ._fence_sql import Stale
from ._guard import Guard
from ._types import Duration, encode

__all__ = [
    "AsyncRedisClaim",
    "RedisClaim",
    "Stale",
    "claim",
    "claim_async",
    "claim_redis",
    "claim_redis_async",
    "create_table",
    "create_table_async",
]


def claim(
    connection: object,
    guard: Guard | Mapping[str, int],
    *,
    check_isolation: bool = True,
    idle_timeout: Duration | None = None,
) -> None:
    """Record the guard's fencing token, and make other claims wait until this transaction ends.

    Args:
        connection: A connection of psycopg, psycopg2, PyMySQL, mysqlclient, `sqlite3`, Django or
            SQLAlchemy, or a SQLAlchemy session, whose loaded objects are then expired.
        guard: A guard, all of whose names are claimed, or a fencing token for each resource.
        check_isolation: If False, you guarantee that a MySQL transaction has read nothing yet.
        idle_timeout: How long the transaction may send nothing before PostgreSQL ends it; 0 sets
            no timeout. With a guard, the default is 15 minutes or its TTL, whichever is longer,
            unless the database has a stricter setting.

    Raises:
        Stale: A later holder has claimed the resource. Let it roll the transaction back.
        Lost: The guard no longer holds its lock.
        Invalid: There is no transaction or no table, or the transaction may read stale rows.
    """
    run(connection, _plan(guard, check_isolation, idle_timeout))
    _check(guard)


async def claim_async(
    connection: object,
    guard: Guard | Mapping[str, int],
    *,
    check_isolation: bool = True,
    idle_timeout: Duration | None = None,
) -> None:
    """See `claim`. For asyncpg, and the async connections and sessions of psycopg or SQLAlchemy.

    The loaded objects of an `AsyncSession` are reloaded after the claim.
    """
    await run_async(connection, _plan(guard, check_isolation, idle_timeout))
    _check(guard)


def create_table(connection: object) -> None:
    """Create the table `fences` unless it exists. Commit it as you would any other DDL."""
    run(connection, sql.create_table)


async def create_table_async(connection: object) -> None:
    """See `create_table`."""
    await run_async(connection, sql.create_table)


def claim_redis(client: object, guard: Guard | Mapping[str, int]) -> RedisClaim:
    """Record the guard's fencing token in Redis, which then rejects earlier holders.

    Call it before the first read, and write through the claim that it returns.

    Args:
        client: A `Redis` or `RedisCluster` of redis-py.
        guard: A guard with one name, or one resource and its token: `{"invoices/42": 34}`.

    Raises:
        Stale: A later holder has claimed the resource.
        Lost: The guard no longer holds its lock.
        Invalid: There are several resources, or the name has braces.
    """
    claimed = RedisClaim(client, _tokens(guard))
    try:
        claimed.run()
    except Exception as error:
        claimed._fall_back_to_one_key(error)
        claimed.run()
    _check(guard)
    return claimed


async def claim_redis_async(client: object, guard: Guard | Mapping[str, int]) -> AsyncRedisClaim:
    """See `claim_redis`. For the clients of `redis.asyncio`."""
    claimed = AsyncRedisClaim(client, _tokens(guard))
    try:
        await claimed.run()
    except Exception as error:
        claimed._fall_back_to_one_key(error)
        await claimed.run()
    _check(guard)
    return claimed


def _plan(guard: object, check_isolation: bool, idle_timeout: Duration | None) -> sql.Plan:
    ttl = guard.ttl * 1000 if isinstance(guard, Guard) else None
    request: dict[str, object] = {"tokens": list(_tokens(guard).items()), "ttl": ttl}
    options = encode({"check_isolation": check_isolation, "idle_timeout": idle_timeout})
    return partial(sql.claim, request=request, options=options)


def _check(guard: object) -> None:
    """After the claim, because `Stale` says more than `Lost`."""
    if isinstance(guard, Guard):
        guard.check()


def _tokens(guard: object) -> Mapping[str, int]:
    if isinstance(guard, Guard):
        return guard.fencing_tokens
    expected = "expected the guard of `with lock as guard`, or a dict such as {'invoices/42': 34}"
    if not isinstance(guard, Mapping) or not guard:
        raise TypeError(f"{expected}, not {'an empty dict' if guard == {} else type(guard)}")
    for name, token in guard.items():
        if not isinstance(name, str) or type(token) is not int:
            raise TypeError(f"{expected}, not {{{name!r}: {token!r}}}")
        if not 1 <= token <= 2**53:
            raise Invalid(f"{token} is not a fencing token: they range from 1 to 2^53")
    return guard
