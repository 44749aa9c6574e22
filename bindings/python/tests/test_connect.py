"""A client uses the store that was configured, or says why it cannot."""

import os
import socket
import ssl
import subprocess
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from unittest import mock

import leasehold
from leasehold import Invalid
from support import REDIS, TIMEOUT, WINDOWS, Case, cli, unix_only, until


class OwnVariables(Case):
    def setUp(self):
        variables = {"URL": REDIS, "PREFIX": self.id(), "TOKEN_BASE": str(2**52)}
        variables = {f"LEASEHOLD_{name}": it for name, it in variables.items()}
        self.enterContext(mock.patch.dict(os.environ, variables))

    @unix_only
    def test_without_a_url_it_agrees_with_the_cli(self):
        with leasehold.connect() as locks, locks.lock("job") as guard:
            self.assertGreater(guard.fencing_token, 2**52)
            self.assertRaises(subprocess.CalledProcessError, cli, "run", "-n", "job", "--", "true")
            with leasehold.connect(prefix="other", token_base=0) as other, other.lock("job") as it:
                self.assertLess(it.fencing_token, 2**52)

    def test_with_a_url_an_ignored_variable_is_refused(self):
        self.assertRaisesRegex(Invalid, "LEASEHOLD_PREFIX", leasehold.connect, REDIS)
        self.assertRaisesRegex(Invalid, "TOKEN_BASE", leasehold.connect, REDIS, prefix="")
        leasehold.connect(REDIS, prefix="", token_base=0).close()
        leasehold.connect("memory:").close()

    def test_a_bad_variable_is_named(self):
        for name, value in [
            ("LEASEHOLD_TOKEN_BASE", "many"),
            ("LEASEHOLD_URL", ""),
            ("LEASEHOLD_PREFIX", ""),
            ("LEASEHOLD_PREFIX", "app:\r"),
        ]:
            with mock.patch.dict(os.environ, {name: value}):
                self.assertRaisesRegex(Invalid, name, leasehold.connect)
        self.assertRaisesRegex(TypeError, "LEASEHOLD_URL", leasehold.connect, None)
        self.assertRaisesRegex(TypeError, "django", leasehold.connect, {"ENGINE": ""})


class Environment(Case):
    def test_a_variable_that_the_store_cannot_see_is_an_error_if_it_matters(self):
        for name, needs_it, lacks_nothing in [
            ("XDG_STATE_HOME", "file:", "file:/locks"),
            ("HOME", "file:~/locks", "file:/locks"),
            ("AWS_ENDPOINT", "s3://bucket", "redis://localhost"),
            ("GOOGLE_BASE_URL", "gs://bucket", "memory:"),
            ("AZURE_ENDPOINT", "az://container", "memory:"),
            ("SSL_CERT_DIR", "rediss://localhost", "redis://localhost"),
            ("PGHOST", "postgres:///db", "postgres:///db?host=localhost"),
            ("PGPORT", "postgres://me:pw@localhost/db", "postgres://localhost:1/db"),
            ("PGDATABASE", "postgres://localhost", "postgres://localhost/db"),
            ("PGUSER", "postgres://localhost", "postgres://me@localhost"),
            ("PGPASSWORD", "postgres://me@localhost", "postgres://me:pw@localhost"),
            ("PGSSLMODE", "postgres://localhost", "postgres://localhost?sslmode=disable"),
        ]:
            if WINDOWS and needs_it.startswith("file:"):
                continue
            with self.subTest(name), mock.patch("os.environ", {**os.environ, name: "/secret"}):
                self.assertRaisesRegex(Invalid, f"change to {name}$", leasehold.connect, needs_it)
                leasehold.connect(lacks_nothing)

    def test_a_variable_that_no_bucket_reads_may_differ(self):
        for name, url in [
            ("AWS_LAMBDA_FUNCTION_NAME", "s3://bucket"),
            ("AWS_BUCKET_NAME", "s3://bucket"),
            ("AWS_ENDPOINT_URL", "s3://bucket?endpoint=http://localhost"),
            ("GOOGLE_CLIENT_ID", "gs://bucket"),
            ("AZURE_OPENAI_ENDPOINT", "az://container?account_name=account"),
        ]:
            with self.subTest(name), mock.patch("os.environ", {**os.environ, name: "other"}):
                leasehold.connect(url)

    @unix_only
    def test_the_environment_is_checked_until_the_store_has_read_it(self):
        home = self.enterContext(tempfile.TemporaryDirectory())
        self.enterContext(mock.patch.dict(os.environ, XDG_STATE_HOME=home))
        used, unused = (self.enterContext(leasehold.connect("file:")) for _ in range(2))
        used.ping()
        lock = unused.lock("job")
        with mock.patch("os.environ", {**os.environ, "XDG_STATE_HOME": f"{home}/other"}):
            for call in (unused.ping, lock.acquire, unused.election("job").leader):
                self.assertRaisesRegex(Invalid, "change to XDG_STATE_HOME", call)
            used.ping()
            unused.close()

    def test_a_subinterpreter_of_mod_wsgi_is_told_the_remedy(self):
        with self.assertLogs("leasehold") as logs:
            for group in ("", "example.org|/shop"):
                with mock.patch.dict("sys.modules", mod_wsgi=mock.Mock(application_group=group)):
                    leasehold.connect("memory:")
        self.assertEqual(sum("WSGIApplicationGroup %{GLOBAL}" in it for it in logs.output), 1)

    def test_a_variable_need_not_be_unicode(self):
        with mock.patch.dict(os.environ, {"SSL_CERT_DIR": "\udcff", "OTHER": "\udcff"}):
            leasehold.connect("postgres://localhost")
            os.environ["PGOPTIONS"] = "\udcff"  # the server needs this one as text
            with self.assertRaisesRegex(leasehold.Invalid, "invalid value of PGOPTIONS"):
                leasehold.connect("postgres://localhost")


class FirstConnection(Case):
    def test_a_store_that_is_not_there_is_logged_once_while_callers_wait(self):
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        with (
            self.assertLogs("leasehold") as logs,
            ThreadPoolExecutor() as pool,
            leasehold.connect(f"redis://{address}") as locks,
        ):
            waiters = [pool.submit(locks.lock("job").acquire) for _ in range(3)]
            until(lambda: any(address in it for it in logs.output))
            self.assertFalse(any(it.done() for it in waiters))
        (line,) = (it for it in logs.output if address in it)
        self.assertRegex(line, "still waiting.*refused.*hint=")

    def test_an_unknown_certificate_authority_ends_the_wait(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        make = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=db"
        command = [*make.split(), "-addext", "basicConstraints=CA:FALSE"]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(f"{folder}/cert", f"{folder}/key")

        def serve(server, is_postgres):
            while True:
                try:
                    peer, _ = server.accept()
                except OSError:
                    return
                with peer, suppress(OSError):
                    if is_postgres:
                        peer.recv(8)
                        peer.send(b"S")
                    context.wrap_socket(peer, server_side=True).close()

        for url in ("rediss://{}", "etcds://{}", "postgres://me@{}/db?sslmode=verify-full"):
            server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
            threading.Thread(target=serve, args=(server, "postgres" in url), daemon=True).start()
            url = url.format(f"127.0.0.1:{server.getsockname()[1]}")
            with self.subTest(url), ThreadPoolExecutor() as pool, leasehold.connect(url) as locks:
                error = pool.submit(locks.lock("job").acquire).exception(TIMEOUT)
                self.assertEqual((error.code, error.retryable), ("denied", False))
                self.assertTrue(str(error).endswith("UnknownIssuer)"), error)
                self.assertIn("CA file", error.hint)
