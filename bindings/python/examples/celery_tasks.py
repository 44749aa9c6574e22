"""One task at a time per account, and one report per hour: `celery -A celery_tasks worker`."""

import os

from celery import Celery

import leasehold

app = Celery(backend=os.environ["CELERY_BROKER_URL"])
locks = leasehold.connect(os.environ["LEASEHOLD_URL"])  # each forked worker connects by itself


# A busy account sends the task back to the queue instead of occupying a worker.
@app.task(autoretry_for=(leasehold.Busy, leasehold.Unavailable), retry_backoff=True, max_retries=10)
@locks.locked("accounts/{account}", wait=1)
def sync_account(account: int) -> int:
    return leasehold.current_guard().fencing_token


# Runs once, however many beat schedulers send it.
@app.task
@locks.once_per("report", "1h")
def send_report() -> str:
    return "sent"
