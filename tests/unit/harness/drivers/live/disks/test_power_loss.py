"""A power failure rewrites only the files that it changes, and does not stall the controller."""

from __future__ import annotations

import asyncio
import os
import threading
from itertools import product
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink.harness.base.file_names import DISK_DIRECTORIES, WORK_DIR
from weaklink.harness.drivers.live.disks import fuse, syscalls
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.disks.power_loss import (
    PAGE_BYTES,
    SECTOR_BYTES,
    apply_power_loss,
    have_same_contents,
    restore_directory,
)
from weaklink.harness.drivers.live.options import DiskBackend, LiveOptions
from weaklink.harness.drivers.live.platforms.host import LocalCallMixin
from weaklink.nemesis.faults.disk import make_torn_write_nemesis


def make_tree(directory: Path, rng: Random, outside: Path, depth: int = 2) -> None:
    directory.mkdir()
    for name in rng.sample("abcd", 3):
        path = directory / name
        kind = rng.choice(("file", "directory", "link"))
        if kind == "link":
            path.symlink_to(rng.choice((outside, outside / "missing")))
        elif kind == "directory" and depth:
            make_tree(path, rng, outside, depth - 1)
        else:
            path.write_text(rng.choice(("", "old", "new")))
            path.chmod(rng.choice((0o400, 0o600)))


def read_tree(path: Path) -> object:
    if path.is_symlink():
        return path.readlink()
    if path.is_dir():
        return {child.name: read_tree(child) for child in path.iterdir()}
    return path.stat().st_mode, path.read_text()


def test_restored_directory_equals_its_source(tmp_path: Path) -> None:
    rng = Random(0)
    outside = tmp_path / "outside"
    outside.mkdir()
    for index in range(40):
        source = tmp_path / f"source-{index}"
        target = tmp_path / f"target-{index}"
        make_tree(source, rng, outside)
        make_tree(target, rng, outside)
        expected = read_tree(source)
        restore_directory(source, target)
        assert read_tree(target) == read_tree(source) == expected
    assert not os.listdir(outside)


def test_power_failure_runs_in_a_thread_and_keeps_synced_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in DISK_DIRECTORIES:
        (tmp_path / name).mkdir()
        (tmp_path / name / "table").write_text("synced")
    table = tmp_path / WORK_DIR / "table"
    os.utime(table, (1, 1))
    threads = []
    monkeypatch.setattr(fuse, "is_mounted", lambda _: threads.append(threading.current_thread()))

    lost = asyncio.run(LocalCallMixin().call(fuse.discard_unsynced, str(tmp_path)))
    assert lost == {"files": 0, "bytes": 0, "synced": 1}
    assert threads[0] is not threading.current_thread()
    assert table.stat().st_mtime == 1


@pytest.mark.slow
def test_comparison_of_sparse_files_agrees_with_their_bytes(tmp_path: Path) -> None:
    paths: list[Path] = []
    for megabytes, offset, data in product((3, 4), (0, 5 << 19), (b"\0", b"x")):
        paths.append(tmp_path / str(len(paths)))
        with paths[-1].open("wb") as file:
            file.truncate(megabytes << 20)
            file.seek(offset)
            file.write(data)
    for first, second in product(paths, repeat=2):
        assert have_same_contents(first, second) == (first.read_bytes() == second.read_bytes())


def write_sparse(path: Path, size: int, pieces: dict[int, bytes]) -> None:
    path.parent.mkdir(exist_ok=True)
    with path.open("wb") as file:
        for offset, data in pieces.items():
            os.pwrite(file.fileno(), data, offset)
        file.truncate(size)


def test_torn_sparse_file_has_a_prefix_of_its_changes(tmp_path: Path, seeds: Seeds) -> None:
    for seed in seeds(20):
        rng = Random(seed)
        paths = [tmp_path / "current/file", tmp_path / "synced/file"]
        for path in paths:
            pieces = {rng.randrange(200_000): rng.randbytes(rng.randrange(3_000)) for _ in range(4)}
            write_sparse(path, rng.randrange(200_000), pieces)
        current, expected = (path.read_bytes() for path in paths)
        old = expected.ljust(len(current), b"\0")
        boundaries = [
            at
            for at in range(SECTOR_BYTES, len(current), SECTOR_BYTES)
            if current[at - 1] != old[at - 1] and current[at] != old[at] and at >= len(expected)
        ]
        fraction = rng.random()
        if boundaries:
            boundary = boundaries[int(fraction * len(boundaries))]
            expected = current[:boundary] + expected[boundary:]
        apply_power_loss(paths[0].parent, paths[1].parent, True, fraction)
        assert paths[1].read_bytes() == expected


def test_ordered_tear_of_a_repaired_log_never_revives_its_removed_tail(
    tmp_path: Path, seeds: Seeds
) -> None:
    for seed in seeds(50):
        rng = Random(seed)
        synced = b"a" * rng.randrange(1, 3_000)
        current = synced[: rng.randrange(len(synced))] + b"b" * rng.randrange(3_000)
        paths = [tmp_path / "current/log", tmp_path / "synced/log"]
        for path, data in zip(paths, (current, synced), strict=True):
            write_sparse(path, len(data), {0: data})
        apply_power_loss(paths[0].parent, paths[1].parent, True, rng.random())
        survivor = paths[1].read_bytes()
        assert survivor == synced or current.startswith(survivor)


def test_ordered_tear_can_split_an_overwrite(tmp_path: Path) -> None:
    for name, byte in (("current", b"b"), ("synced", b"a")):
        write_sparse(tmp_path / name / "page", 1024, {0: byte * 1024})
    apply_power_loss(tmp_path / "current", tmp_path / "synced", True)
    assert (tmp_path / "synced/page").read_bytes() == b"b" * 512 + b"a" * 512


@pytest.mark.parametrize("preallocated", [0, 4096])
def test_append_of_records_with_many_zeros_is_torn(tmp_path: Path, preallocated: int) -> None:
    record = (7).to_bytes(64, "little")
    current = record * 12 + bytes(preallocated)
    survived, _ = tear(tmp_path, record * 3, current, 0.9)
    assert survived == current[:512]


def tear(directory: Path, synced: bytes, current: bytes, fraction: float) -> tuple[bytes, bool]:
    """Return what survives of a file, and whether its pages were reordered."""
    for name, data in (("synced", synced), ("current", current)):
        write_sparse(directory / name / "file", len(data), {0: data})
    counts = apply_power_loss(directory / "current", directory / "synced", True, fraction, True)
    return (directory / "synced/file").read_bytes(), "reordered" in counts


def test_torn_file_has_only_whole_sectors_that_were_written(tmp_path: Path, seeds: Seeds) -> None:
    for seed in seeds(60):
        rng = Random(seed)
        synced = rng.randbytes(rng.randrange(30_000))
        current = bytearray(synced)
        for _ in range(rng.randrange(1, 3)):
            offset = rng.choice((len(current), rng.randint(0, len(current))))
            data = rng.randbytes(rng.randrange(1, 12_000))
            current[offset : offset + len(data)] = data
        surviving, _ = tear(tmp_path, synced, bytes(current), rng.random())

        assert len(synced) <= len(surviving) <= len(current)
        old = synced.ljust(len(surviving), b"\0")
        for start in range(0, len(surviving), SECTOR_BYTES):
            sector = slice(start, min(start + SECTOR_BYTES, len(surviving)))
            assert surviving[sector] in (old[sector], current[sector])


@pytest.mark.parametrize(
    "old",
    [b"", bytes(3 * PAGE_BYTES), b"o" * 3 * PAGE_BYTES],
    ids=["appended", "preallocated", "overwritten"],
)
def test_later_page_can_survive_without_an_earlier_one(tmp_path: Path, old: bytes) -> None:
    current = b"n" * 3 * PAGE_BYTES
    results = [tear(tmp_path, old, current, index / 40) for index in range(40)]
    kept_pages = {
        tuple(page for page in range(3) if data[page * PAGE_BYTES] == ord("n"))
        for data, is_reordered in results
        if is_reordered
    }
    assert kept_pages == {(2,), (0, 2), (1, 2)}
    assert not all(is_reordered for _, is_reordered in results)


@pytest.mark.parametrize(
    ("synced_size", "size"), [(0, PAGE_BYTES), (20_000, 10_000), (10_000, 20_000)]
)
def test_single_page_or_rewritten_file_keeps_a_prefix(
    tmp_path: Path, synced_size: int, size: int
) -> None:
    for index in range(10):
        data, is_reordered = tear(tmp_path, b"o" * synced_size, b"n" * size, index / 10)
        assert not is_reordered and data.startswith(b"n") and b"n" not in data.lstrip(b"n")


@pytest.mark.parametrize(("option", "capability"), list(product((False, True), repeat=2)))
def test_plan_or_system_can_ask_for_ordered_writes(
    tmp_path: Path, option: bool, capability: bool
) -> None:
    nemesis = make_torn_write_nemesis()
    options = LiveOptions(ordered_writes=option)
    disks = ExternalDisks(nemesis, options, needs_ordered_writes=capability)
    disks.backend = DiskBackend.SYSCALLS
    member: Any = SimpleNamespace(host=LocalCallMixin(), directory=str(tmp_path))
    reordered = 0
    for index in range(10):
        write_sparse(tmp_path / syscalls.DATA_DIR / "log", 10_000, {0: b"n" * 10_000})
        mark_as_seen(tmp_path, tmp_path / syscalls.DATA_DIR / "log")
        counts = asyncio.run(disks.discard_unsynced(member, torn=True, fraction=index / 10))
        reordered += counts.get("reordered", 0)
    assert bool(reordered) == (not option and not capability)


@pytest.mark.linux
@pytest.mark.parametrize("torn", [False, True])
def test_sparse_file_stays_sparse_with_tracked_syncs(tmp_path: Path, torn: bool) -> None:
    size = 256 << 20
    path = tmp_path / syscalls.DATA_DIR / "device"
    write_sparse(path, size, {0: b"kept", size // 2: b"lost" * 1_000})
    write_sparse(tmp_path / syscalls.COPIES_DIR / str(path.stat().st_ino), size, {0: b"kept"})
    mark_as_seen(tmp_path, path)
    assert syscalls.discard_unsynced(str(tmp_path), torn)["files"] == 1
    assert path.stat().st_size == size
    assert path.stat().st_blocks * 512 < size / 10


def mark_as_seen(node_dir: Path, path: Path) -> None:
    """Pretend that a tracker has seen the node write a file."""
    (node_dir / syscalls.COPIES_DIR).mkdir(exist_ok=True)
    (node_dir / syscalls.COPIES_DIR / f"{path.stat().st_ino}{syscalls.SEEN}").touch()
