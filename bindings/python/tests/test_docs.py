import ast
import io
import unittest
from contextlib import redirect_stdout
from unittest.mock import AsyncMock, Mock

import redis

from support import REDIS, samples


class Docs(unittest.IsolatedAsyncioTestCase):
    async def test_the_examples_run(self):
        code = "".join(it for it in samples() if "on_event" not in it)  # see integrations.py
        names = {"charge": Mock(), "charge_async": AsyncMock()}
        names["redis_client"] = self.enterContext(redis.from_url(REDIS))
        self.enterContext(redirect_stdout(io.StringIO()))
        await eval(compile(code, "python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
        self.assertEqual(names["charge"].call_count, 5)
        self.assertEqual(names["locks"].list("report"), [])
