"""Tests of the guest's kernel alone, with no plan and no controller."""

from __future__ import annotations

import os
import shutil
import struct
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.drivers.vm.inputs import FileInput, HostFiles, RecordedFiles
from weaklink.harness.drivers.vm.kernel_cache import ensure_kernel
from weaklink.harness.drivers.vm.machine import GuestExit, GuestJob, run_guest
from weaklink.harness.drivers.vm.protocol import GuestMessage

pytestmark = pytest.mark.needs("driver: vm")

SHELL_JOB = GuestJob(
    seed=1,
    memory=256 << 20,
    command=(),
    environment={"PATH": "/usr/bin:/bin"},
    cwd="/",
    time_limit=100 * SECOND,
)
# What the probe gives with seed 1. If this differs on your machine with an unchanged kernel
# directory, runs do not replay between machines: please report that, with your CPU's model.
# It was the same on an AMD EPYC (family 25, model 1) and on QEMU's emulation of an Intel Haswell.
PROBE_FINGERPRINT = "de9e13b1a9e27cca"
PROBE_VALUES = (5153, 2455413375596521050, 162145784, 1798761600, 81083392, 2139095026)


class ProbeResult(NamedTuple):
    fingerprint: str
    values: tuple[int, ...]  # A racy counter, entropy, the TSC, the date, and a stack address.


@pytest.fixture(scope="module")
def probe(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if not shutil.which("cc"):
        pytest.skip("requires 'cc'")
    program = tmp_path_factory.mktemp("probe") / "probe"
    flags = ["-O1", "-static", "-nostdlib", "-fno-stack-protector", "-no-pie"]
    subprocess.run(["cc", *flags, Path(__file__).with_name("probe.c"), "-o", program], check=True)
    return program


def run_probe(program: Path, seed: int) -> ProbeResult:
    """Run the probe as the guest's init, in a root that has nothing else."""
    inputs = {"/probe": FileInput(0o755, program.stat().st_size, 0, "any")}
    files = RecordedFiles(inputs, lambda *_: program.open("rb"))
    job = replace(SHELL_JOB, seed=seed, init=("/probe",))
    messages: list[GuestMessage] = []
    assert run_guest(ensure_kernel().read_bytes(), job, files, messages.append).failure is None
    (message,) = messages
    return ProbeResult(f"{message.fingerprint:016x}", struct.unpack("<6Q", message.payload))


def run_shell(script: str, files: HostFiles | None = None, seed: int = 1) -> GuestExit:
    job = replace(SHELL_JOB, seed=seed, command=("/bin/sh", "-c", script))
    return run_guest(ensure_kernel().read_bytes(), job, files or HostFiles(), lambda _: None)


def test_probe_gives_the_same_result_on_every_machine_and_core(probe: Path) -> None:
    cpus = os.sched_getaffinity(0)
    try:
        for cpu in sorted(cpus)[:4]:
            os.sched_setaffinity(0, {cpu})
            assert run_probe(probe, seed=1) == (PROBE_FINGERPRINT, PROBE_VALUES)
    finally:
        os.sched_setaffinity(0, cpus)


def test_seed_varies_the_schedule_and_the_entropy(probe: Path) -> None:
    results = [run_probe(probe, seed) for seed in (1, 2, 3)]
    assert len({result.fingerprint for result in results}) == 3
    assert len({result.values[0] for result in results}) > 1
    assert len({result.values[1] for result in results}) == 3


@pytest.mark.skipif(not shutil.which("g++"), reason="requires 'g++'")
def test_random_device_of_cxx_depends_only_on_the_seed(tmp_path: Path) -> None:
    source = """
        #include <cstdio>
        #include <random>
        int main() { std::random_device device; std::printf("%u %u", device(), device()); }
    """
    program = tmp_path / "draw"
    subprocess.run(["g++", "-x", "c++", "-", "-o", program], input=source, text=True, check=True)
    first, again, other = (run_shell(str(program), seed=seed).console.split() for seed in (1, 1, 2))
    assert first == again
    assert len({int(number) for number in (*first, *other)}) == 4


@pytest.mark.skipif(not shutil.which("cc"), reason="requires 'cc'")
def test_child_inherits_each_page_of_a_large_folio(tmp_path: Path) -> None:
    program = tmp_path / "large_folio"
    subprocess.run(["cc", Path(__file__).with_name("large_folio.c"), "-o", program], check=True)
    assert run_shell(str(program)).console.split() == list("12345678")


def test_guest_can_write_anywhere_but_changes_no_file_of_the_host(tmp_path: Path) -> None:
    (tmp_path / "kept").write_text("old")
    (tmp_path / "removed").write_text("old")
    script = f"cd {tmp_path}; echo new >kept; rm removed; echo added >added; cat *"
    assert run_shell(script).console.split() == ["added", "new"]
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {
        "kept": "old",
        "removed": "old",
    }


def test_guest_has_no_file_system_or_device_that_reaches_the_host() -> None:
    console = run_shell("cat /proc/filesystems; ls /sys/class/net /sys/class/block").console
    assert "hostfs" not in console
    assert "lo" in console.split() and "ubd" not in console and "eth" not in console


def test_only_files_that_were_read_have_a_digest(tmp_path: Path) -> None:
    for name in ("read", "inspected", "ignored"):
        (tmp_path / name).write_text(name)
    files = HostFiles()
    run_shell(f"cd {tmp_path}; cat read; test -f inspected", files)
    seen = {
        Path(path).name: bool(found.digest)
        for path, found in files.inputs.items()
        if Path(path).parent == tmp_path and isinstance(found, FileInput)
    }
    assert seen == {"read": True, "inspected": False}


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("sleep 1000", "the guest did not finish within 100 s of virtual time"),
        ("cat /dev/zero >/tmp/large", "the guest ran out of memory: it has 256 MB"),
    ],
)
def test_guest_that_cannot_finish_says_why(script: str, message: str) -> None:
    failure = run_shell(script).failure
    assert failure is not None and message in failure.message


def test_panic_is_reported_with_its_reason() -> None:
    job = replace(SHELL_JOB, init=("/bin/false",))
    guest_exit = run_guest(ensure_kernel().read_bytes(), job, HostFiles(), lambda _: None)
    assert guest_exit.failure is not None
    assert "the guest panicked: Attempted to kill init" in guest_exit.failure.message


@pytest.mark.real
def test_loop_without_system_calls_is_interrupted_and_then_given_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("weaklink.harness.drivers.vm.machine.MAX_INTERRUPTIONS", 20)
    guest_exit = run_shell("while :; do :; done")
    assert guest_exit.interrupted_threads == ("sh",)
    assert guest_exit.failure is not None
    assert "the thread 'sh' keeps looping without system calls" in guest_exit.failure.message


@pytest.mark.real
def test_loop_that_waits_for_another_process_ends() -> None:
    # The loop is interrupted about fifty times before the signal comes.
    guest_exit = run_shell("trap exit USR1; (sleep 0.5; kill -USR1 $$) & while :; do :; done")
    assert guest_exit.interrupted_threads == ("sh",)
    assert guest_exit.failure is None
