"""LazyFS as a node's disk: commanded through its pipes, as a stand-in for it takes them; and by
itself, where it is installed."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.live.test_unsynced import write
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.disks import fuse, lazyfs
from weaklink.harness.drivers.live.hosts.probe import LAZYFS


def forget(folder: Path) -> None:
    """Speak as LazyFS does, for one command: what was synced is all that is left to be seen."""
    commands = os.open(folder / lazyfs.COMMANDS, os.O_RDWR)
    answers = os.open(folder / lazyfs.ANSWERS, os.O_WRONLY)  # waits for somebody who reads
    if os.read(commands, 100) == b"lazyfs::clear-cache\n":
        shutil.copytree(folder / "work", folder / "data", dirs_exist_ok=True)
        os.write(answers, b"finished::clear-cache\n")
    os.close(commands)
    os.close(answers)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A node's folder, with one file of which a thousand bytes were not synced."""
    for part, data in (("work", b"a" * 100), ("data", b"a" * 100 + b"b" * 1000)):
        (tmp_path / part).mkdir()
        (tmp_path / part / "log").write_bytes(data)
    for name in lazyfs.LITTER:
        os.mkfifo(tmp_path / name)
    return tmp_path


@pytest.mark.parametrize(
    ("torn", "left", "told"),
    [
        (False, b"a" * 100, {"files": 1, "bytes": 1000}),
        (True, b"a" * 100 + b"b" * 412, {"files": 1, "bytes": 588, "torn": 1}),
    ],
)
def test_lazyfs_is_told_to_forget_and_waited_for(
    folder: Path, torn: bool, left: bytes, told: dict[str, int]
) -> None:
    other = threading.Thread(target=forget, args=(folder,), daemon=True)
    other.start()
    assert lazyfs.lose(str(folder), torn, 0.0) == told
    assert (folder / "data" / "log").read_bytes() == left
    other.join(5)


def test_lazyfs_that_does_not_answer_is_an_error(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lazyfs, "LIMIT", 0.1)
    with pytest.raises(
        InfrastructureError, match=r"did not say in 0\.1 s that it has done clear-cache"
    ):
        lazyfs.lose(str(folder))


@pytest.mark.needs("disks of databases")
def test_what_is_not_installed_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(LAZYFS, "/no/such/program")
    with pytest.raises(InfrastructureError, match="LazyFS is not installed: put its program"):
        lazyfs.prepare(str(tmp_path))


class Disk:
    """LazyFS itself over one folder, until it is killed."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.data = folder, folder / fuse.DATA
        command = lazyfs.prepare(str(folder))
        self.process = subprocess.Popen(
            command, start_new_session=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        end = time.monotonic() + 20
        while not fuse.is_mounted(str(folder)):
            assert self.process.poll() is None and time.monotonic() < end
            time.sleep(0.01)

    def lose(self, torn: bool = False, share: float = 0.0) -> dict[str, int]:
        return lazyfs.lose(str(self.folder), torn, share)

    def kill(self) -> None:
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(10)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    made = Disk(tmp_path)
    yield made
    made.kill()
    end = time.monotonic() + 10
    while str(made.data) in Path("/proc/self/mounts").read_text():
        assert time.monotonic() < end
        time.sleep(0.02)


installed = pytest.mark.needs("disks of databases by LazyFS")


@installed
def test_what_was_synced_stays_on_lazyfs_and_the_rest_is_gone(disk: Disk) -> None:
    for at in (0, 5):  # the second time, too
        write(disk.data / "log", b"first", at=at, sync=True)
        write(disk.data / "log", b"second", at=at + 5, sync=False)
        assert disk.lose() == {"files": 1, "bytes": 6}
        assert (disk.data / "log").read_bytes() == b"first" * (at // 5 + 1)


@installed
def test_a_torn_write_on_lazyfs_stays_up_to_the_end_of_a_sector(disk: Disk) -> None:
    write(disk.data / "log", b"a" * 100, sync=True)
    write(disk.data / "log", b"b" * 1000, at=100, sync=False)
    assert disk.lose(True, 0.5) == {"files": 1, "bytes": 76, "torn": 1}
    assert (disk.data / "log").read_bytes() == b"a" * 100 + b"b" * 924
    assert disk.lose() == {"files": 0, "bytes": 0}
