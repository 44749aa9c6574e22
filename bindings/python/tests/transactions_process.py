"""What happens to a lock that a transaction keeps in a fork, a shutdown or idleness."""

from concurrent.futures import ThreadPoolExecutor

from bank import DEPOSIT, Bank
from leasehold import Lost
from support import REDIS, TIMEOUT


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

    def test_a_program_that_has_only_imported_django_is_in_no_transaction(self):
        child = self.start("""
            with locks.lock("a"):
                print([it() for it in leasehold._hooks.in_transaction])
            """, first="import django.db")  # fmt: skip
        self.assertEqual(self.finish(child), "[False, False]\n")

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
