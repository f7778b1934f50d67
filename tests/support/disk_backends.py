"""Run programs on either disk backend of the live driver, without a run."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.fuse_mount import FuseDiskMount
from weaklink.harness.drivers.live.disks import fuse, syscalls
from weaklink.harness.drivers.live.disks.disk_control import DELAYED_SYNCS_SLOT, DISK_CONTROL_FILE
from weaklink.harness.drivers.live.processes.shared_int_array import read_slots

BACKENDS = [
    pytest.param("fuse", marks=pytest.mark.needs("disk faults (databases)")),
    pytest.param("syscalls", marks=pytest.mark.needs("power failures (databases)")),
]
TIMEOUT_S = 60
# Evaluates each line of its input, and answers with the result or the name of the error.
INTERPRETER_SOURCE = """
import ctypes, errno, mmap, os, sys, threading
libc = ctypes.CDLL(None, use_errno=True)
for line in sys.stdin:
    try:
        result = eval(line)
    except OSError as error:
        result = errno.errorcode[error.errno]
    print(result, flush=True)
"""


class NodeProgram:
    """A process of a node, which makes the calls that a test sends to it."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def call(self, expression: str) -> str:
        """Return the text of an expression's value, or the name of its error, such as "EIO"."""
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(f"{expression}\n")
        self.process.stdin.flush()
        return self.process.stdout.readline().strip()

    def open(self, name: str, flags: int = 0) -> int:
        return int(self.call(f"os.open({name!r}, {os.O_RDWR | os.O_CREAT | flags})"))


class NodeDisk:
    """The disk of one node, on a backend. `close` must be called."""

    def __init__(self, node_dir: Path, backend: str) -> None:
        self.node_dir = str(node_dir)
        self.backend = backend
        self.data_dir = node_dir / "data"
        self._mount = FuseDiskMount(node_dir) if backend == "fuse" else None
        if self._mount:
            self._mount.mount()
        self.data_dir.mkdir(exist_ok=True)

    def make_prefix(self) -> list[str]:
        if self._mount:
            return fuse.make_node_prefix(self.node_dir, has_slow_syncs=True)
        return syscalls.prepare_disk(self.node_dir)

    @contextmanager
    def start(self, **options: Any) -> Iterator[NodeProgram]:
        """Run a program under the node's tracker, and then kill it."""
        command = [*self.make_prefix(), sys.executable, "-ISc", INTERPRETER_SOURCE]
        pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(command, cwd=self.data_dir, text=True, **pipes, **options) as process:
            try:
                yield NodeProgram(process)
            finally:
                process.kill()
                assert process.stdout
                process.stdout.read()  # The tracker has the pipe too, so this waits for its exit.

    def await_delayed_sync(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        path = f"{self.node_dir}/{DISK_CONTROL_FILE}"
        while not read_slots(path, DELAYED_SYNCS_SLOT + 1)[DELAYED_SYNCS_SLOT]:
            assert time.monotonic() < deadline, "no sync was delayed"
            time.sleep(0.01)

    def power_fail(self) -> dict[str, bytes]:
        """Discard what is unsynced, and return the contents of the files."""
        if self._mount:
            self._mount.power_fail()
        else:
            syscalls.discard_unsynced(self.node_dir)
        return {path.name: path.read_bytes() for path in self.data_dir.iterdir()}

    def close(self) -> None:
        if self._mount:
            self._mount.unmount()
