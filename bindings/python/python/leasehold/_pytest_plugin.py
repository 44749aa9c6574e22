"""Loaded by pytest through the package's entry point."""

from collections.abc import Iterator

import pytest

from ._client import Client
from .testing import memory_store


@pytest.fixture
def leasehold_store() -> Iterator[Client]:
    """An empty memory store, which every Leasehold client uses during this test."""
    with memory_store() as client:
        yield client
