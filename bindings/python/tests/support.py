"""Shared by the tests, which `bindings/common/tests/packages.rs` runs on its own Redis server."""

import logging
import os
import subprocess
import sys
import textwrap
import time
import unittest

import leasehold

REDIS = os.environ["LEASEHOLD_TEST_URL"]
TIMEOUT = 30

logging.getLogger("leasehold").addHandler(logging.NullHandler())


def until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.005)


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

    def finish(self, child, code=0):
        output, errors = child.communicate(timeout=TIMEOUT)
        self.assertEqual((child.returncode, errors), (code, ""))
        return output
