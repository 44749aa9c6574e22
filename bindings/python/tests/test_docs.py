import ast
import io
import re
import socket
import unittest
from contextlib import ExitStack, redirect_stdout
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import redis

import leasehold
from leasehold.fence import Stale
from support import REDIS, Case, samples, unix_only


class Docs(unittest.IsolatedAsyncioTestCase):
    async def test_the_examples_run(self):
        code = "".join(samples())
        names = {"charge": Mock(), "charge_async": AsyncMock()}
        names["redis_client"] = self.enterContext(redis.from_url(REDIS))
        self.enterContext(redirect_stdout(io.StringIO()))
        colleague = self.enterContext(leasehold.connect(REDIS))
        self.enterContext(colleague.lock("report/running"))  # listed, and must not be released
        await eval(compile(code, "python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
        self.assertEqual(names["charge"].call_count, 3)
        names["charge_async"].assert_awaited_once()
        self.assertTrue(colleague.inspect("report/running").holders)
        self.assertRaises(ValueError, names["settle"], "042")
        [holder] = colleague.inspect("report").holders  # the job's period, which other tests need
        self.assertTrue(colleague.force_release("report", holder.owner))

    def run_sample(self, code: str, **names: object) -> str:
        """Runs a complete program, and returns its output."""
        with redirect_stdout(io.StringIO()) as printed, ExitStack() as clients:
            try:
                exec(code, names)
            finally:
                for it in names.values():
                    if isinstance(it, leasehold.Client | redis.Redis):
                        clients.push(it)
        return printed.getvalue()

    def test_the_first_program_prints_its_token_or_the_holder(self) -> None:
        page = "../../docs/python.md"
        program = samples(page)[0]
        free, busy = re.findall(r"```text\n(.*?)```", Path(page).read_text("utf-8"), re.S)[:2]
        self.assertRegex(self.run_sample(program), "^" + re.sub(r"\d+", r"\\d+", free) + "$")
        with leasehold.connect(REDIS) as locks, locks.lock("invoices/42"):
            [holder] = locks.inspect("invoices/42").holders
            expected = busy.replace("process 4242 on web-1", holder.description)
            self.assertEqual(self.run_sample(program), expected)

    def test_the_readme_s_fence_rejects_the_write_that_its_plain_lock_allows(self) -> None:
        plain, fenced = samples("../../README.md")
        db = self.enterContext(redis.from_url(REDIS))
        self.addCleanup(db.delete, "balance")

        def deposit_with_a_stall(program: str) -> None:
            """Between the read and the write, the lock expires and a rival deposits twice."""

            def stall(balance: bytes | int) -> int:
                self.assertEqual(db.delete("lock:balance"), 1)
                self.run_sample(program)
                self.run_sample(program)
                return int(balance)

            db.delete("balance")
            self.run_sample(program, int=stall)

        deposit_with_a_stall(plain)
        self.assertEqual(db.get("balance"), b"10")
        with self.assertRaises(Stale):
            deposit_with_a_stall(fenced)
        self.assertEqual(db.get("balance"), b"20")

    def assert_prints_what_it_shows(self, page):
        """Runs the page's samples in order. The `text` block after each one is its output."""
        text = re.sub(r'"redis://.*?"', repr(REDIS), Path("../../docs", page).read_text("utf-8"))
        pairs = re.findall(r"```python\n([^`]*)```\n\n```text\n([^`]*)```", text)
        self.assertEqual(len(pairs), text.count("```python"))
        names = {}
        for code, output in pairs:
            with self.subTest(code), redirect_stdout(io.StringIO()) as printed:
                exec(code, names)
                self.assertEqual(printed.getvalue(), output)
        names["locks"].close()

    def test_the_lock_types(self):
        self.assert_prints_what_it_shows("lock-types.md")

    def test_operations(self):
        self.assert_prints_what_it_shows("operations.md")

    def test_the_memory_store(self) -> None:
        self.assert_prints_what_it_shows("stores/memory.md")


class Service(Case):
    """The samples of docs/service.md."""

    url = REDIS

    def sample(self, function: str) -> str:
        [code] = (it for it in samples("../../docs/service.md") if f"def {function}(" in it)
        return code

    @unix_only
    def test_sigterm_lets_the_work_finish_and_frees_its_lock(self) -> None:
        program = """
async def work():
    async with locks.lock("job") as guard:
        print("working")
        try:
            await locks.lock("job").acquire_async()
        except leasehold.Unavailable:
            print("draining")
        await asyncio.to_thread(input)
        print("held:", guard.held)

async def main():
    task = asyncio.create_task(work())
    await drain_on_sigterm()

asyncio.run(main())
"""
        child = self.start(self.sample("drain_on_sigterm") + program)
        self.assertEqual(child.stdout.readline(), "working\n")
        child.terminate()
        self.assertEqual(child.stdout.readline(), "draining\n")
        child.stdin.write("\n")
        self.assertEqual(self.finish(child), "held: True\nstill held: []\n")
        self.assertTrue(self.is_free())

    def test_the_health_check_fails_while_the_store_is_down(self) -> None:
        unused = self.enterContext(socket.socket())
        unused.bind(("127.0.0.1", 0))
        down = self.enterContext(leasehold.connect(f"redis://127.0.0.1:{unused.getsockname()[1]}"))
        for locks, status in ((self.locks, 200), (down, 503)):
            exec(self.sample("store_status"), names := {"leasehold": leasehold, "locks": locks})
            self.assertEqual(names["store_status"](), status)

    def test_the_health_check_passes_a_busy_lock_and_fails_on_a_full_store(self) -> None:
        exec(self.sample("store_status"), names := {"leasehold": leasehold, "locks": self.locks})
        with self.locks.lock("health"):
            self.assertEqual(names["store_status"](), 200)
        server = self.enterContext(redis.Redis.from_url(REDIS))
        self.addCleanup(server.config_set, "maxmemory", 0)
        server.config_set("maxmemory", 1)
        self.assertEqual(names["store_status"](), 503)
