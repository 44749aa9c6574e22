"""Runs fenced commands on the user's Redis client, which it recognizes without importing it."""

import hashlib
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from . import _native
from ._errors import Invalid, with_hint
from ._fence_sql import stale

Word = str | bytes | bytearray | memoryview | int | float  # `isinstance` refuses a `type` alias
type Command = Sequence[Word]

ADMIT = _native.REDIS_SCRIPT.encode()
_SHA = hashlib.sha1(ADMIT, usedforsecurity=False).hexdigest()

# Lua in Redis unpacks fewer than 8000 values.
_MAX_WORDS = 7900

# The id, the last call's number and the process of each caller that has no call under way. Redis
# keeps the last reply of each, so they are reused.
_idle_callers: list[tuple[str, int, int]] = []


@contextmanager
def _once() -> Iterator[list[Word]]:
    """The arguments by which the script recognizes a call that the client has resent."""
    try:
        caller, number, process = _idle_callers.pop()
    except IndexError:
        process = 0
    if process != os.getpid():  # a forked child must not use its parent's callers
        caller, number, process = os.urandom(16).hex(), 0, os.getpid()
    try:
        yield ["ONCE", caller, number + 1]
    finally:
        _idle_callers.append((caller, number + 1, process))


class _Claim:
    """The steps that need no I/O."""

    def __init__(self, client: Any, tokens: Mapping[str, int]) -> None:
        _check_client(client, isinstance(self, AsyncRedisClaim))
        self._client = client
        self._resource = _resource(tokens)
        self._token = tokens[self._resource]
        self._mark = f"fence:{{{self._resource}}}"
        # The second key never exists, which makes a cluster refuse a slot that is moving.
        self._keys = [self._mark, f"{self._mark}:{{moving}}"]

    def _fall_back_to_one_key(self, error: Exception) -> None:
        """Prepare to repeat a claim whose second key was refused. Raise any other error."""
        # The ACL may name only the mark, and Redis Enterprise may hash the keys to different slots.
        spans_slots = "hash to the same slot" in str(error)  # redis-py strips the code CROSSSLOT
        if type(error).__name__ != "NoPermissionError" and not spans_slots:
            raise error
        self._keys = [self._mark]

    def _arguments(self, commands: Sequence[Command], once: list[Word]) -> list[Word]:
        # The keys are UTF-8 in every language, whatever the client's encoding is.
        arguments: list[Word] = [len(self._keys), *map(str.encode, self._keys), self._token, *once]
        for command in commands:
            _check_command(command)
            arguments += [len(command), *command]
        return arguments

    def _replies(self, reply: object, count: int) -> list[Any]:
        match reply:
            case [1, list(replies)] if len(replies) == count:
                return replies
            case [0, str() | bytes() as seen] if seen.isdigit():
                raise stale(self._resource, self._token, int(seen))
        raise with_hint(
            Invalid("the client did not return the fence's reply, so the outcome is unknown"),
            "pass a client that is not inside MULTI",
        )

    @contextmanager
    def _explaining_refusals(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            if str(error).startswith("FENCE KEYS[1]"):
                raise with_hint(
                    Invalid("the client has a key prefix, which fenced commands would not get"),
                    "pass a client without it; use full key names in the commands, and the data's "
                    "full key as the resource: {'app:invoices/42': guard.fencing_token}",
                ) from error
            if str(error).startswith("FENCE "):
                raise with_hint(
                    Invalid(f"the key {self._mark} does not hold a fencing token"),
                    "check whether another program uses that key",
                ) from error
            raise


class RedisClaim(_Claim):
    """A claimed resource in Redis. Only `claim_redis` creates one. It needs no release."""

    __module__ = "leasehold.fence"

    def run(self, *commands: Command) -> list[Any]:
        """Check the token and run the commands in one atomic step. Return one reply per command.

        If a command fails, the client's error is raised, and those before it are not undone.
        If the client resends the call, it gets the first replies, and nothing runs twice.

        Args:
            commands: Each is a list or a tuple, such as `["HSET", "invoices/42", "total", 250]`.

        Raises:
            Stale: A later holder has claimed the resource.
        """
        with _once() as once, self._explaining_refusals():
            arguments = self._arguments(commands, once)
            try:
                reply = self._client.evalsha(_SHA, *arguments)
            except Exception as error:
                if not _is_no_script(error):
                    raise
                reply = self._client.eval(ADMIT, *arguments)
        return self._replies(reply, len(commands))


class AsyncRedisClaim(_Claim):
    """A claimed resource in Redis. Only `claim_redis_async` creates one. It needs no release."""

    __module__ = "leasehold.fence"

    async def run(self, *commands: Command) -> list[Any]:
        """See `RedisClaim.run`. The commands of a cancelled call may still run."""
        with _once() as once, self._explaining_refusals():
            arguments = self._arguments(commands, once)
            try:
                reply = await self._client.evalsha(_SHA, *arguments)
            except Exception as error:
                if not _is_no_script(error):
                    raise
                reply = await self._client.eval(ADMIT, *arguments)
        return self._replies(reply, len(commands))


def _is_no_script(error: Exception) -> bool:
    """After any other error, the commands may have run."""
    return type(error).__name__ == "NoScriptError"


def _check_client(client: object, expects_async: bool) -> None:
    if not hasattr(client, "evalsha"):
        raise TypeError(f"expected a client of redis-py, not {type(client).__name__}")
    if hasattr(client, "execute"):
        raise TypeError(
            "expected a Redis client, not a pipeline or a MULTI: pass the client, and give the "
            "commands to the claim's run()"
        )
    is_async = hasattr(client, "__aenter__")
    if is_async and not expects_async:
        raise TypeError("this client is async: await claim_redis_async()")
    if expects_async and not is_async:
        raise TypeError("this client is not async: call claim_redis()")


def _resource(tokens: Mapping[str, int]) -> str:
    if len(tokens) > 1:
        raise with_hint(
            Invalid(f"a claim in Redis covers one resource, not {len(tokens)}"),
            "claim each one with {name: guard.fencing_tokens[name]}",
        )
    [resource] = tokens
    if not resource or "{" in resource or "}" in resource:
        raise with_hint(
            Invalid(f"the resource {resource!r} is empty or has braces"),
            "pass {resource: guard.fencing_token} with a name that only this lock uses; in a "
            "cluster, that must be the data's hash tag",
        )
    return resource


def _check_command(command: object) -> None:
    """Refuse what would fail only after earlier commands have run."""
    if not isinstance(command, list | tuple) or not command:
        raise TypeError('each command must be a non-empty list or tuple, as in run(["GET", "key"])')
    if len(command) > _MAX_WORDS:
        raise with_hint(
            Invalid(f"a command has {len(command)} arguments; the limit is {_MAX_WORDS}"),
            "split it into several in the same call",
        )
    for word in command:
        if isinstance(word, bool) or not isinstance(word, Word):
            kind = type(word).__name__
            hint = ": unpack it, as in run(*commands)" if isinstance(word, list | tuple) else ""
            raise TypeError(f"a command takes strings, numbers and bytes, not {kind}{hint}")
