import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import unittest

import redis

import leasehold
from support import REDIS, TIMEOUT, WINDOWS, Case, unix_only, until

HOLD = "guard = locks.lock('job').acquire(); print(); sys.stdin.read()"

FORK = """
    def in_child(work):
        if (pid := os.fork()) == 0:
            signal.alarm(25)
            work()
            sys.exit()
        assert os.waitpid(pid, 0)[1] == 0

    def use():
        locks.lock(f"{os.getpid()}/{time.monotonic_ns()}").acquire().release()

    def inherit():
        assert not guard.held and guard.wait_lost().reason == "forked"
        try:
            guard.release()
            sys.exit("released the parent's lock")
        except leasehold.Lost:
            assert asyncio.run(locks.lock("job").try_acquire_async()) is None

    def churn():
        while guard.held:
            use()

    in_child(use)
    guard = locks.lock("job").acquire()
    in_child(inherit)
    for _ in range(2):
        threading.Thread(target=churn, daemon=True).start()
    for _ in range(5):
        in_child(use)
    guard.release()
"""


class Process(Case):
    url = REDIS

    def test_renewal_goes_on_while_a_c_call_keeps_the_gil_for_four_ttls(self):
        script = """
            import ctypes

            async def main():
                async with locks.lock("job", ttl=1) as guard:
                    # This call finishes while the interpreter cannot be told.
                    pending = asyncio.create_task(locks.lock("job", wait=0.3).acquire_async())
                    await asyncio.sleep(0)
                    if sys.platform == "win32":
                        ctypes.PyDLL("kernel32").Sleep(4000)
                    else:
                        ctypes.PyDLL(None).sleep(4)
                    print(guard.held)
                    pending.cancel()

            asyncio.run(main())
        """
        self.assertEqual(self.finish(self.start(script)), "True\n")

    def test_a_blocking_program_does_not_pay_for_importing_asyncio(self) -> None:
        script = """
            import sys, leasehold
            with leasehold.connect("memory:") as locks:
                locks.locked("job")(lambda: print("asyncio" in sys.modules))()
        """
        command = [sys.executable, "-c", textwrap.dedent(script)]
        self.assertEqual(subprocess.check_output(command, text=True, timeout=TIMEOUT), "False\n")

    def test_the_package_works_if_a_filter_makes_its_lazy_imports_eager(self):
        script = """
            import sys
            sys.set_lazy_imports_filter(lambda *_: False)
            import leasehold
            leasehold.connect("memory:").locked("job")(print)("locked")
        """
        command = [sys.executable, "-c", textwrap.dedent(script)]
        self.assertEqual(subprocess.check_output(command, text=True, timeout=TIMEOUT), "locked\n")

    def test_exit_releases_and_silently_ends_waiting_daemon_threads(self):
        script = """
            guard = locks.lock("job").acquire()
            threading.Thread(target=locks.lock("job").acquire, daemon=True).start()
            sys.stdin.read()
        """
        child = self.start(script)
        until(lambda: self.locks.inspect("job").waiting)
        self.finish(child)
        self.assertTrue(self.is_free())

    def test_exit_does_not_crash_while_daemon_threads_wait(self):
        self.url = "memory:"
        script = """
            sys.setswitchinterval(1e-5)
            guard = locks.lock("job").acquire()
            for _ in range(50):
                threading.Thread(target=locks.lock("job").acquire, daemon=True).start()
            while locks.inspect("job").waiting < 50:
                time.sleep(0.005)
        """
        for _ in range(5):
            self.finish(self.start(script))

    def test_no_python_code_runs_beneath_a_native_call(self):
        self.url = "memory:"
        script = """
            import contextlib, gc

            def profile(frame, event, function):
                if event == "call" and running:
                    print(running.pop(), "ran", frame.f_code.co_name)
                elif event == "c_call":
                    owner = type(function.__self__).__name__
                    if owner in ("Call", "Client", "Guard", "Lock", "Port"):
                        running.append(function.__name__)
                else:
                    running.clear()

            locks.ping()
            running, guard = [], locks.lock("job").acquire()
            gc.callbacks.append(lambda *_: None)
            gc.set_threshold(1)
            sys.setprofile(profile)
            for call in [
                locks.lock,
                locks.lock("job", wait=0).acquire,
                lambda: [guard.fencing_tokens for _ in range(5000)],
                lambda: asyncio.run(locks.lock("job", wait=0.01).acquire_async()),
                guard.release,
                guard.check,
                guard.progress,
            ]:
                with contextlib.suppress(leasehold.Error):
                    call()
        """
        self.assertEqual(self.finish(self.start(script)), "")

    @unix_only
    def test_a_child_logs_even_if_no_fork_handler_ran(self):
        self.url = "memory:"
        script = """
            import ctypes

            locks.ping()
            time.sleep(0.1)  # without handlers, only an idle process can fork safely
            if ctypes.PyDLL(None).fork() == 0:  # as uWSGI does
                signal.alarm(25)
                logging.getLogger("leasehold").addFilter(lambda _: os._exit(0))
                guard = locks.lock("job").acquire()
                locks.simulate_loss("job")
                signal.pause()
            assert os.wait()[1] == 0
        """
        self.finish(self.start(script))

    def test_exit_does_not_wait_for_a_store_that_hangs(self):
        child = self.start(HOLD)
        child.stdout.readline()
        server = self.enterContext(redis.from_url(REDIS))
        server.client_pause(600_000, all=False)
        self.addCleanup(server.client_unpause)
        self.finish(child)

    @unix_only
    def test_sigterm_releases_only_with_a_handler(self):
        handler = "signal.signal(signal.SIGTERM, lambda *_: sys.exit(143));"
        for prefix, code, is_free in [(handler, 143, True), ("", -signal.SIGTERM, False)]:
            child = self.start(prefix + HOLD)
            child.stdout.readline()
            child.terminate()
            self.finish(child, code)
            self.assertEqual(self.is_free(), is_free)

    def test_ctrl_c_ends_a_wait_and_leaves_the_queue(self):
        script = """
            def interrupt():
                sys.stdin.readline()
                signal.raise_signal(signal.SIGINT)

            try:
                if sys.platform == "win32":  # Ctrl-C cannot be sent to a single process
                    threading.Thread(target=interrupt).start()
                locks.lock("job").acquire()
            except KeyboardInterrupt:
                sys.stdin.read()
        """
        with self.locks.lock("job"):
            child = self.start(script)
            until(lambda: self.locks.inspect("job").waiting)
            if WINDOWS:
                print(file=child.stdin, flush=True)
            else:
                child.send_signal(signal.SIGINT)
            until(lambda: not self.locks.inspect("job").waiting)
            self.finish(child)

    def test_a_daemon_thread_that_finds_its_lock_closed_at_exit_is_silent(self):
        script = """
            import atexit

            guard = locks.lock("job").acquire()
            atexit._run_exitfuncs()
            thread = threading.Thread(target=guard.check, daemon=True)
            thread.start()
            thread.join()
        """
        self.finish(self.start(script))

    @unix_only
    def test_fork_before_during_and_after_use(self):
        self.finish(self.start(FORK))

    @unix_only
    def test_the_file_store_is_refused_to_a_child_once_its_parent_has_used_it(self):
        self.url = f"file:{self.enterContext(tempfile.TemporaryDirectory())}/locks"
        script = """
            for _ in range(2):
                if os.fork() == 0:
                    try:
                        with locks.lock("job"):
                            print("held")
                    except leasehold.Error as error:
                        print(error.code)
                    sys.exit()
                os.wait()
                locks.lock("job").acquire().release()
        """
        self.assertEqual(self.finish(self.start(script)), "held\nunsupported\n")

    def test_closing_disconnects_although_a_lock_and_its_guard_are_kept(self):
        server = self.enterContext(redis.from_url(REDIS))

        def is_connected():
            return any(it["db"] == "5" for it in server.client_list())

        with leasehold.connect(f"{REDIS}/5") as locks, locks.lock("job") as guard:
            self.assertTrue(is_connected())
        until(lambda: not is_connected())
        self.assertFalse(guard.held)

    def test_an_unavailable_store_is_not_a_busy_lock(self):
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        locks = leasehold.connect(f"redis://127.0.0.1:{closed.getsockname()[1]}")
        self.assertRaises(leasehold.Unavailable, locks.lock("job").try_acquire)

    @unittest.skipUnless(WINDOWS, "other systems have the file store")
    def test_the_file_store_is_refused_on_windows(self):
        with self.assertRaisesRegex(leasehold.Invalid, "does not run on Windows"):
            leasehold.connect("file:").ping()

    def test_a_loss_cannot_be_simulated_on_a_real_store(self):
        with self.locks.lock("job"):
            self.assertRaises(leasehold.Error, self.locks.simulate_loss, "job")
