"""Processes beside this one: how they are started, and how they wait for one another."""

from __future__ import annotations

import atexit
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import IO

LOOK_EVERY = 0.01  # seconds between two looks at a lock
LONGEST = 30.0  # seconds that a process may need to compile a kernel

_SPAWNED = "WEAKLINK_SPAWNED"  # in the environment of such a process


def spawn(module: str) -> subprocess.Popen[bytes]:
    """A Python of its own that runs the `main` of a module and imports what this one can; its
    standard input and output are pipes. Ctrl-C is for the one that asks, which ends it."""
    path = os.pathsep.join(place or os.getcwd() for place in sys.path)
    return subprocess.Popen(
        [sys.executable, "-c", f"from {module} import main; main()"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": path, _SPAWNED: "1"},
        start_new_session=True,
    )


@contextmanager
def working(order: bytes, module: str) -> Iterator[subprocess.Popen[bytes]]:
    """The process of a module that has been given its order; it ends with the block."""
    worker = spawn(module)
    assert worker.stdin is not None and worker.stdout is not None
    try:
        try:
            worker.stdin.write(order)
            worker.stdin.close()
        except BrokenPipeError:
            pass  # it has ended; whoever listens to it hears so
        yield worker
    finally:
        worker.kill()
        worker.stdout.close()
        worker.wait()


@cache
def compile_ahead() -> None:
    """Have the kernels of registers compiled in a process beside this one, if there is a processor
    for it; it ends with this one. Once."""
    processors = getattr(os, "sched_getaffinity", lambda _: ())(0)
    if len(processors) > 1 and _SPAWNED not in os.environ:
        stack = ExitStack()
        atexit.register(stack.close)
        with suppress(OSError):  # there may be no room for another process
            process = stack.enter_context(working(b"", "weaklink.checker.kernels.ahead"))
            threading.Thread(target=process.wait, daemon=True).start()  # its end is noticed at once


def locked(path: Path) -> IO[str] | None:
    """The file, opened, which no other process has locked until it is closed; None where it cannot
    be locked, or another process has had it for LONGEST."""
    try:
        import fcntl

        file = path.open("w")
    except (OSError, ImportError):
        return None
    end = time.monotonic() + LONGEST
    while time.monotonic() < end:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return file
        except BlockingIOError:
            time.sleep(LOOK_EVERY)
        except OSError:
            break
    file.close()
    return None
