"""`weaklink doctor` says whether a guest boots, and why not."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from weaklink.harness.drivers.vm.kernel_cache import KERNEL_VARIABLE
from weaklink.harness.machine.doctor.vm_probes import examine_vm_driver

pytestmark = [pytest.mark.live, pytest.mark.needs("driver: vm")]

# Denies one system call, as a container's seccomp profile would.
SANDBOX_SCRIPT = """
import errno, struct, sys
from weaklink.harness.drivers.vm import launcher
from weaklink.harness.machine.doctor.vm_probes import examine_vm_driver
program = [
    (launcher.BPF_LOAD_WORD, 0, 0, launcher.SECCOMP_NUMBER_OFFSET),
    (launcher.BPF_JUMP_IF_EQUAL, 0, 1, launcher.ALLOWED_SYSTEM_CALLS[sys.argv[1]]),
    (launcher.BPF_RETURN, 0, 0, launcher.SECCOMP_RET_ERRNO | errno.EPERM),
    (launcher.BPF_RETURN, 0, 0, launcher.SECCOMP_RET_ALLOW),
]
launcher.build_filter = lambda: b"".join(struct.pack("<HBBI", *line) for line in program)
launcher.enter_landlock_domain = lambda: None  # It would deny all files.
launcher.install_filter()
status = examine_vm_driver()
print(status.available, *status.install_hints)
"""


def test_guest_boots() -> None:
    status = examine_vm_driver()
    assert status.available, status.detail


def test_program_that_is_no_kernel_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(KERNEL_VARIABLE, str(shutil.which("true")))
    status = examine_vm_driver()
    assert not status.available
    assert "does not boot" in status.detail


def test_missing_kernel_is_not_built(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(KERNEL_VARIABLE, raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    status = examine_vm_driver()
    assert not status.available
    assert "--build-kernel" in status.install_hints[-1]
    assert not (tmp_path / "cache").exists()


@pytest.mark.parametrize(
    ("denied", "is_needed"),
    [("personality", True), ("memfd_create", True), ("execveat", True), ("timer_create", False)],
)
def test_system_call_that_the_launcher_needs_is_found_without_a_kernel(
    denied: str, is_needed: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv(KERNEL_VARIABLE, raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    output = subprocess.check_output([sys.executable, "-c", SANDBOX_SCRIPT, denied], text=True)
    assert output.startswith("False allow seccomp and personality") == is_needed
