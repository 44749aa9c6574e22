"""Follows docs/getting-started.md in two terminals, with the built packages."""

import os
import pty
import re
import select
import shlex
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

CLONE = Path(__file__).resolve().parents[3]
PAGE = (CLONE / "docs/getting-started.md").read_text("utf-8")
SECTIONS = dict(it.split("\n", 1) for it in re.split(r"^##+ ", PAGE, flags=re.M))
STEPS = re.findall(r"^\d\. In (A|B), (.*?)\.(?: It (.*)\.)?$", PAGE, re.M)
PROMPT = "ready> "


def blocks(title):
    return re.findall(r"```.*?\n(.*?)```", SECTIONS[title], re.S)


class Terminal:
    def __init__(self, folder, environment):
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            os.chdir(folder)
            os.execvpe("bash", ["bash", "--norc", "--noediting"], environment)
        self.unread = ""

    def close(self):
        os.close(self.fd)
        os.waitpid(self.pid, 0)

    def type(self, keys):
        os.write(self.fd, keys.encode())

    def run(self, command):
        self.expect(PROMPT)
        self.type(command.strip() + "\n")

    def read(self, timeout):
        if select.select([self.fd], [], [], timeout)[0]:
            self.unread += os.read(self.fd, 4096).decode(errors="replace")

    def expect(self, pattern):
        deadline = time.monotonic() + 900  # includes a build
        while not (found := re.search(pattern, self.unread)):
            has_ended = PROMPT in self.unread or time.monotonic() > deadline
            assert not has_ended, f"expected {pattern!r} in:\n{self.unread}"
            self.read(1)
        self.unread = self.unread[found.end() :]
        return found


class GettingStarted(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        system = self.folder / "system"
        (system / "var/lib/dpkg").mkdir(parents=True)
        foreign = ("LEASEHOLD", "PYTHON", "CARGO_PKG", "CARGO_MANIFEST", "PROMPT_COMMAND")
        self.environment = {
            **{name: it for name, it in os.environ.items() if not name.startswith(foreign)},
            "PATH": f"{system}/usr/bin:{os.environ['PATH']}:/usr/sbin:/sbin",
            "PS1": PROMPT,
            "HISTFILE": "",
            "LC_ALL": "C.UTF-8",
            "CARGO_TARGET_DIR": str(CLONE / "target/getting-started"),
        }

    def shell(self, script):
        # The Debian package is installed under a root of its own.
        sudo = 'sudo() { "$1" --root="$PWD/system" --log=/dev/null --force-not-root "${@:2}"; }\n'
        command = ["bash", "-ec", sudo + script]
        return subprocess.check_output(command, cwd=self.folder, env=self.environment, text=True)

    def follow(self, language):
        install, program = blocks(language)
        setup = blocks("Set up")[0].replace("/path/to/leasehold", shlex.quote(str(CLONE)))
        self.shell(setup + install)
        file, job = re.findall(r"(?:Save this as|Its command is) `(.*?)`", SECTIONS[language])
        (self.folder / file).write_text(program)
        terminals = {name: Terminal(self.folder, self.environment) for name in "AB"}
        for terminal in terminals.values():
            self.addCleanup(terminal.close)
        servers, reset = blocks("Use a server")
        servers = re.sub("redis://.*", os.environ["LEASEHOLD_TEST_URL"], servers)
        servers = re.sub("postgres://.*", os.environ["LEASEHOLD_TEST_POSTGRES"], servers)
        for export in blocks("Take the lock from two terminals") + servers.splitlines():
            for terminal in terminals.values():
                terminal.run(export)
            first, killed, paused, last = self.experiment(terminals, job)
            self.assertTrue(first < killed < paused < last)
            self.assertEqual(self.shell(*blocks("Pause the holder")), f"{first}\n{last}\n")
            self.shell(reset)

    def experiment(self, terminals, job):
        """Takes the numbered steps, and returns the holders' tokens."""
        tokens, pid = [], ""
        for name, action, result in STEPS:
            terminal = terminals[name]
            if action.startswith("start the job"):
                terminal.run(job)
            elif action.startswith("run "):
                terminal.run(action.split("`")[1].replace("PID", pid))
            else:
                terminal.type({"press Enter": "\n", "press Ctrl-Z": "\x1a", "watch": ""}[action])
            if result == "waits":
                time.sleep(6)  # longer than the TTL
                terminal.read(0)
                self.assertNotIn("holds token", terminal.unread)
            elif result == "prints `holds token`":
                pid, token = terminal.expect(r"process (\d+) holds token (\d+);").groups()
                tokens.append(int(token))
            elif result:
                terminal.expect(result.split("`")[1])
        return tokens

    def test_shell(self):
        self.follow("Shell")

    def test_python(self):
        self.follow("Python")

    def test_node(self):
        self.follow("Node.js")

    def test_rust(self):
        self.follow("Rust")
