"""A history that exceeds a limit is refused before most of it is read."""

from __future__ import annotations

import bz2
import gzip
import json
import lzma
import os
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from weaklink.harness.base.errors import HistoryError, UserError
from weaklink.harness.base.input_limits import MAX_HISTORY_BYTES
from weaklink.harness.importers import compression, file_limits
from weaklink.harness.importers.file_loader import load_file

EVENTS = [{"process": 0, "type": kind, "f": "write", "value": 1} for kind in ("invoke", "ok")]
LINES = "".join(f"{json.dumps(event)}\n" for event in EVENTS).encode()
LONGEST_LINE = len(json.dumps(EVENTS[0]))


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_line_length_is_limited(
    pack: Callable[[bytes], bytes], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(file_limits, "MAX_HISTORY_LINE_BYTES", 100 * LONGEST_LINE)
    path = tmp_path / "history"
    longest = json.dumps(EVENTS[0]).ljust(100 * LONGEST_LINE).encode()
    path.write_bytes(pack(LINES * 100 + longest))
    assert len(load_file(path)) == 201
    path.write_bytes(pack(LINES * 100 + longest + b" \n" + LINES))
    with pytest.raises(HistoryError, match="history:201: the line is longer than"):
        load_file(path)


def test_json_array_may_be_one_long_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_limits, "MAX_HISTORY_LINE_BYTES", LONGEST_LINE)
    (tmp_path / "history").write_text(json.dumps(EVENTS * 5))
    assert len(load_file(tmp_path / "history")) == 10


def test_file_size_is_limited(tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.touch()
    os.truncate(path, MAX_HISTORY_BYTES + 1)  # It is sparse.
    with pytest.raises(UserError, match="too large: the limit is 16 GB"):
        load_file(path)


@pytest.mark.parametrize("pack", [gzip.compress, bz2.compress, lzma.compress])
def test_only_a_large_file_has_a_limit_on_its_expansion(
    pack: Callable[[bytes], bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    data = bytes(1 << 20)
    monkeypatch.setattr(compression, "SMALL_CONTENT_BYTES", len(data))
    assert compression.decompress(pack(data), "h") == data
    with pytest.raises(HistoryError, match="more than 500 times"):
        compression.decompress(pack(data + b"\0"), "h")


def test_large_content_is_refused_at_its_start(monkeypatch: pytest.MonkeyPatch) -> None:
    data = Random(0).randbytes(1 << 19)
    compressed = gzip.compress(data)
    monkeypatch.setattr(compression, "SMALL_CONTENT_BYTES", 0)
    monkeypatch.setattr(compression, "MAX_DECOMPRESSED_BYTES", len(data) * 11 // 10)
    assert compression.decompress(compressed, "h") == data
    monkeypatch.setattr(compression, "MAX_DECOMPRESSED_BYTES", len(data) * 9 // 10)
    damaged = compressed[: 1 << 17].ljust(len(compressed), b"\xff")  # The damage is not reached.
    with pytest.raises(HistoryError, match="would expand to more than"):
        compression.decompress(damaged, "h")


@pytest.mark.parametrize(
    "template",
    [
        '{"process":0,"type":"invoke","f":"write","value":%s}',
        "{:process 0 :type :invoke :f :write :value %s}",
    ],
)
def test_value_is_read_unless_it_is_nested_too_deeply(template: str, tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.write_text(template % ("[" * 200 + "]" * 200))
    assert len(load_file(path)) == 1
    path.write_text(template % ("[" * 100_000 + "]" * 100_000))
    with pytest.raises(HistoryError, match="history:1: nested too deeply"):
        load_file(path)
