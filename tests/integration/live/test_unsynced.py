"""The file system that forgets what was not synced: what an fsync has made durable stays, the rest
is gone after `lose`."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from weaklink.harness.drivers.live.control_file import words
from weaklink.harness.drivers.live.disks import fuse
from weaklink.harness.drivers.live.disks.wal import FILE, SLOWED, fill, slow

pytestmark = pytest.mark.needs("disks of databases")


class Disk:
    """The file system over one folder, mounted or not."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.data = folder / fuse.DATA
        self.process: subprocess.Popen[bytes] | None = None

    def mount(self) -> None:
        command = fuse.prepare(str(self.folder))
        self.process = subprocess.Popen(command, start_new_session=True)
        end = time.monotonic() + 10
        while not fuse.is_mounted(str(self.folder)):
            assert self.process.poll() is None and time.monotonic() < end
            time.sleep(0.01)

    def unmount(self, number: int = signal.SIGTERM) -> None:
        if self.process is not None:
            os.killpg(self.process.pid, number)  # as a run ends what it has started
            self.process.wait(10)
            self.process = None

    def lose(self, torn: bool = False, share: float = 0.0) -> dict[str, int]:
        self.unmount()
        lost = fuse.lose(str(self.folder), torn, share)
        self.mount()
        return lost


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    made = Disk(tmp_path)
    made.mount()
    yield made
    made.unmount()


def write(path: Path, data: bytes, *, at: int = 0, sync: bool) -> None:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT)
    os.pwrite(fd, data, at)
    if sync:
        os.fsync(fd)
    os.close(fd)


def test_what_was_synced_stays_and_the_rest_is_gone(disk: Disk) -> None:
    write(disk.data / "log", b"first", sync=True)
    write(disk.data / "log", b"second", at=5, sync=False)
    assert (disk.data / "log").read_bytes() == b"firstsecond"
    assert disk.lose() == {"files": 1, "bytes": 6}
    assert (disk.data / "log").read_bytes() == b"first"


def test_a_program_may_have_sockets_and_pipes_and_a_power_cut_goes_on(disk: Disk) -> None:
    os.mkfifo(disk.data / "pipe")
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(disk.data / "socket"))
    assert disk.lose() == {"files": 0, "bytes": 0}


def test_without_a_loss_all_is_there_after_a_kill_of_the_program(disk: Disk) -> None:
    write(disk.data / "log", b"all of it", sync=False)
    disk.unmount()
    disk.mount()
    assert (disk.data / "log").read_bytes() == b"all of it"


def test_an_overwritten_byte_comes_back_as_it_was(disk: Disk) -> None:
    write(disk.data / "log", b"abcdef", sync=True)
    write(disk.data / "log", b"X", at=2, sync=False)
    assert disk.lose() == {"files": 1, "bytes": 0}
    assert (disk.data / "log").read_bytes() == b"abcdef"


def test_a_name_is_kept_and_what_is_in_it_is_not(disk: Disk) -> None:
    write(disk.data / "old", b"data", sync=False)
    (disk.data / "old").rename(disk.data / "new")
    disk.lose()
    assert [path.name for path in disk.data.iterdir()] == ["new"]
    assert (disk.data / "new").read_bytes() == b""


def test_a_file_that_was_emptied_has_no_old_bytes_where_it_grows_again(disk: Disk) -> None:
    write(disk.data / "log", b"old bytes", sync=True)
    with (disk.data / "log").open("wb") as file:
        file.seek(4)
        file.write(b"new")
        file.flush()
        os.fsync(file.fileno())
    disk.lose()
    assert (disk.data / "log").read_bytes() == b"\0\0\0\0new"


def test_every_write_of_a_file_opened_for_synchronous_writes_stays(disk: Disk) -> None:
    fd = os.open(disk.data / "log", os.O_WRONLY | os.O_CREAT | os.O_DSYNC)
    os.write(fd, b"durable")
    os.close(fd)
    disk.lose()
    assert (disk.data / "log").read_bytes() == b"durable"


def test_appended_bytes_go_to_the_end(disk: Disk) -> None:
    for word in (b"one", b"two"):
        with (disk.data / "log").open("ab") as file:
            file.write(word)
            file.flush()
            os.fsync(file.fileno())
    disk.lose()
    assert (disk.data / "log").read_bytes() == b"onetwo"


def test_syncs_take_longer_and_are_counted(disk: Disk) -> None:
    slow(str(disk.data), 50_000_000)
    begun = time.monotonic()
    write(disk.data / "log", b"word", sync=True)
    assert time.monotonic() - begun >= 0.05
    assert slow(str(disk.data), 0) == {"slowed": 1}


def test_nobody_waits_for_the_slow_sync_of_another_file(disk: Disk) -> None:
    write(disk.data / "log", b"word", sync=False)
    slow(str(disk.data), 1_000_000_000)
    with syncing(disk.data / "log") as other:
        write(disk.data / "other", b"more", sync=False)
        assert (disk.data / "other").read_bytes() == b"more"
        assert other.poll() is None


def test_who_is_killed_in_a_slow_sync_has_not_synced(disk: Disk) -> None:
    write(disk.data / "log", b"word", sync=False)
    slow(str(disk.data), 60_000_000_000)
    with syncing(disk.data / "log") as other:
        other.kill()
        other.wait(10)  # nor does it stand still for a minute
    assert disk.lose() == {"files": 1, "bytes": 4}


@contextmanager
def syncing(path: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Another process that syncs this file now, on a disk that is slow."""
    program = (
        "import os, sys; fd = os.open(sys.argv[1], os.O_RDWR); print(flush=True); os.fsync(fd)"
    )
    command = [sys.executable, "-c", program, str(path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline()
        end = time.monotonic() + 30
        while not words(str(path.parents[1] / FILE), SLOWED + 1)[SLOWED]:
            assert time.monotonic() < end, "its sync does not begin"
            time.sleep(0.01)
        yield process


@pytest.mark.parametrize(("share", "end"), [(0.0, 512), (0.5, 1024), (0.99, 1024)])
def test_a_torn_write_stays_up_to_the_end_of_a_sector(disk: Disk, share: float, end: int) -> None:
    write(disk.data / "log", b"a" * 100, sync=True)
    write(disk.data / "log", b"b" * 1000, at=100, sync=False)
    assert disk.lose(True, share) == {"files": 1, "bytes": 1100 - end, "torn": 1}
    assert (disk.data / "log").read_bytes() == b"a" * 100 + b"b" * (end - 100)


def test_what_is_left_of_a_torn_write_is_durable(disk: Disk) -> None:
    write(disk.data / "log", b"a" * 1000, sync=False)
    disk.lose(True, 0.0)
    assert disk.lose() == {"files": 0, "bytes": 0, "synced": 1}
    assert (disk.data / "log").read_bytes() == b"a" * 512


def test_what_lies_behind_a_torn_write_is_as_it_was_synced(disk: Disk) -> None:
    write(disk.data / "log", b"a" * 2000, sync=True)
    write(disk.data / "log", b"b" * 600, at=500, sync=False)
    assert disk.lose(True, 0.0) == {"files": 1, "bytes": 0, "torn": 1}
    assert (disk.data / "log").read_bytes() == b"a" * 500 + b"b" * 12 + b"a" * 1488


def test_a_write_within_a_sector_is_never_torn(disk: Disk) -> None:
    write(disk.data / "log", b"a" * 512, sync=True)
    write(disk.data / "log", b"b" * 512, at=512, sync=False)
    assert disk.lose(True, 0.5) == {"files": 1, "bytes": 512}
    assert (disk.data / "log").read_bytes() == b"a" * 512


def test_room_that_was_only_set_aside_is_no_loss(disk: Disk) -> None:
    write(disk.data / "log", b"word", sync=True)
    os.truncate(disk.data / "log", 1000)
    assert disk.lose() == {"files": 0, "bytes": 0}
    assert (disk.data / "log").read_bytes() == b"word"


def test_a_full_disk_takes_no_bytes_and_has_what_it_had(disk: Disk) -> None:
    write(disk.data / "log", b"word", sync=True)
    fill(str(disk.data), True)
    with pytest.raises(OSError, match="No space left"):
        write(disk.data / "log", b"more", at=4, sync=True)
    with pytest.raises(OSError, match="No space left"):
        write(disk.data / "other", b"", sync=True)
    assert fill(str(disk.data), False) == {"refused": 2}
    write(disk.data / "log", b"more", at=4, sync=True)
    assert (disk.data / "log").read_bytes() == b"wordmore"


def test_a_mount_is_gone_when_its_program_is_killed(disk: Disk) -> None:
    disk.unmount(signal.SIGKILL)
    end = time.monotonic() + 10
    while str(disk.data) in Path("/proc/self/mounts").read_text():
        assert time.monotonic() < end
        time.sleep(0.02)


def held(disk: Disk) -> dict[str, bytes]:
    """All files. The kernel says late that a file was closed; if another has taken its name by
    then, FUSE keeps it for that long under one of its own."""
    files = (path for path in disk.data.iterdir() if not path.name.startswith(".fuse_hidden"))
    return {path.name: path.read_bytes() for path in files}


def test_random_writes_and_syncs_are_as_a_model_of_bytes_has_them(disk: Disk) -> None:
    rng = Random(7)
    now: dict[str, bytearray] = {}
    kept: dict[str, bytes] = {}
    for _ in range(400):
        name = rng.choice("abc")
        path, data = disk.data / name, now.get(name)
        act = rng.choice(["write", "write", "sync", "truncate", "empty", "rename", "lose"])
        if act == "lose" and rng.random() < 0.2:
            disk.lose()
            now = {name: bytearray(data) for name, data in kept.items()}
        elif act == "write" or data is None:
            at, word = rng.randrange(30), rng.randbytes(rng.randrange(1, 20))
            if data is None:
                kept[name] = b""
                data = now[name] = bytearray()
            data.extend(bytes(max(0, at + len(word) - len(data))))
            data[at : at + len(word)] = word
            write(path, word, at=at, sync=False)
        elif act == "sync":
            fd = os.open(path, os.O_RDWR)
            os.fsync(fd)
            os.close(fd)
            kept[name] = bytes(data)
        elif act in ("truncate", "empty"):
            size = rng.randrange(40) if act == "truncate" else 0
            now[name] = (data + bytes(40))[:size]
            os.truncate(path, size) if act == "truncate" else path.open("wb").close()
        elif act == "rename":
            other = rng.choice([word for word in "abc" if word != name])
            path.rename(disk.data / other)
            now[other], kept[other] = now.pop(name), kept.pop(name)
        assert held(disk) == now
    disk.lose()
    assert held(disk) == kept
