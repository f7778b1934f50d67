"""How a helper container restores the copies of bind mounts, and empties volumes."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from weaklink.apps.compose.containers.helper_main import clear, mirror


@pytest.fixture
def source(tmp_path: Path) -> Path:
    for name in ("a", "b", "directory/c"):
        path = tmp_path / "source" / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(name)
        os.utime(path, (1, 1))
    return tmp_path / "source"


def read_files(root: Path) -> dict[str, str]:
    return {
        str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()
    }


def test_mirror_undoes_the_changes_of_a_run(source: Path, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    mirror(str(source), str(copy), ())
    (copy / "a").write_text("x")
    (copy / "b").unlink()
    (copy / "b").mkdir()
    (copy / "directory/c").rename(copy / "new")
    mirror(str(source), str(copy), ())
    assert read_files(copy) == {"a": "a", "b": "b", "directory/c": "directory/c"}


def test_mirror_leaves_out_pipes_and_excluded_paths(source: Path, tmp_path: Path) -> None:
    os.mkfifo(source / "pipe")
    mirror(str(source), str(tmp_path / "copy"), [str(source / "directory")])
    assert sorted(os.listdir(tmp_path / "copy")) == ["a", "b"]


def test_links_that_a_container_left_are_not_followed(source: Path, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    outside = tmp_path / "outside"
    for directory in (copy, outside):
        directory.mkdir()
    (outside / "file").write_text("kept")
    (copy / "directory").symlink_to(outside)
    (copy / "a").symlink_to(outside / "file")
    mirror(str(source), str(copy), ())
    (copy / "link").symlink_to(outside)
    assert clear(str(copy)) == 3
    assert (os.listdir(copy), read_files(outside)) == ([], {"file": "kept"})
