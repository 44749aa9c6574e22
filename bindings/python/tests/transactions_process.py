"""What happens to a lock that a transaction keeps in a fork, a shutdown, idleness or a deadlock."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import redis
import redis.asyncio
import sqlalchemy as sa
from redis.exceptions import LockError

from bank import DEPOSIT, Bank
from leasehold import Busy, Lost, connect
from leasehold.redis import AsyncLock, Lock
from support import REDIS, TIMEOUT, until


class Process(Bank):
    url = REDIS

    def start(self, script, first=""):
        return super().start(f"""
            {first}
            import sqlalchemy as sa
            engine = sa.create_engine({self.address.render_as_string(False)!r})
            def deposit(db):
                with locks.lock("a"):
                    balance = db.scalar(sa.text("SELECT balance FROM accounts"))
                    db.execute(sa.text(f"UPDATE accounts SET balance = {{balance + 1}}"))
            {script}""")

    def keep(self, name="a"):
        db = self.enterContext(self.engine.connect())
        self.locks.locked(name)(db.execute)(DEPOSIT)
        return db

    def test_a_drain_waits_for_the_commit(self):
        db = self.keep()
        self.assertEqual(self.locks.drain(0), ["a"])
        with ThreadPoolExecutor(1) as pool:
            drained = pool.submit(self.locks.drain, TIMEOUT)
            self.locks.locked("a")(db.execute)(DEPOSIT)
            db.commit()
            self.assertEqual((drained.result(), self.balance()), ([], 2))

    def test_a_commit_after_the_client_is_closed_fails(self):
        db = self.keep()
        self.locks.close()
        self.assertRaises(Lost, db.commit)
        self.assertEqual(self.balance(), 0)

    def test_an_exit_releases(self):
        self.finish(self.start("db = engine.connect(); deposit(db)"))
        self.assertEqual((self.is_free("a"), self.balance()), (True, 0))

    def test_a_forked_child_neither_takes_nor_releases_its_parent_s_lock(self):
        child = self.start("""
            db = engine.connect()
            deposit(db)
            with locks.lock("b"):
                if not os.fork():
                    print(locks.lock("a").try_acquire())
                    engine.dispose(close=False)
                    with engine.begin() as own, locks.lock("c"):
                        own.execute(sa.text("DELETE FROM fences"))
                    print(locks.inspect("c").holders)
                    os._exit(0)
                os.wait()
            print(len(locks.inspect("a").holders))
            db.commit()
            print(locks.list())
            """)
        self.assertEqual((self.finish(child), self.balance()), ("None\n[]\n1\n[]\n", 1))

    def test_an_idle_transaction_loses_its_lock_but_a_long_statement_does_not(self):
        child = self.start("""
            leasehold._transactions.MAX_IDLE = 2
            with engine.begin() as db:
                deposit(db)
                db.execute(sa.text("SELECT pg_sleep(3)"))
            with engine.connect() as db:
                deposit(db)
                while locks.inspect("a").holders:
                    time.sleep(0.05)
                try:
                    db.commit()
                except leasehold.Lost as lost:
                    print(lost)
            """, first="import leasehold._transactions")  # fmt: skip
        self.assertIn("without a statement", self.finish(child))
        self.assertEqual(self.balance(), 1)

    def test_greenlets_store_every_update(self):
        child = self.start("""
            def work():
                for _ in range(25):
                    with engine.begin() as db:
                        for _ in range(2):
                            deposit(db)
                            gevent.sleep(0)
            gevent.joinall([gevent.spawn(work) for _ in range(4)], raise_error=True)
            print(locks.list())
            """, first="import gevent.monkey; gevent.monkey.patch_all()")  # fmt: skip
        self.assertEqual((self.finish(child), self.balance()), ("[]\n", 200))

    def test_the_first_lock_breaks_no_query_of_another_thread(self):
        child = self.start("""
            is_tracing, has_locked = threading.Event(), threading.Event()
            @sa.event.listens_for(sa.Engine, "after_cursor_execute")
            def trace(*_):
                is_tracing.set()
                has_locked.wait()
            thread = threading.Thread(target=lambda: print(engine.connect().scalar(sa.select(1))))
            thread.start()
            is_tracing.wait()
            with locks.lock("a"):
                has_locked.set()
            thread.join()
            """)
        self.assertEqual(self.finish(child), "1\n")

    def test_locks_work_with_one_warning_if_a_framework_has_changed(self):
        child = self.start("""
            import sqlalchemy.orm
            del sqlalchemy.orm.Session.merge
            logging.getLogger("leasehold").setLevel("WARNING")
            for _ in range(2):
                with engine.begin() as db:
                    deposit(db)
            """)
        _, errors = child.communicate(timeout=TIMEOUT)
        self.assertRegex(errors, r"\Alocks cannot follow this version of sqlalchemy.*merge.*\n\Z")
        self.assertEqual(self.balance(), 2)

    def test_one_side_of_a_deadlock_commits_also_with_the_replacements_for_redis_py_s_lock(self):
        """The waits take half a minute, so all kinds of deadlock run side by side."""
        client, barrier = self.enterContext(redis.from_url(REDIS)), threading.Barrier(6)
        engine = sa.create_engine(self.address, poolclass=sa.NullPool)
        patient = self.enterContext(connect(self.url, prefix=self.id()))

        def write(db, name):
            db.execute(sa.text(f"INSERT INTO fences VALUES ('{name}', 1) ON CONFLICT DO NOTHING"))

        def ours(name):
            return self.locks.lock(name, wait=1 if name == "a" else TIMEOUT)

        def theirs(name):
            return Lock(client, name, client=patient)

        def in_opposite_orders(lock, first, second):
            with engine.begin() as db:
                with lock(first):
                    write(db, first)
                barrier.wait()
                with lock(second):
                    pass

        def name_then_row():
            with engine.begin() as db:
                with theirs("e"):
                    write(db, "e")
                    barrier.wait()
                    until(lambda: self.locks.inspect("e").waiting)
                write(db, "row")

        async def row_then_name():
            with engine.begin() as db:
                write(db, "row")
                barrier.wait()
                async with AsyncLock(redis.asyncio.from_url(REDIS), "e", client=patient):
                    pass

        with ThreadPoolExecutor(6) as pool:
            pairs = [(ours, *"ab"), (ours, *"ba"), (theirs, *"cd"), (theirs, *"dc")]
            runs = [pool.submit(in_opposite_orders, *it) for it in pairs]
            runs += [pool.submit(name_then_row), pool.submit(asyncio.run, row_then_name())]
            try:
                errors = [type(it.exception(3 * TIMEOUT)) for it in runs]
                self.assertEqual(self.locks.list(), [])
            finally:
                self.locks.close()
                patient.close()
        none = type(None)
        self.assertEqual(errors[:2] + errors[4:], [none, Busy, none, LockError])
        self.assertIn(LockError, errors[2:4])

    def test_without_a_kept_lock_the_replacement_keeps_its_place_beyond_the_default_wait(self):
        patient = self.enterContext(connect(self.url, prefix=self.id()))
        lock = Lock(self.enterContext(redis.from_url(REDIS)), "a", client=patient)
        with ThreadPoolExecutor(2) as pool, self.locks.lock("a"):
            first = pool.submit(lambda: lock.__enter__().__exit__())
            until(lambda: self.locks.inspect("a").waiting)
            self.assertRaises(Busy, self.locks.lock("a", wait=38).acquire)
            self.assertFalse(first.done())
        first.result()
