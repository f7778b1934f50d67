"""A node that is a family: every process counts in a file of its own, as fast as it can.

Arguments: a folder, and how the process lives: "first" begins the others, "child" has a session of
its own, as PostgreSQL's processes do, "orphan" outlives who began it, "daemon" has wiped its
environment, too, as Redis does, and "forking" begins a child that counts for a moment, again and
again.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path


def write_heartbeats(file: Path, duration_s: float = 60.0) -> None:
    """Write a byte after the other, until the time is over."""
    deadline = time.monotonic() + duration_s
    with file.open("ab", 0) as out:
        while time.monotonic() < deadline:
            out.write(b".")
            time.sleep(0.0005)


def spawn_child(directory: Path, name: str) -> None:
    """A child in a session of its own."""
    if os.fork():
        return
    os.setsid()
    if name in ("orphan", "daemon") and os.fork():
        os._exit(0)
    if name == "daemon":
        os.execve(sys.executable, [sys.executable, __file__, str(directory), name], {})
    while name == "forking":
        if not (child := os.fork()):
            os.setsid()
            write_heartbeats(directory / name, 0.01)
            os._exit(0)
        os.waitpid(child, 0)
    write_heartbeats(directory / name)
    os._exit(0)


if __name__ == "__main__":
    root_dir = Path(sys.argv[1])
    if sys.argv[2:]:
        write_heartbeats(root_dir / sys.argv[2])
    for kind in ("child", "orphan", "daemon", "forking"):
        spawn_child(root_dir, kind)
    write_heartbeats(root_dir / "first")
