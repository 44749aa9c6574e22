"""Shared by the tests, which `bindings/common/tests/packages.rs` runs on its own Redis server."""

import logging
import os
import re
import socket
import subprocess
import sys
import textwrap
import time
import unittest
from pathlib import Path

import leasehold

REDIS = os.environ["LEASEHOLD_TEST_URL"]
TIMEOUT = 30
WINDOWS = sys.platform == "win32"

unix_only = unittest.skipIf(WINDOWS, "needs fork, signals, Unix sockets, file: or the CLI")

if WINDOWS and "WINEPREFIX" in os.environ:
    # Wine 8 rejects these socket options, which redis-py sets if Python has them.
    for option in ("TCP_KEEPIDLE", "TCP_KEEPINTVL", "TCP_KEEPCNT"):
        vars(socket).pop(option, None)

logging.getLogger("leasehold").addHandler(logging.NullHandler())


def until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.005)


def cli(*arguments):
    command = [os.environ.get("LEASEHOLD_CLI", "../../target/debug/leasehold"), *arguments]
    return subprocess.check_output(command, text=True, stderr=subprocess.PIPE, timeout=TIMEOUT)


def samples(*pages):
    """The Python code in these pages or in the package's guides, on this test's Redis server."""
    pages = pages or ("README.md", "../../docs/python.md", "../../docs/scheduled-jobs.md")
    text = "".join(Path(it).read_text("utf-8") for it in pages)
    return re.findall(r"```python\n(.*?)```", re.sub(r'"redis://.*?"', repr(REDIS), text), re.S)


class Case(unittest.TestCase):
    url = "memory:"

    def setUp(self):
        self.locks = self.enterContext(leasehold.connect(self.url, prefix=self.id(), wait=TIMEOUT))

    def is_free(self, name="job"):
        return self.locks.inspect(name) == (name, [], 0)

    def start(self, script):
        """Run `script` in a new interpreter whose `locks` are those of this test."""
        prelude = f"""
            import asyncio, leasehold, logging, os, signal, sys, threading, time
            logging.getLogger("leasehold").setLevel("ERROR")
            signal.signal(signal.SIGINT, signal.default_int_handler)
            locks = leasehold.connect({self.url!r}, prefix={self.id()!r}, ttl=600)
        """
        code = textwrap.dedent(prelude) + textwrap.dedent(script)
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        command = [sys.executable, "-uWignore::DeprecationWarning", "-c", code]
        child = self.enterContext(subprocess.Popen(command, text=True, **pipes))
        self.addCleanup(child.kill)
        return child

    def finish(self, child, code=0, stderr=""):
        output, errors = child.communicate(timeout=TIMEOUT)
        self.assertEqual((child.returncode, errors), (code, stderr))
        return output
