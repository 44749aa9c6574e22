"""Locked writes beside the packages that wrap the same methods, and in a real Celery worker."""

from itertools import product

from celery import Celery

from bank import MYSQL, Bank
from projects import Project, database_entry
from support import REDIS, TIMEOUT

SETTINGS = {
    "cachalot": "INSTALLED_APPS += ['cachalot']",
    "cacheops": f"""
INSTALLED_APPS += ['cacheops']
CACHEOPS_REDIS, CACHEOPS = {REDIS!r}, {{'shop.*': {{'ops': 'all', 'timeout': 600}}}}
CACHEOPS_PREFIX = lambda _: __file__
""",
    "debug_toolbar": """
INSTALLED_APPS += ['django.contrib.staticfiles', 'debug_toolbar']
MIDDLEWARE = ['debug_toolbar.middleware.DebugToolbarMiddleware']
TEMPLATES = [{'BACKEND': 'django.template.backends.django.DjangoTemplates', 'APP_DIRS': True}]
DEBUG, INTERNAL_IPS, STATIC_URL = True, ['127.0.0.1'], '/static/'
""",
    "sentry": "",
    "opentelemetry": "",
}

# `seen` gets what a tracer has recorded.
TRACERS = {
    "debug_toolbar": """
from debug_toolbar.panels.sql import SQLPanel
SQLPanel.record = lambda _, **query: seen.append(query["raw_sql"])
""",
    "sentry": """
import sentry_sdk
class Sink(sentry_sdk.Transport):
    def capture_envelope(self, envelope): pass
def note(crumb, _):
    seen.append(crumb.get("message") or "")
sentry_sdk.init("http://key@127.0.0.1/1", transport=Sink, before_breadcrumb=note)
""",
    "opentelemetry": """
from opentelemetry.instrumentation.psycopg import PsycopgInstrumentor
from opentelemetry.instrumentation.sqlalchemy import SQLAlchemyInstrumentor
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
class Note(SpanProcessor):
    def on_end(self, span):
        seen.append(span.attributes.get("db.statement", ""))
(provider := TracerProvider()).add_span_processor(Note())
for it in (PsycopgInstrumentor(), SQLAlchemyInstrumentor()):
    it.instrument(tracer_provider=provider, enable_commenter=True, skip_dep_check=True)
""",
}

HOOKS = "import django.db, sqlalchemy, leasehold; locks = leasehold.connect('memory:')"

PROGRAM = """
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import sqlalchemy as sa
from django.conf import settings
from django.db import transaction
from django.http import HttpResponse
from django.test import Client
from django.urls import include, path
from leasehold.django import claim
from shop.models import Account

def deposit(claims=False):
    with locks.lock("a") as guard:
        if claims:
            claim(guard)
        account = Account.objects.get(pk=7)
        account.balance += 1
        account.save()
    assert locks.inspect("a").holders

def view(request, turn):
    transaction.atomic()(deposit)(claims=turn % 3 == 0)
    assert not locks.inspect("a").holders
    return HttpResponse()

def lose():
    with suppress(leasehold.Lost), transaction.atomic():
        deposit()
        locks.simulate_loss("a")
        locks.lock("a").acquire().release()

urlpatterns, settings.ROOT_URLCONF = [path("<int:turn>", view)], __name__
if settings.DEBUG:
    urlpatterns += [path("debug/", include("debug_toolbar.urls"))]
workers = ThreadPoolExecutor(1), ThreadPoolExecutor(1)
for turn in range(6):
    assert Account.objects.get(pk=7).balance == turn
    workers[turn % 2].submit(Client().post, f"/{turn}").result()
    if turn == 1:
        workers[0].submit(lose).result()
    if turn == 2 and "cachalot" in settings.INSTALLED_APPS:
        from cachalot.settings import cachalot_settings
        cachalot_settings.reload()
with sa.create_engine(ADDRESS).begin() as db:
    with locks.lock("a"):
        db.execute(sa.text("UPDATE accounts SET balance = balance + 1"))
    assert locks.inspect("a").holders
print("traced:", sum(it.startswith('UPDATE "accounts"') for it in seen))
"""

TASKS = """
import time

import django
import leasehold
import sqlalchemy as sa
from celery import Celery
from django.db import connection, transaction
from leasehold.fence import claim

django.setup()
from shop.models import Account

app = Celery(broker=REDIS, backend=REDIS)
engine = sa.create_engine(ADDRESS, isolation_level="READ COMMITTED")
locks = leasehold.connect(REDIS)

@app.task
def with_django(claims):
    with transaction.atomic():
        with locks.lock("a") as guard:
            if claims:
                claim(connection, guard)
            account = Account.objects.get()
            account.balance += 1
            account.save()
        time.sleep(0.005)  # more work, during which the next holder would read

@app.task
def with_sqlalchemy(claims):
    with engine.begin() as db:
        with locks.lock("a") as guard:
            if claims:
                claim(db, guard)
            balance = db.scalar(sa.text("SELECT balance FROM accounts"))
            db.execute(sa.text(f"UPDATE accounts SET balance = {balance + 1}"))
        time.sleep(0.005)
"""


class Shop(Project, Bank):
    def setUp(self):
        super().setUp()
        with self.engine.begin() as db:
            db.exec_driver_sql("ALTER TABLE accounts ADD fence bigint")
        self.use_database(database_entry(self.database))
        self.constants = f"REDIS, ADDRESS = {REDIS!r}, {self.address.render_as_string(False)!r}"


class Neighbours(Shop):
    def test_each_package_works_and_so_does_the_lock_whichever_hooks_first(self):
        for package, is_first in product(SETTINGS, (False, True)):
            with self.subTest(package=package, is_first=is_first):
                self.doCleanups()
                self.setUp()
                self.append("settings.py", SETTINGS[package])
                theirs = "import django; django.setup()\n" + TRACERS.get(package, "")
                steps = (theirs, HOOKS) if is_first else (HOOKS, theirs)
                self.append("main.py", "\n".join([self.constants, "seen = []", *steps, PROGRAM]))
                output = self.run_module("main", DJANGO_SETTINGS_MODULE="settings")
                self.assertEqual(self.balance(), 7)
                self.assertRegex(output, f"traced: {'[67]' if package in TRACERS else 0}\n")


class Worker(Shop):
    def test_claiming_and_plain_tasks_store_every_update(self):
        self.append("deposits.py", self.constants + TASKS)
        self.launch("celery", "-A", "deposits", "worker", "-c4", DJANGO_SETTINGS_MODULE="settings")
        app = self.enterContext(Celery(broker=REDIS, backend=REDIS))
        kinds = list(product(("with_django", "with_sqlalchemy"), (True, False)))
        tasks = [app.send_task(f"deposits.{name}", [claims]) for name, claims in kinds * 25]
        for task in tasks:
            task.get(3 * TIMEOUT)
        self.assertEqual(self.balance(), 100)


class WorkerOnMysql(Worker):
    database, driver = MYSQL, "mysql+pymysql"
