import ast
import io
import sqlite3
import unittest
from contextlib import closing, redirect_stdout
from unittest.mock import AsyncMock, Mock

import redis

from leasehold.fence import create_table
from support import REDIS, samples


class Docs(unittest.IsolatedAsyncioTestCase):
    async def test_the_examples_run(self):
        code = "".join(it for it in samples() if "on_event" not in it)  # see integrations.py
        db = self.enterContext(closing(sqlite3.connect(":memory:")))
        db.execute("CREATE TABLE invoices AS SELECT 42 AS id, 'open' AS state")
        create_table(db)
        names = {"db": db, "charge": Mock(), "charge_async": AsyncMock()}
        names["redis_client"] = self.enterContext(redis.from_url(REDIS))
        self.enterContext(redirect_stdout(io.StringIO()))
        await eval(compile(code, "python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
        self.assertEqual(names["charge"].call_count, 5)
        self.assertEqual(db.execute("SELECT state FROM invoices").fetchone(), ("charged",))
        self.assertEqual(names["locks"].list("report"), [])
