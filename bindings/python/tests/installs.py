"""Installs the checkout's last commit as a user would, in folders outside it."""

import base64
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import threading
import unittest
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

CLONE = Path(__file__).resolve().parents[3]
GIT = f"git+{CLONE.as_uri()}"

JOBS = {
    "job.py": """
import leasehold
from leasehold import fence, testing
leasehold.connect().cron("report", "@daily", timezone="UTC", record=True).run_now(print, "ran")
""",
    "job.mjs": """
import { connect } from 'leasehold'
import { claim } from 'leasehold/fence'
import { memoryStore } from 'leasehold/testing'
const job = connect().cron('report', '@daily', { timezone: 'UTC', record: true })
await job.runNow(() => console.log('ran'))
""",
    "package.json": "{}",
}


def documented(words):
    """The manual's command that has `words`, for the last commit and with no choice of stores."""
    lines = (CLONE / "docs/install.md").read_text().splitlines()
    [line] = [it for it in lines if it.startswith("$ ") and words in it]
    commit = subprocess.getoutput(f"git -C '{CLONE}' rev-parse --short=8 HEAD")
    line = re.sub(r"^\$ |LEASEHOLD_STORES=postgres |--features postgres,serve ", "", line)
    return line.replace("COMMIT", commit).replace("CLONE_URL", CLONE.as_uri())


class Install(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        foreign = ("LEASEHOLD", "PYTHON", "PYO3", "CARGO_PKG", "CARGO_MANIFEST", "LIBSQLITE3")
        self.environment = {
            **{name: it for name, it in os.environ.items() if not name.startswith(foreign)},
            "LEASEHOLD_URL": os.environ["LEASEHOLD_TEST_URL"],
            "LEASEHOLD_PREFIX": self.folder.name,
            # Both only save time.
            "LEASEHOLD_STORES": "redis",
            "CARGO_TARGET_DIR": str(CLONE / "target/installs"),
        }
        for name, text in JOBS.items():
            (self.folder / name).write_text(text)

    def shell(self, script, fails=False, **variables):
        options = {"cwd": self.folder, "env": self.environment | variables, "text": True}
        done = subprocess.run(["/bin/sh", "-ec", script], capture_output=True, **options)
        self.assertEqual(done.returncode != 0, fails, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def check(self, job, cli):
        """Runs a job. The CLI must show its record, and run a command under its guard process."""
        self.assertIn("ran", self.shell(job))
        self.assertRegex(self.shell(f"{cli} jobs"), "report .* succeeded")
        script = "echo $folder; exit 7"
        said = self.shell(f"{cli} -q run other -- sh -c '{script}' || echo $?", folder="kept")
        self.assertIn("kept\n7\n", said)

    def check_licences(self, folder):
        self.shell(f"cd {folder}; ls LICENSE-APACHE LICENSE-MIT THIRD-PARTY-NOTICES.txt")

    def without_toolchain(self):
        """A PATH with every program but Cargo and the C compiler."""
        (folder := self.folder / "path").mkdir()
        programs = {it.name: it for at in os.get_exec_path()[::-1] for it in Path(at).glob("*")}
        for name in programs.keys() - {"cargo", "cc"}:
            (folder / name).symlink_to(programs[name])
        return str(folder)

    def use_newest_tools(self):
        """Puts the newest npm, pnpm and Yarn on the PATH."""
        tools = self.folder / "tools"
        self.environment["PATH"] = f"{tools}/node_modules/.bin:{self.environment['PATH']}"
        self.shell("npm install --prefix tools npm@12 pnpm@12 @yarnpkg/cli-dist@4")

    def clone(self):
        self.shell(f"git clone -q '{CLONE}' clone")


class Python(Install):
    def setUp(self):
        super().setUp()
        self.shell(f"'{sys.executable}' -m venv venv")

    def test_pip_with_every_store(self):
        self.shell(f"venv/bin/{documented('pip install git+')}", LEASEHOLD_STORES="")
        self.check("venv/bin/python job.py", "venv/bin/leasehold")
        self.assertEqual((self.folder / "venv/bin/leasehold").read_bytes()[:4], b"\x7fELF")
        self.shell("""venv/bin/python -c 'import leasehold; leasehold.connect("etcd://a")' """)

    def test_uv(self):
        self.shell("venv/bin/pip install uv; venv/bin/uv init --bare --name app")
        self.shell(f"venv/bin/{documented('uv add')} --no-cache --python venv/bin/python")
        self.check("venv/bin/uv run job.py", "venv/bin/uv run leasehold")
        left_out = """.venv/bin/python -c 'import leasehold; leasehold.connect("etcd://a")' """
        self.assertIn("add etcd to LEASEHOLD_STORES", self.shell(left_out, fails=True))

    def test_the_sdist_builds(self):
        self.clone()
        self.shell("venv/bin/pip install build")
        self.shell("venv/bin/python -m build --sdist -o inner clone/bindings/python")
        self.shell("venv/bin/python -m build --sdist -o . clone; cmp inner/* leasehold-*.tar.gz")
        self.shell("rm -rf clone; venv/bin/pip install --no-cache-dir leasehold-*.tar.gz")
        self.check("venv/bin/python job.py", "venv/bin/leasehold")
        self.check_licences("venv/lib/*/site-packages/leasehold-*.dist-info/licenses")

    def test_errors_name_the_remedy(self):
        install = f"venv/bin/pip install '{GIT}#subdirectory=bindings/python'"
        said = self.shell(install, fails=True, PATH=self.without_toolchain())
        self.assertRegex(said, "needs Rust 1.*rustup.rs.*; install a C compiler")
        said = self.shell(install, fails=True, LEASEHOLD_STORES="postgresql")
        self.assertRegex(said, 'has "postgresql", but takes .* postgres,')

    def test_free_threaded_python_is_refused_before_the_build_and_at_import(self):
        self.shell(f"'{os.environ['LEASEHOLD_TEST_FREE_THREADED']}' -m venv threads")
        install = f"threads/bin/pip install '{GIT}'"
        said = self.shell(install, fails=True, PATH=self.without_toolchain())
        self.assertIn("free-threaded Python is not supported", said)
        package = str(CLONE / "bindings/python/python")
        said = self.shell("threads/bin/python -c 'import leasehold'", True, PYTHONPATH=package)
        self.assertRegex(said, "ImportError: .*free-threaded")


class Node(Install):
    """With the npm that comes with Node.js."""

    def test_npm_from_git(self):
        self.shell(documented("npm install --allow-git"))
        self.check("node job.mjs", "npx leasehold")
        self.check_licences("node_modules/leasehold")
        self.assertEqual(list(self.locked()), ["", "node_modules/leasehold"])
        script = """
            for (const name of ['index', 'fence', 'testing']) {
              const file = `./node_modules/leasehold/bindings/node/source/${name}.js`
              const source = fs.readFileSync(file, 'utf8')
              for (const key of Object.keys(require(file)))
                assert(key === 'statements' || source.includes(`exports.${key} =`), key)
            }"""
        self.shell('node -e "$SCRIPT"', SCRIPT=script)

    def test_npm_from_a_path(self):
        self.clone()
        self.shell("npm install --ignore-scripts ./clone")
        self.assertIn("skipped its `prepare` script", self.shell("node job.mjs", fails=True))
        for path in ("./clone", "./clone/bindings/node"):
            self.shell(f"npm uninstall leasehold; git -C clone clean -fdxq; npm install {path}")
            self.check("node job.mjs", "npx leasehold")

    def test_errors_name_the_remedy(self):
        install = f"npm install '{GIT}'"
        said = self.shell(install, fails=True, PATH=self.without_toolchain())
        self.assertRegex(said, "needs Rust 1.*rustup.rs.*; install a C compiler")
        said = self.shell(install, fails=True, LEASEHOLD_STORES="postgresql")
        self.assertRegex(said, 'has "postgresql", but takes .* postgres,')

    def locked(self):
        return json.loads((self.folder / "package-lock.json").read_text())["packages"]


class NewestNode(Install):
    """With the newest package managers, which run fewer scripts."""

    def setUp(self):
        super().setUp()
        self.use_newest_tools()

    def test_npm_from_git(self):
        self.shell(documented("npm install --allow-git"))
        self.check("node job.mjs", "npx leasehold")

    def test_npm_from_a_path(self):
        self.clone()
        self.shell("npm install ./clone")
        remedy = f'npm run --prefix "{self.folder.resolve()}/clone" prepare'
        self.assertIn(remedy, self.shell("node job.mjs", fails=True))
        self.shell(documented("npm run --prefix").replace("CLONE", "./clone"))
        self.check("node job.mjs", "npx leasehold")

    def test_pnpm(self):
        add = f"pnpm add --store-dir=store '{GIT}'"
        [entry] = re.findall(r"allowBuilds:\n.*", self.shell(add, fails=True))
        (self.folder / "pnpm-workspace.yaml").write_text(entry)
        self.shell(add)
        self.check("node job.mjs", "node_modules/.bin/leasehold")


class Cargo(Install):
    def test_cargo_install(self):
        self.shell(f"{documented('cargo install')} --root .")
        job = "bin/leasehold run report --cron @daily --timezone UTC --now -- echo ran"
        self.check(job, "bin/leasehold")


class Registry(Install):
    """The packages that `cargo xtask dist node` has made for a registry, on a local one."""

    @classmethod
    def setUpClass(cls):
        subprocess.run(["cargo", "xtask", "dist", "node"], cwd=CLONE, check=True)

    def setUp(self):
        super().setUp()
        self.served = Path(self.enterContext(tempfile.TemporaryDirectory()))
        handler = partial(SimpleHTTPRequestHandler, directory=self.served)
        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        self.url = f"http://127.0.0.1:{server.server_port}"
        self.options = f"--registry={self.url} --cache=cache --no-audit"
        main, platform = sorted(CLONE.glob("target/packages/npm/*.tgz"))
        # This machine's package stands in for the other platforms.
        for name in self.publish(main)["optionalDependencies"]:
            system, cpu, *musl = name.removeprefix("@leasehold/").split("-")
            libc = (musl or ["glibc"]) if system == "linux" else None
            self.publish(platform, name=name, os=[system], cpu=[cpu], libc=libc)
        self.publish(platform)

    def publish(self, tarball, **changes):
        with tarfile.open(tarball) as archive:
            manifest = json.load(archive.extractfile("package/package.json")) | changes
        shutil.copy(tarball, self.served)
        digest = base64.b64encode(hashlib.sha512(tarball.read_bytes()).digest()).decode()
        manifest["dist"] = {
            "tarball": f"{self.url}/{tarball.name}",
            "integrity": f"sha512-{digest}",
        }
        name, version = manifest["name"], manifest["version"]
        index = {"name": name, "dist-tags": {"latest": version}, "versions": {version: manifest}}
        (self.served / name).parent.mkdir(exist_ok=True)
        (self.served / name).write_text(json.dumps(index))
        return manifest

    def test_a_mac_and_a_linux_server_share_one_lock_file(self):
        platforms = partial(os.listdir, self.folder / "node_modules/@leasehold")
        self.shell(f"npm install {self.options} --os=darwin --cpu=arm64 leasehold")
        self.assertEqual(platforms(), ["darwin-arm64"])
        self.assertIn("optional dependencies", self.shell("node job.mjs", fails=True))
        self.assertIn("optional dependencies", self.shell("npx leasehold jobs", fails=True))
        self.shell(f"npm ci {self.options} --ignore-scripts")
        self.assertEqual([it.split("-")[0] for it in platforms()], ["linux"])
        self.check("node job.mjs", "npx leasehold")

    def test_the_newest_npm_and_pnpm(self):
        self.use_newest_tools()
        for add in ("npm install --cache=cache", "pnpm add --store-dir=store"):
            self.shell(f"rm -rf node_modules; {add} --registry={self.url} leasehold")
            self.check("node job.mjs", "node_modules/.bin/leasehold")

    def test_yarn(self):
        self.use_newest_tools()
        settings = {"npmRegistryServer": self.url, "unsafeHttpWhitelist": ["127.0.0.1"]}
        settings |= {"globalFolder": "yarn", "enableTelemetry": False, "npmMinimalAgeGate": 0}
        # Yarn loads it by itself only for a project of the type "module".
        settings["pnpEnableEsmLoader"] = True
        self.environment["YARN_ENABLE_IMMUTABLE_INSTALLS"] = "0"
        for linker in ("node-modules", "pnp"):
            (self.folder / ".yarnrc.yml").write_text(json.dumps(settings | {"nodeLinker": linker}))
            self.shell("touch yarn.lock; yarn add leasehold")
            self.check("yarn node job.mjs", "yarn leasehold")
