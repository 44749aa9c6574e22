"""The tests of a Django project, which `django_settings.py` runs with Django's test runner."""

import time
from concurrent.futures import ThreadPoolExecutor

from django.db import connection, connections, transaction
from django.http import HttpResponse
from django.test import Client, TestCase, TransactionTestCase, override_settings
from django.urls import path
from shop import views
from shop.models import Account

import leasehold
from leasehold.django import Stale, claim, locks

# The runner imports this module before it creates the test database.
early_lock = locks.lock("early")
early_job = locks.once_per("job", "1h")
kept = []


def deposit_without_claim(request, pk):
    with locks.lock(f"accounts/{pk}") as guard:
        balance, token = Account.objects.get(pk=pk).balance, guard.fencing_token
        Account.objects.filter(pk=pk, fence__lte=token).update(balance=balance + 1, fence=token)
    return HttpResponse()


def rendering(view):
    def slow_view(request):
        response = view(request, 7)
        time.sleep(0.02)  # between the end of the block and the commit
        return response

    return slow_view


urlpatterns = [
    path("claimed", rendering(views.deposit)),
    path("unclaimed", rendering(deposit_without_claim)),
]


@override_settings(ROOT_URLCONF=__name__)
class Deposits(TransactionTestCase):
    def balance_after_40(self, url):
        if connection.vendor == "sqlite":
            self.skipTest("an in-memory database has no concurrent writers")

        def customer(_):
            try:
                return [Client().post(url).status_code for _ in range(10)]
            finally:
                connections.close_all()

        Account.objects.create(id=7, balance=0, fence=0)
        with ThreadPoolExecutor(4) as pool:
            self.assertEqual(list(pool.map(customer, range(4))), [[200] * 10] * 4)
        return Account.objects.get().balance

    def test_a_claim_keeps_every_deposit(self):
        self.assertEqual(self.balance_after_40("/claimed"), 40)

    def test_without_a_claim_the_lock_lasts_until_the_commit(self):
        self.assertEqual(self.balance_after_40("/unclaimed"), 40)

    def test_a_claim_needs_atomic(self):
        with locks.lock("a") as guard, self.assertRaises(leasehold.Invalid) as caught:
            claim(guard)
        self.assertIn("transaction.atomic()", caught.exception.hint)


class Locks(TestCase):
    def test_a_former_holder_is_rejected(self):
        with locks.lock("b") as former:
            kept.append(former)  # must not keep the connection open
        with locks.lock("b") as guard:
            claim(guard)
        with self.assertRaises(Stale), transaction.atomic():
            claim(former)

    def test_locks_made_on_import_are_in_the_test_database(self):
        self.assertEqual([early_job.run(lambda: 1) for _ in range(2)], [1, None])
        with early_lock, connection.cursor() as cursor:
            self.assertIsNone(locks.lock("early").try_acquire())
            table = {"postgresql": "leasehold.locks", "mysql": "leasehold_locks"}
            if connection.vendor in table:
                cursor.execute(f"SELECT 1 FROM {table[connection.vendor]} WHERE name = 'early'")
                self.assertTrue(cursor.fetchall())

    def test_each_override_starts_an_empty_memory_store(self):
        for _ in range(2):
            with override_settings(LEASEHOLD={"URL": "memory:"}):
                self.assertEqual([early_job.run(lambda: 1) for _ in range(2)], [1, None])
