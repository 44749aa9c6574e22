"""The account of `bank` as a model of Django, and a view that runs any work."""

import logging
from unittest import mock

import django
import pymysql
from django.conf import settings
from django.db import connections, models, transaction
from django.http import HttpResponse
from django.test import Client
from django.urls import path

from bank import MYSQL, Bank
from projects import POSTGRES, database_entry

pymysql.install_as_MySQLdb()
DATABASES = {"default": database_entry(POSTGRES), "mysql": database_entry(MYSQL)}
settings.configure(
    SECRET_KEY="x",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    DATABASES=DATABASES,
    LOGGING_CONFIG=0,
)
django.setup()


class Account(models.Model):
    balance = models.IntegerField()

    class Meta:
        app_label, db_table = "shop", "accounts"


def view(request):
    request.META["work"]()
    return HttpResponse(status=201)


urlpatterns = [path("", view)]


class Django(Bank):
    alias = "default"

    def setUp(self):
        super().setUp()
        self.accounts = Account.objects.using(self.alias)
        self.addCleanup(connections.close_all)

    def atomic(self, **options):
        return transaction.atomic(self.alias, **options)

    def deposit(self):
        account = self.accounts.get()
        account.balance += 1
        account.save()

    def locked_deposit(self, *names, **options):
        with self.locks.lock(*names or "a", **options) as guard:
            self.deposit()
        return guard

    def query(self, sql):
        with connections[self.alias].cursor() as cursor:
            cursor.execute(sql)
            return cursor.description and cursor.fetchone()[0]

    def request(self, work):
        with (
            mock.patch.dict(connections.settings[self.alias], ATOMIC_REQUESTS=True),
            mock.patch.object(logging.getLogger("django.request"), "disabled", True),
        ):
            return Client(raise_request_exception=False).post("/", work=work).status_code


class Mysql:
    alias, database, driver = "mysql", MYSQL, "mysql+pymysql"
