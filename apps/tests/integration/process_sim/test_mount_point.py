"""Concurrent simulations share one mount point, and the last one removes it."""

from __future__ import annotations

import os
from contextlib import ExitStack
from pathlib import Path

import pytest

from weaklink.apps.simulation.overlay_main import acquire_mount_point, remove_unused_mount_point


def test_mount_point_is_removed_only_after_its_last_user(tmp_path: Path) -> None:
    path = str(tmp_path / "root")
    with ExitStack() as first:
        first.callback(os.close, acquire_mount_point(path, is_private=False))
        os.close(acquire_mount_point(path, is_private=False))
        remove_unused_mount_point(path)
        assert os.path.isdir(path)
    remove_unused_mount_point(path)
    assert not os.path.exists(path)


def test_link_is_neither_used_nor_removed(tmp_path: Path) -> None:
    link = tmp_path / "root"
    target = tmp_path / "target"
    target.mkdir()
    link.symlink_to(target)
    with pytest.raises(OSError, match="link"):
        acquire_mount_point(str(link), is_private=False)
    remove_unused_mount_point(str(link))
    assert link.is_dir()
