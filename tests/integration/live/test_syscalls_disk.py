"""Tests of the backend `syscalls`, which keeps only synced data after a power failure."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.disk_backends import NodeDisk
from weaklink.harness.drivers.live.disks import disk_log, seccomp, syscalls
from weaklink.harness.drivers.live.disks.synced_copies import SyncedCopies
from weaklink.harness.drivers.live.processes import libc

pytestmark = [pytest.mark.live, pytest.mark.needs("power failures (databases)")]

PR_SET_DUMPABLE = 4
PR_CAPBSET_DROP = 24
CAP_SYS_PTRACE = 19
LARGE_FILE_BYTES = 1 << 22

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
        *syscalls.prepare_disk(str(node_dir)),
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
    assert syscalls.discard_unsynced(str(tmp_path)) == {"files": 0, "bytes": 0}
    assert (tmp_path / "data/pipe").is_fifo() and (tmp_path / "data/socket").is_socket()


def test_power_failure_drops_unsynced_data_of_earlier_incarnations(
    tmp_path: Path,
) -> None:
    run_until_killed(tmp_path, WRITE_FILES_SOURCE)
    # A kill alone loses nothing, and unsynced data stays unsynced.
    run_until_killed(tmp_path, "")
    assert read_data_files(tmp_path)["renamed"] == b"synced, not synced"
    assert syscalls.discard_unsynced(str(tmp_path)) == {"files": 2, "bytes": 22, "synced": 1}
    surviving = {"renamed": b"synced", "never": b"", "renamed too": b"synced by each write"}
    assert read_data_files(tmp_path) == surviving
    run_until_killed(tmp_path, "")
    assert syscalls.discard_unsynced(str(tmp_path)) == {"files": 0, "bytes": 0, "synced": 2}
    assert read_data_files(tmp_path) == surviving


def test_file_that_was_synced_elsewhere_keeps_its_data_when_it_is_moved_in(tmp_path: Path) -> None:
    disk = NodeDisk(tmp_path, "syscalls")
    with disk.start() as program:
        for name in ("kept", "lost"):
            fd = program.open(f"../{name}")
            program.call(f"os.write({fd}, b'data')")
            if name == "kept":
                program.call(f"os.fsync({fd})")
            program.call(f"os.rename('../{name}', '{name}')")
    assert disk.power_fail() == {"kept": b"data", "lost": b""}
    assert not disk_log.read_records(disk.node_dir, disk_log.UNOBSERVED)


def test_power_failure_keeps_hard_links_and_modes(tmp_path: Path) -> None:
    disk = NodeDisk(tmp_path, "syscalls")
    with disk.start() as program:
        fd = program.open("log")
        program.call(f"os.write({fd}, b'kept'), os.fsync({fd}), os.write({fd}, b' lost')")
        program.call("os.link('log', 'alias'), os.chmod('log', 0o400)")
    assert disk.power_fail() == {"log": b"kept", "alias": b"kept"}
    status = (disk.data_dir / "alias").stat()
    assert (status.st_nlink, status.st_mode & 0o777) == (2, 0o400)


def test_file_that_another_process_wrote_is_kept_and_named(tmp_path: Path) -> None:
    disk = NodeDisk(tmp_path, "syscalls")
    with disk.start() as program:
        program.call(f"os.write({program.open('own')}, b'data')")
        (disk.data_dir / "foreign").write_bytes(b"data")
    assert disk.power_fail() == {"own": b"", "foreign": b"data"}
    (cause,) = disk_log.read_records(disk.node_dir, disk_log.UNOBSERVED)
    assert "`foreign`" in cause


def test_process_that_cannot_be_inspected_runs_on(tmp_path: Path) -> None:
    def drop_right_to_inspect() -> None:
        libc.LIBC.prctl(PR_CAPBSET_DROP, CAP_SYS_PTRACE, 0, 0, 0)  # Only root has it.

    disk = NodeDisk(tmp_path, "syscalls")
    with disk.start(preexec_fn=drop_right_to_inspect) as program:
        fd = program.open("log", os.O_DSYNC)
        assert not disk_log.is_blind(disk.node_dir)
        program.call(f"libc.prctl({PR_SET_DUMPABLE}, 0, 0, 0, 0)")
        assert program.call(f"os.write({fd}, b'data'), os.fsync({fd})") == "(4, None)"
    assert disk_log.is_blind(disk.node_dir)
    (cause,) = disk_log.read_records(disk.node_dir, disk_log.UNOBSERVED)
    assert "may not inspect" in cause


def test_io_uring_is_refused_by_name(tmp_path: Path) -> None:
    disk = NodeDisk(tmp_path, "syscalls")
    with disk.start() as program:
        answer = program.call("libc.syscall(425, 1, None), errno.errorcode[ctypes.get_errno()]")
    assert answer == "(-1, 'ENOSYS')"
    assert disk_log.read_records(disk.node_dir, disk_log.REFUSED) == ["io_uring_setup"]


def count_written_bytes() -> int:
    """Return how much this thread has written."""
    return int(seccomp.read_field("/proc/thread-self/io", "wchar"))


def test_sync_copies_only_what_has_changed(tmp_path: Path) -> None:
    (tmp_path / "copies").mkdir()
    copies = SyncedCopies(tmp_path / "copies")
    with (tmp_path / "log").open("w+b", buffering=0) as file:
        file.write(b"." * LARGE_FILE_BYTES)
        for _ in range(2):  # The copy and its spare.
            copies.store_file(file.fileno(), [])
        before = count_written_bytes()
        for offset in range(10):
            os.pwrite(file.fileno(), b"x", offset)
            copies.store_file(file.fileno(), [range(offset, offset + 1)])
    assert count_written_bytes() - before < LARGE_FILE_BYTES
    copy = copies.locate((tmp_path / "log").stat().st_ino)
    assert copy.read_bytes() == b"x" * 10 + b"." * (LARGE_FILE_BYTES - 10)


def test_sync_covers_what_another_process_wrote(tmp_path: Path) -> None:
    disk = NodeDisk(tmp_path, "syscalls")
    log = disk.data_dir / "log"
    with disk.start() as program:
        fd = program.open("log")
        program.call(f"os.write({fd}, b'aaaa'), [os.fsync({fd}) for _ in range(3)]")
        changed_at = log.stat().st_ctime_ns
        while log.stat().st_ctime_ns == changed_at:  # Timestamps can be coarse.
            log.write_bytes(b"bbbb")
        program.call(f"os.pwrite({fd}, b'c', 0), os.fsync({fd})")
    assert disk.power_fail() == {"log": b"cbbb"}
