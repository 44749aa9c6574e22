"""The samples of docs/everyday-use.md, and the one of docs/migrating.md that needs PostgreSQL."""

import io
import os
import re
import shlex
import socket
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stdout
from pathlib import Path
from unittest import mock

import psycopg

import leasehold
from leasehold.fence import Stale, claim, claim_redis, create_table
from support import REDIS, TIMEOUT, cli, until

POSTGRES = os.environ["LEASEHOLD_TEST_POSTGRES"]
PAGE = Path("../../docs/everyday-use.md").read_text("utf-8")


def blocks(text, language):
    """The code blocks in `text`, with this test's servers in their URLs."""
    text = re.sub(r'"redis://.*?"', repr(REDIS), text)
    text = re.sub(r'"postgres://.*?"', repr(POSTGRES), text)
    return re.findall(rf"```{language}\n(.*?)```", text, re.S)


def section(start):
    [found] = [it for it in PAGE.split("\n## ") if it.startswith(start)]
    return found


def printed(function, *arguments):
    with redirect_stdout(io.StringIO()) as output:
        function(*arguments)
    return output.getvalue()


class Samples(unittest.TestCase):
    def setUp(self):
        self.db = self.enterContext(psycopg.connect(POSTGRES, autocommit=True))
        create_table(self.db)
        self.db.execute("TRUNCATE fences")
        self.names = {"db": self.db}
        exec(blocks(PAGE, "python")[0], self.names)
        self.locks = self.enterContext(self.names["locks"])
        self.redis = self.enterContext(self.names["redis_client"])
        self.redis.flushall()

    def sample(self, heading, **names):
        """Runs a section's sample, checks the output that it shows, and returns its variables."""
        [code] = blocks(section(heading), "python")
        names = self.names | names
        self.assertEqual(printed(exec, code, names), "".join(blocks(section(heading), "text")))
        return names

    def table(self, name, columns):
        self.db.execute(f"CREATE TABLE {name} ({columns})")
        self.addCleanup(self.db.execute, f"DROP TABLE {name}")

    def value(self, query):
        return self.db.execute(query).fetchone()[0]

    def refusing_url(self):
        unused = self.enterContext(socket.socket())
        unused.bind(("127.0.0.1", 0))
        return f"redis://127.0.0.1:{unused.getsockname()[1]}"

    def test_any_input_gives_a_valid_name(self):
        names = self.sample("Which names")
        for text in ("a" * 600, "a\tb", "a\0b", "~a", "", "a}~fence"):
            with self.subTest(text):
                self.assertRaises(leasehold.Invalid, self.locks.lock, text)
                self.assertRaises(ValueError, names["order_lock"], text)
                with self.locks.lock(names["signup_lock"](text)) as guard:
                    claim_redis(self.redis, guard)
        with self.locks.lock("invoices"), self.locks.lock("invoices/42", "é" * 256, wait=0):
            pass

    def test_released_names_leave_only_counters_and_no_rows(self):
        on_postgres = self.enterContext(leasehold.connect(POSTGRES))
        for number in range(50):
            with self.locks.lock(f"orders/{number}"), on_postgres.lock(f"orders/{number}"):
                pass
        for key in self.redis.scan_iter():
            self.assertRegex(key, rb"^lock:\{\d+\}~fence(:epoch)?$")
        rows = "SELECT count(*) FROM leasehold.locks WHERE name LIKE 'orders/%'"
        self.assertEqual(self.value(rows), 0)

    def test_a_program_skips_a_held_lock(self):
        self.sample("How do I skip")

    def test_a_command_skips_a_held_lock_but_reports_an_outage(self):
        [line] = blocks(section("How do I skip"), "sh")
        _, *arguments = shlex.split(line.replace("./sync.sh", "echo synced"))
        self.assertEqual(cli("--url", REDIS, *arguments), "synced\n")
        with self.locks.lock("sync"):
            self.assertEqual(cli("--url", REDIS, *arguments), "")
        with self.assertRaises(subprocess.CalledProcessError) as failed:
            cli("--url", self.refusing_url(), *arguments)
        self.assertEqual(failed.exception.returncode, 122)

    def test_a_repeated_request_ships_once(self):
        self.table("shipments", "order_id int")
        with psycopg.connect(POSTGRES) as first:  # without autocommit, and still open at the repeat
            self.sample("Does a lock stop", db=first)
            self.assertEqual(self.value("SELECT count(*) FROM shipments"), 1)
        self.db.execute("TRUNCATE shipments")
        ship = self.sample("Does a lock stop")["ship"]
        with ThreadPoolExecutor() as threads:
            self.assertEqual(printed(lambda: list(threads.map(ship, [8] * 4))).count("\n"), 1)

    def test_inspecting(self):
        self.sample("How do I check")

    def test_work_goes_on_in_an_outage_but_not_beside_a_holder(self):
        render = self.sample("Can I go on")["render_thumbnail"]
        self.assertEqual(printed(render, 7), "rendering\n")
        with self.locks.lock("thumbnails/7"):
            self.assertRaises(leasehold.Busy, render, 7)
        down = self.enterContext(leasehold.connect(self.refusing_url()))
        render = self.sample("Can I go on", locks=down)["render_thumbnail"]
        self.assertEqual(printed(render, 7), "going on without the lock\nrendering\n")

    def test_a_leader_stands_again_and_finishes_its_batch(self):
        batch = "def process_batch(guard): input(f'{guard.fencing_token}\\n'); print(guard.held)\n"
        [code] = blocks(section("How do I keep one worker"), "python")
        pipes = dict.fromkeys(["stdin", "stdout"], subprocess.PIPE)
        command = [sys.executable, "-uc", batch + code]
        leader = self.enterContext(subprocess.Popen(command, bufsize=0, **pipes))
        self.addCleanup(leader.kill)
        first = int(leader.stdout.readline())
        [holder] = self.locks.inspect("dispatcher").holders
        self.locks.force_release("dispatcher", holder.owner)

        def next_batch():
            leader.stdin.write(b"\n")
            leader.stdout.readline()
            return leader.stdout.readline()

        until(lambda: next_batch().startswith(b"not leading"))
        self.assertGreater(int(leader.stdout.readline()), first)
        leader.terminate()
        self.assertEqual(leader.communicate(b"\n", TIMEOUT)[0], b"True\n")
        self.assertEqual((leader.returncode, self.locks.inspect("dispatcher").holders), (0, []))

    def test_a_leader_reports_a_busy_lock_of_its_batch(self) -> None:
        batch = "def process_batch(guard): locks.lock('orders/2', wait=0).acquire()\n"
        [code] = blocks(section("How do I keep one worker"), "python")
        command = [sys.executable, "-c", batch + code]
        with self.locks.lock("orders/2"):
            leader = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT)
        self.assertRegex(leader.stderr, "Busy: .*orders/2")

    def test_a_follower_outlasts_its_wait(self) -> None:
        [code] = blocks(section("How do I keep one worker"), "python")
        batch = mock.Mock(side_effect=SystemExit)
        leader, attempts = self.locks.lock("dispatcher").acquire(), []
        enter = leasehold.Lock.__enter__

        def resign_at_the_second_attempt(lock: leasehold.Lock) -> leasehold.Guard:
            attempts.append(lock)
            if len(attempts) == 2:
                leader.release()
            return enter(lock)

        names = {"process_batch": batch}
        self.enterContext(mock.patch("signal.signal"))
        with mock.patch.object(leasehold.Lock, "__enter__", resign_at_the_second_attempt):
            self.assertRaises(SystemExit, exec, code.replace("wait=5", "wait=0.1"), names)
        names["locks"].close()

    def test_staging_s_claim_leaves_production_s_valid(self):
        with self.locks.lock("accounts/7") as guard:
            production = claim_redis(self.redis, guard)
            staging = self.enterContext(self.sample("Can staging")["staging"])
            production.run(["HSET", "accounts/7", "balance", 1])
            with staging.lock("accounts/7") as other:
                claim_redis(self.redis, other)
            self.assertRaises(Stale, production.run, ["HSET", "accounts/7", "balance", 2])

    def test_each_step_of_a_move_excludes_the_one_before_and_passes_the_fence(self):
        steps = section("How do I move")
        [get_token] = re.findall(r"`leasehold (.+?)`", steps)
        [switch] = re.findall(r"`(CREATE TABLE .+?)`", steps)
        base = cli(*get_token.replace("REDIS_URL", REDIS).split())
        with mock.patch.dict(os.environ, TOKEN_BASE=base):
            db = self.enterContext(psycopg.connect(POSTGRES))  # without autocommit
            names = self.sample("How do I move", db=db)
        both, new = names["lock_both"], self.enterContext(names["new_locks"])
        new.ping()

        def work(lock):
            with lock("job") as guard:
                with db.transaction():
                    claim(db, guard)
                return self.value("SELECT fence FROM fences")  # it has been committed

        tokens = [work(it) for it in (self.locks.lock, both) * 2]
        with both("job"):
            self.assertIsNone(self.locks.lock("job").try_acquire())
            self.assertIsNone(new.lock("job").try_acquire())
        self.db.execute(switch)
        self.addCleanup(self.db.execute, switch.replace("CREATE", "DROP").removesuffix("()"))
        tokens += [work(it) for it in (both, new.lock) * 2]
        self.redis.flushall()
        tokens.append(work(both))
        self.assertEqual(tokens, sorted(set(tokens)))
        self.assertRaises(Stale, work, self.locks.lock)

    def test_a_worker_that_leaves_advisory_locks_excludes_old_and_new_ones(self) -> None:
        page = Path("../../docs/migrating.md").read_text("utf-8")
        [code] = blocks(page, "python advisory")
        with mock.patch.dict(os.environ, DATABASE_URL=POSTGRES):
            exec(code, names := {})
        new = self.enterContext(names["locks"]).lock("subnets/7")
        take_old = "SELECT pg_try_advisory_xact_lock(7)"
        with self.assertRaises(ZeroDivisionError), names["lock_both"](7):
            self.assertEqual((self.value(take_old), new.try_acquire()), (False, None))
            raise ZeroDivisionError
        until(lambda: self.value(take_old))
        with new:
            self.assertTrue(self.value(take_old))  # which is why the rollout needs both
