"""`bench_width.py URL CALL SIZE`: the worker that `benches/src/width/worker.rs` describes."""

import asyncio
import sys
from collections.abc import Callable
from functools import cache
from typing import Any

import leasehold
from leasehold.fence import claim_redis

NAME, OTHERS, PERMITS = "orders", "users/", 1_000_000

url, call, size = sys.argv[1], sys.argv[2], int(sys.argv[3])
locks = leasehold.connect(url, wait=60)
loop = asyncio.new_event_loop()
own = [f"own/{number}" for number in range(size)]


def cycle(*names: str, **options: Any) -> int:
    with locks.lock(*names, **options):
        return len(names)


def elect() -> int:
    election = locks.election(NAME)
    with election.candidate("here"):
        return election.leader() is not None


def hand_over() -> int:
    with locks.adopt(locks.lock(NAME).acquire().into_lease()):
        return 1


@cache
def data() -> Any:
    import redis  # only here, so that it adds no memory to the other calls

    return redis.Redis.from_url(url)


def fence() -> int:
    with locks.lock(NAME) as guard:
        return len(claim_redis(data(), guard).run(["SET", NAME, 1]))


async def at_once(names: list[str]) -> int:
    async def take(name: str) -> int:
        async with locks.lock(name):
            return 1

    return sum(await asyncio.gather(*map(take, names)))


def inspect() -> int:
    status = locks.inspect(NAME)
    return 1 + len(status.holders) + status.waiting


calls: dict[str, Callable[[], int]] = {
    "mutex": lambda: cycle(NAME),
    "read": lambda: cycle(NAME, shared=True),
    "permit": lambda: cycle(NAME, permits=PERMITS),
    "try": lambda: locks.lock(NAME).try_acquire() is None,
    "pair": lambda: cycle(*own[:2]),
    "multi": lambda: cycle(*own),
    "elect": elect,
    "hand-over": hand_over,
    "fence": fence,
    "queue": lambda: loop.run_until_complete(at_once([NAME] * size)),
    "spread": lambda: loop.run_until_complete(at_once(own)),
    "inspect": inspect,
    "list": lambda: len(locks.list(OTHERS)),
    "job": lambda: locks.once_per(NAME, "24h", record=True).run_now(lambda: 1),
    "health": lambda: locks.is_job_healthy(f"{OTHERS}0"),
    "jobs": lambda: len(locks.jobs(OTHERS)),
}

for _ in sys.stdin:
    print(int(calls[call]()), flush=True)
