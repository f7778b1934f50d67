"""File corruption hits data, reports exactly what it changed, and stays in the data directory."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from tests.support.seeds import Seeds
from weaklink.harness.drivers.live.disks.file_damage import CHUNK_BYTES, damage_file

pytestmark = pytest.mark.linux


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return an empty data directory, next to which the user has `outside/file`."""
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside/file").write_text("precious")
    (tmp_path / "data/wal").mkdir(parents=True)
    return tmp_path / "data"


@pytest.mark.parametrize("truncate", [False, True])
def test_evidence_matches_the_bytes(data: Path, truncate: bool, seeds: Seeds) -> None:
    for seed in seeds(10):
        rng = Random(seed)
        files = {
            name: b"".join(rng.randbytes(9) + bytes(rng.randrange(CHUNK_BYTES)) for _ in range(4))
            for name in ("db", "wal/1")
        } | {"preallocated": bytes(CHUNK_BYTES + 1)}
        reports = []
        for _ in range(2):
            for name, contents in files.items():
                (data / name).write_bytes(contents)
            reports.append(damage_file(str(data.parent), "*", seed, 5, truncate))
        report = reports[0]
        offsets = reports[0]["offsets"]
        assert reports[1] == report
        (name,) = (name for name in files if (data / name).read_bytes() != files[name])
        old = files[name]
        new = (data / name).read_bytes()
        assert (report["file"], report["size"]) == (name, len(old))
        assert all(old[offset] for offset in offsets)
        if truncate:
            assert new == old[: offsets[0]] and report["after"] == ""
            assert report["before"] == old[len(new) :][:16].hex()
        else:
            assert (int.from_bytes(old) ^ int.from_bytes(new)).bit_count() == len(offsets) == 5
            assert all(old[offset] != new[offset] for offset in offsets)
            assert report["before"] == bytes(old[offset] for offset in offsets).hex()
            assert report["after"] == bytes(new[offset] for offset in offsets).hex()


@pytest.mark.parametrize("pattern", ["1.log", "wal/*"])
def test_glob_matches_name_or_path(data: Path, pattern: str) -> None:
    (data / "db").write_text("x" * 1000)
    (data / "wal/1.log").write_text("x")
    assert damage_file(str(data.parent), pattern, 0, 5, False)["file"] == "wal/1.log"


@pytest.mark.parametrize("pattern", ["*", "../outside/file", "directory/file"])
def test_links_and_special_files_are_skipped(data: Path, pattern: str) -> None:
    outside = data.parent / "outside"
    (outside / "other").write_text("precious")
    (data / "symbolic").symlink_to(outside / "file")
    (data / "directory").symlink_to(outside)
    (data / "hard").hardlink_to(outside / "other")
    os.mkfifo(data / "pipe")
    assert damage_file(str(data.parent), pattern, 0, 1, True) == {}
    assert {path.read_text() for path in outside.iterdir()} == {"precious"}


def test_data_directory_that_is_a_link_is_skipped(data: Path) -> None:
    data.rename(data.with_name("moved"))
    data.symlink_to("outside")
    assert damage_file(str(data.parent), "*", 0, 1, True) == {}


@pytest.mark.slow
@pytest.mark.parametrize("mount", ["outside data", "outside data/wal", "outside/file data/file"])
def test_bind_mounts_are_skipped(data: Path, mount: str) -> None:
    unshare = ["unshare", "--map-root-user", "--mount"]
    if subprocess.run([*unshare, "true"], check=False).returncode:
        pytest.skip("user namespaces are unavailable")
    (data / "file").touch()
    code = f"from {damage_file.__module__} import *; assert not damage_file('.', '*', 0, 1, True)"
    script = f'mount --bind {mount} && exec "$0" -c "$1"'
    subprocess.run(
        [*unshare, "sh", "-c", script, sys.executable, code], cwd=data.parent, check=True
    )
    assert (data.parent / "outside/file").read_text() == "precious"
