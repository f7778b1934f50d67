"""Tests of the seccomp disk, which keeps only synced data after a power failure."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from weaklink.harness.drivers.live.disks import seccomp

pytestmark = [pytest.mark.live, pytest.mark.needs("power failures (databases)")]

WRITE_FILES_SOURCE = """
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
KILL_SELF_SOURCE = "import os; print(flush=True); os.kill(os.getpid(), 9)"


def run_until_killed(node_dir: Path, program: str) -> None:
    """Run Python source in the node's data directory, followed by a SIGKILL."""
    (node_dir / "data").mkdir(exist_ok=True)
    command = [
        *seccomp.prepare_disk(str(node_dir)),
        sys.executable,
        "-c",
        program + KILL_SELF_SOURCE,
    ]
    process = subprocess.run(command, cwd=node_dir / "data", capture_output=True, check=False)
    assert (process.returncode, process.stdout) == (-9, b"\n"), process.stderr.decode()


def read_data_files(node_dir: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (node_dir / "data").iterdir()}


def test_power_failure_leaves_sockets_and_pipes_unchanged(tmp_path: Path) -> None:
    source = "import os, socket; os.mkfifo('pipe'); socket.socket(socket.AF_UNIX).bind('socket'); "
    run_until_killed(tmp_path, source)
    assert seccomp.discard_unsynced(str(tmp_path)) == {"files": 0, "bytes": 0}
    assert (tmp_path / "data/pipe").is_fifo() and (tmp_path / "data/socket").is_socket()


def test_power_failure_drops_unsynced_data_of_earlier_incarnations(
    tmp_path: Path,
) -> None:
    run_until_killed(tmp_path, WRITE_FILES_SOURCE)
    # A kill alone loses nothing, and unsynced data stays unsynced.
    run_until_killed(tmp_path, "")
    assert read_data_files(tmp_path)["renamed"] == b"synced, not synced"
    assert seccomp.discard_unsynced(str(tmp_path)) == {"files": 2, "bytes": 22, "synced": 1}
    surviving = {"renamed": b"synced", "never": b"", "renamed too": b"synced by each write"}
    assert read_data_files(tmp_path) == surviving
    run_until_killed(tmp_path, "")
    assert seccomp.discard_unsynced(str(tmp_path)) == {"files": 0, "bytes": 0, "synced": 2}
    assert read_data_files(tmp_path) == surviving
