"""Keep all processes of a run on one CPU.

Only one of them runs at a time. A hand-off to a process on another CPU has to wake that CPU, and
finds its caches cold.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from weaklink.harness.drivers.live.processes.libc import LIBC

# A run claims a CPU by binding this abstract socket name, which the kernel frees when the run dies.
CLAIM_ADDRESS = "\0weaklink-cpu-{}"


@contextmanager
def pin_to_one_cpu() -> Iterator[None]:
    """Restrict this thread, and the processes that it starts, to one CPU during a `with` block.

    The CPU is one that no other run has claimed, preferably the current one. If all are claimed,
    the current one is shared, so that C code sees the same number of CPUs in every run.
    """
    if sys.platform != "linux":  # The simulator then refuses to start.
        yield
        return
    allowed = os.sched_getaffinity(0)
    current = LIBC.sched_getcpu()
    candidates = sorted(allowed, key=lambda cpu: cpu != current)
    with socket.socket(socket.AF_UNIX) as claim:
        cpu = next((cpu for cpu in candidates if _try_claim(claim, cpu)), candidates[0])
        set_affinity(0, {cpu})
        try:
            yield
        finally:
            set_affinity(0, allowed)


def set_affinity(pid: int, cpus: set[int]) -> None:
    """Restrict a process to `cpus`, unless it has exited or a sandbox forbids that."""
    with suppress(OSError):
        os.sched_setaffinity(pid, cpus)


def _try_claim(claim: socket.socket, cpu: int) -> bool:
    try:
        claim.bind(CLAIM_ADDRESS.format(cpu))
    except OSError:
        return False
    return True
