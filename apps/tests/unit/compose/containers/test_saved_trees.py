"""The shortcuts with which checkpoints of containers skip unchanged files."""

from __future__ import annotations

import mmap
import os
from pathlib import Path

import pytest

from weaklink.apps.checkpoints.file_snapshots import FileSnapshot, SnapshotWriter
from weaklink.apps.compose.containers.helper_main import hash_tree

pytestmark = pytest.mark.linux


def test_restore_into_a_used_tree_keeps_only_untouched_files(tmp_path: Path) -> None:
    root = tmp_path / "root"
    outside = tmp_path / "outside"
    for directory in (root, root / "directory", outside, tmp_path / "a", tmp_path / "b"):
        directory.mkdir()
    for name in ("source", "edited", "directory/file", "data"):
        (root / name).write_text("old")
    start_ns = (root / "data").stat().st_ctime_ns + 1
    writer = SnapshotWriter(root, unused_until_ns=start_ns)
    writer.save(tmp_path / "a")
    while (root / "data").stat().st_ctime_ns < start_ns:
        (root / "data").write_text("new")
    os.utime(root / "data", (1, 1))
    writer.save(tmp_path / "b")

    (root / "data").write_text("bad")
    os.utime(root / "data", (1, 1))
    (root / "edited").write_text("bad")
    (root / "directory").rename(root / "moved")
    (root / "directory").symlink_to(outside)
    FileSnapshot(tmp_path / "b").restore(root)

    files = [path for path in root.rglob("*") if path.is_file()]
    found = {str(path.relative_to(root)): path.read_text() for path in files}
    assert found == {"source": "old", "edited": "old", "directory/file": "old", "data": "new"}
    assert (root / "source").stat().st_ctime_ns < start_ns
    assert not list(outside.iterdir())


def test_digest_of_a_layer_notices_a_write_through_a_memory_map(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"0")
    with (tmp_path / "file").open("r+b") as file, mmap.mmap(file.fileno(), 1) as memory:
        memory[0] = 1
        before = hash_tree(str(tmp_path))
        assert hash_tree(str(tmp_path)) == before
        memory[0] = 2
        assert hash_tree(str(tmp_path)) != before
