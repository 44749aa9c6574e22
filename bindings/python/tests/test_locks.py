import doctest
import math
import os
import pickle
import threading
import warnings
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta
from socket import gethostname
from types import MappingProxyType
from typing import Annotated
from unittest.mock import Mock

import leasehold
from leasehold import Busy, Invalid, Lost
from support import TIMEOUT, Case, until


class Locks(Case):
    def test_the_front_page_example(self):
        self.assertEqual(tuple(doctest.testmod(leasehold)), (0, 2))

    def test_a_mutex_excludes_and_its_tokens_rise(self):
        lock = self.locks.lock("job", ttl=timedelta(minutes=2), label="me")
        with lock as first:
            self.assertIsNone(lock.try_acquire())
            self.assertTrue(60 < first.remaining <= 120)
            (holder,) = self.locks.inspect("job").holders
            self.assertEqual(holder.fencing_token, first.fencing_token)
            self.assertIn("(me)", holder.description)
        self.assertEqual(first.ttl, 120)
        self.assertRaises(Lost, first.check)
        self.assertRaises(Lost, first.__enter__)
        with lock.acquire() as second:
            first.release()
            self.assertGreater(second.fencing_token, first.fencing_token)

    def test_a_waiter_starts_on_a_short_lease_and_extends_it(self):
        lock = self.locks.lock("job", ttl=600)

        def first_validity():
            with lock as guard:
                remaining = guard.remaining
                until(lambda: guard.remaining > 500)
                return remaining

        def starts_early():
            with ThreadPoolExecutor() as pool:
                with lock:
                    waiter = pool.submit(first_validity)
                    until(lambda: self.locks.inspect("job").waiting)
                return 0 < waiter.result() < 9

        until(starts_early)  # a stalled thread can miss the first 100 ms

    def test_readers_and_permits(self):
        reader, pool = self.locks.lock("job", shared=True), self.locks.lock("pool", permits=2)
        with reader, reader, pool, pool:
            self.assertIsNone(self.locks.lock("job").try_acquire())
            self.assertIsNone(pool.try_acquire())
        self.assertTrue(self.is_free() and self.is_free("pool"))

    def test_any_one_of_several_names(self):
        gpus = self.locks.lock("a", "b", any=True)
        with gpus as one, gpus as another:
            self.assertEqual({one.name, another.name}, {"a", "b"})
            self.assertIsNone(gpus.try_acquire())
        self.assertRaisesRegex(Invalid, "twice", self.locks.lock, "a", "a", any=True)
        self.assertRaises(Invalid, self.locks.lock, "a", "b", any=True, permits=2)

    def test_a_rate_limit_counts_weights(self):
        def take(weight):
            guard = self.locks.lock("job", permits=5, weight=weight, at_least="1h").try_acquire()
            return guard is not None and guard.release() is None

        self.assertEqual([take(it) for it in (3, 3, 2, 1)], [True, False, True, False])
        self.assertRaisesRegex(Invalid, "6 of 5", take, 6)
        self.assertRaisesRegex(Invalid, "permits", self.locks.lock, "job", weight=2)

    def test_a_holder_has_fields(self):
        with self.locks.lock("job", label="a; b"), self.assertRaises(Busy) as busy:
            holders = [self.locks.inspect("job").holders[0], self.locks.list()[0].holders[0]]
            self.locks.lock("job", wait=0).acquire()
        for it in [*holders, busy.exception]:
            self.assertEqual((it.label, it.host, it.pid), ("a; b", gethostname(), os.getpid()))

    def test_a_multi_lock_is_lost_with_any_name(self):
        guard = self.locks.lock("b", "a").acquire()
        self.assertEqual(list(guard.fencing_tokens), ["a", "b"])
        self.assertRaises(Invalid, lambda: guard.fencing_token)
        self.assertRaises(Invalid, lambda: guard.name)
        self.locks.simulate_loss("b")
        self.assertFalse(guard.held)
        self.assertEqual(guard.wait_lost().lock, "b")
        self.assertRaises(Lost, guard.release)
        self.assertTrue(self.is_free("a"))

    def test_lease_options(self):
        self.locks.lock("job", at_least="1h").acquire().release()
        self.assertEqual(self.locks.inspect("job").holders[0].kind, "kept")
        with self.locks.lock("manual", renew=False) as guard:
            guard.extend(600)
            self.assertGreater(guard.remaining, 500)
        ends = [{"at_most": 1}, {"progress_within": 0.1}, {"renew": False}]
        for guard in [self.locks.lock(*it, ttl=1, **it).acquire() for it in ends]:
            until(lambda guard=guard: not guard.held)

    def test_an_election(self):
        election = self.locks.election("job")
        changes = election.observe()
        self.assertIsNone(next(changes))
        with election.candidate("a") as lead:
            self.assertEqual(election.leader(), (lead.fencing_token, "a"))
            self.assertIsNone(election.candidate("b").try_acquire())
            lead.proclaim("c")
            self.assertEqual(next(changes).value, "c")

    def test_once_per_period(self):
        report = self.locks.once_per("job", "1h")(lambda number: number)
        self.assertEqual([report(1), report(2)], [1, None])
        for retry, expected in [(False, None), (True, 7)]:
            job = self.locks.once_per(f"retry={retry}", 3600, retry_failed=retry)
            self.assertRaises(ZeroDivisionError, job.run, lambda: 1 / 0)
            self.assertEqual([job.run(abs, 7), job.run(abs, 7)], [expected, None])

    def test_the_decorator_names_the_lock_after_the_arguments(self):
        @self.locks.locked("{kind}/{invoice[id]}")
        def charge(invoice, kind="invoices"):
            leasehold.current_guard().check()
            return list(leasehold.current_guard().fencing_tokens)

        self.assertEqual(charge({"id": 42}), ["invoices/42"])
        self.assertTrue(self.is_free("invoices/42"))
        self.assertRaises(RuntimeError, leasehold.current_guard)

    def test_the_decorator_accepts_annotations_that_name_a_later_class(self) -> None:
        class Invoice:
            id = 42

            @self.locks.locked("invoices/{self.id}")
            def merge(self, other: Invoice) -> list[str]:
                return list(leasehold.current_guard().fencing_tokens)

        self.assertEqual(Invoice().merge(Invoice()), ["invoices/42"])

    def test_the_decorator_accepts_annotations_that_format_a_string(self) -> None:
        @self.locks.locked("pages/{page}")
        def fetch(page: Annotated[int, f"within {TIMEOUT} seconds"]) -> int:
            return page

        self.assertEqual(fetch(1), 1)

    def test_a_loss_is_raised_with_the_error_of_the_body_and_logged(self):
        with self.assertLogs("leasehold", "ERROR") as logs:
            with self.assertRaises(Lost) as raised, self.locks.lock("logged"):
                self.locks.simulate_loss("logged")
                raise KeyError
            until(lambda: any('lock "logged": lost' in line for line in logs.output))
        self.assertEqual(raised.exception.reason, "revoked")
        self.assertIsInstance(raised.exception.__cause__, KeyError)

    def test_errors_survive_pickling(self):
        with self.locks.lock("job"), self.assertRaises(Busy) as raised:
            self.locks.lock("job", wait=0).acquire()
        copy = pickle.loads(pickle.dumps(raised.exception))
        self.assertEqual((type(copy), str(copy)), (Busy, str(raised.exception)))
        self.assertTrue(copy.holder and copy.retryable and copy.hint in copy.__notes__[0])

    def test_an_infinite_wait_overrules_the_clients(self):
        locks = self.enterContext(leasehold.connect(self.url, prefix=self.id(), wait=0))
        with ThreadPoolExecutor() as pool:
            with locks.lock("job"):
                waiter = pool.submit(locks.lock("job", wait=math.inf).acquire)
                until(lambda: locks.inspect("job").waiting)
            waiter.result(TIMEOUT).release()

    def test_closing_fails_holders_waiters_and_later_calls(self):
        guard = self.locks.lock("job").acquire()
        with ThreadPoolExecutor() as pool:
            waiter = pool.submit(self.locks.lock("job").acquire)
            until(lambda: self.locks.inspect("job").waiting)
            self.locks.close()
            self.assertEqual(waiter.exception(TIMEOUT).code, "closed")
        self.assertRaises(Lost, guard.release)
        self.assertRaises(leasehold.Error, self.locks.ping)


class Misuse(Case):
    def test_bad_arguments_fail_at_the_call(self):
        for kind, options in [
            (TypeError, {"timeout": 5}),
            (TypeError, {"wait": True}),
            (TypeError, {"permits": 1.5}),
            (TypeError, {"shared": "no"}),
            (TypeError, {"label": b"x"}),
            *((Invalid, {"wait": it}) for it in (-1, float("nan"), 1e300, "soon", "5000")),
            *((Invalid, {"permits": it}) for it in (0, -1, 2**32 + 1)),
            *((Invalid, {"ttl": it}) for it in (0, math.inf)),
            (Invalid, {"label": "\ud800"}),
            (Invalid, {"shared": True, "permits": 2}),
            (Invalid, {"at_most": 1, "progress_within": 1}),
        ]:
            with self.subTest(ascii(options)):
                self.assertRaises(kind, self.locks.lock, "job", **options)
        self.assertRaises(Invalid, self.locks.lock)
        self.assertRaises(Invalid, self.locks.lock, "")
        self.assertRaises(Invalid, self.locks.lock, "a", "b", shared=True)
        self.assertRaises(TypeError, self.locks.lock, "a", 5)
        self.assertRaises(TypeError, self.locks.once_per, "a", 60, wait=5)
        self.assertRaises(Invalid, self.locks.once_per, "a", 0)
        self.assertRaises(TypeError, leasehold.connect, None)
        self.assertRaises(ValueError, leasehold.connect, "reddis:")

    def test_a_limit_is_accepted_and_one_past_it_is_refused(self):
        lock, candidate = self.locks.lock, self.locks.election("job").candidate
        with candidate("") as leader:
            for limit, past, call in [
                ("é" * 256, "x", lock),
                ("é" * 256, "x", self.locks.inspect),
                ("é" * 100, "x", lambda it: lock("a", label=it)),
                ("é" * 2048, "x", candidate),
                ("é" * 2048, "x", leader.proclaim),
                (0.1, -0.001, lambda it: lock("a", ttl=it)),
                (0.1, -0.001, lambda it: lock("a", at_most=it)),
                (86_400, 0.001, lambda it: lock("a", ttl=it)),
                (86_400, 0.001, lambda it: lock("a", at_least=it)),
                (86_400, 0.001, leader.extend),
                (1_000_000, 1, lambda it: lock("a", permits=it)),
                (256, 1, lambda it: lock(*map(str, range(it)))),
                (2**52, 1, lambda it: leasehold.connect("memory:", token_base=it).close()),
            ]:
                with self.subTest(call=call, limit=str(limit)[:20]):
                    call(limit)
                    self.assertRaises(Invalid, call, limit + past)

    def test_the_decorator_refuses_what_it_cannot_protect(self):
        def generator():
            yield

        async def coroutine():
            self.fail("ran without the lock")

        locked = self.locks.locked
        self.assertRaises(TypeError, locked, generator)
        self.assertRaisesRegex(TypeError, "code that consumes it", locked("job"), generator)
        self.assertRaises(TypeError, locked("job")(lambda: coroutine()))
        self.assertRaises(TypeError, self.locks.once_per("job", 60).run, coroutine)
        self.assertRaises(Invalid, locked("{typo}"), coroutine)
        self.assertRaises(Invalid, locked("{user}")(lambda user: None), object())

    def test_work_that_is_returned_unfinished_is_refused(self) -> None:
        identity = self.locks.locked("job")(lambda it: it)
        done: Future[int] = Future()
        done.set_result(1)
        lazy = [Future(), map(str, [1]), filter(None, [1]), [done, Future()], {"a": Future()}]
        for result in (*lazy, frozendict(a=Future())):
            self.assertRaisesRegex(TypeError, "after the release", identity, result)
        for result in (done, [done], (), {"a": [1]}, "text", range(3), iter([1])):
            self.assertIs(identity(result), result)

    def test_a_result_is_inspected_without_running_its_code(self) -> None:
        class Attributes(dict[str, object]):
            values = None  # as in a dict whose keys are also its attributes

        class Pages(list[object]):
            __iter__ = Mock(side_effect=AssertionError("it fetches a page"))

        identity = self.locks.locked("job")(lambda it: it)
        for result in (Attributes(values=[1]), Pages([1]), Mock(spec=dict), Mock(spec=list)):
            self.assertIs(identity(result), result)
        for result in (Attributes(values=Future()), Pages([Future()])):
            self.assertRaisesRegex(TypeError, "after the release", identity, result)

    def test_an_error_whose_args_are_its_own_passes_through(self) -> None:
        class CommandFailed(Exception):
            args = MappingProxyType({"verbose": True})

        with self.assertRaises(CommandFailed), self.locks.lock("job"):
            raise CommandFailed
        self.assertTrue(self.is_free())

    def test_a_standby_ignores_the_default_wait_of_its_client(self) -> None:
        with leasehold.connect("memory:", wait=0) as locks, ThreadPoolExecutor(1) as pool:
            election = locks.election("job")
            with election.candidate("leader"):
                self.assertRaises(Busy, election.candidate("impatient", wait=0).acquire)
                standby = pool.submit(election.candidate("standby").acquire)
                until(lambda: standby.done() or locks.inspect("job").waiting)
            standby.result().release()

    def test_a_forgotten_guard_warns_and_stays_held(self):
        with self.assertWarnsRegex(RuntimeWarning, "'job' was garbage-collected"):
            self.locks.lock("job").acquire()
        self.assertRaises(Busy, self.locks.lock("job", wait=0.1).acquire)

    def test_an_unrenewed_guard_may_be_dropped_and_expires_quietly(self):
        with warnings.catch_warnings(record=True) as warned, self.assertLogs("leasehold") as logs:
            warnings.simplefilter("always")
            self.locks.lock("dropped", ttl=600, renew=False).acquire()
            self.locks.lock("quiet", ttl=0.5, renew=False).acquire().wait_lost()
            self.locks.lock("capped", at_most=0.5).acquire().wait_lost()
            until(lambda: any("capped" in it for it in logs.output))
        self.assertEqual([it for it in warned if "dropped" in str(it.message)], [])
        self.assertEqual([it for it in logs.output if "quiet" in it], [])
        self.assertFalse(self.is_free("dropped"))

    def test_an_address_in_upper_case_is_refused_as_a_name(self):
        work = self.locks.locked("{user}")(lambda user: None)
        self.assertRaises(Invalid, work, "<User object at 0x000001F4A2B3C4D0>")

    def test_a_block_may_end_in_another_thread(self):
        lock = self.locks.lock("job", shared=True)

        def plain():
            with lock as guard:
                yield guard

        def stacked():
            with ExitStack() as stack:
                yield stack.enter_context(lock)

        for dependency in (plain, stacked):
            blocks = [dependency() for _ in range(3)]
            guards = [next(it) for it in blocks]
            with ThreadPoolExecutor() as pool:
                pool.submit(list, blocks[1]).result()
            self.assertEqual([it.held for it in guards], [True, False, True])

    def test_a_holder_that_lost_the_lock_does_not_release_its_successor(self):
        lock, entered, done = self.locks.lock("job"), threading.Event(), threading.Event()

        def successor():
            with lock as guard:
                entered.set()
                return done.wait(TIMEOUT) and guard.held

        with ThreadPoolExecutor() as pool:
            with self.assertRaises(Lost), lock:
                self.locks.simulate_loss("job")
                held = pool.submit(successor)
                entered.wait(TIMEOUT)
            done.set()
            self.assertTrue(held.result())
