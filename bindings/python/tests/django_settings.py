"""`leasehold.django`: its settings, and Django's test runner on each database."""

import os
import ssl
import sys
from pathlib import Path
from unittest.mock import patch
from urllib.parse import parse_qsl, urlsplit

import django
import psycopg
import pymysql
import redis
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import ConnectionHandler
from django.test import override_settings
from django.views.debug import SafeExceptionReporterFilter

import leasehold
from leasehold._django_url import connect_arguments
from leasehold.django import locks
from projects import POSTGRES, Project, database_entry
from support import REDIS, Case

MYSQL = os.environ["LEASEHOLD_TEST_MYSQL"]
SQLITE = {"ENGINE": "django.db.backends.sqlite3"}

pymysql.install_as_MySQLdb()
settings.configure()
django.setup()


class TestRunner(Project):
    def check(self, entry, *options):
        self.use_database({**entry, "ATOMIC_REQUESTS": True})
        self.append("shop/tests.py", Path("tests/django_shop.py").read_text())
        output = self.run_module("django", "test", "shop", "--noinput", *options)
        self.assertIn("Ran 7 tests", output)

    def check_postgres(self, *options):
        # A project may lock during its migrations, before the database is cloned.
        self.append(
            "shop/models.py",
            "from leasehold.django import locks\n"
            "models.signals.post_migrate.connect(lambda **_: locks.ping(), weak=False)",
        )
        self.check(database_entry(POSTGRES), *options)
        with psycopg.connect(POSTGRES) as db:
            left = db.execute("SELECT datname FROM pg_database WHERE datname LIKE 'test%'")
            self.assertEqual(left.fetchall(), [])

    def test_postgres(self):
        self.check_postgres()

    def test_postgres_in_parallel(self):
        self.check_postgres("--parallel=2")

    def test_mysql(self):
        self.check(database_entry(MYSQL))

    def test_sqlite_in_parallel(self):
        self.check({**SQLITE, "NAME": "db.sqlite3"}, "--parallel=2")
        self.assertEqual(list(self.folder.glob("db.sqlite3.locks*")), [])

    def test_django_redis(self):
        options = {"REDIS_CLIENT_CLASS": "shop.cache.Redis"}
        cache = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": REDIS, "OPTIONS": options}
        self.append("settings.py", f"CACHES = {{'default': {cache!r}}}")
        self.append("settings.py", f"LEASEHOLD = {{'URL': {REDIS!r}, 'PREFIX': ':1:'}}")
        script = """if True:
            from django.core.cache import cache
            from leasehold.django import locks
            with cache.lock("job", timeout=60) as lock:
                assert lock.guard.fencing_token and not locks.lock("job").try_acquire()
        """
        self.run_module("django", "shell", "--no-imports", "-c", script)


class Settings(Project):
    def configure(self, entry, **setting):
        handler = ConnectionHandler({"default": {}, "locks": entry})
        self.enterContext(patch("leasehold.django.connections", handler))
        self.enterContext(override_settings(LEASEHOLD={"DATABASE": "locks", **setting}))
        return handler["locks"]

    def query(self, url, options, **entry):
        database = self.configure({**database_entry(url), "OPTIONS": options, **entry})
        locks.lock("job")  # the store accepts the URL
        return dict(parse_qsl(urlsplit(connect_arguments(database)[0]).query))

    def assert_shares_locks_with(self, url):
        with leasehold.connect(url, prefix="p/") as other, other.lock("job"):
            self.assertRaises(leasehold.Busy, locks.lock("job", wait=0.1).acquire)

    def test_an_entry_names_the_same_store_as_its_url(self):
        for url in (POSTGRES, MYSQL):
            self.configure({**database_entry(url), "CONN_MAX_AGE": 60}, PREFIX="p/")
            self.assert_shares_locks_with(url)

    def test_a_variable_that_names_other_locks_is_refused(self) -> None:
        handler = ConnectionHandler({"default": database_entry(POSTGRES)})
        self.enterContext(patch("leasehold.django.connections", handler))

        def connect(setting: dict[str, str], **variables: str) -> None:
            with override_settings(LEASEHOLD=setting), patch.dict(os.environ, variables):
                locks.lock("job")

        server = POSTGRES.rpartition("/")[0]
        for url in (REDIS, f"{server}/other", f"{POSTGRES}?prefix=p/", "postgres://:x"):
            with self.assertRaisesRegex(ImproperlyConfigured, "LEASEHOLD_URL"):
                connect({}, LEASEHOLD_URL=url)
        with self.assertRaisesRegex(ImproperlyConfigured, "LEASEHOLD_PREFIX"):
            connect({}, LEASEHOLD_PREFIX="p/")
        respelled = POSTGRES.replace("postgres:", "postgresql:", 1).replace(
            "127.0.0.1", "localhost"
        )
        for url in (POSTGRES, respelled, "memory:", ""):
            connect({}, LEASEHOLD_URL=url)
        connect({"DATABASE": "default", "PREFIX": ""}, LEASEHOLD_URL=REDIS, LEASEHOLD_PREFIX="p/")
        with patch("leasehold._django_tests._is_pytest", return_value=True):
            connect({"TEST_URL": REDIS}, LEASEHOLD_URL=MYSQL, LEASEHOLD_PREFIX="p/")

    def test_an_error_report_hides_the_password_in_a_url(self) -> None:
        url = "redis://:made-up-word@127.0.0.1"
        self.append("settings.py", f"LEASEHOLD = {{'URL': {url!r}, 'TEST_URL': {url!r}}}")
        script = f"""if True:
            import leasehold.django
            from django.conf import settings
            from django.views.debug import ExceptionReporter
            assert settings.LEASEHOLD["URL"] == {url!r}
            report = ExceptionReporter(None, KeyError, KeyError(), None)
            print(report.get_traceback_text(), report.get_traceback_html())
        """
        report = self.run_module("django", "shell", "--no-imports", "-c", script)
        self.assertIn("TEST_URL", report)
        self.assertNotIn("made-up-word", report)

    def test_a_backend_that_extends_postgresql_as_postgis_does(self):
        self.append(
            "gis/base.py",
            "from django.db.backends.postgresql import base\n"
            "class DatabaseWrapper(base.DatabaseWrapper): pass",
        )
        with patch("sys.path", [str(self.folder), *sys.path]):
            entry = {**database_entry(POSTGRES), "ENGINE": "gis", "OPTIONS": {"pool": True}}
            self.configure(entry, PREFIX="p/")
        self.assert_shares_locks_with(POSTGRES)

    def test_sqlite_has_a_file_beside_the_database(self):
        for name in (self.folder / "a b?", f"file:{self.folder}/a%20b%3F?mode=rwc"):
            self.configure({**SQLITE, "NAME": name})
            with leasehold.connect(f"file:{self.folder}/a b%3F.locks") as other, other.lock("job"):
                self.assertIsNone(locks.lock("job").try_acquire())

    def test_a_mysql_socket_is_used(self):
        entry = database_entry(MYSQL)
        with pymysql.connect(host=entry["HOST"], port=entry["PORT"], user="root") as db:
            (cursor := db.cursor()).execute("SELECT @@socket")
            [socket] = cursor.fetchone()
        self.configure({**entry, "HOST": socket}, PREFIX="p/")
        self.assert_shares_locks_with(MYSQL)
        self.configure({**entry, "HOST": f"{self.folder}/none"})
        self.assertRaises(leasehold.Error, locks.ping)

    def test_required_tls_is_not_dropped(self):
        for url, options in [
            (POSTGRES, {"sslmode": "require"}),
            (MYSQL, {"ssl_mode": "VERIFY_IDENTITY"}),
            (MYSQL, {"ssl": {"check_hostname": True}}),
        ]:
            self.configure({**database_entry(url), "OPTIONS": options})
            self.assertRaisesRegex(leasehold.Error, "(?i)TLS|certificate", locks.ping)

    def test_options_carry_over(self):
        self.append("ca.pem", "")
        ca = str(self.folder / "ca.pem")
        given = {"sslmode": "verify-full", "sslrootcert": ca, "sslcert": ca, "sslkey": ca}
        options = {**given, "assume_role": "a b", "options": "-c x=1", "server_side_binding": True}
        found = self.query(POSTGRES, options, HOST="/run/pg", PASSWORD="secret")
        expected = {**given, "host": "/run/pg", "options": r"-c x=1 -c role=a\ b"}
        self.assertEqual({key: found[key] for key in expected}, expected)
        self.assertNotIn("secret", str(found))
        with patch.dict(os.environ, PGOPTIONS="-c y=2"):
            found = self.query(POSTGRES, {"assume_role": "a"})
        self.assertEqual(found["options"], "-c y=2 -c role=a")
        for options, mode in [
            ({"ssl": {"ca": ca}}, "verify_identity"),
            ({"ssl": {"ca": ca, "check_hostname": False}}, "verify_ca"),
            ({"ssl": {"ca": ca}, "ssl_mode": "REQUIRED"}, "REQUIRED"),
            ({"ssl_ca": ca, "init_command": "DO 0", "isolation_level": "serializable"}, "required"),
        ]:
            found = self.query(MYSQL, options)
            self.assertEqual((found["ssl_mode"], found["ssl_ca"]), (mode, ca))

    def test_require_verifies_if_libpq_has_a_ca_file(self):
        self.append("ca.pem", "")
        self.append("home/.postgresql/root.crt", "")
        ca, home = str(self.folder / "ca.pem"), str(self.folder / "home")
        for options, variables, expected in [
            ({"sslmode": "require", "sslrootcert": ca}, {}, ca),
            ({}, {"PGSSLMODE": "require", "PGSSLROOTCERT": ca}, ca),
            ({"sslmode": "require"}, {"HOME": home}, f"{home}/.postgresql/root.crt"),
        ]:
            with patch.dict(os.environ, variables):
                found = self.query(POSTGRES, options)
            self.assertEqual((found["sslmode"], found["sslrootcert"]), ("verify-ca", expected))

    def test_pgservice_is_refused(self):
        with patch.dict(os.environ, PGSERVICE="shop"):
            self.assertRaisesRegex(ImproperlyConfigured, "PGSERVICE", self.query, POSTGRES, {})

    def test_a_separate_password_is_used_and_masked_in_error_reports(self):
        with redis.from_url(REDIS) as server:
            server.acl_setuser(
                "shop", True, passwords="+secret", commands=["+@all"], keys="*", channels="*"
            )
        url = REDIS.replace("//", "//shop@")
        with override_settings(LEASEHOLD={"URL": url, "PASSWORD": "wrong"}):
            self.assertRaises(leasehold.Error, locks.ping)
        with override_settings(LEASEHOLD={"URL": url, "PASSWORD": "secret"}):
            locks.inspect("job")
            shown = SafeExceptionReporterFilter().cleanse_setting("LEASEHOLD", settings.LEASEHOLD)
        self.assertNotIn("secret", str(shown))

    def test_what_cannot_carry_over_is_refused(self):
        for url, options, named in [
            (POSTGRES, {"service": "shop"}, "service"),
            (POSTGRES, {"passfile": ".pgpass"}, "passfile"),
            (POSTGRES, {"sslcrl": "crl.pem"}, "sslcrl"),
            (MYSQL, {"read_default_file": "my.cnf"}, "read_default_file"),
            (MYSQL, {"ssl": {"capath": "certs"}}, "capath"),
            (MYSQL, {"ssl": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}, "SSLContext"),
        ]:
            with self.assertRaisesRegex(ImproperlyConfigured, f'{named}.*"URL"') as caught:
                self.query(url, options, PASSWORD="secret")
            self.assertNotIn("secret", str(caught.exception))


class WrongSettings(Case):
    def test_each_is_named(self):
        for setting, message in [
            (REDIS, "must be a dict"),
            ({"URL": None}, "is empty"),
            ({"URL": REDIS, "DATABASE": "default"}, "both"),
            ({"DATABASE": "other"}, "not in DATABASES"),
            ({"URL": REDIS, "TIMEOUT": 1}, "timeout"),
            ({}, "not PostgreSQL, MySQL or SQLite"),
        ]:
            with override_settings(LEASEHOLD=setting):
                self.assertRaisesRegex(ImproperlyConfigured, message, locks.lock, "job")
