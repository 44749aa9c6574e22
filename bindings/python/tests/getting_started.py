"""Follows the getting-started pages in two terminals, with a clone of the last commit."""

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

CHECKOUT = Path(__file__).resolve().parents[3]
PAGES = [CHECKOUT / "docs/getting-started.md", CHECKOUT / "docs/fencing-experiment.md"]
PAGES += (CHECKOUT / "docs/getting-started").iterdir()
TEXT = "".join(it.read_text("utf-8") for it in PAGES)
HEADING = re.compile(r"^#+ (?:Getting started with )?", re.M)
SECTIONS = dict(it.split("\n", 1) for it in HEADING.split(TEXT)[1:])
STEP = re.compile(r"^\d\. In (A|B), (.*?)\.(?: It (.*)\.)?$", re.M)
DAY = 24 * 3600
PROMPT = "ready> "


def blocks(title):
    return re.findall(r"```.*?\n(.*?)```", SECTIONS[title], re.S)


def quoted(title, lead):
    """The inline code that follows `lead` in a section, or None."""
    found = re.search(f"{lead} `(.*?)`", SECTIONS[title])
    return found and found[1]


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
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.folder, clone = root / "project", root / "clone"
        self.folder.mkdir()
        subprocess.run(["git", "clone", "-q", CHECKOUT, clone], check=True)
        [setup] = blocks("Set up")
        self.setup = setup.replace("/path/to/leasehold", shlex.quote(str(clone)))
        foreign = ("LEASEHOLD", "PYTHON", "PYO3", "CARGO_PKG", "CARGO_MANIFEST", "PROMPT_COMMAND")
        foreign += ("CARGO_TARGET_DIR", "LIBSQLITE3")
        self.environment = {
            **{name: it for name, it in os.environ.items() if not name.startswith(foreign)},
            "PS1": PROMPT,
            "HISTFILE": "",
            "LC_ALL": "C.UTF-8",
            # Nothing is installed into the home directory.
            "CARGO_INSTALL_ROOT": str(root),
            "PATH": f"{root}/bin:{os.environ['PATH']}",
            "MAVEN_OPTS": f"-Dmaven.repo.local={CHECKOUT}/target/getting-started",
        }

    def shell(self, script):
        command = ["bash", "-ec", self.setup + script]
        return subprocess.check_output(command, cwd=self.folder, env=self.environment, text=True)

    def save(self, title):
        """Saves the program that a section shows, if any, and returns its command."""
        if name := quoted(title, "Save this as"):
            (self.folder / name).write_text(blocks(title)[-1])
        return quoted(title, "You will start it with")

    def stores(self):
        """Points both terminals at each store in turn."""
        [servers] = blocks("Use a server")
        servers = re.sub("redis://[^']*", os.environ["LEASEHOLD_TEST_URL"], servers)
        servers = re.sub("postgres://[^']*", os.environ["LEASEHOLD_TEST_POSTGRES"], servers)
        for export in ["; ".join(self.setup.splitlines()), *servers.splitlines()]:
            for terminal in self.terminals.values():
                terminal.run(export)
            yield

    def follow(self, language, writer=None):
        if "Install the CLI" in SECTIONS[language]:
            self.shell(blocks("Shell")[0])
        self.shell(blocks(language)[0])
        self.terminals = {name: Terminal(self.folder, self.environment) for name in "AB"}
        for terminal in self.terminals.values():
            self.addCleanup(terminal.close)
        self.first_part(language)
        self.second_part(f"The writer in {writer or language}")

    def first_part(self, language):
        title, program = "Take the lock and run the job", self.save(language)
        cli = quoted(language, "The CLI is") or "leasehold"
        jobs, _, shown = blocks(title)[0].splitlines()
        for _ in self.stores():
            # The job is not due just before midnight, and the steps may include a build.
            if (left := DAY - time.time() % DAY) < 900:
                time.sleep(left)
            self.take_steps(SECTIONS[title], program)
            self.terminals["A"].run(jobs.replace("$ leasehold", cli))
            self.terminals["A"].expect(".*".join(shown.split()[:4]))

    def second_part(self, title):
        self.shell(*blocks("The fencing experiment"))
        self.shell(quoted(title, "Run") or "")
        program = self.save(title)
        select_tokens, reset = blocks("Pause the holder")
        for _ in self.stores():
            steps = SECTIONS["Kill the holder"] + SECTIONS["Pause the holder"]
            killed, paused, last = self.take_steps(steps, program)
            self.assertTrue(killed < paused < last)
            self.assertEqual(self.shell(select_tokens), f"{last}\n")
            self.shell(reset)

    def take_steps(self, text, program):
        """Takes the numbered steps, and returns the holders' tokens."""
        tokens, pid = [], ""
        for name, action, result in STEP.findall(text):
            terminal = self.terminals[name]
            if action.startswith("start the "):
                terminal.run(program)
            elif action.startswith("run "):
                terminal.run(action.split("`")[1].replace("PID", pid))
            else:
                terminal.type({"press Enter": "\n", "press Ctrl-Z": "\x1a", "watch": ""}[action])
            if result == "waits":
                time.sleep(6)
                terminal.read(0)
                self.assertNotIn("holding the lock", terminal.unread)
                terminal.expect("waiting for lock|still waiting")
            elif result == "skips the report":
                output = terminal.expect(PROMPT).string
                self.assertNotIn("report sent", output)
                terminal.type("echo status $?\n")
                terminal.expect("status 0")
            elif result == "prints `holds token`":
                pid, token = terminal.expect(r"process (\d+) holds token (\d+);").groups()
                tokens.append(int(token))
            elif result:
                terminal.expect(result.split("`")[1])
        return tokens

    def test_shell(self):
        self.follow("Shell", "the shell")

    def test_python(self):
        self.follow("Python")

    def test_node(self):
        self.follow("Node.js")

    def test_java(self):
        self.follow("Java")

    def test_rust(self):
        self.follow("Rust")
