"""Slow, full and failing disks, which must behave alike on both backends."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from tests.support.disk_backends import BACKENDS, NodeDisk, NodeProgram
from tests.support.seeds import Seeds
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.drivers.live.disks import disk_log, io_errors
from weaklink.harness.drivers.live.disks.wal import set_disk_full, set_sync_delay

pytestmark = pytest.mark.live

PAGE = 4096
BRIEF_DELAY = 300 * MS
ENDLESS_DELAY = 600 * SECOND
SYNC_FUNCTIONS = ["os.fsync", "libc.syncfs"]


@pytest.fixture(params=BACKENDS)
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[NodeDisk]:
    node_disk = NodeDisk(tmp_path, request.param)
    yield node_disk
    node_disk.close()


def begin_slow_sync(disk: NodeDisk, program: NodeProgram, sync: str, delay: int) -> None:
    """Start a sync in the program's thread `syncer`, and return once it is being delayed."""
    set_sync_delay(str(disk.data_dir), delay)
    program.call(f"(syncer := threading.Thread(target=lambda: {sync})).start()")
    disk.await_delayed_sync()


@pytest.mark.parametrize("function", SYNC_FUNCTIONS)
def test_sync_covers_only_what_was_written_before_it_began(disk: NodeDisk, function: str) -> None:
    with disk.start() as program:
        fd = program.open("log")
        program.call(f"os.write({fd}, b'before')")
        begin_slow_sync(disk, program, f"{function}({fd})", BRIEF_DELAY)
        program.call(f"os.pwrite({fd}, b'during the sync', 0)")
        program.call("syncer.join()")
    assert set_sync_delay(str(disk.data_dir), 0) == {"slowed": 1}
    assert disk.power_fail() == {"log": b"before"}


def test_slow_sync_covers_earlier_writes_to_a_mapping(disk: NodeDisk) -> None:
    with disk.start() as program:
        fd = program.open("log")
        program.call(f"os.ftruncate({fd}, 6), (pages := mmap.mmap({fd}, 6)).write(b'before')")
        begin_slow_sync(disk, program, f"os.fsync({fd})", BRIEF_DELAY)
        program.call("syncer.join()")
    assert disk.power_fail() == {"log": b"before"}


def test_slow_sync_does_not_undo_a_later_one(disk: NodeDisk) -> None:
    with disk.start() as program:
        fd = program.open("log")
        program.call(f"os.write({fd}, b'first')")
        begin_slow_sync(disk, program, f"os.fsync({fd})", BRIEF_DELAY)
        set_sync_delay(str(disk.data_dir), 0)
        program.call(f"os.pwrite({fd}, b'second', 0), os.fsync({fd}), syncer.join()")
    assert disk.power_fail() == {"log": b"second"}


def test_write_during_a_sync_is_covered_by_the_next_one(disk: NodeDisk) -> None:
    with disk.start() as program:
        fd = program.open("log")
        program.call(f"os.write({fd}, b'first')")
        begin_slow_sync(disk, program, f"os.fsync({fd})", BRIEF_DELAY)
        program.call(f"os.write({fd}, b' second'), syncer.join(), os.fsync({fd})")
    assert disk.power_fail() == {"log": b"first second"}


@pytest.mark.parametrize("function", SYNC_FUNCTIONS)
def test_unfinished_sync_blocks_no_write_and_stores_nothing(disk: NodeDisk, function: str) -> None:
    with disk.start() as program:
        fd = program.open("log")
        program.call(f"os.write({fd}, b'before')")
        begin_slow_sync(disk, program, f"{function}({fd})", ENDLESS_DELAY)
        assert program.call(f"os.write({fd}, b'during'), syncer.is_alive()") == "(6, True)"
    assert disk.power_fail() == {"log": b""}


def test_full_disk_rejects_only_writes_to_data_files(disk: NodeDisk) -> None:
    with disk.start() as program:
        fd = program.open("log")
        outside = program.open(f"{disk.node_dir}/outside")
        set_disk_full(str(disk.data_dir), True)
        assert program.call(f"os.write({fd}, b'lost')") == "ENOSPC"
        assert program.call(f"os.write({outside}, b'text')") == "4"
        assert set_disk_full(str(disk.data_dir), False) == {"refused": 1}
        program.call(f"os.write({fd}, b'kept'), os.fsync({fd})")
    assert disk.power_fail() == {"log": b"kept"}


def test_only_the_selected_calls_fail(disk: NodeDisk) -> None:
    with disk.start() as program:
        program.call("os.mkdir('wal')")
        table = program.open("table")
        log = program.open("wal/1.log")
        for files in ("*.log", "wal/*", "1.log"):
            io_errors.start_errors(disk.node_dir, "write", files, 2)
            assert program.call(f"os.write({table}, b'row')") == "3"
            results = [program.call(f"os.write({log}, b'x')") for _ in range(3)]
            assert results == ["EIO", "EIO", "1"]
            assert io_errors.stop_errors(disk.node_dir) == 2
    assert (disk.data_dir / "wal/1.log").read_bytes() == b"xxx"
    assert not io_errors.has_stale_cache(disk.node_dir)


def test_failed_sync_is_reported_once_to_each_open_descriptor(disk: NodeDisk) -> None:
    with disk.start() as program:
        descriptors = [program.open("log"), program.open("log")]
        program.call(f"os.write({descriptors[0]}, b'record')")
        io_errors.start_errors(disk.node_dir, "sync", "*", None)
        for fd in descriptors:
            assert [program.call(f"os.fsync({fd})") for _ in range(2)] == ["EIO", "None"]
        assert program.call(f"os.fsync({program.open('log')})") == "None"
    assert io_errors.stop_errors(disk.node_dir) == 1
    assert (disk.data_dir / "log").read_bytes() == b"record"
    assert disk.power_fail() == {"log": b""}


def test_same_bytes_are_stored_if_they_are_written_again_after_a_failure(disk: NodeDisk) -> None:
    with disk.start() as program:
        fd = program.open("log")
        io_errors.start_errors(disk.node_dir, "sync", "*", 1)
        attempt = f"os.pwrite({fd}, b'record', 0) and os.fsync({fd})"
        assert [program.call(attempt) for _ in range(2)] == ["EIO", "None"]
    assert disk.power_fail() == {"log": b"record"}


def test_synchronous_write_fails_with_its_sync(disk: NodeDisk) -> None:
    with disk.start() as program:
        io_errors.start_errors(disk.node_dir, "sync", "*", 1)
        assert program.call(f"os.write({program.open('log', os.O_DSYNC)}, b'record')") == "EIO"
    assert disk.power_fail() == {"log": b""}


def test_random_calls_match_a_model_of_the_page_cache(disk: NodeDisk, seeds: Seeds) -> None:
    with disk.start() as program:
        stored = {str(seed): make_random_calls(disk, program, seed) for seed in seeds(20)}
    assert disk.power_fail() == stored


def make_random_calls(disk: NodeDisk, program: NodeProgram, seed: int) -> bytes:
    """Write and sync a new file, with some errors, and return what Linux would have stored."""
    rng = Random(seed)
    fd = program.open(str(seed))
    cached = bytearray()
    stored = bytearray()
    dirty_pages: set[int] = set()
    for _ in range(20):
        call = rng.choice(("write", "write", "sync"))
        fails = rng.random() < 0.3 and (call == "write" or bool(dirty_pages))
        if fails:
            io_errors.start_errors(disk.node_dir, call, "*", 1)
        offset = rng.randrange(6 * PAGE)
        data = rng.randbytes(rng.choice((8, 100, PAGE)))
        end = offset + len(data)
        expression = f"os.fsync({fd})" if call == "sync" else f"os.pwrite({fd}, {data!r}, {offset})"
        assert (program.call(expression) == "EIO") == fails

        if call == "write" and not fails:
            cached = cached.ljust(end, b"\0")
            cached[offset:end] = data
            dirty_pages |= {byte // PAGE for byte in range(offset, end)}
        elif call == "sync":
            if dirty_pages and not fails:
                stored = stored.ljust(len(cached), b"\0")
                for page in dirty_pages:
                    span = slice(page * PAGE, (page + 1) * PAGE)
                    stored[span] = cached[span]
            dirty_pages.clear()
    assert (disk.data_dir / str(seed)).read_bytes() == cached
    return bytes(stored)


# Each changes the file `name`, which is open as `fd`.
CHANGES = (
    "os.pwrite({fd}, {data}, {offset})",
    "os.pwritev({fd}, [{data}, {data}], {offset})",
    "os.pwritev({fd}, [{data}], {offset}, os.RWF_APPEND)",
    "os.lseek({fd}, {offset}, 0), os.write({fd}, {data})",
    "os.write(os.open('{name}', os.O_WRONLY | os.O_APPEND), {data})",
    "os.pwrite(os.open('{name}', os.O_WRONLY | os.O_DSYNC), {data}, {offset})",
    "os.pwrite(os.open('{name}', os.O_WRONLY | os.O_TRUNC), {data}, {offset})",
    "os.ftruncate({fd}, {offset})",
    "os.pwrite({fd}, {data}, 0), os.truncate('{name}', 0), os.truncate('{name}', 300_000)",
    "(t := threading.Thread(target=os.pwrite, args=({fd}, {data}, {offset}))).start(), t.join()",
)


def test_sync_stores_every_kind_of_change(disk: NodeDisk, seeds: Seeds) -> None:
    synced = {}
    with disk.start() as program:
        for seed in seeds(30):
            rng = Random(seed)
            name = str(seed)
            fd = program.open(name)
            for _ in range(8):
                for change in rng.choices(CHANGES, k=rng.randrange(3)):
                    data = f"{rng.randbytes(1)!r} * {rng.choice((1, 100, 3 * PAGE))}"
                    offset = rng.randrange(50 * PAGE)
                    program.call(change.format(name=name, fd=fd, data=data, offset=offset))
                assert program.call(f"os.fsync({fd})") == "None"
            synced[name] = (disk.data_dir / name).read_bytes()
            program.call(f"os.pwrite({fd}, b'lost', 0)")
    assert disk.power_fail() == synced


@pytest.mark.parametrize(
    ("move", "refused"),
    [
        ("os.rename('../outside', 'new')", "rename"),
        ("os.rename('inside', 'new', dst_dir_fd=os.open('..', os.O_RDONLY))", "rename"),
        ("os.link('../outside', os.path.abspath('new'))", "link"),
        ("os.rename('inside', 'new')", ""),
        ("os.rename('../outside', '../new')", ""),
    ],
)
def test_move_across_the_data_directory_works_or_is_named(
    disk: NodeDisk, move: str, refused: str
) -> None:
    with disk.start() as program:
        program.open("inside")
        program.open("../outside")
        result = program.call(move)
    refusals = disk_log.read_records(disk.node_dir, disk_log.REFUSED)
    if refused and disk.backend == "fuse":
        assert result == "EXDEV" and [call.split()[0] for call in refusals] == [refused]
    else:
        assert (result, refusals) == ("None", [])
