"""A build gives a complete kernel, or one clear error, and leaves nothing else behind.

These tests build a tiny imitation of Linux, whose "kernel" is a text file.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.plan_loader import build_plans
from weaklink.harness.cli import main
from weaklink.harness.drivers.vm import kernel_build, kernel_cache, linux_source
from weaklink.harness.drivers.vm.kernel_cache import KERNEL_VARIABLE, ensure_kernel, find_kernel
from weaklink.harness.machine.doctor.vm_probes import describe_vm_kernel
from weaklink.harness.plan.overrides import PlanOverrides

REAL_TOOLS = ("make", "patch", "sh", "cat", "cp", "grep", "rm")

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not kernel_cache.is_platform_supported(), reason="needs Linux on x86-64"),
    pytest.mark.skipif(not all(map(shutil.which, REAL_TOOLS)), reason="needs make and patch"),
]

SOURCE = {
    "Makefile": (
        "allnoconfig:\n\tgrep -v IMPOSSIBLE $(KCONFIG_ALLCONFIG) >.config\n"
        "linux:\n\tgcc\n"
        "\tcat init/main.c arch/um/weaklink/new.c arch/um/include/shared/weaklink.h >linux\n"
    ),
    "arch/um/include/shared/os.h": "",
    "init/main.c": "stock\n",
}
CHANGES = {
    "kernel.config": "# A comment\nCONFIG_NET=y\n",
    "hooks.patch": "--- a/init/main.c\n+++ b/init/main.c\n@@ -1 +1 @@\n-stock\n+patched\n",
    "src/new.c": "new\n",
    "src/weaklink.h": "header\n",
}
KERNEL = "patched\nnew\nheader\n"
BUILD_SCRIPT = """
import pathlib, signal, sys
from weaklink.harness.drivers.vm import kernel_cache, linux_source
signal.signal(signal.SIGINT, signal.default_int_handler)
kernel_cache.CHANGES_DIRECTORY = pathlib.Path(sys.argv[1])
kernel_cache.REQUIRED_FREE_BYTES = 0
linux_source.SOURCE_CHECKSUM = sys.argv[2]
kernel_cache.ensure_kernel()
"""


class FakeLinux:
    """The source, Weaklink's changes, the tools and the cache of a build."""

    def __init__(self, directory: Path) -> None:
        self.source = directory / "source"
        self.changes = directory / "changes"
        self.tools = directory / "tools"
        self.cache = directory / "cache/weaklink/kernels"
        self.compiler_pids = directory / "compiler-pids"
        self.gate = directory / "gate"
        for root, files in ((self.source, SOURCE), (self.changes, CHANGES)):
            for name, text in files.items():
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                (root / name).write_text(text)
        self.tools.mkdir()
        for name in REAL_TOOLS:
            (self.tools / name).symlink_to(str(shutil.which(name)))
        for name in ("ld", "flex", "bison", "bc"):
            self.write_tool(name, "")
        self.write_tool("strip", 'cp "$3" "$2"')
        self.set_compiler("")

    def write_tool(self, name: str, script: str) -> None:
        (self.tools / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.tools / name).chmod(0o755)

    def set_compiler(self, script: str) -> None:
        answer_probe = '[ "$1" ] && echo /libc.a && exit'
        self.write_tool("gcc", f"{answer_probe}\necho $$ >>{self.compiler_pids}\n{script}")

    def start_build(self) -> subprocess.Popen[str]:
        arguments = [self.changes, linux_source.SOURCE_CHECKSUM]
        command = [sys.executable, "-c", BUILD_SCRIPT, *arguments]
        return subprocess.Popen(command, stderr=subprocess.PIPE, text=True)

    def start_blocked_build(self) -> subprocess.Popen[str]:
        """Return a build whose compiler is waiting for a line from `gate`."""
        os.mkfifo(self.gate)
        self.set_compiler(f"read line <{self.gate}")
        build = self.start_build()
        wait_until(lambda: bool(self.list_compilers()) or build.poll() is not None)
        return build

    def list_compilers(self) -> list[str]:
        return self.compiler_pids.read_text().split() if self.compiler_pids.exists() else []

    def list_cache(self) -> set[str]:
        return {path.name for path in self.cache.glob("*")} - {"lock"}


def wait_until(condition: Callable[[], bool]) -> None:
    while not condition():  # The test's time limit ends this.
        time.sleep(0.02)


def is_running(pid: str) -> bool:
    try:
        return bool(Path("/proc", pid, "cmdline").read_bytes())
    except OSError:
        return False


@pytest.fixture
def linux(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeLinux:
    fake = FakeLinux(tmp_path)
    lines = [
        f"{hashlib.sha256(text.encode()).hexdigest()}  {name}\n" for name, text in SOURCE.items()
    ]
    checksum = hashlib.sha256("".join(lines).encode()).hexdigest()
    monkeypatch.setattr(linux_source, "SOURCE_CHECKSUM", checksum)
    monkeypatch.setattr(kernel_cache, "CHANGES_DIRECTORY", fake.changes)
    monkeypatch.setattr(kernel_cache, "REQUIRED_FREE_BYTES", 0)
    monkeypatch.delenv(KERNEL_VARIABLE, raising=False)
    monkeypatch.setenv(linux_source.SOURCE_VARIABLE, str(fake.source))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("PATH", str(fake.tools))
    return fake


def assert_build_fails(linux: FakeLinux, code: ErrorCode, pattern: str) -> None:
    with pytest.raises(InfrastructureError, match=pattern) as raised:
        ensure_kernel()
    assert raised.value.code == code
    assert not linux.list_cache()


def test_kernel_is_built_once_and_then_needs_no_source_or_tool(linux: FakeLinux) -> None:
    (linux.cache / "build-abandoned").mkdir(parents=True)
    assert not describe_vm_kernel().available
    kernel = ensure_kernel()
    assert kernel.read_text() == KERNEL
    assert linux.list_cache() == {kernel.name}

    shutil.rmtree(linux.source)
    shutil.rmtree(linux.tools)
    assert ensure_kernel() == kernel
    assert describe_vm_kernel().available


@pytest.mark.parametrize("name", CHANGES)
def test_changed_file_needs_another_kernel(name: str, linux: FakeLinux) -> None:
    ensure_kernel()
    (linux.changes / name).write_text("changed")
    assert find_kernel() is None


def test_loading_a_plan_to_run_builds_the_kernel_but_validating_does_not(linux: FakeLinux) -> None:
    assert main.main(["validate", "raft-partition", "--driver", "vm"]) == 0
    build_plans(["raft-partition"], PlanOverrides("live"))
    assert not linux.cache.exists()
    build_plans(["raft-partition"], PlanOverrides("vm"))
    assert find_kernel()


@pytest.mark.slow
@pytest.mark.parametrize("command", [["shell"], ["run", "--smoke"]])
def test_command_that_runs_a_plan_live_does_not_build_the_kernel(
    command: list[str], tmp_path: Path
) -> None:
    plan = "docs/examples/kvd.yaml"
    missing_kernel = {**os.environ, KERNEL_VARIABLE: str(tmp_path / "absent")}
    process = subprocess.run(
        [sys.executable, "-m", main.__name__, *command, plan, "--set=driver=vm"],
        cwd=ROOT,
        env=missing_kernel,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    assert process.returncode == 0, process.stdout + process.stderr


def test_doctor_builds_the_kernel_only_on_request(linux: FakeLinux) -> None:
    assert main.main(["doctor"]) == 0
    assert main.main(["doctor", "--build-kernel", "ssh://db1"]) != 0
    assert not linux.cache.exists()
    assert main.main(["doctor", "--build-kernel"]) == 0
    assert find_kernel()


def test_modified_source_is_never_executed(linux: FakeLinux) -> None:
    (linux.source / "Makefile").write_text("allnoconfig:\n\tgcc\n")
    assert_build_fails(linux, ErrorCode.INSTALL_FAILED, "checksum")
    assert not linux.list_compilers()


def test_dropped_option_fails_the_build(linux: FakeLinux) -> None:
    (linux.changes / "kernel.config").write_text("CONFIG_NET=y\nCONFIG_IMPOSSIBLE=y\n")
    assert_build_fails(linux, ErrorCode.INSTALL_FAILED, "lacks CONFIG_IMPOSSIBLE=y$")


def test_compiler_error_is_shown(linux: FakeLinux) -> None:
    linux.set_compiler("echo 'main.c:1: error: no luck' >&2; exit 1")
    assert_build_fails(linux, ErrorCode.INSTALL_FAILED, "main.c:1: error: no luck")


def test_disk_that_fills_up_is_named(linux: FakeLinux) -> None:
    linux.set_compiler("cat Makefile >/dev/full")
    assert_build_fails(linux, ErrorCode.DISK_FULL, "XDG_CACHE_HOME")


def test_small_disk_is_refused_at_once(linux: FakeLinux, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kernel_cache, "REQUIRED_FREE_BYTES", 1 << 60)
    assert_build_fails(linux, ErrorCode.DISK_FULL, "XDG_CACHE_HOME")
    assert not linux.list_compilers()


def test_missing_tools_are_named_together(linux: FakeLinux) -> None:
    for name in ("gcc", "flex"):
        (linux.tools / name).unlink()
    command = "apt-get install gcc flex libc6-dev"
    assert_build_fails(linux, ErrorCode.DEPENDENCY_MISSING, command)
    assert command in describe_vm_kernel().install_hints


def test_small_tool_that_cannot_be_installed_is_named(
    linux: FakeLinux, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WEAKLINK_CONDA_CHANNEL", (linux.source / "absent").as_uri())
    (linux.tools / "bison").unlink()
    assert kernel_build.list_missing_tools() == ["bison"]
    assert_build_fails(linux, ErrorCode.DEPENDENCY_MISSING, "apt-get install bison")


def test_chosen_kernel_is_used_and_a_wrong_one_is_not_replaced(
    linux: FakeLinux, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(KERNEL_VARIABLE, sys.executable)
    assert ensure_kernel() == Path(sys.executable)
    for wrong in ("absent", "init", "Makefile"):
        monkeypatch.setenv(KERNEL_VARIABLE, str(linux.source / wrong))
        assert_build_fails(linux, ErrorCode.DEPENDENCY_MISSING, KERNEL_VARIABLE)


@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_interrupted_build_leaves_no_file_or_process(signum: int, linux: FakeLinux) -> None:
    with linux.start_blocked_build() as build:
        assert linux.list_cache()
        build.send_signal(signum)
        build.communicate()
    wait_until(lambda: not linux.list_cache())
    assert not any(map(is_running, linux.list_compilers()))

    linux.set_compiler("")
    assert ensure_kernel().read_text() == KERNEL


def test_concurrent_build_waits_for_the_first(linux: FakeLinux) -> None:
    with linux.start_blocked_build() as first, linux.start_build() as second:
        assert second.stderr
        message = second.stderr.readline()
        linux.gate.write_text("continue\n")
        first.communicate()
        second.communicate()
    assert message.startswith("Waiting")
    assert (first.returncode, second.returncode) == (0, 0)
    assert len(linux.list_compilers()) == 1
    assert ensure_kernel().read_text() == KERNEL
