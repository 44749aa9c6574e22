"""A lock lasts until the Django transaction that wrote under it has ended."""

import gc
import re
import threading
import unittest
from contextlib import ExitStack, closing, nullcontext, suppress
from pathlib import Path
from unittest import mock

import django
import redis
from asgiref.sync import async_to_sync, sync_to_async
from django.db import connections, transaction
from django.test import TestCase
from django.test.utils import CaptureQueriesContext
from psycopg.sql import SQL, Identifier

import leasehold.redis
from django_bank import Account, Django, Mysql
from leasehold import Guard, Lost
from support import REDIS, until


class Keeping(Django):
    def test_contending_requests_store_every_update(self):
        def post():
            with closing(connections[self.alias]), self.atomic():
                self.locked_deposit()

        self.assertEqual((self.contend(post), self.balance()), ([], 100))

    def test_each_exclusive_lock_lasts_until_the_commit(self):
        def block(lock):
            with lock, self.atomic():
                self.deposit()

        def by_hand():
            guard = self.locks.lock("a").acquire()
            self.deposit()
            guard.release()
            guard.release()

        async def in_a_coroutine():
            async with self.locks.lock("a"):
                await sync_to_async(self.deposit)()

        client = self.enterContext(redis.from_url(REDIS))
        programs = [
            lambda: block(self.locks.lock("a")),
            lambda: block(self.locks.lock("a", "b")),
            lambda: block(self.locks.lock("a", permits=1)),
            lambda: block(self.locks.election("a").candidate("me")),
            lambda: block(self.locks.adopt(self.locks.lock("a").acquire().into_lease())),
            lambda: block(leasehold.redis.Lock(client, "a", client=self.locks)),
            self.locks.locked("a")(self.deposit),
            by_hand,
            async_to_sync(in_a_coroutine),
        ]
        for number, program in enumerate(programs):
            with self.subTest(number):
                with self.atomic():
                    program()
                    self.assertFalse(self.is_free("a"))
                self.assertTrue(self.is_free("a"))
                self.assertEqual(self.balance(), number + 1)

    def test_all_of_many_nested_locks_are_kept(self):
        with self.atomic():
            with ExitStack() as stack:
                for number in range(100):
                    stack.enter_context(self.locks.lock(str(number)))
                self.deposit()
            self.assertEqual(len(self.locks.list()), 100)
        self.assertEqual(self.locks.list(), [])

    def test_the_guard_ends_with_its_block(self):
        with self.atomic():
            guard = self.locked_deposit()
            self.assertEqual((guard.held, guard.remaining, guard.wait_lost()), (False, 0, None))
            self.assertRaises(Lost, guard.check)
            self.assertRaises(Lost, guard.extend, 60)
            self.assertEqual(self.locks.inspect("a").holders[0].fencing_token, guard.fencing_token)

    def test_a_lock_ends_with_its_block_if_nothing_waits_for_a_commit(self):
        self.locked_deposit()
        self.assertTrue(self.is_free("a"))
        with self.locks.lock("a"), self.atomic():
            self.deposit()
        self.assertTrue(self.is_free("a"))
        with self.atomic():
            self.deposit()
            with self.locks.lock("a"), self.atomic():
                self.accounts.select_for_update().get()
            self.locked_deposit("b", shared=True)
            self.locked_deposit("c", permits=2)
            self.locked_deposit("d", check_transaction=False)
            self.locks.once_per("job", "1h", check_transaction=False).run(self.deposit)
            self.assertEqual([it.holders[0].kind for it in self.locks.list()], ["kept"])
        self.assertEqual(self.balance(), 7)

    def test_a_raw_statement_counts_if_it_may_write(self):
        statements = {
            "WITH a AS (SELECT 1) SELECT REPLACE('update', 'a', 'b') FROM accounts FOR UPDATE": 0,
            "SELECT upper(replace ('a', 'b', 'c'))": 0,
            "SELECT /* put into a report */ 'paid into savings'": 0,
            " (SELECT 1) UNION (SELECT 2)": 0,
            "/* why */ -- and how\n update accounts SET balance = 1": 1,
        }
        if self.alias == "default":
            statements["WITH a AS (DELETE FROM accounts RETURNING id) SELECT * FROM a"] = 1
            statements["SET LOCAL lock_timeout = 0; UPDATE accounts SET balance = 2"] = 1
            statements["WITH a AS (SELECT 1)\n-- why\nUPDATE accounts SET balance = 2"] = 1
            statements["TRUNCATE accounts"] = 1
            statements["EXPLAIN (COSTS, ANALYZE) CREATE TEMP TABLE copy AS SELECT 1"] = 1
            statements["EXPLAIN /* why */ ANALYZE UPDATE accounts SET balance = 2"] = 1
            statements["EXPLAIN (/* (why) */ ANALYZE) CREATE TEMP TABLE plan AS SELECT 1"] = 1
            statements["SELECT * INTO TEMP TABLE backup FROM accounts"] = 1
            statements["RESET search_path"] = 0
            statements["RESET search_path; TRUNCATE accounts"] = 1
            statements["RESET search_path; COMMENT ON TABLE accounts IS 'why'"] = 1
            statements["SAVEPOINT a; UPDATE accounts SET balance = 2; RELEASE a"] = 1
            statements["SELECT $$it's$$ AS a INTO TEMP TABLE dollars WHERE 'b' > ''"] = 1
            statements[r"SELECT e'it\'s' AS a INTO TEMP TABLE escapes WHERE 'b' > ''"] = 1
            statements["WITH /* /* a */ don't */ a AS (DELETE FROM accounts) SELECT 1"] = 1
            statements["SELECT $x$paid into$x$, 'a; update b'"] = 0
            statements['WITH a AS (UPDATE"accounts"SET balance = 2) SELECT 1'] = 1
            statements["WITH a AS (SELECT 1 FROM accounts FOR NO KEY UPDATE) SELECT 2"] = 0
            statements[
                "WITH RECURSIVE a (n) AS (SELECT 1 UNION SELECT n FROM a) "
                "CYCLE n SET c USING path DELETE FROM accounts"
            ] = 1
        else:
            statements[f"USE {connections['mysql'].settings_dict['NAME']}"] = 0
            statements["DESC accounts"] = 0
            statements["SELECT COUNT(*) INTO  @rows FROM accounts"] = 0
            if connections["mysql"].mysql_is_mariadb:
                statements["SET STATEMENT sql_mode='' FOR UPDATE accounts SET balance = 3"] = 1
                statements["SET STATEMENT sql_mode='' FOR SELECT 1 FROM accounts"] = 0
                statements["SET STATEMENT sql_mode='' FOR/* why */DELETE FROM accounts"] = 1
                statements["SET STATEMENT time_zone='+00:00' FOR SELECT 1"] = 0
                statements[
                    "SET STATEMENT sql_mode='' FOR DELETE FROM accounts WHERE 'for select' > ''"
                ] = 1
                statements["SET /* why */ STATEMENT sql_mode='' FOR DELETE FROM accounts"] = 1
                statements["SET STATEMENT sql_mode='' FOR WITH a AS (SELECT 1) SELECT 2"] = 0
                statements["BEGIN NOT ATOMIC UPDATE accounts SET balance = 4; END"] = 1
            statements[r"SELECT 'it\'s (update later)'"] = 0
            statements["# why\nSELECT 1"] = 0
            statements["# SELECT\nUPDATE accounts SET balance = 2"] = 1
        for sql, keeps in statements.items():
            with self.subTest(sql), self.atomic():
                self.locks.locked("a")(self.query)(sql)
                self.assertEqual(self.is_free("a"), not keeps)

    def test_an_error_or_a_savepoint_s_rollback_keeps_the_lock_and_the_request(self):
        with self.atomic():
            self.deposit()
            with suppress(KeyError), self.locks.lock("a"), self.atomic():
                self.deposit()
                raise KeyError
            with suppress(KeyError), self.locks.lock("b"):
                self.deposit()
                raise KeyError
            self.assertEqual(len(self.locks.list()), 2)
        self.assertEqual((self.balance(), self.locks.list()), (2, []))

    def test_limits_apply_to_the_block_and_not_to_the_kept_lock(self):
        client = self.enterContext(redis.from_url(REDIS))
        with self.atomic():
            self.locked_deposit("a", at_most=5)
            self.locked_deposit("b", ttl=5, progress_within=0.1)
            self.locked_deposit("c", ttl=5, renew=False)
            with leasehold.redis.Lock(client, "d", timeout=5, client=self.locks):
                self.deposit()
            self.locks.lock("later", at_most=6).acquire().wait_lost()
            self.assertFalse(any(map(self.is_free, "abcd")))
        self.assertEqual(self.balance(), 4)

    def test_a_hand_over_does_not_wait_and_survives_the_commit(self):
        for earlier_blocks in (0, 1):
            with self.atomic():
                for _ in range(earlier_blocks):
                    self.locked_deposit()
                with self.locks.lock("a") as guard:
                    self.deposit()
                    lease = guard.into_lease()
            self.locks.release(lease)
        self.assertEqual(self.balance(), 3)

    def test_a_lock_waits_for_the_last_of_its_databases(self):
        other = "mysql" if self.alias == "default" else "default"
        with connections[other].cursor() as cursor:
            cursor.execute("CREATE TEMPORARY TABLE notes (id int)")
            with transaction.atomic(other):
                with self.atomic(), self.locks.lock("a"):
                    self.deposit()
                    cursor.execute("INSERT INTO notes VALUES (1)")
                self.assertFalse(self.is_free("a"))
        self.assertTrue(self.is_free("a"))

    def test_an_on_commit_hook_finds_the_lock_free(self):
        seen = []
        with self.atomic():
            transaction.on_commit(lambda: seen.append(self.is_free("a")), self.alias)
            self.locked_deposit()
            guard = self.locks.lock("b").acquire()
            self.deposit()
            transaction.on_commit(guard.release, self.alias)
            transaction.on_commit(self.locked_deposit, self.alias)
        self.assertEqual((seen, self.balance(), self.locks.list()), ([True], 3, []))

    def test_manual_mode_waits_for_its_commit(self):
        transaction.set_autocommit(False, self.alias)
        for block in (self.atomic, nullcontext):
            with block():
                self.locked_deposit()
            self.assertFalse(self.is_free("a"))
            transaction.commit(self.alias)
            self.assertTrue(self.is_free("a"))
        if self.alias == "mysql":
            self.locked_deposit()
            transaction.set_autocommit(True, self.alias)
            self.assertEqual((self.is_free("a"), self.balance()), (True, 3))

    def test_a_rollback_that_django_refuses_releases_nothing(self):
        with self.atomic():
            self.locked_deposit()
            with self.assertRaises(transaction.TransactionManagementError):
                transaction.rollback(self.alias)
            self.assertFalse(self.is_free("a"))

    def test_a_rollback_releases(self):
        with suppress(KeyError), self.atomic():
            self.locked_deposit()
            raise KeyError
        self.assertEqual((self.is_free("a"), self.balance()), (True, 0))

    def test_a_closed_connection_releases(self):
        with self.atomic():
            self.locked_deposit()
            connections[self.alias].close()
            self.assertTrue(self.is_free("a"))

    def test_a_killed_connection_releases(self):
        with self.assertRaises(django.db.Error), self.atomic():
            self.locked_deposit()
            self.kill(self.query)
        self.assertEqual((self.is_free("a"), self.balance()), (True, 0))

    def test_a_thread_that_ends_inside_its_transaction_releases(self):
        thread = threading.Thread(target=lambda: (self.atomic().__enter__(), self.locked_deposit()))
        thread.start()
        thread.join()
        with mock.patch("warnings.warn"):  # the driver's, about its open connection
            until(lambda: (gc.collect(), self.is_free("a"))[1])

    def test_a_job_s_record_follows_its_transaction(self):
        with self.atomic():
            job = self.locks.once_per("committed", "24h", record=True)
            self.assertEqual([job.run(lambda: self.deposit() or 1) for _ in "12"], [1, None])
        with suppress(KeyError), self.atomic():
            self.locks.once_per("rolled back", "24h", record=True).run(self.deposit)
            raise KeyError
        self.assertEqual([it.last_run.outcome for it in self.locks.jobs()], ["succeeded", "failed"])

    def test_a_thread_that_was_given_the_guard_leaves_the_lock_to_the_giver_s_commit(self):
        def finish(guard):
            with guard:
                pass

        for end in (finish, Guard.release):
            with self.atomic():
                guard = self.locks.lock("a").acquire()
                self.deposit()
                self.elsewhere(end, guard)
                self.assertFalse(self.is_free("a"))
            self.assertTrue(self.is_free("a"))
        self.assertEqual(self.balance(), 2)

    def test_a_thread_that_outlives_the_block_keeps_the_lock_for_its_own_transaction(self):
        def audit(await_the_end):
            with closing(connections[self.alias]), self.atomic():
                self.deposit()
                await_the_end()

        self.outlive_a_block(audit)
        self.assertEqual(self.balance(), 1)

    def test_a_test_case_behaves_as_production_does(self):
        outer = self

        class Deposits(TestCase):
            databases = frozenset([outer.alias])

            def runTest(self):
                outer.locked_deposit()
                self.assertTrue(outer.is_free("a"))
                for savepoint in (True, False):
                    with outer.atomic(savepoint=savepoint):
                        outer.locks.locked("a")(outer.atomic()(outer.deposit))()
                        self.assertFalse(outer.is_free("a"))
                    self.assertTrue(outer.is_free("a"))
                with outer.locks.lock("a"), outer.atomic(savepoint=False):
                    outer.deposit()
                self.assertTrue(outer.is_free("a"))
                self.assertEqual(outer.accounts.get().balance, 4)

        # A fixture that several tests share has a block of its own around theirs.
        for fixture in (nullcontext(), self.atomic()):
            with fixture:
                result = unittest.TestSuite([Deposits()]).run(unittest.TestResult())
            self.assertEqual((result.testsRun, result.errors, result.failures), (1, [], []))


class Composing(Django):
    def test_a_statement_of_psycopg_counts_if_it_may_write(self) -> None:
        for template, keeps in (("SELECT count(*) FROM {}", False), ("DELETE FROM {}", True)):
            with self.subTest(template), self.atomic():
                self.locks.locked("a")(self.query)(SQL(template).format(Identifier("accounts")))
                self.assertEqual(self.is_free("a"), not keeps)

    def test_what_django_passes_through_to_psycopg_counts_too(self):
        def copy(cursor):
            with cursor.copy("COPY accounts FROM STDIN") as rows:
                rows.write_row([8, 1])

        def stream(sql):
            return lambda cursor: list(cursor.stream(sql))

        cases = {copy: True, stream("DELETE FROM accounts WHERE id = 8 RETURNING id"): True}
        cases[stream("SELECT 1")] = False
        for debug in (nullcontext(), CaptureQueriesContext(connections[self.alias])):
            for work, keeps in cases.items():
                with self.subTest(debug=debug, work=work), debug, self.atomic():
                    with self.locks.lock("a"), connections[self.alias].cursor() as cursor:
                        work(cursor)
                        self.assertFalse(hasattr(cursor, "copy_expert"))
                    self.assertEqual(self.is_free("a"), not keeps)


class Manual(Django):
    def test_the_sample_holds_the_lock_where_it_says(self):
        [sample] = re.findall(r"```py\n(.*?)```", Path("../../docs/python.md").read_text(), re.S)
        seen = []
        names = {"transaction": transaction, "locks": self.locks, "Account": Account}
        names["look"] = lambda: seen.append(self.is_free("accounts/7"))
        exec(re.sub("#.*", "look()", sample), names)
        self.assertEqual((seen, self.balance()), ([False, True], 1))


class KeepingOnMysql(Mysql, Keeping):
    pass
