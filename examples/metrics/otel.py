# OpenTelemetry's default buckets would not tell durations under 5 seconds apart.
import leasehold
from opentelemetry import metrics

seconds = metrics.get_meter("leasehold").create_histogram(
    "lock.duration", unit="s", explicit_bucket_boundaries_advisory=[0.001, 0.01, 0.1, 1, 10, 100]
)

def observe(event: leasehold.Event) -> None:
    seconds.record(event.duration, {"kind": event.kind, "reason": event.reason or ""})

locks = leasehold.connect("redis://127.0.0.1:6379", wait=5, on_event=observe)
