"""Keeps tests away from the real store. Under pytest, use the fixture `leasehold_store`."""

from collections.abc import Iterator
from contextlib import contextmanager

from ._client import Client
from ._connection import test_stores

__all__ = ["memory_store"]


@contextmanager
def memory_store() -> Iterator[Client]:
    """Redirect every client of this process to one empty memory store, and yield a client of it.

    This includes clients, locks and decorators that were created earlier. Their `wait`, `ttl` and
    `label` still apply, their other options do not, and their `close` does nothing.
    """
    client = Client("memory:")
    test_stores.append(client._connection)
    try:
        with client:
            yield client
    finally:
        test_stores.remove(client._connection)
