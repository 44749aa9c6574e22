"""`bench.py URL SUBJECT MODE AMOUNT CALLERS`: prints one measurement per line.

SUBJECT is Leasehold, redis-py, redis.asyncio or python-redis-lock. MODE is one of:
  cycle        nanoseconds per uncontended acquire and release, for AMOUNT milliseconds
  async-cycle  the same with asyncio, in CALLERS tasks that each have a name
  hand-off     nanoseconds from a release until a waiter in another process has the lock
  memory       peak RSS in KiB after each tenth of AMOUNT distinct locks

After latencies, the last line is the elapsed time.
"""

import asyncio
import random
import re
import subprocess
import sys
from functools import partial
from pathlib import Path
from time import monotonic_ns, sleep

import redis.asyncio
import redis_lock

import leasehold

WARM_UP_NS = 200_000_000

url, subject, mode, amount, callers = sys.argv[1:]
span_ns = int(amount) * 1_000_000
lock = {
    "Leasehold": lambda: leasehold.connect(url).lock,
    "redis-py": lambda: partial(redis.from_url(url).lock, timeout=30),
    "redis.asyncio": lambda: partial(redis.asyncio.from_url(url).lock, timeout=30),
    "python-redis-lock": lambda: partial(redis_lock.Lock, redis.from_url(url), expire=30),
}[subject]()


def measure(step):
    for span in (WARM_UP_NS, span_ns):
        samples, began = [], monotonic_ns()
        while monotonic_ns() - began < span:
            samples.append(step())
    print(*samples, monotonic_ns() - began, sep="\n")


def cycle():
    start = monotonic_ns()
    with lock("bench"):
        pass
    return monotonic_ns() - start


async def async_cycle():
    async def task(name, end, samples):
        while (start := monotonic_ns()) < end:
            async with lock(name):
                pass
            samples.append(monotonic_ns() - start)

    for span in (WARM_UP_NS, span_ns):
        samples, began = [], monotonic_ns()
        names = (f"bench-{it}" for it in range(int(callers)))
        await asyncio.gather(*(task(name, began + span, samples) for name in names))
    print(*samples, monotonic_ns() - began, sep="\n")


def hand_off():
    command = [sys.executable, "-u", __file__, url, subject, "waiter", amount, callers]
    with subprocess.Popen(
        command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as peer:

        def step():
            with lock("bench"):
                peer.stdin.write(b"\n")
                sleep(random.uniform(0.02, 0.12))  # spans the baseline's polling interval
                released = monotonic_ns()
            return int(peer.stdout.readline()) - released

        measure(step)


def waiter():
    for _ in sys.stdin:
        with lock("bench"):
            acquired = monotonic_ns()
        print(acquired)


async def memory():
    async def task(names):
        for name in names:
            async with lock(name):
                pass

    for tenth in range(10):
        names = (f"bench/{tenth}/{it}" for it in range(int(amount) // 10))
        await asyncio.gather(*(task(names) for _ in range(int(callers))))
        # Not getrusage: its peak survives exec, and so is at least the parent's RSS.
        print(re.findall(r"VmHWM:\s+(\d+)", Path("/proc/self/status").read_text())[0])


{
    "cycle": lambda: measure(cycle),
    "async-cycle": lambda: asyncio.run(async_cycle()),
    "hand-off": hand_off,
    "waiter": waiter,
    "memory": lambda: asyncio.run(memory()),
}[mode]()
