"""Adds the native module and the CLI to a wheel. One Cargo run builds both."""

import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGE = Path(__file__).resolve().parent
WORKSPACE = PACKAGE.parent.parent
OPTIONAL_STORES = ["bucket", "etcd", "kubernetes", "mysql", "postgres", "zookeeper"]
BUILT_IN_STORES = ["file", "memory", "redis", "redlock"]


class NativeParts(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        # `cargo xtask dist` brings its own, which may be for another platform.
        parts = json.loads(os.environ.get("LEASEHOLD_PREBUILT", "null")) or compile_parts()
        name = "_native.pyd" if parts["platform"].startswith("win") else "_native.abi3.so"
        if version == "editable":
            (in_place := PACKAGE / "python/leasehold" / name).unlink(missing_ok=True)
            shutil.copy(parts["module"], in_place)
        else:
            build_data["force_include"][parts["module"]] = f"leasehold/{name}"
        if parts["cli"]:
            build_data["shared_scripts"][parts["cli"]] = "leasehold"
        build_data.update(pure_python=False, tag=f"cp315-abi3-{parts['platform']}")


def compile_parts() -> dict[str, Any]:
    check_interpreter()
    packages, features = ["leasehold-python"], [f"leasehold-bindings/{it}" for it in stores()]
    if sys.platform != "win32":
        packages += ["leasehold-cli"]
        features += [f"leasehold-cli/{it}" for it in [*stores(), "serve"]]
    check_toolchain()
    command = ["cargo", "build", "--locked", "--profile=source", "--no-default-features"]
    command += [f"--package={it}" for it in packages] + [f"--features={it}" for it in features]
    if "musl" in (sysconfig.get_config_var("HOST_GNU_TYPE") or ""):
        # Otherwise Cargo refuses to build a shared library.
        command += ["--config=build.rustflags=['-Ctarget-feature=-crt-static']"]
    command += ["--message-format=json-render-diagnostics"]
    build = subprocess.run(command, cwd=WORKSPACE, stdout=subprocess.PIPE)
    if build.returncode:
        sys.exit("leasehold: Cargo failed; its error is above")
    files = {}
    for message in map(json.loads, build.stdout.splitlines()):
        if message["reason"] == "compiler-artifact":
            files[message["target"]["name"], message["target"]["kind"][0]] = message["filenames"][0]
    # From macOS 11 on, installers accept only a minor version of 0.
    platform = re.sub(r"macosx-(?!10)(\d+)\.\d+", r"macosx-\1.0", sysconfig.get_platform())
    return {
        "module": files["leasehold_python", "cdylib"],
        "cli": files.get(("leasehold", "bin")),
        "platform": re.sub("[-.]", "_", platform),
    }


def stores() -> list[str]:
    wanted = os.environ.get("LEASEHOLD_STORES", "").replace(",", " ").split() or OPTIONAL_STORES
    known = sorted(OPTIONAL_STORES + BUILT_IN_STORES)
    for store in set(wanted) - set(known):
        sys.exit(f'leasehold: LEASEHOLD_STORES has "{store}", but takes {", ".join(known)}')
    return [it for it in OPTIONAL_STORES if it in wanted]


def check_interpreter() -> None:
    """The module uses CPython's stable ABI, which these interpreters cannot load."""
    name = "free-threaded Python" if sysconfig.get_config_var("Py_GIL_DISABLED") else None
    if name or sys.implementation.name != "cpython":
        name = name or sys.implementation.name
        sys.exit(f"leasehold: {name} is not supported: use a standard build of CPython")


def check_toolchain() -> None:
    [needed] = re.findall(
        r'rust-version = "1\.(\d+)', (WORKSPACE / "Cargo.toml").read_text("utf-8")
    )
    version, remedies = "", []
    if shutil.which("cargo"):
        cargo = subprocess.run(["cargo", "--version"], cwd=WORKSPACE, stdout=subprocess.PIPE)
        version = cargo.stdout.decode()
    if not any(int(it) >= int(needed) for it in re.findall(r"cargo 1\.(\d+)", version)):
        remedies += ["install Rust from https://rustup.rs, or run `rustup update stable`"]
    if sys.platform != "win32" and "CC" not in os.environ and not shutil.which("cc"):
        remedies += [
            "install a C compiler (Debian: build-essential; macOS: xcode-select --install)"
        ]
    if remedies:
        need = f"building from source needs Rust 1.{needed} and a C compiler"
        sys.exit(f"leasehold: {need}: {'; '.join(remedies)}")
