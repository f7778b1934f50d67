"""Start and stop the checker's worker processes."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from weaklink.harness.base.project_imports import make_import_variables


def spawn_module(module: str, pass_fds: Sequence[int] = ()) -> subprocess.Popen[bytes]:
    """Start a Python process that runs `module.main()`, with piped stdin and stdout.

    The child inherits `sys.path` and the file descriptors `pass_fds`. It runs in a new session, so
    Ctrl-C reaches only the parent, which is responsible for stopping it.
    """
    return subprocess.Popen(
        [sys.executable, "-P", "-c", f"from {module} import main; main()"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={**os.environ, **make_import_variables()},
        start_new_session=True,
        pass_fds=pass_fds,
    )


def take_over_stdout() -> int:
    """Return a descriptor for a worker's messages, and send all other output to standard error.

    Output from a custom model thus cannot corrupt the messages.
    """
    fd = os.dup(1)
    os.dup2(2, 1)
    sys.stdout = sys.stderr  # The worker is killed, so buffered output would be lost.
    return fd


@contextmanager
def running_worker(
    stdin_data: bytes, module: str, pass_fds: Sequence[int] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    """Start `module.main()` in a subprocess that reads `stdin_data`, and yield the process.

    The process is killed when the `with` block ends.
    """
    worker = spawn_module(module, pass_fds)
    assert worker.stdin is not None and worker.stdout is not None
    try:
        try:
            worker.stdin.write(stdin_data)
            worker.stdin.close()
        except BrokenPipeError:
            pass  # The worker has exited. The reader of its stdout will see EOF.
        yield worker
    finally:
        worker.kill()
        worker.stdout.close()
        worker.wait()
