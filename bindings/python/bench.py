"""`bench.py URL SUBJECT SPAN_MS [MODE]`: prints one measurement per line.

SUBJECT is leasehold, redis-py, leasehold-asyncio or redis.asyncio. MODE is one of:
  cycle     nanoseconds per uncontended acquire and release (the default)
  hand-off  nanoseconds from a release until a waiter in another process has the lock
  memory    peak RSS in KiB after each tenth of SPAN_MS, which then counts distinct locks
"""

import asyncio
import random
import resource
import subprocess
import sys
from time import monotonic_ns, sleep

import redis.asyncio

import leasehold

url, subject, span, mode = [*sys.argv[1:], "cycle"][:4]
if subject in ("leasehold", "leasehold-asyncio"):
    client, options = leasehold.connect(url), {}
else:
    module = {"redis-py": redis, "redis.asyncio": redis.asyncio}[subject]
    client, options = module.from_url(url), {"timeout": 30}


async def hold(work=monotonic_ns, name="bench"):
    if subject.endswith("asyncio"):
        async with client.lock(name, **options):
            return work()
    with client.lock(name, **options):
        return work()


async def cycle():
    start = monotonic_ns()
    await hold()
    return monotonic_ns() - start


async def measure(step):
    await step()
    samples, end = [], monotonic_ns() + int(span) * 1_000_000
    while monotonic_ns() < end:
        samples.append(await step())
    print(*samples, sep="\n")


async def hand_off():
    command = [sys.executable, "-u", __file__, url, subject, span, "waiter"]
    with subprocess.Popen(
        command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as peer:

        def work():
            peer.stdin.write(b"\n")
            sleep(random.uniform(0.02, 0.12))  # spans the baseline's polling interval
            return monotonic_ns()

        async def step():
            released = await hold(work)
            return int(peer.stdout.readline()) - released

        await measure(step)


async def waiter():
    for _ in sys.stdin:
        print(await hold())


async def memory():
    for tenth in range(10):
        for first in range(0, int(span) // 10, 50):
            await asyncio.gather(*(hold(name=f"bench/{tenth}/{first + it}") for it in range(50)))
        print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss)


modes = {"cycle": lambda: measure(cycle), "hand-off": hand_off, "waiter": waiter, "memory": memory}
asyncio.run(modes[mode]())
