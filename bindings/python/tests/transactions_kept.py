"""A Django transaction takes its lock again, loses it, claims, or reads an older snapshot."""

import itertools
import pickle
from contextlib import closing, nullcontext, suppress
from unittest import mock

import celery
import redis
from django.db import DatabaseError, connections, transaction
from redis.exceptions import LockNotOwnedError

import leasehold.redis
from django_bank import Django, Mysql
from leasehold import Busy, Invalid, Lost
from leasehold.fence import Stale, claim
from support import REDIS, until


class TakingAgain(Django):
    def test_the_same_context_gets_the_same_token_and_nobody_else_gets_the_lock(self):
        lock = self.locks.lock("a")
        with self.atomic():
            first = self.locked_deposit()
            self.assertIsNone(self.elsewhere(lock.try_acquire))
            with lock.try_acquire() as second:
                self.assertEqual((second.held, second.fencing_token), (True, first.fencing_token))
                self.assertFalse(first.held)
                self.assertIsNone(lock.try_acquire())
            with self.locks.lock("a", shared=True, wait=0):
                pass
            self.assertFalse(self.is_free("a") or second.held)
        self.assertTrue(self.is_free("a"))

    def test_an_eager_task_takes_the_name_again(self):
        app = celery.Celery(broker="memory://")
        app.conf.task_always_eager = True

        @app.task
        def task():
            self.locked_deposit(wait=0)

        status = self.request(lambda: (self.locked_deposit(), task.delay()))
        self.assertEqual((status, self.balance(), self.is_free("a")), (201, 2, True))

    def test_multi_locks_may_overlap(self):
        with self.atomic():
            for names in ("ab", "cb", "ac", "b"):
                guard = self.locked_deposit(*names, wait=0)
                self.assertEqual(list(guard.fencing_tokens), sorted(names))
            with self.locks.lock("x"):
                self.assertIsNone(self.locks.lock("a", "x").try_acquire())
            with self.locks.lock("a", "y", wait=0):
                pass
            self.assertEqual([it.name for it in self.locks.list()], list("abc"))
        self.assertEqual((self.balance(), self.locks.list()), (4, []))

    def test_a_call_for_any_name_takes_one_of_the_kept_ones_again(self):
        with self.atomic():
            self.locked_deposit("a", "b")
            any_one = self.locks.lock("a", "b", any=True, wait=0)
            with any_one as one, any_one as another:
                self.assertEqual({one.name, another.name}, {"a", "b"})
                self.assertIsNone(any_one.try_acquire())
        self.assertEqual(self.locks.list(), [])

    def test_nested_blocks_may_each_take_a_name_of_a_multi_lock(self):
        with self.atomic():
            self.locked_deposit("a", "b")
            with self.locks.lock("a", wait=0) as outer:
                for _ in range(2):
                    self.locked_deposit("b", wait=0)
                self.assertTrue(outer.held)
                self.assertIsNone(self.locks.lock("a").try_acquire())
            guard = self.locks.lock("b", wait=0).acquire()
        self.locked_deposit("a", wait=0)
        self.assertTrue(guard.held)
        guard.release()
        self.assertEqual((self.balance(), self.locks.list()), (4, []))

    def test_the_loss_of_any_name_ends_the_later_guard(self):
        for name in "ab":
            with self.assertRaises(Lost), self.atomic():
                self.locked_deposit()
                with self.locks.lock("a", "b") as guard:
                    self.locks.simulate_loss(name)
                    self.assertEqual(guard.wait_lost().lock, name)
            until(lambda: not self.locks.list())

    def test_the_later_block_may_outlast_the_commit(self):
        with self.atomic():
            self.locked_deposit()
            guard = self.locks.lock("a").acquire()
        self.assertTrue(guard.held)
        guard.release()
        self.assertTrue(self.is_free("a"))

    def test_the_later_block_has_its_own_limits(self):
        for limit in ({"at_most": 0.2}, {"ttl": 0.2, "renew": False}):
            with self.subTest(limit), self.assertRaises(Lost), self.atomic():
                self.locked_deposit()
                guard = self.locks.lock("a", **limit).acquire()
                self.assertLess(guard.remaining, 1)
                self.assertEqual(guard.wait_lost().reason, "expired")
                self.assertRaises(Lost, guard.release)
        with self.atomic():
            self.locked_deposit(ttl=5, renew=False)
            with self.locks.lock("a", ttl=600, renew=False) as guard:
                self.assertEqual((guard.ttl, guard.remaining > 500), (600, True))
        self.assertEqual(self.balance(), 1)

    def test_a_wait_for_a_lock_that_this_process_keeps_advises_a_commit(self):
        def hint(lock):
            with self.assertRaises(Busy) as raised:
                lock.acquire()
            self.assertEqual(raised.exception.__notes__, [f"hint: {raised.exception.hint}"])
            return raised.exception.hint

        with self.atomic():
            with self.locks.lock("a"):
                self.deposit()
                self.assertIn("not reentrant", hint(self.locks.lock("a", wait=0)))
            for lock in (self.locks.lock("a", wait=0), self.locks.lock("b", "a", wait=0.1)):
                self.assertIn("commit first", self.elsewhere(hint, lock))
            self.assertIn("commit first", hint(self.locks.lock("a", wait=0, at_least=1)))

    def test_a_minimum_hold_refuses_its_own_transaction(self):
        with self.atomic():
            self.locked_deposit("a", at_least=60)
            self.locked_deposit("b")
            self.assertIsNone(self.locks.lock("a").try_acquire())
            self.assertIsNone(self.locks.lock("b", at_least=60).try_acquire())
        self.assertIsNone(self.locks.lock("a").try_acquire())


class Losing(Django):
    def test_a_request_fails_whoever_catches_what(self):
        hooks = []

        def after_the_block():
            self.locked_deposit()
            transaction.on_commit(lambda: hooks.append(1), self.alias)
            self.lose()

        def inside_the_block():
            with suppress(Exception), self.locks.lock("a"):
                self.deposit()
                self.lose()

        def before_the_write():
            with suppress(Exception), self.locks.lock("a"):
                self.lose()
                self.deposit()

        def before_another_block():
            after_the_block()
            self.locked_deposit()

        for work in (after_the_block, inside_the_block, before_the_write, before_another_block):
            with self.subTest(work.__name__):
                self.assertEqual((self.request(work), self.balance(), hooks), (500, 0, []))
                self.assertTrue(self.is_free("a"))
        self.assertEqual((self.request(self.deposit), self.balance()), (201, 1))

    def test_the_error_names_the_lock_and_the_rollback(self):
        with self.assertRaisesRegex(Lost, "'?a.*rolled back") as raised, self.atomic():
            self.locked_deposit()
            self.lose()
        self.assertEqual(raised.exception.lock, "a")
        self.assertIsInstance(raised.exception, DatabaseError)
        results = celery.Celery().backend
        for copy in (
            pickle.loads(pickle.dumps(raised.exception)),
            results.exception_to_python(results.prepare_exception(raised.exception, "json")),
        ):
            self.assertEqual((type(copy), copy.args), (Lost, raised.exception.args))

    def test_the_redis_py_class_fails_no_commit_after_it_has_reported_the_loss(self):
        client = self.enterContext(redis.from_url(REDIS))

        def pay(raises=False, is_slow=True):
            options = {"timeout": 1, "raise_on_release_error": raises, "client": self.locks}
            with leasehold.redis.Lock(client, "a", **options) as lock:
                self.deposit()
                if is_slow:
                    lock.guard.wait_lost()

        with self.atomic():
            pay(is_slow=False)
            pay()
            self.assertRaises(LockNotOwnedError, pay, raises=True)
            self.assertTrue(self.is_free("a"))
        with self.assertRaises(Lost), self.atomic():
            pay(is_slow=False)
            self.lose()
        with self.assertRaises(Lost), self.atomic():
            self.locked_deposit(ttl=1)
            pay()
        self.assertEqual(self.balance(), 3)

    def test_a_commit_inside_the_block_is_not_checked(self):
        with self.assertRaises(Lost), self.locks.lock("a"), self.atomic():
            self.deposit()
            self.lose()
        left_to_expire = self.locks.lock("a", ttl=0.2, renew=False).acquire()
        left_to_expire.wait_lost()
        self.assertEqual((self.request(self.deposit), self.balance()), (201, 2))


class Claiming(Django):
    def claim(self, guard):
        claim(connections[self.alias], guard)

    def test_claiming_and_plain_writers_store_every_update(self):
        claims = itertools.cycle([True, False])

        def post():
            with closing(connections[self.alias]), self.atomic():
                with self.locks.lock("a") as guard, self.atomic():
                    if next(claims):
                        self.claim(guard)
                    self.deposit()
                self.accounts.count()

        self.assertEqual((self.contend(post), self.balance()), ([], 100))

    def test_a_claim_keeps_its_lock_as_any_write_does(self):
        with self.atomic():
            for work in (nullcontext, self.deposit):
                with self.locks.lock("a", wait=0) as guard:
                    self.claim(guard)
                    work()
                self.assertFalse(self.is_free("a"))
        self.assertEqual((self.balance(), self.is_free("a")), (1, True))

    def test_a_loss_after_a_claim_fails_the_commit(self):
        with self.assertRaises(Lost), self.atomic():
            with self.locks.lock("a") as guard:
                self.claim(guard)
                self.deposit()
            self.lose()
        self.assertEqual(self.balance(), 0)

    def test_a_rejected_claim_leaves_the_rest_of_the_request(self):
        with self.atomic():
            self.claim({"a": 2**53})
            self.deposit()
            with self.assertRaises(Stale), self.locks.lock("a") as guard, self.atomic():
                self.lose()
                self.claim(guard)
        self.assertEqual(self.balance(), 1)


class LosingOnMysql(Mysql, Losing):
    pass


class ClaimingOnMysql(Mysql, Claiming):
    pass


class SnapshotsOnMysql(Mysql, Django):
    def test_a_request_that_reads_an_older_snapshot_fails_at_its_commit(self):
        def work():
            self.accounts.count()
            with suppress(Exception):
                self.locked_deposit()

        for level, status in (("repeatable read", 500), (None, 500), ("read committed", 201)):
            connections.close_all()
            with mock.patch.dict(
                connections["mysql"].settings_dict["OPTIONS"], isolation_level=level
            ):
                self.assertEqual(self.request(work), status)
                self.assertEqual(self.request(self.locked_deposit), 201)
        self.assertEqual(self.balance(), 4)

    def test_the_error_names_the_isolation_level(self):
        options = connections["mysql"].settings_dict["OPTIONS"]
        self.enterContext(mock.patch.dict(options, isolation_level="repeatable read"))
        with self.assertRaisesRegex(Invalid, "READ COMMITTED"), self.atomic():
            self.accounts.count()
            self.locked_deposit()
