"""The tracking of a native server's file sizes."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from weaklink.apps.simulation.file_sizes import FileSizeTracker
from weaklink.harness.drivers.live.processes.libc import LIBC


@pytest.mark.parametrize("failing_call", [None, "inotify_init1", "inotify_add_watch"])
def test_sizes_equal_those_of_a_full_scan_after_every_kind_of_change(
    failing_call: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if failing_call:
        monkeypatch.setattr(LIBC, failing_call, lambda *_: -1)
    root = tmp_path / "data"
    changes = [
        lambda: None,
        lambda: (root / "a").mkdir(parents=True),
        lambda: (root / "a/file").write_text("1"),
        lambda: (root / "a/file").write_text("123"),
        lambda: (root / "a/file").write_text(""),
        lambda: (root / "a/file").rename(root / "moved"),
        lambda: ((root / "a/b").mkdir(), (root / "a/b/file").write_text("12")),
        lambda: (root / "a").rename(root / "c"),
        lambda: (root / "c/b/file").write_text("1234"),
        lambda: (root / "moved").unlink(),
        lambda: shutil.copytree(root.rename(tmp_path / "old"), root),
        lambda: ((tmp_path / "old/file").touch(), (root / "c/b/file").write_text("1")),
        lambda: shutil.rmtree(root),
    ]
    previous: dict[str, int] = {}
    with closing(FileSizeTracker(str(root))) as tracker:
        for change in changes:
            change()
            files = sorted(path for path in root.rglob("*") if path.is_file())
            expected = {str(path.relative_to(root)): path.stat().st_size for path in files}
            changed = tracker.read_sizes(only_if_changed=True)
            assert changed == (None if expected == previous else expected)
            assert tracker.read_sizes() == expected
            previous = expected
