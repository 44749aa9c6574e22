"""Writes examples/python and the files of docs/recipes-python.md into a folder, and runs them."""

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from support import REDIS, Case

POSTGRES = os.environ["LEASEHOLD_TEST_POSTGRES"]

# What `startproject` and `startapp` would provide.
DJANGO_FILES = {
    "shop/__init__.py": "",
    "shop/migrations/__init__.py": "",
    "shop/migrations/0001_initial.py": """
from django.db import migrations, models

class Migration(migrations.Migration):
    fields = [("id", models.IntegerField(primary_key=True)), ("balance", models.IntegerField())]
    fields.append(("fence", models.BigIntegerField(null=True)))
    operations = [migrations.CreateModel("Account", fields, {"db_table": "accounts"})]
""",
    "shop/models.py": """
from django.db import models

class Account(models.Model):
    id, balance = models.IntegerField(primary_key=True), models.IntegerField()
    fence = models.BigIntegerField(null=True)

    class Meta:
        db_table = "accounts"
""",
    "settings.py": """
import pymysql

pymysql.install_as_MySQLdb()
SECRET_KEY, ALLOWED_HOSTS, ROOT_URLCONF, INSTALLED_APPS = "x", ["*"], "urls", ["shop"]
""",
}


def database_entry(url):
    url = urlsplit(url)
    engine = {"postgres": "postgresql", "mysql": "mysql"}[url.scheme]
    entry = {"HOST": url.hostname, "PORT": url.port, "USER": url.username, "NAME": url.path[1:]}
    return {"ENGINE": f"django.db.backends.{engine}", **entry}


class Project(Case):
    def setUp(self):
        super().setUp()
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree("../../examples/python", self.folder, dirs_exist_ok=True)
        page = Path("../../docs/recipes-python.md").read_text()
        samples = re.findall(r"```(?:python|ini)\n(# (\S+)\n.*?)```", page, re.S)
        self.assertEqual(len(samples), page.count("```") // 2)
        for name, text in [*DJANGO_FILES.items(), *((name, text) for text, name in samples)]:
            self.append(name, text)

    def append(self, name, text):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a") as file:
            print(text, file=file)

    def use_database(self, entry):
        self.append("settings.py", f"DATABASES = {{'default': {entry!r}}}")

    def launch(self, *arguments, **variables):
        """Start `python -m ARGUMENTS` in the project. `output()` returns what it has printed."""
        is_django = arguments[0] in ("django", "gunicorn")
        environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join(map(os.path.abspath, [self.folder, "python"])),
            "PYTHONUNBUFFERED": "1",
            "DJANGO_SETTINGS_MODULE": "settings" if is_django else "",
            "DATABASE_URL": POSTGRES,
            "LEASEHOLD_URL": "" if is_django else REDIS,
            "REDIS_URL": REDIS,
            **variables,
        }
        log = self.enterContext(tempfile.NamedTemporaryFile())
        options = {"cwd": self.folder, "env": environment, "stdout": log, "stderr": log}
        command = [sys.executable, "-m", *arguments]
        child = self.enterContext(subprocess.Popen(command, start_new_session=True, **options))
        child.output = Path(log.name).read_text
        self.addCleanup(kill_group, child)
        return child

    def run_module(self, *arguments, **variables):
        child = self.launch(*arguments, **variables)
        self.assertEqual(child.wait(180), 0, child.output())
        return child.output()


def kill_group(child):
    with suppress(ProcessLookupError):
        os.killpg(child.pid, signal.SIGKILL)
