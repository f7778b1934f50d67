"""Find processes that outlive a run, by the run's token in their environment."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path


def find_processes(token: str) -> list[int]:
    """Return the PIDs of processes whose environment contains `token`."""
    pids = []
    for entry in Path("/proc").iterdir():
        with suppress(OSError):
            if entry.name.isdigit() and token.encode() in (entry / "environ").read_bytes():
                pids.append(int(entry.name))
    return pids


def wait_for_leaked_processes(token: str, timeout_s: float) -> list[int]:
    """Wait for the run's processes to exit, and return the PIDs left at the timeout."""
    deadline = time.monotonic() + timeout_s
    while (leaked := find_processes(token)) and time.monotonic() < deadline:
        time.sleep(0.02)
    return leaked
