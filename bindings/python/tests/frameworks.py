"""Runs the examples, and gevent. Needs `examples/requirements.txt`, so it is in the deep tier."""

import os
import sqlite3
import tempfile
from contextlib import closing

from celery.contrib.testing.worker import start_worker
from fastapi.testclient import TestClient

from support import REDIS, TIMEOUT, Case

os.environ["LEASEHOLD_URL"] = os.environ["CELERY_BROKER_URL"] = REDIS


class Frameworks(Case):
    def test_fastapi(self):
        os.environ["DATABASE"] = path = self.enterContext(tempfile.TemporaryDirectory()) + "/db"
        from examples.fastapi_app import app, locks

        db = self.enterContext(closing(sqlite3.connect(path, isolation_level=None)))
        db.execute("CREATE TABLE invoices AS SELECT 42 AS id, 'open' AS state, NULL AS fence")
        post = self.enterContext(TestClient(app)).post
        with locks.lock("invoices/42"):
            self.assertEqual(post("/invoices/42/charge").status_code, 409)
        self.assertEqual(post("/invoices/42/charge").status_code, 200)
        self.assertEqual(db.execute("SELECT state FROM invoices").fetchone(), ("charged",))
        db.execute("UPDATE invoices SET fence = ?", [2**53])
        self.assertEqual(post("/invoices/42/charge").status_code, 412)

    def test_celery(self):
        from examples.celery_tasks import app, send_report, sync_account

        with start_worker(app, pool="prefork", concurrency=2, perform_ping_check=False):
            reports = [send_report.delay() for _ in range(3)]
            self.assertCountEqual([it.get(TIMEOUT) for it in reports], ["sent", None, None])
            syncs = [sync_account.delay(7) for _ in range(3)]
            self.assertEqual(len({it.get(TIMEOUT) for it in syncs}), 3)

    def test_a_waiting_greenlet_lets_the_holder_run(self):
        script = """
            import gevent.monkey
            gevent.monkey.patch_all(ssl=False)

            def work():
                with locks.lock("job"):
                    time.sleep(0.01)
                    print(end="x")

            gevent.joinall([gevent.spawn(work) for _ in range(3)], raise_error=True)
        """
        self.assertEqual(self.finish(self.start(script)), "xxx")
