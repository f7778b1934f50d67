"""Noticing writes to the files of directories."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from weaklink.harness.drivers.live.disks.directory_watch import DirectoryWatch


@pytest.mark.linux
def test_each_write_is_noticed_once_the_directory_exists(tmp_path: Path) -> None:
    directory = tmp_path / "n1"
    with closing(DirectoryWatch([tmp_path, directory])) as watch:
        assert watch.may_have_changed()
        assert watch.may_have_changed()
        directory.mkdir()
        with (directory / "log").open("ab", buffering=0) as log:
            assert watch.may_have_changed()  # The watch begins.
            assert watch.may_have_changed()  # The directory was created.
            assert not watch.may_have_changed()
            log.write(b"line\n")
            assert watch.may_have_changed()
            assert not watch.may_have_changed()
