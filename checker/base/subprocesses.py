"""Processes beside this one: how they are started and ended."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager


def spawn_module(module: str) -> subprocess.Popen[bytes]:
    """A Python of its own that runs the `main` of a module and imports what this one can; its
    standard input and output are pipes. Ctrl-C is for the one that asks, which ends it."""
    python_path = os.pathsep.join(entry or os.getcwd() for entry in sys.path)
    return subprocess.Popen(
        [sys.executable, "-c", f"from {module} import main; main()"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": python_path},
        start_new_session=True,
    )


@contextmanager
def running_worker(stdin_data: bytes, module: str) -> Iterator[subprocess.Popen[bytes]]:
    """The process of a module that has been given its order; it ends with the block."""
    worker = spawn_module(module)
    assert worker.stdin is not None and worker.stdout is not None
    try:
        try:
            worker.stdin.write(stdin_data)
            worker.stdin.close()
        except BrokenPipeError:
            pass  # it has ended; whoever listens to it hears so
        yield worker
    finally:
        worker.kill()
        worker.stdout.close()
        worker.wait()
