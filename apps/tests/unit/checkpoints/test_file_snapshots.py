"""Snapshots of directory trees. The oracle is the tree itself, as `tarfile` reads it."""

from __future__ import annotations

import io
import mmap
import os
import random
import stat
import tarfile
from pathlib import Path

import pytest

from weaklink.apps.checkpoints import file_snapshots
from weaklink.apps.checkpoints.file_snapshots import BLOCK_BYTES, FileSnapshot, SnapshotWriter
from weaklink.apps.checkpoints.store import CheckpointError

pytestmark = pytest.mark.linux


class Tree:
    def __init__(self, parent: Path) -> None:
        self._parent = parent
        self.root = parent / "root"
        self.root.mkdir()
        self._writer = SnapshotWriter(self.root)

    def save(self, name: str) -> int:
        """Save a snapshot, and return its size on the disk."""
        directory = self._parent / name
        directory.mkdir()
        self._writer.save(directory)
        return sum(path.stat().st_size for path in directory.iterdir())

    def restore(self, name: str) -> Path:
        copy = self._parent / f"{name}-restored"
        copy.mkdir()
        FileSnapshot(self._parent / name).restore(copy)
        return copy


@pytest.fixture
def tree(tmp_path: Path) -> Tree:
    return Tree(tmp_path)


def archive(root: Path) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as tar:
        for path in sorted(root.iterdir()):
            tar.add(path, path.name)
    return output.getvalue()


@pytest.mark.slow
def test_every_version_of_a_changing_tree_is_restored(tree: Tree) -> None:
    rng = random.Random(1)
    (tree.root / "directory").mkdir(mode=0o750)
    os.mkfifo(tree.root / "pipe")
    (tree.root / "a").touch()
    os.link(tree.root / "a", tree.root / "directory/same")
    versions = []
    for version in range(20):
        path = tree.root / rng.choice(["a", "directory/b", os.fsdecode(b"\xff")])
        path.touch()
        path.chmod(rng.choice([0o600, 0o755]))
        with path.open("r+b") as file:
            file.truncate(rng.randrange(5 * BLOCK_BYTES))
            file.seek(rng.randrange(5 * BLOCK_BYTES))
            file.write(rng.choice([bytes, rng.randbytes])(rng.choice([1, BLOCK_BYTES])))
        if rng.random() < 0.2:
            path.unlink()
        tree.save(str(version))
        versions.append(archive(tree.root))
    for version, expected in enumerate(versions):
        assert archive(tree.restore(str(version))) == expected


def test_links_are_not_followed(tree: Tree, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "file").write_bytes(b"x" * 10_000)
    for target in (outside, outside / "file", outside / "missing", tree.root):
        (tree.root / target.name).symlink_to(target)
    before = archive(outside)
    assert tree.save("first") < 10_000
    assert archive(tree.restore("first")) == archive(tree.root)
    assert archive(outside) == before


def test_only_changed_blocks_are_stored_even_if_written_through_a_map(tree: Tree) -> None:
    path = tree.root / "file"
    path.write_bytes(os.urandom(10 * BLOCK_BYTES))
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[:3] = b"old"
        tree.save("first")
        memory[:3] = b"new"
        assert tree.save("second") < 2 * BLOCK_BYTES
    assert (tree.restore("second") / "file").read_bytes() == path.read_bytes()


def test_preallocated_files_take_no_space(tree: Tree) -> None:
    (tree.root / "log").write_bytes(bytes(4 * BLOCK_BYTES))
    os.truncate(tree.root / "log", 10**10)
    assert tree.save("first") < 1000
    status = (tree.restore("first") / "log").stat()
    assert status.st_size == 10**10
    assert status.st_blocks * 512 < BLOCK_BYTES


def test_sockets_and_pid_files_are_left_out(tree: Tree) -> None:
    os.mknod(tree.root / "socket", stat.S_IFSOCK)
    for name in ("postmaster.pid", ".s.PGSQL.5432.lock", "mongod.lock", "rapid"):
        (tree.root / name).write_text("123\n/data\n")
    (tree.root / "gains.pid").write_text("1.5 0.2 0.1\n")
    tree.save("first")
    assert set(os.listdir(tree.restore("first"))) == {"mongod.lock", "rapid", "gains.pid"}


def test_limit_covers_all_snapshots(tree: Tree, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_snapshots, "MAX_BYTES", 100)
    (tree.root / "file").write_text("a" * 60)
    tree.save("first")
    (tree.root / "file").write_text("b" * 60)
    with pytest.raises(CheckpointError):
        tree.save("second")


def test_truncated_snapshot_is_not_restored(tree: Tree, tmp_path: Path) -> None:
    (tree.root / "file").write_text("data")
    tree.save("first")
    os.truncate(tmp_path / "first/blocks", 2)
    with pytest.raises(OSError, match="incomplete"):
        tree.restore("first")
