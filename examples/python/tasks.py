# The unique task needs the table exports (id text PRIMARY KEY, balance integer).
import os
from contextlib import suppress
from datetime import timedelta

import leasehold
import psycopg
from celery import Celery, exceptions, signals
from leasehold.fence import claim

app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
locks = leasehold.connect()  # reads LEASEHOLD_URL; each forked worker connects by itself


# A busy account sends the task back to the queue instead of occupying a worker.
@app.task(autoretry_for=(leasehold.Busy, leasehold.Unavailable), retry_backoff=True, max_retries=10)
def deposit(account):
    account = int(account)  # the caller may have passed on a string from a request
    lock = locks.lock(f"accounts/{account}", wait=1)
    with lock as guard, psycopg.connect(os.environ["DATABASE_URL"]) as db:  # commits, then releases
        claim(db, guard)
        [[balance]] = db.execute("SELECT balance FROM accounts WHERE id = %s", [account])
        db.execute("UPDATE accounts SET balance = %s WHERE id = %s", [balance + 1, account])


# Runs once, however many beat schedulers send it. A timedelta counts from each scheduler's start,
# so the schedules are unaligned; with crontab() leave that option out. Without retry_failed, the
# failed run would use up the period, and Celery's retry would be skipped and count as a success.
@app.task(autoretry_for=(OSError, leasehold.Unavailable), retry_backoff=True)
@locks.once_per("report", "1h", unaligned=True, retry_failed=True, record=True)
def send_report():
    return mail_report()


def mail_report():
    return "sent"


app.conf.beat_schedule = {"report": {"task": send_report.name, "schedule": timedelta(hours=1)}}


# Pool processes skip the exit handlers that would close the client.
@signals.worker_process_shutdown.connect
def close_locks(**_):
    locks.close()


def mark_queued(account):
    guard = locks.lock(f"queued/exports/{account}", ttl="10m", label="queue marker").try_acquire()
    return guard and guard.into_lease()


def unmark(marker):
    with suppress(leasehold.Lost, leasehold.Unavailable):  # it is gone, or will expire
        locks.release(marker)


def request_export(account):
    account, task = int(account), None
    if marker := mark_queued(account):
        try:
            if not locks.inspect(f"exports/{account}").holders:
                task = export.delay(account, marker)
        finally:
            if task is None:
                unmark(marker)
    return task  # None if one is queued or running


# The retries must outlast the TTL of a killed worker's lock.
@app.task(bind=True, acks_late=True, reject_on_worker_lost=True, max_retries=10)
def export(self, account, marker):
    try:
        with locks.lock(f"exports/{account}", wait=1) as guard:
            unmark(marker)
            with psycopg.connect(os.environ["DATABASE_URL"]) as db:
                claim(db, guard)
                if not db.execute("SELECT 1 FROM exports WHERE id = %s", [self.request.id]).fetchone():
                    work = "INSERT INTO exports SELECT %s, balance FROM accounts WHERE id = %s"
                    db.execute(work, [self.request.id, account])
    except Exception as error:
        if self.request.retries >= self.max_retries:
            unmark(marker)
            raise
        with suppress(leasehold.Unavailable):
            marker = mark_queued(account) or marker
        try:
            raise self.retry([account, marker], exc=error, countdown=min(2**self.request.retries, 60))
        except exceptions.Reject:  # the retry was not queued, so Celery would drop the task
            unmark(marker)
            raise exceptions.Reject(error, requeue=True)
