"""Tests of the FUSE disk with strict directories, whose unsynced changes a power failure undoes."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.fuse_mount import FuseDiskMount, write
from tests.support.oracles.directories import Inode, ModelFileSystem
from tests.support.seeds import Seeds
from weaklink.harness.base.file_names import WORK_DIR
from weaklink.harness.drivers.live.disks import fuse
from weaklink.harness.drivers.live.processes import libc

pytestmark = pytest.mark.needs("disk faults (databases)")

MAX_CHANGES = 9  # The oracle tries every subset.
CALLS = ("create", "mkdir", "link", "write", "delete", *["rename"] * 4, *["sync"] * 3)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[FuseDiskMount]:
    mount = FuseDiskMount(tmp_path, strict_directories=True)
    mount.mount()
    yield mount
    mount.unmount()


def sync(path: Path) -> None:
    fd = os.open(path, os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)


def read_files(disk: FuseDiskMount) -> dict[str, bytes]:
    paths = [path for path in disk.data_dir.rglob("*") if path.is_file()]
    return {str(path.relative_to(disk.data_dir)): path.read_bytes() for path in paths}


@pytest.mark.parametrize(("syncs_directory", "survivor"), [(False, b"old"), (True, b"new")])
@pytest.mark.parametrize("is_open", [False, True])
def test_replacing_a_file_needs_a_sync_of_its_directory(
    disk: FuseDiskMount, syncs_directory: bool, survivor: bytes, is_open: bool
) -> None:
    write(disk.data_dir / "state", b"old", sync=True)
    sync(disk.data_dir)
    write(disk.data_dir / "state.tmp", b"new", sync=True)
    with (disk.data_dir / "state" if is_open else Path(os.devnull)).open():
        (disk.data_dir / "state.tmp").rename(disk.data_dir / "state")
    if syncs_directory:
        sync(disk.data_dir)
    undone = disk.power_fail().get("undone", [])
    assert read_files(disk) == {"state": survivor}
    assert ("rename state.tmp to state" in undone) != syncs_directory


def test_replacing_an_open_file_is_atomic_in_a_torn_power_failure(disk: FuseDiskMount) -> None:
    survivors = set()
    for index in range(12):
        write(disk.data_dir / "state", b"old", sync=True)
        write(disk.data_dir / "state.tmp", b"new", sync=True)
        sync(disk.data_dir)
        with (disk.data_dir / "state").open():
            (disk.data_dir / "state.tmp").rename(disk.data_dir / "state")
        disk.power_fail(True, index / 12)
        survivors.add(read_files(disk)["state"])
    assert survivors == {b"old", b"new"}


@pytest.mark.parametrize("is_replaced", [False, True])
def test_file_survives_the_deletion_of_a_directory_that_it_has_left(
    disk: FuseDiskMount, is_replaced: bool
) -> None:
    root = disk.data_dir
    for name in ("old", "new", "empty"):
        (root / name).mkdir()
    write(root / "old/log", b"record", sync=True)
    fuse.sync_files(str(disk.node_dir))
    (root / "old/log").rename(root / "new/log")
    if is_replaced:
        (root / "empty").rename(root / "old")
    else:
        (root / "old").rmdir()
    sync(root)
    assert "undone" not in disk.power_fail()
    assert read_files(disk) == {"new/log": b"record"}


def test_synchronous_writes_do_not_sync_the_name(disk: FuseDiskMount) -> None:
    fd = os.open(disk.data_dir / "log", os.O_WRONLY | os.O_CREAT | os.O_SYNC)
    os.write(fd, b"record")
    os.close(fd)
    assert disk.power_fail()["undone"] == ["create log"]
    assert read_files(disk) == {}


def test_symbolic_links_are_restored_and_never_followed(
    disk: FuseDiskMount, tmp_path: Path
) -> None:
    (tmp_path / "outside").mkdir()
    (disk.data_dir / "old").symlink_to(tmp_path / "outside")
    sync(disk.data_dir)
    (disk.data_dir / "old").unlink()
    (disk.data_dir / "new").symlink_to(tmp_path / "outside")
    disk.power_fail()
    assert os.listdir(disk.data_dir) == ["old"]
    assert (disk.data_dir / "old").readlink() == tmp_path / "outside"


@pytest.mark.needs("power failures (databases)")
@pytest.mark.parametrize(
    ("call", "survivors"),
    [("pass", {}), ("ctypes.CDLL(None).syncfs(fd)", {"new/log": b"Record"})],
)
def test_syncing_the_file_system_syncs_all_data_and_names(
    disk: FuseDiskMount, call: str, survivors: dict[str, bytes]
) -> None:
    program = (
        "import ctypes, mmap, os; os.mkdir('new'); fd = os.open('new/log', os.O_RDWR | os.O_CREAT);"
        f"os.write(fd, b'record'); pages = mmap.mmap(fd, 6); pages[0] = ord('R'); {call}"
    )
    prefix = fuse.make_node_prefix(str(disk.node_dir))
    subprocess.run([*prefix, sys.executable, "-c", program], cwd=disk.data_dir, check=True)
    disk.power_fail()
    assert read_files(disk) == survivors


def make_random_call(disk: FuseDiskMount, model: ModelFileSystem, rng: Random) -> None:
    """Make a call on both file systems, unless the random arguments are invalid."""
    paths = model.list_paths()
    path = rng.choice(sorted(paths))
    inode = paths[path]
    parent = rng.choice(sorted(name for name in paths if paths[name].is_directory))
    new_path = f"{parent}/{rng.choice('abc')}"
    replaced = paths.get(new_path)
    root = disk.data_dir

    def has_children(directory: str) -> bool:
        return any(name.startswith(f"{directory}/") for name in paths)

    call = rng.choice(CALLS)
    if call == "create" and not replaced:
        data = rng.randbytes(4)
        write(root / new_path, data, sync=True)
        model.create(new_path, Inode(data=data, synced_data=data))
    elif call == "mkdir" and not replaced:
        (root / new_path).mkdir()
        model.create(new_path, Inode(is_directory=True))
    elif call == "link" and not replaced and not inode.is_directory:
        os.link(root / path, root / new_path)
        model.create(new_path, inode)
    elif call == "write" and not inode.is_directory:
        inode.data = rng.randbytes(4)
        write(root / path, inode.data, sync=False)
    elif call == "sync":
        sync(root / path)
        model.sync(path)
    elif call == "delete" and path != "." and not has_children(path):
        (os.rmdir if inode.is_directory else os.unlink)(root / path)
        model.delete(path)
    elif call == "rename" and not f"{new_path}/".startswith(f"{path}/"):
        is_same_kind = replaced is None or replaced.is_directory == inode.is_directory
        if is_same_kind and replaced is not inode and not has_children(new_path):
            (root / path).rename(root / new_path)
            model.rename(path, new_path)


def describe_disk(disk: FuseDiskMount) -> dict[str, Any]:
    """Return the same as `ModelFileSystem.describe_survivors`."""
    root = disk.node_dir / WORK_DIR  # Through the mount, hard links have different inode numbers.
    paths = {f"./{path.relative_to(root)}": path for path in root.rglob("*")}
    description: dict[str, Any] = dict.fromkeys([".", *paths])
    for name, path in paths.items():
        if path.is_file():
            names = sorted(other for other in paths if paths[other].samefile(path))
            description[name] = (path.read_bytes(), names)
    return description


def test_random_calls_match_brute_force_model(disk: FuseDiskMount, seeds: Seeds) -> None:
    model = ModelFileSystem()
    for seed in seeds(60):
        rng = Random(seed)
        for _ in range(rng.choice((1, 1, 2))):
            fuse.sync_files(str(disk.node_dir))
            model.sync_all()
            for _ in range(30):
                if len(model.changes) < MAX_CHANGES:
                    make_random_call(disk, model, rng)

        is_torn = rng.random() < 0.5
        subsets = list(model.iter_legal_subsets())
        disk.power_fail(is_torn, rng.random())
        found = describe_disk(disk)
        if not is_torn:
            assert found == model.describe_survivors(subsets[0])
        kept = next((kept for kept in subsets if model.describe_survivors(kept) == found), None)
        assert kept is not None, found
        model.lose_power(kept)
        if len(found) > 12:  # In a small tree, more calls depend on each other.
            for path in sorted(found, reverse=True)[:-1]:
                (os.unlink if found[path] else os.rmdir)(disk.data_dir / path)
                model.delete(path)


@pytest.mark.parametrize("is_synced", [False, True])
def test_exchange_is_undone_as_a_whole(disk: FuseDiskMount, is_synced: bool) -> None:
    write(disk.data_dir / "first", b"file", sync=True)
    (disk.data_dir / "second").mkdir()
    fuse.sync_files(str(disk.node_dir))
    first, second = (bytes(disk.data_dir / name) for name in ("first", "second"))
    libc.call_libc("renameat2", 0, first, 0, second, 2)  # RENAME_EXCHANGE
    if is_synced:
        fuse.sync_files(str(disk.node_dir))
    undone = disk.power_fail().get("undone", [])
    assert undone == ([] if is_synced else ["exchange first and second"])
    assert (disk.data_dir / ("second" if is_synced else "first")).read_bytes() == b"file"
