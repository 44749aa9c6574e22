"""Green threads and metrics libraries. Needs `examples/requirements.txt`, so it is deep."""

import subprocess
import sys
from pathlib import Path

from opentelemetry import metrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from prometheus_client import REGISTRY

from support import REDIS, Case


class GreenThreads(Case):
    def test_a_waiter_lets_the_holder_and_the_logs_run(self):
        script = """
            import warnings; warnings.simplefilter("ignore")
            import {library}; {patch}

            def work():
                with locks.lock("job"):
                    {library}.sleep(0.01)

            for thread in [{library}.spawn(work) for _ in range(3)]:
                thread.{join}()
            records = []
            logging.getLogger("leasehold").addFilter(records.append)
            guard = locks.lock("job").acquire()
            locks.simulate_loss("job")
            while not records:
                {library}.sleep(0.01)
        """
        for library, join, patch in [
            ("eventlet", "wait", "eventlet.monkey_patch()"),
            ("eventlet", "wait", ""),
            ("gevent", "get", "import gevent.monkey; gevent.monkey.patch_all(ssl=False)"),
            ("gevent", "get", ""),
        ]:
            with self.subTest(library=library, patch=patch):
                # eventlet reports a lock of `threading` that it cannot patch. Leasehold adds none.
                alone = [sys.executable, "-Wignore", "-c", f"import {library}; {patch}"]
                usual = subprocess.run(alone, capture_output=True, text=True, check=True).stderr
                child = self.start(script.format(library=library, join=join, patch=patch))
                self.finish(child, stderr=usual)

    def test_a_timeout_in_a_hook_costs_no_event(self):
        script = """
            import gevent.monkey; gevent.monkey.patch_all(ssl=False)

            def hook(event):
                print(event.kind)
                with gevent.Timeout(0.01):
                    gevent.sleep(60)

            logging.disable()
            with leasehold.connect("memory:", on_event=hook) as locks, locks.lock("job"):
                pass
        """
        self.assertEqual(self.finish(self.start(script)), "acquired\nreleased\n")


class Metrics(Case):
    def run_sample(self, name: str) -> None:
        sample = Path("../../examples/metrics", name).read_text("utf-8")
        exec(sample.replace("redis://127.0.0.1:6379", REDIS), names := {})
        with names["locks"] as locks, locks.lock("invoices/42"):
            pass

    def test_prometheus(self):
        self.run_sample("prometheus.py")
        for kind in ("acquired", "released"):
            labels = {"kind": kind, "group": "invoices", "reason": ""}
            self.assertEqual(REGISTRY.get_sample_value("lock_seconds_count", labels), 1)

    def test_opentelemetry(self):
        metrics.set_meter_provider(MeterProvider([reader := InMemoryMetricReader()]))
        self.run_sample("otel.py")
        (metric,) = reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics
        points = [(it.attributes["kind"], it.count) for it in metric.data.data_points]
        self.assertCountEqual(points, [("acquired", 1), ("released", 1)])
        self.assertEqual(metric.data.data_points[0].explicit_bounds[0], 0.001)
