"""`claim_redis` with each client of redis-py, on a standalone server and on a cluster."""

import inspect
import os
import re
import unittest
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest import mock

import redis
import redis.asyncio

import leasehold
from leasehold import Invalid
from leasehold._fence_redis import ADMIT
from leasehold.fence import Stale, claim, claim_redis, claim_redis_async
from support import REDIS

CLUSTER = os.environ["LEASEHOLD_TEST_CLUSTER"]


async def done(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


class Blocking(unittest.IsolatedAsyncioTestCase):
    kind: Any = redis.Redis
    url = REDIS

    async def asyncSetUp(self) -> None:
        self.is_async = "asyncio" in self.kind.__module__
        self.client = await self.open()
        self.key = f"é/{self.id()}"

    async def open(self, **options: object) -> Any:
        client = self.kind.from_url(self.url, **options)
        return await done((self.enterAsyncContext if self.is_async else self.enterContext)(client))

    async def claim(self, client: object, token: int) -> Any:
        function = claim_redis_async if self.is_async else claim_redis
        return await done(function(client, {self.key: token}))

    async def test_a_claim_alone_makes_earlier_holders_stale(self) -> None:
        old = await self.claim(self.client, 9)
        replies = await done(old.run(["GET", self.key], ("INCR", self.key), ["GET", self.key]))
        self.assertEqual(replies, [None, 1, b"1"])
        other = await self.open(decode_responses=True, encoding="latin-1", protocol=2)
        await self.claim(other, 2**53)
        with self.assertRaises(Stale) as caught:
            await done(old.run(["INCR", self.key]))
        error = caught.exception
        self.assertEqual((error.lock, error.fencing_token, error.seen), (self.key, 9, 2**53))
        with self.assertRaises(Stale):
            await self.claim(other, 2**53 - 1)
        self.assertEqual(await done(self.client.get(self.key)), b"1")

    async def test_binary_values_pass_unchanged_after_a_script_flush(self) -> None:
        claimed = await self.claim(self.client, 1)
        await done(self.client.script_flush())
        log = f"{{{self.key}}}/log"
        push = ["RPUSH", log, b"\0\xff", memoryview(b"\x80"), "", 1.5]
        replies = await done(claimed.run(push, ["LRANGE", log, 0, -1]))
        self.assertEqual(replies, [4, [b"\0\xff", b"\x80", b"", b"1.5"]])

    async def test_a_failing_command_repeats_nothing_and_undoes_nothing(self) -> None:
        claimed = await self.claim(self.client, 1)
        with self.assertRaisesRegex(redis.ResponseError, "WRONGTYPE"):
            await done(claimed.run(["INCR", self.key], ["LPOP", self.key], ["INCR", self.key]))
        await done(self.client.set(f"fence:{{{self.key}}}", "other"))
        with self.assertRaisesRegex(Invalid, "does not hold a fencing token"):
            await done(claimed.run(["INCR", self.key]))
        self.assertEqual(await done(self.client.get(self.key)), b"1")

    async def test_a_call_that_the_client_resends_runs_once(self) -> None:
        claimed, log = await self.claim(self.client, 1), f"{{{self.key}}}/log"
        with mock.patch.object(self.client, "evalsha", wraps=self.client.evalsha) as sent:
            commands = ["INCR", self.key], ["LPOP", log], ["SET", log, b"\xff"], ["MGET", log]
            replies = await done(claimed.run(*commands))
            first = sent.call_args.args
        self.assertEqual(replies, [1, None, b"OK", [b"\xff"]])
        await self.claim(self.client, 1)
        self.assertEqual(await done(self.client.evalsha(*first)), [1, replies])
        # The first copy can also arrive after the next call.
        await done(claimed.run(["INCR", self.key]))
        with self.assertRaisesRegex(redis.ResponseError, "overtaken"):
            await done(self.client.evalsha(*first))
        self.assertEqual(await done(self.client.get(self.key)), b"2")

    async def test_a_pipeline_and_the_wrong_function_get_the_next_step(self) -> None:
        for transaction in (False, True):
            with self.assertRaisesRegex(TypeError, "not a pipeline or a MULTI"):
                await self.claim(self.client.pipeline(transaction=transaction), 1)
        wrong = claim_redis if self.is_async else claim_redis_async
        with self.assertRaisesRegex(TypeError, "async: .* claim_redis"):
            await done(wrong(self.client, {"a": 1}))
        self.assertRaisesRegex(TypeError, "claim_redis", claim, self.client, {"a": 1})


class Async(Blocking):
    kind = redis.asyncio.Redis


class Cluster(Blocking):
    kind = redis.RedisCluster
    url = CLUSTER


class AsyncCluster(Cluster):
    kind = redis.asyncio.RedisCluster


class AnyClient(unittest.TestCase):
    def setUp(self) -> None:
        self.client = self.enterContext(redis.from_url(REDIS))
        self.locks = self.enterContext(leasehold.connect("memory:"))

    def test_a_claim_needs_a_client_and_one_resource(self) -> None:
        with self.locks.lock("a", "b") as guard:
            self.assertRaisesRegex(Invalid, "one resource", claim_redis, self.client, guard)
        for name in ("", "{a", "a}"):
            self.assertRaisesRegex(Invalid, "braces", claim_redis, self.client, {name: 1})
        self.assertRaisesRegex(TypeError, "redis-py", claim_redis, REDIS, {"a": 1})

    def test_no_command_runs_if_one_is_malformed(self) -> None:
        claimed = claim_redis(self.client, {self.id(): 1})
        longest = ["RPUSH", self.id(), *range(7898)]
        for bad in ("GET", [], ["DEL", ["a", "b"]], ["SET", "a", None], ["SET", "a", True]):
            self.assertRaises(TypeError, claimed.run, ["RPUSH", self.id(), 0], bad)
        self.assertRaisesRegex(Invalid, "the limit is 7900", claimed.run, [*longest, 0])
        self.assertEqual(claimed.run(longest), [7898])

    def test_a_resent_call_gets_its_error_or_its_replies_even_after_a_later_claim(self) -> None:
        key, evalsha = self.id(), self.client.evalsha
        claimed = claim_redis(self.client, {key: 1})

        def twice(*arguments: object) -> object:
            with suppress(redis.ResponseError):
                evalsha(*arguments)
                self.client.set(f"fence:{{{key}}}", 2)
            return evalsha(*arguments)

        with mock.patch.object(self.client, "evalsha", twice):
            with self.assertRaisesRegex(redis.ResponseError, "WRONGTYPE"):
                claimed.run(["INCR", key], ["LPOP", key])
            self.assertEqual(claimed.run(["INCR", key]), [2])

    def test_redis_keeps_one_expiring_reply_for_each_caller_and_none_of_a_read(self) -> None:
        key = self.id()
        claim_redis(self.client, {key: 1}).run(["get", key])
        self.assertEqual(self.client.keys(f"fence:{{{key}}}:*"), [])
        for token in range(1, 100):
            claim_redis(self.client, {key: token}).run(["INCR", key])
        [kept] = self.client.keys(f"fence:{{{key}}}:*")
        self.assertGreater(self.client.ttl(kept), 0)

    def test_a_forked_child_s_call_is_not_taken_for_its_parent_s(self) -> None:
        claimed = claim_redis(self.client, {self.id(): 1})
        if (child := os.fork()) == 0:
            try:
                claimed.run(["INCR", self.id()])
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        self.assertEqual(claimed.run(["INCR", self.id()]), [2])

    def test_a_guard_that_is_lost_cannot_claim(self) -> None:
        guard = self.locks.lock(self.id()).acquire()
        self.locks.simulate_loss(self.id())
        self.assertRaises(leasehold.Lost, claim_redis, self.client, guard)

    def test_a_reply_that_is_no_acceptance_is_an_error(self) -> None:
        for reply in (b"QUEUED", None, [], [1], [1, [b"OK"]], [2, []], [0, b"x"]):
            with mock.patch.object(self.client, "evalsha", return_value=reply):
                self.assertRaisesRegex(Invalid, "unknown", claim_redis, self.client, {"a": 1})

    def test_a_wrapper_that_adds_a_key_prefix_is_refused(self) -> None:
        def prefixed(_: str, count: int, *words: Any) -> object:
            keys = [b"app:" + key for key in words[:count]]
            return self.client.eval(ADMIT, count, *keys, *words[count:])

        with mock.patch.object(self.client, "evalsha", prefixed):
            self.assertRaisesRegex(Invalid, "key prefix", claim_redis, self.client, {"a": 1})

    def test_the_sample_of_the_manual_runs(self) -> None:
        page = Path("../../docs/fencing-redis.md").read_text("utf-8")
        # The Node.js tests run the second sample, against their own.
        [code, _] = re.findall(r"```python\n(.*?)```", page, re.S)
        exec(code * 2, {"locks": self.locks, "redis_client": self.client})
        self.assertEqual(self.client.hget("accounts/7", "balance"), b"2")
