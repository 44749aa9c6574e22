"""One round of the contention benchmark with kazoo's lock.

Usage: zookeeper_lock.py HOSTS CLIENTS TASKS GRANTS HOLD_SECONDS
Prints each wait and then the elapsed time, in nanoseconds.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

from kazoo.client import KazooClient


def main() -> None:
    hosts, hold = sys.argv[1], float(sys.argv[5])
    client_count, tasks, grants = map(int, sys.argv[2:5])
    clients = [KazooClient(hosts) for _ in range(client_count)]
    for client in clients:
        client.start()
    locks = [clients[task % client_count].Lock("/peer") for task in range(tasks)]
    # A lock's first acquisition also creates its parent node.
    for lock in locks:
        lock.acquire()
        lock.release()
    turns = iter(range(grants))
    waits: list[int] = []

    def contend(task: int) -> None:
        for _ in turns:
            asked = time.perf_counter_ns()
            with locks[task]:
                waits.append(time.perf_counter_ns() - asked)
                time.sleep(hold)

    began = time.perf_counter_ns()
    with ThreadPoolExecutor(tasks) as pool:
        list(pool.map(contend, range(tasks)))
    print(*waits, time.perf_counter_ns() - began, sep="\n")
    for client in clients:
        client.stop()


if __name__ == "__main__":
    main()
