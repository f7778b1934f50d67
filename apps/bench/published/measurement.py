"""Measure a command and everything that it starts.

A cgroup keeps the CPU time of killed and orphaned processes, and excludes the machine's other work.
"""

from __future__ import annotations

import os
import signal
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TextIO

import psutil
from msgspec import Struct

from weaklink.apps.cli.sweep import FINDING_PREFIX

POLL_INTERVAL_S = 0.2
STOP_TIMEOUT_S = 60


class CgroupUnavailableError(Exception):
    """This process cannot create a cgroup."""


class Usage(Struct, frozen=True, order=True):
    """The wall time and the CPU time since the start of a command."""

    wall_s: float
    cpu_s: float


class CommandMeasurement(Struct):
    """What a command has used. If it was stopped at the CPU limit, `total` ends there."""

    exit_code: int
    is_stopped: bool
    total: Usage
    first_finding: Usage | None


def find_cgroup_root() -> Path:
    """Return where cgroup v2 is mounted, or raise CgroupUnavailableError."""
    for partition in psutil.disk_partitions(all=True):
        if partition.fstype == "cgroup2":
            return Path(partition.mountpoint)
    raise CgroupUnavailableError("cgroup v2 is not mounted")


@contextmanager
def enter_new_cgroup() -> Iterator[Path]:
    """Move this process into a new cgroup below its current one. Kill what is left at the end.

    Raises:
        CgroupUnavailableError: If the cgroup cannot be created.
    """
    root = find_cgroup_root()
    parent = root / Path("/proc/self/cgroup").read_text().partition("0::/")[2].strip()
    cgroup = parent / f"weaklink-bench-{os.getpid()}"
    try:
        cgroup.mkdir()
    except OSError as error:
        advice = "run as root, or with `systemd-run --user --scope`"
        raise CgroupUnavailableError(f"cannot create {cgroup}: {advice}") from error
    try:
        (cgroup / "cgroup.procs").write_text("0")
        yield cgroup
    finally:
        (parent / "cgroup.procs").write_text("0")
        _wait_until_empty(cgroup)  # Weaklink's clean-up may outlive its main process.
        (cgroup / "cgroup.kill").write_text("1")
        _wait_until_empty(cgroup)
        cgroup.rmdir()


def _wait_until_empty(cgroup: Path) -> None:
    deadline = time.monotonic() + STOP_TIMEOUT_S
    while (cgroup / "cgroup.procs").read_text() and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)


def _read_cpu_s(cgroups: Sequence[Path]) -> float:
    microseconds = 0
    for cgroup in cgroups:
        counters = dict(line.split() for line in (cgroup / "cpu.stat").read_text().splitlines())
        microseconds += int(counters["usage_usec"])
    return microseconds / 1e6


def measure_command(
    command: Sequence[str],
    environment: Mapping[str, str],
    cgroups: Sequence[Path],
    log: TextIO,
    cpu_limit_s: float,
) -> CommandMeasurement:
    """Run a command until it ends, or until `cgroups` have used `cpu_limit_s`.

    Each line of its output goes to `log`, after the wall time and the CPU time so far.
    """
    start = Usage(time.monotonic(), _read_cpu_s(cgroups))
    findings: list[Usage] = []

    def read_usage() -> Usage:
        wall_s = time.monotonic() - start.wall_s
        return Usage(round(wall_s, 1), round(_read_cpu_s(cgroups) - start.cpu_s, 1))

    def copy_output(output: TextIO) -> None:
        with output:
            for line in output:
                usage = read_usage()
                if line.lstrip().startswith(FINDING_PREFIX):
                    findings.append(usage)
                print(f"{usage.wall_s:7.1f} {usage.cpu_s:7.1f}  {line.rstrip()}", file=log)
                log.flush()

    process = subprocess.Popen(
        command,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        start_new_session=True,
    )
    reader = threading.Thread(target=copy_output, args=(process.stdout,), daemon=True)
    reader.start()
    try:
        while process.poll() is None and read_usage().cpu_s < cpu_limit_s:
            time.sleep(POLL_INTERVAL_S)
        total = read_usage()
        is_stopped = process.returncode is None
    finally:
        for number in (signal.SIGINT, signal.SIGKILL):
            if process.poll() is None:
                os.killpg(process.pid, number)
                with suppress(subprocess.TimeoutExpired):
                    process.wait(STOP_TIMEOUT_S)
        reader.join(STOP_TIMEOUT_S)
    return CommandMeasurement(process.wait(), is_stopped, total, min(findings, default=None))
