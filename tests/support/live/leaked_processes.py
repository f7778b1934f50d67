"""What is left of a run: processes that have its token in their environment."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path


def find_processes(token: str) -> list[int]:
    """All processes that have this token in their environment."""
    pids = []
    for entry in Path("/proc").iterdir():
        with suppress(OSError):
            if entry.name.isdigit() and token.encode() in (entry / "environ").read_bytes():
                pids.append(int(entry.name))
    return pids


def wait_for_leaked_processes(token: str, timeout_s: float) -> list[int]:
    """What is left of a run when all has ended, or the time is over."""
    deadline = time.monotonic() + timeout_s
    while (leaked := find_processes(token)) and time.monotonic() < deadline:
        time.sleep(0.02)
    return leaked
