"""Measure the CPU time and peak memory of a command and all its descendants, on Linux.

Each measurement runs this file as a small supervisor process. The supervisor is a child
subreaper, so it also accounts for descendants that outlive their parents. It is a separate process
because the kernel includes the memory of a parent in the peak that it reports for the child.

`getrusage` omits processes that are never waited for, such as those that the kernel kills when
their PID namespace ends. Simulated databases end that way, so a performance counter is also read
where the kernel allows it.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import platform
import resource
import signal
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import psutil

PR_SET_CHILD_SUBREAPER = 36
PERF_EVENT_OPEN_BY_MACHINE = {"x86_64": 298, "aarch64": 241}  # System call numbers.
SAMPLE_INTERVAL_S = 0.2
UNIT_LOOP = "s = 0\nfor i in range(10_000_000):\n    s += i * i"


class ProcessTreeUsage(NamedTuple):
    """The resources that a command and its descendants used.

    Attributes:
        cpu_s: User and system time of all processes.
        wall_s: Time until the last process exited.
        peak_mb: The peak resident size of the largest process, or the largest sampled sum of the
            proportional sizes of all processes, whichever is greater.
        exit_code: The command's exit code, or the negated number of the signal that killed it.
        exceeded: "time" or "memory" if the processes were killed at that limit, otherwise None.
        output: Standard output and standard error.
    """

    cpu_s: float
    wall_s: float
    peak_mb: float
    exit_code: int
    exceeded: str | None
    output: str


class DescendantCpuCounter:
    """Counts the CPU time of the process trees that this thread starts from now on.

    The creator must call `close`.

    Raises:
        OSError: If perf_event_open(2) is not allowed. It needs `kernel.perf_event_paranoid` <= 2.
    """

    def __init__(self) -> None:
        software = 1
        task_clock = 1
        size = 64
        close_on_exec = 8
        # A task clock includes system time even with `exclude_kernel`, which needs no privileges.
        disabled = 1
        inherit = 1 << 1
        exclude_kernel = 1 << 5
        enable_on_exec = 1 << 12
        flags = disabled | inherit | exclude_kernel | enable_on_exec
        attributes = struct.pack("IIQ24xQ16x", software, size, task_clock, flags)
        number = PERF_EVENT_OPEN_BY_MACHINE.get(platform.machine(), -1)
        libc = ctypes.CDLL(None, use_errno=True)
        self._fd: int = libc.syscall(number, attributes, 0, -1, -1, close_on_exec)
        if self._fd < 0:
            raise OSError(ctypes.get_errno(), "cannot open a performance counter")

    def read_seconds(self) -> float:
        """Return the user and system time so far, of both running and exited processes."""
        return int.from_bytes(os.read(self._fd, 8), sys.byteorder) / 1e9

    def close(self) -> None:
        os.close(self._fd)


def measure_command(
    command: Sequence[str | Path],
    *,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    timeout_s: float = 600,
    memory_limit_mb: float = 4000,
) -> ProcessTreeUsage:
    """Run `command` until all its processes have exited, and return what they used.

    All processes are killed when the wall-clock time exceeds `timeout_s`, or when their memory
    exceeds `memory_limit_mb`. Both are checked every `SAMPLE_INTERVAL_S`.
    """
    supervisor = [sys.executable, "-P", __file__, str(timeout_s), str(memory_limit_mb)]
    report = subprocess.check_output([*supervisor, *command], cwd=cwd, env=env)
    return ProcessTreeUsage(*json.loads(report))


def median_usage(samples: Sequence[ProcessTreeUsage]) -> ProcessTreeUsage:
    """Return the last sample, with the median of each measurement in place of its own."""
    return samples[-1]._replace(
        cpu_s=statistics.median(sample.cpu_s for sample in samples),
        wall_s=statistics.median(sample.wall_s for sample in samples),
        peak_mb=statistics.median(sample.peak_mb for sample in samples),
    )


def measure_unit(repeats: int = 3) -> float:
    """Return U, the median CPU seconds of `UNIT_LOOP`, which makes machines comparable."""
    command = [sys.executable, "-S", "-c", UNIT_LOOP]
    return median_usage([measure_command(command) for _ in range(repeats)]).cpu_s


def _sample_memory_mb() -> float:
    total = 0
    for process in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            total += process.memory_full_info().pss
    return total / 1e6


def _kill_descendants() -> None:
    for process in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            process.kill()


def _supervise(command: Sequence[str], timeout_s: float, limit_mb: float) -> ProcessTreeUsage:
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot become a child subreaper")
    counter = None
    with contextlib.suppress(OSError):
        counter = DescendantCpuCounter()
    start = time.monotonic()
    peak_mb = 0.0
    exceeded = None
    with tempfile.TemporaryFile() as output:
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
        try:
            while _reap_exited(child):
                peak_mb = max(peak_mb, _sample_memory_mb())
                if peak_mb > limit_mb or time.monotonic() - start > timeout_s:
                    exceeded = "memory" if peak_mb > limit_mb else "time"
                    _kill_descendants()
                signal.sigtimedwait([signal.SIGCHLD], SAMPLE_INTERVAL_S)
            wall_s = time.monotonic() - start
        finally:
            _kill_descendants()
        output.seek(0)
        text = output.read().decode(errors="replace")
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    peak_mb = max(peak_mb, usage.ru_maxrss * 1024 / 1e6)
    cpu_s = max(usage.ru_utime + usage.ru_stime, counter.read_seconds() if counter else 0)
    return ProcessTreeUsage(cpu_s, wall_s, peak_mb, child.returncode, exceeded, text)


def _reap_exited(child: subprocess.Popen[bytes]) -> bool:
    """Reap the children that have exited, and return whether any are left."""
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return False
        if not pid:
            return True
        if pid == child.pid:
            child.returncode = os.waitstatus_to_exitcode(status)


if __name__ == "__main__":
    json.dump(_supervise(sys.argv[3:], float(sys.argv[1]), float(sys.argv[2])), sys.stdout)
