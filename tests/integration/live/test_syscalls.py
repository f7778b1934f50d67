"""What a program has synced stays, as the kernel tells of it; the rest is gone after `lose`."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from weaklink.harness.drivers.live.disks import seccomp

pytestmark = [pytest.mark.live, pytest.mark.needs("power cuts of databases")]

WRITES = """
import os

def write(name, data, flags=0):
    file = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_APPEND | flags, 0o600)
    os.write(file, data)
    return file

os.fsync(write("log", b"synced"))
write("log", b", not synced")
os.rename("log", "renamed")
write("never", b"not synced")
os.close(write("through", b"synced by each write", os.O_SYNC))
os.rename("through", "renamed too")
"""
ENDS = "import os; print(flush=True); os.kill(os.getpid(), 9)"


def run(folder: Path, program: str) -> None:
    """Run a program until it kills itself, in a node's data."""
    (folder / "data").mkdir(exist_ok=True)
    command = [*seccomp.prepare(str(folder)), sys.executable, "-c", program + ENDS]
    done = subprocess.run(command, cwd=folder / "data", capture_output=True, check=False)
    assert (done.returncode, done.stdout) == (-9, b"\n"), done.stderr.decode()


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (folder / "data").iterdir()}


def test_sockets_and_pipes_stay_as_they_are(tmp_path: Path) -> None:
    made = "import os, socket; os.mkfifo('pipe'); socket.socket(socket.AF_UNIX).bind('socket'); "
    run(tmp_path, made)
    assert seccomp.lose(str(tmp_path)) == {"files": 0, "bytes": 0}
    assert (tmp_path / "data/pipe").is_fifo() and (tmp_path / "data/socket").is_socket()


def test_what_was_synced_stays_and_the_rest_is_gone_whoever_was_killed_before(
    tmp_path: Path,
) -> None:
    run(tmp_path, WRITES)
    run(tmp_path, "")  # a kill alone loses nothing, and what was not synced is so still
    assert contents(tmp_path)["renamed"] == b"synced, not synced"
    assert seccomp.lose(str(tmp_path)) == {"files": 2, "bytes": 22, "synced": 1}
    left = {"renamed": b"synced", "never": b"", "renamed too": b"synced by each write"}
    assert contents(tmp_path) == left
    run(tmp_path, "")
    assert seccomp.lose(str(tmp_path)) == {"files": 0, "bytes": 0, "synced": 2}
    assert contents(tmp_path) == left
