"""Leader election."""

from collections.abc import AsyncIterator, Iterator
from typing import Unpack

from ._calls import wait, wait_async
from ._connection import Connection
from ._lock import Lock
from ._types import CandidateOptions, Leader, string, to_leader


class Election:
    """An exclusive lock whose holder publishes a value, such as its address."""

    def __init__(self, connection: Connection, name: str) -> None:
        self._connection, self._name = connection, name
        self.candidate("")  # validates the name

    def candidate(self, value: str, **options: Unpack[CandidateOptions]) -> Lock:
        """A lock whose holder is the leader. The fencing token is its term.

        It ignores the client's `wait`, so a standby waits as long as the leader lives.
        """
        return Lock(
            self._connection, "candidate", (self._name, string(value, "the value")), options
        )

    def leader(self) -> Leader | None:
        """The current leader, if there is one."""
        return to_leader(wait(self._connection.ready().leader(self._name)))

    async def leader_async(self) -> Leader | None:
        """See `leader`."""
        return to_leader(await wait_async(self._connection.ready().leader(self._name)))

    def observe(self) -> Iterator[Leader | None]:
        """Yield the current leader and then each change. Polls twice a second."""
        feed = self._connection.ready().leaders(self._name)
        while True:
            yield to_leader(wait(feed.read()))

    async def observe_async(self) -> AsyncIterator[Leader | None]:
        """See `observe`."""
        feed = self._connection.ready().leaders(self._name)
        while True:
            yield to_leader(await wait_async(feed.read()))
