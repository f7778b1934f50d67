"""A node made of a process tree, in which each process appends heartbeats to a separate file.

The first argument is the directory for these files. The processes are:

- "first" starts the others.
- "child" starts a new session, as PostgreSQL's processes do.
- "orphan" outlives its parent.
- "daemon" is an orphan that also clears its environment and closes its files.
- "forking" repeatedly starts a short-lived child.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path


def write_heartbeats(file: Path, duration_s: float = 60.0) -> None:
    deadline = time.monotonic() + duration_s
    with file.open("ab", 0) as out:
        while time.monotonic() < deadline:
            out.write(b".")
            time.sleep(0.0005)


def spawn_child(directory: Path, name: str) -> None:
    """Fork a child in a new session, with the behavior that `name` selects."""
    if os.fork():
        return
    os.setsid()
    if name in ("orphan", "daemon") and os.fork():
        os._exit(0)
    if name == "daemon":
        os.closerange(3, 1024)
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
