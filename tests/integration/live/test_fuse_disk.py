"""Tests of the FUSE disk, which keeps only synced data after a power failure."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from tests.support.fuse_mount import FuseDiskMount, write
from weaklink.harness.base.file_names import SYNCED_DIR
from weaklink.harness.drivers.live.disks import disk_log, fuse, io_errors
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.disks.disk_control import DELAYED_SYNCS_SLOT, DISK_CONTROL_FILE
from weaklink.harness.drivers.live.disks.wal import set_disk_full, set_sync_delay
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost, RunReaper
from weaklink.harness.drivers.live.processes.process_tree import freeze_process, kill_trees
from weaklink.harness.drivers.live.processes.shared_int_array import read_slots
from weaklink.nemesis.actions import PowerFailure

pytestmark = pytest.mark.needs("disk faults (databases)")


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[FuseDiskMount]:
    mount = FuseDiskMount(tmp_path)
    mount.mount()
    yield mount
    mount.unmount()


def test_power_failure_keeps_only_synced_data(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"first", sync=True)
    write(disk.data_dir / "log", b"second", offset=5, sync=False)
    assert (disk.data_dir / "log").read_bytes() == b"firstsecond"
    assert disk.power_fail() == {"files": 1, "bytes": 6}
    assert (disk.data_dir / "log").read_bytes() == b"first"


def test_sparse_file_stays_sparse_through_syncs_and_a_power_failure(disk: FuseDiskMount) -> None:
    path = disk.data_dir / "device"
    write(path, b"erased", offset=1 << 20, sync=True)
    os.truncate(path, 0)
    offsets = range(0, 200 << 20, 2 << 20)  # More ranges than the file system keeps apart.
    for offset in offsets:
        write(path, b"kept", offset=offset, sync=offset == offsets[-1])
    write(path, b"lost", sync=False)
    assert disk.power_fail()["files"] == 1
    with path.open("rb") as file:
        assert {os.pread(file.fileno(), 4, offset) for offset in offsets} == {b"kept"}
        assert os.pread(file.fileno(), 6, 1 << 20) == bytes(6)
    for copy in (path, disk.node_dir / SYNCED_DIR / path.name):
        assert copy.stat().st_blocks * 512 < copy.stat().st_size / 10


def test_power_failure_tolerates_sockets_and_pipes(disk: FuseDiskMount) -> None:
    os.mkfifo(disk.data_dir / "pipe")
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(disk.data_dir / "socket"))
    assert disk.power_fail() == {"files": 0, "bytes": 0}


def test_unsynced_data_survives_remount_without_power_failure(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"all of it", sync=False)
    disk.unmount()
    disk.mount()
    assert (disk.data_dir / "log").read_bytes() == b"all of it"


def test_unsynced_overwrite_is_rolled_back(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"abcdef", sync=True)
    write(disk.data_dir / "log", b"X", offset=2, sync=False)
    assert disk.power_fail() == {"files": 1, "bytes": 0}
    assert (disk.data_dir / "log").read_bytes() == b"abcdef"


def test_rename_survives_but_unsynced_content_does_not(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "old", b"data", sync=False)
    (disk.data_dir / "old").rename(disk.data_dir / "new")
    disk.power_fail()
    assert [path.name for path in disk.data_dir.iterdir()] == ["new"]
    assert (disk.data_dir / "new").read_bytes() == b""


def test_deleted_or_replaced_file_is_not_listed_while_it_is_open(disk: FuseDiskMount) -> None:
    for name in ("deleted", "replaced", "new"):
        write(disk.data_dir / name, name.encode(), sync=True)
    with (disk.data_dir / "deleted").open() as deleted, (disk.data_dir / "replaced").open() as old:
        (disk.data_dir / "deleted").unlink()
        (disk.data_dir / "new").rename(disk.data_dir / "replaced")
        assert read_data_files(disk) == {"replaced": b"new"}
        assert (deleted.read(), old.read()) == ("deleted", "replaced")


@pytest.mark.parametrize("is_replaced", [False, True])
def test_deleted_open_file_does_not_keep_its_directory(
    disk: FuseDiskMount, is_replaced: bool
) -> None:
    directory = disk.data_dir / "directory"
    directory.mkdir()
    (disk.data_dir / "other").mkdir()
    with (directory / "file").open("w+b", buffering=0) as file:
        (directory / "file").unlink()
        if is_replaced:
            (disk.data_dir / "other").rename(directory)
        else:
            directory.rmdir()
        file.write(b"data")
        os.fsync(file.fileno())
        assert os.pread(file.fileno(), 4, 0) == b"data"
    disk.power_fail()
    survivors = [path.name for path in disk.data_dir.rglob("*")]
    assert survivors == ["directory" if is_replaced else "other"]


def test_replacing_a_symbolic_link_leaves_its_target_alone(disk: FuseDiskMount) -> None:
    (disk.data_dir / "directory").mkdir()
    (disk.data_dir / "link").symlink_to("directory")
    write(disk.data_dir / "new", b"new", sync=True)
    with (disk.data_dir / "directory" / "deleted").open("wb") as file:
        (disk.data_dir / "directory" / "deleted").unlink()
        (disk.data_dir / "new").rename(disk.data_dir / "link")
        assert os.fstat(file.fileno()).st_size == 0
        os.fchmod(file.fileno(), 0o600)


def test_directory_with_a_file_cannot_be_removed(disk: FuseDiskMount) -> None:
    directory = disk.data_dir / "directory"
    directory.mkdir()
    write(directory / "kept", b"kept", sync=True)
    with (directory / "deleted").open("wb") as file:
        (directory / "deleted").unlink()
        with pytest.raises(OSError, match="not empty"):
            directory.rmdir()
        assert os.fstat(file.fileno()).st_size == 0
    assert (directory / "kept").read_bytes() == b"kept"


def test_truncated_file_has_no_old_bytes_after_regrowth(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"old bytes", sync=True)
    with (disk.data_dir / "log").open("wb") as file:
        file.seek(4)
        file.write(b"new")
        file.flush()
        os.fsync(file.fileno())
    disk.power_fail()
    assert (disk.data_dir / "log").read_bytes() == b"\0\0\0\0new"


def test_o_dsync_writes_are_durable(disk: FuseDiskMount) -> None:
    fd = os.open(disk.data_dir / "log", os.O_WRONLY | os.O_CREAT | os.O_DSYNC)
    os.write(fd, b"durable")
    os.close(fd)
    disk.power_fail()
    assert (disk.data_dir / "log").read_bytes() == b"durable"


def test_appended_bytes_go_to_the_end(disk: FuseDiskMount) -> None:
    for chunk in (b"one", b"two"):
        with (disk.data_dir / "log").open("ab") as file:
            file.write(chunk)
            file.flush()
            os.fsync(file.fileno())
    disk.power_fail()
    assert (disk.data_dir / "log").read_bytes() == b"onetwo"


def test_slow_disk_delays_and_counts_syncs(disk: FuseDiskMount) -> None:
    set_sync_delay(str(disk.data_dir), 50_000_000)
    started = time.monotonic()
    write(disk.data_dir / "log", b"word", sync=True)
    assert time.monotonic() - started >= 0.05
    assert set_sync_delay(str(disk.data_dir), 0) == {"slowed": 1}


def test_slow_sync_does_not_block_other_files(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"word", sync=False)
    set_sync_delay(str(disk.data_dir), 1_000_000_000)
    with start_slow_sync(disk.data_dir / "log") as syncer:
        write(disk.data_dir / "other", b"more", sync=False)
        assert (disk.data_dir / "other").read_bytes() == b"more"
        assert syncer.poll() is None


def test_sync_interrupted_by_kill_is_not_durable(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"word", sync=False)
    set_sync_delay(str(disk.data_dir), 60_000_000_000)
    with start_slow_sync(disk.data_dir / "log") as syncer:
        syncer.kill()
        syncer.wait(10)  # The kill must interrupt the 60 s delay.
    assert disk.power_fail() == {"files": 1, "bytes": 4}


def test_sync_of_a_frozen_process_never_completes(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"word", sync=False)
    set_sync_delay(str(disk.data_dir), 2_000_000_000)
    with start_slow_sync(disk.data_dir / "log") as syncer:
        freeze_process(syncer.pid)
        time.sleep(2.5)
        syncer.kill()
        syncer.wait(10)
    assert disk.power_fail() == {"files": 1, "bytes": 4}


@contextmanager
def start_slow_sync(path: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Start a process that syncs the file, and yield it once the sync is being delayed."""
    program = (
        "import os, sys; fd = os.open(sys.argv[1], os.O_RDWR); print(flush=True); os.fsync(fd)"
    )
    command = [sys.executable, "-c", program, str(path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline()
        deadline = time.monotonic() + 30
        while not read_slots(str(path.parents[1] / DISK_CONTROL_FILE), DELAYED_SYNCS_SLOT + 1)[
            DELAYED_SYNCS_SLOT
        ]:
            assert time.monotonic() < deadline, "the sync did not start"
            time.sleep(0.01)
        yield process


@pytest.mark.parametrize(("fraction", "end"), [(0.0, 512), (0.5, 1024), (0.99, 1024)])
def test_torn_write_ends_at_sector_boundary(disk: FuseDiskMount, fraction: float, end: int) -> None:
    write(disk.data_dir / "log", b"a" * 100, sync=True)
    write(disk.data_dir / "log", b"b" * 1000, offset=100, sync=False)
    assert disk.power_fail(True, fraction) == {"files": 1, "bytes": 1100 - end, "torn": 1}
    assert (disk.data_dir / "log").read_bytes() == b"a" * 100 + b"b" * (end - 100)


def test_surviving_part_of_torn_write_is_durable(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"a" * 1000, sync=False)
    disk.power_fail(True, 0.0)
    assert disk.power_fail() == {"files": 0, "bytes": 0, "synced": 1}
    assert (disk.data_dir / "log").read_bytes() == b"a" * 512


def test_bytes_after_tear_keep_their_synced_content(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"a" * 2000, sync=True)
    write(disk.data_dir / "log", b"b" * 600, offset=500, sync=False)
    assert disk.power_fail(True, 0.0) == {"files": 1, "bytes": 0, "torn": 1}
    assert (disk.data_dir / "log").read_bytes() == b"a" * 500 + b"b" * 12 + b"a" * 1488


def test_a_write_within_a_sector_is_never_torn(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"a" * 512, sync=True)
    write(disk.data_dir / "log", b"b" * 512, offset=512, sync=False)
    assert disk.power_fail(True, 0.5) == {"files": 1, "bytes": 512}
    assert (disk.data_dir / "log").read_bytes() == b"a" * 512


def test_preallocated_space_is_not_counted_as_lost(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"word", sync=True)
    os.truncate(disk.data_dir / "log", 1000)
    assert disk.power_fail() == {"files": 0, "bytes": 0}
    assert (disk.data_dir / "log").read_bytes() == b"word"


def test_full_disk_rejects_writes_and_keeps_existing_data(disk: FuseDiskMount) -> None:
    write(disk.data_dir / "log", b"word", sync=True)
    set_disk_full(str(disk.data_dir), True)
    with pytest.raises(OSError, match="No space left"):
        write(disk.data_dir / "log", b"more", offset=4, sync=True)
    with pytest.raises(OSError, match="No space left"):
        write(disk.data_dir / "other", b"", sync=True)
    assert set_disk_full(str(disk.data_dir), False) == {"refused": 2}
    write(disk.data_dir / "log", b"more", offset=4, sync=True)
    assert (disk.data_dir / "log").read_bytes() == b"wordmore"


def count_mounts(directory: Path) -> int:
    return Path("/proc/self/mounts").read_text().count(f" {directory}/")


@pytest.mark.parametrize("restarts", [False, True])
def test_mount_is_removed_when_fuse_process_and_its_helper_are_killed(
    restarts: bool, tmp_path: Path
) -> None:
    log = tmp_path / "n1" / fuse.DATA_DIR / "log"

    async def run_node(host: LocalHost) -> None:
        disks = ExternalDisks(
            SimpleNamespace(required_actions={PowerFailure}), LiveOptions(disk_backend="fuse")
        )
        member = ClusterMember("n1", host)
        try:
            await disks.select_backend([host])
            await disks.mount(member)
            write(log, b"word", sync=True)
            kill_trees([disks._fuse_processes["n1"].root])
            assert count_mounts(tmp_path) == 1
            if restarts:
                await disks.discard_unsynced(member, torn=False, fraction=0.0)
                await disks.mount(member)
                assert log.read_bytes() == b"word"
                assert count_mounts(tmp_path) == 1
        finally:
            await host.close()

    with closing(RunReaper()) as reaper:
        asyncio.run(run_node(LocalHost(tmp_path, reaper)))
    assert count_mounts(tmp_path) == 0


def read_data_files(disk: FuseDiskMount) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in disk.data_dir.iterdir()}


def test_random_writes_and_syncs_match_reference_model(disk: FuseDiskMount) -> None:
    rng = Random(7)
    current: dict[str, bytearray] = {}
    durable: dict[str, bytes] = {}
    for _ in range(400):
        name = rng.choice("abc")
        path = disk.data_dir / name
        data = current.get(name)
        action = rng.choice(["write", "write", "sync", "truncate", "empty", "rename", "lose"])
        if action == "lose" and rng.random() < 0.2:
            disk.power_fail()
            current = {name: bytearray(data) for name, data in durable.items()}
        elif action == "write" or data is None:
            offset = rng.randrange(30)
            chunk = rng.randbytes(rng.randrange(1, 20))
            if data is None:
                durable[name] = b""
                data = current[name] = bytearray()
            data.extend(bytes(max(0, offset + len(chunk) - len(data))))
            data[offset : offset + len(chunk)] = chunk
            write(path, chunk, offset=offset, sync=False)
        elif action == "sync":
            fd = os.open(path, os.O_RDWR)
            os.fsync(fd)
            os.close(fd)
            durable[name] = bytes(data)
        elif action in ("truncate", "empty"):
            size = rng.randrange(40) if action == "truncate" else 0
            current[name] = (data + bytes(40))[:size]
            os.truncate(path, size) if action == "truncate" else path.open("wb").close()
        elif action == "rename":
            other = rng.choice([chunk for chunk in "abc" if chunk != name])
            path.rename(disk.data_dir / other)
            current[other] = current.pop(name)
            durable[other] = durable.pop(name)
        assert read_data_files(disk) == current
    disk.power_fail()
    assert read_data_files(disk) == durable


@pytest.mark.parametrize("write_count", [2, 200])
def test_sync_keeps_scattered_writes(disk: FuseDiskMount, write_count: int) -> None:
    rng = Random(write_count)
    expected = bytearray(10_000)
    path = disk.data_dir / "table"
    write(path, bytes(expected), offset=0, sync=True)
    for remaining in reversed(range(write_count)):
        offset = rng.randrange(9_900)
        chunk = rng.randbytes(rng.randrange(1, 100))
        expected[offset : offset + len(chunk)] = chunk
        write(path, chunk, offset=offset, sync=not remaining)
    disk.power_fail()
    assert path.read_bytes() == expected


def test_sync_does_not_copy_the_hole_of_a_preallocated_log(disk: FuseDiskMount) -> None:
    path = disk.data_dir / "log"
    write(path, b"end", offset=1 << 24, sync=False)
    write(path, b"header", offset=0, sync=True)
    assert (disk.data_dir.with_name(SYNCED_DIR) / "log").stat().st_blocks < 1000


@pytest.mark.needs("power failures (databases)")
def test_syncfs_fails_for_the_node_but_not_for_weaklink(disk: FuseDiskMount) -> None:
    node_dir = str(disk.node_dir)
    io_errors.start_errors(node_dir, "sync", "*", None)
    write(disk.data_dir / "kept", b"record", sync=False)
    fuse.sync_files(node_dir)
    write(disk.data_dir / "lost", b"record", sync=False)
    program = "import ctypes, os; print(ctypes.CDLL(None).syncfs(os.open('.', os.O_RDONLY)))"
    command = [*fuse.make_node_prefix(node_dir), sys.executable, "-c", program]
    assert subprocess.check_output(command, cwd=disk.data_dir) == b"-1\n"
    assert disk.power_fail() == {"files": 1, "bytes": 6, "synced": 1}


def test_refused_call_is_named(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    mount = FuseDiskMount(tmp_path)
    mount.mount()
    try:
        with pytest.raises(OSError, match="not supported"):
            os.setxattr(mount.data_dir, "user.checksum", b"1")
    finally:
        mount.unmount()
    assert f"{disk_log.REFUSED}: setxattr\n" in capfd.readouterr().err
