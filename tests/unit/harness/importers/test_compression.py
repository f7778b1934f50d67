"""Histories in compressed files and archives."""

import bz2
import gzip
import lzma
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from weaklink import load
from weaklink.harness.base.errors import HistoryError
from weaklink.harness.importers import compression

WRITE = b"""{:process 0, :type :invoke, :f :write, :value [7 1]}
{:process 0, :type :ok, :f :write, :value [7 1]}
"""
COMPRESSORS: dict[str, Callable[[bytes], bytes]] = {
    "gz": gzip.compress,
    "bz2": bz2.compress,
    "xz": lzma.compress,
}


def write_archive(directory: Path, format: str, files: dict[str, bytes]) -> Path:
    for name, content in files.items():
        path = directory / "store" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    return Path(shutil.make_archive(str(directory / "archive"), format, directory / "store"))


@pytest.mark.parametrize("suffix", COMPRESSORS)
def test_all_streams_are_read_from_a_file_or_a_store(suffix: str, tmp_path: Path) -> None:
    path = tmp_path / f"history.edn.{suffix}"
    path.write_bytes(2 * COMPRESSORS[suffix](WRITE))
    (tmp_path / "jepsen.log").write_text("less informative")
    assert [op.value for op in load(path)] == 4 * [[7, 1]]
    assert load(tmp_path).ops == load(path).ops


@pytest.mark.parametrize("suffix", COMPRESSORS)
def test_a_damaged_file_is_never_read_in_part(suffix: str, tmp_path: Path) -> None:
    stream = COMPRESSORS[suffix](WRITE)
    path = tmp_path / "history"
    for damaged in (stream[:-5], stream[:30] + b"damage" + stream[36:]):
        path.write_bytes(stream + damaged)
        with pytest.raises(HistoryError, match="history: cannot decompress"):
            load(path)


@pytest.mark.parametrize("format", ["zip", "tar", "gztar"])
def test_an_archived_test_is_read_like_its_directory(format: str, tmp_path: Path) -> None:
    files = {
        "test/history.edn.gz": gzip.compress(WRITE),
        "test/jepsen.log": b"",
        "test/independent/7/history.edn": b"",
    }
    history = load(write_archive(tmp_path, format, files))
    assert history.ops[0].key == 7
    assert history.ops == load(tmp_path / "store/test").ops


@pytest.mark.parametrize("format", ["zip", "gztar", "bztar", "xztar"])
def test_the_decompressed_size_is_limited(
    format: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compression, "MAX_DECOMPRESSED_BYTES", len(WRITE) - 1)
    monkeypatch.setattr(compression, "SMALL_CONTENT_BYTES", 0)
    with pytest.raises(HistoryError, match="would expand to more than"):
        load(write_archive(tmp_path, format, {"history.edn": WRITE}))


def test_the_only_file_of_an_archive_may_have_any_name(tmp_path: Path) -> None:
    assert len(load(write_archive(tmp_path, "zip", {"bug.txt": WRITE}))) == 2


@pytest.mark.parametrize(("name", "message"), [("history.edn", "2 tests"), ("x", "has none of")])
def test_an_ambiguous_archive_is_rejected(name: str, message: str, tmp_path: Path) -> None:
    with pytest.raises(HistoryError, match=message):
        load(write_archive(tmp_path, "zip", {f"a/{name}": WRITE, f"b/{name}": WRITE}))
