import leasehold
from prometheus_client import Histogram

seconds = Histogram("lock_seconds", "Lock waits and holds", ["kind", "group", "reason"])

def observe(event: leasehold.Event) -> None:
    seconds.labels(event.kind, event.lock.split("/")[0], event.reason or "").observe(event.duration)

locks = leasehold.connect("redis://127.0.0.1:6379", wait=5, on_event=observe)
