import ast
import re
import sqlite3
import unittest
from contextlib import closing
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import redis

from support import REDIS


class Docs(unittest.IsolatedAsyncioTestCase):
    async def test_the_examples_run(self):
        page = Path("../../README.md").read_text() + Path("../../docs/python.md").read_text()
        code = "".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL))
        code = re.sub(r'"redis://.*?"', repr(REDIS), code)
        db = self.enterContext(closing(sqlite3.connect(":memory:")))
        db.execute("CREATE TABLE invoices AS SELECT 42 AS id, 'open' AS state, NULL AS fence")
        names = {"db": db, "charge": Mock(), "charge_async": AsyncMock()}
        names["redis_client"] = self.enterContext(redis.from_url(REDIS))
        await eval(compile(code, "python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
        self.assertEqual(names["charge"].call_count, 4)
