"""Leader election."""

from collections.abc import AsyncIterator, Iterator
from typing import Unpack

from . import _native
from ._calls import wait, wait_async
from ._lock import Lock
from ._types import CandidateOptions, Leader, encode, to_leader


class Election:
    """An exclusive lock whose holder publishes a value, such as its address."""

    def __init__(self, client: _native.Client, name: str) -> None:
        self._client, self._name = client, name
        self.candidate("")  # validates the name

    def candidate(self, value: str, **options: Unpack[CandidateOptions]) -> Lock:
        """A lock whose holder is the leader. The fencing token is its term."""
        return Lock(self._client.candidate(self._name, value, encode(options)))

    def leader(self) -> Leader | None:
        """The current leader, if there is one."""
        return to_leader(wait(self._client.leader(self._name)))

    async def leader_async(self) -> Leader | None:
        """See `leader`."""
        return to_leader(await wait_async(self._client.leader(self._name)))

    def observe(self) -> Iterator[Leader | None]:
        """Yield the current leader and then each change. Polls twice a second."""
        feed = self._client.leaders(self._name)
        while True:
            yield to_leader(wait(feed.read()))

    async def observe_async(self) -> AsyncIterator[Leader | None]:
        """See `observe`."""
        feed = self._client.leaders(self._name)
        while True:
            yield to_leader(await wait_async(feed.read()))
