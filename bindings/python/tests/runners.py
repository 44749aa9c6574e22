"""A project's tests leave its real store alone, under Django's runner and pytest."""

import tomllib
from pathlib import Path

import leasehold
from projects import POSTGRES, Project, database_entry
from support import REDIS

TEST = """
import django
django.setup()
from django import test
from django.conf import settings
from leasehold.django import locks

job = locks.once_per("report", "1h")

class Report(test.{}):
    def test(self):
        self.assertEqual([job.run(lambda: 1), job.run(lambda: 1)], [1, None])
        with self.settings(LEASEHOLD=dict(settings.LEASEHOLD, WAIT=1)):
            job.run(lambda: 1)
"""


class Runners(Project):
    def configure(self, entry, **setting):
        self.use_database(entry)
        self.append("settings.py", f"LEASEHOLD = {dict(setting, PREFIX=self.id())!r}")
        self.append("test_simple.py", TEST.format("SimpleTestCase"))
        self.append("test_database.py", TEST.format("TestCase"))
        (self.folder / "pytest.ini").unlink()

    def names(self, url):
        with leasehold.connect(url, prefix=self.id()) as real:
            return [it.name for it in real.list()]

    def assert_untouched(self, url):
        for command in [
            "django test test_simple",
            "django test test_database",
            "pytest test_simple.py",
            "pytest test_database.py",
            "pytest -p no:django test_simple.py",
        ]:
            self.run_module(*command.split(), DJANGO_SETTINGS_MODULE="settings")
            self.assertEqual(self.names(url), [], command)
        # Importing the test tools does not make a process a test.
        script = "import pytest, test_simple; test_simple.job.run(print)"
        self.run_module("django", "shell", "-c", script)
        self.assertEqual(self.names(url), ["report"])

    def test_locks_in_postgres(self):
        self.configure(database_entry(POSTGRES))
        self.assert_untouched(POSTGRES)

    def test_locks_beside_sqlite(self):
        names = {"NAME": "db.sqlite3", "TEST": {"NAME": "db.test"}}
        self.configure({"ENGINE": "django.db.backends.sqlite3", **names})
        self.assert_untouched(f"file:{self.folder}/db.sqlite3.locks")

    def test_locks_at_a_url(self):
        self.configure(database_entry(POSTGRES), URL=REDIS)
        self.assert_untouched(REDIS)

    def test_a_test_url_is_used_without_the_password(self):
        self.configure(database_entry(POSTGRES), URL=POSTGRES, PASSWORD="x", TEST_URL=REDIS)
        self.run_module("django", "test", "test_simple")
        self.assertEqual((self.names(POSTGRES), self.names(REDIS)), ([], ["report"]))

    def test_a_server_that_a_test_starts_keeps_its_store_even_if_it_imports_pytest(self) -> None:
        self.configure(database_entry(POSTGRES), URL=REDIS)
        script = "import pytest, test_simple; test_simple.job.run(print)"
        inherited = {"PYTEST_VERSION": "9.0.0", "PYTEST_CURRENT_TEST": "test_a.py::test (call)"}
        self.run_module("django", "shell", "-c", script, **inherited)
        self.assertEqual(self.names(REDIS), ["report"])

    def test_a_test_environment_without_a_runner_warns_once(self) -> None:
        self.configure(database_entry(POSTGRES), URL=REDIS)
        script = """if True:
            import django.test.utils, test_simple
            django.test.utils.setup_test_environment()
            test_simple.job.run(print), test_simple.job.run(print)
        """
        warning = "exclude no production process"
        self.assertEqual(self.run_module("django", "shell", "-c", script).count(warning), 1)
        output = self.run_module("django", "test", "test_simple")
        self.assertNotIn(warning, output)
        self.assertEqual(output.count("TEST_URL"), 1)
        self.assertEqual(self.names(REDIS), [])

    def test_the_pytest_recipe(self):
        project = tomllib.loads(Path("../../pyproject.toml").read_text())["project"]
        [plugin] = project["entry-points"]["pytest11"].values()
        output = self.run_module("pytest", "-p", plugin, LEASEHOLD_PREFIX=self.id())
        self.assertIn("3 passed", output)
        self.assertEqual(self.names(REDIS), [])
