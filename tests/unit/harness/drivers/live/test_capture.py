"""Tests of capture files, and of the manifest that explains them."""

import os
from pathlib import Path

import msgspec
import pytest

from weaklink.harness.drivers.live.capture import writer
from weaklink.harness.drivers.live.capture.manifest import CaptureManifest, DeliveryFault
from weaklink.harness.drivers.live.capture.reader import CaptureReader
from weaklink.harness.drivers.live.capture.writer import TIMER, CaptureWriter


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(writer, "MIN_FREE_BYTES", 0)
    return tmp_path / "n1.capture"


def write(path: Path, *payloads: object, limit: int = 1 << 20) -> list[int]:
    capture = CaptureWriter(path, limit)
    times = [capture.append(TIMER, 0, "n1", "", 0, payload) for payload in payloads]
    capture.close()
    return times


def read(path: Path, writers: int = 1) -> tuple[list[object], bool]:
    """Return the payloads, and whether the capture is complete."""
    reader = CaptureReader(path, writers)
    events = reader.read_events(reader.is_step)
    return [msgspec.msgpack.decode(event.body.payload) for event in events], not reader.problem


def test_restarted_writer_appends(path: Path) -> None:
    large = "x" * 400_000
    write(path, "a", large)
    write(path, "b")
    assert read(path, writers=2) == (["a", large, "b"], True)


def test_missing_writer_makes_the_capture_incomplete(path: Path) -> None:
    write(path, "a")
    assert read(path, writers=2) == (["a"], False)
    write(path / "not-a-directory", "a")
    assert read(path / "not-a-directory") == ([], False)


@pytest.mark.parametrize("payload", ["x" * 200, object()], ids=["too-large", "not-encodable"])
def test_nothing_is_captured_after_a_lost_event(path: Path, payload: object) -> None:
    write(path, "a", payload, "b", limit=200)
    write(path, "c", limit=200)
    assert read(path) == (["a"], False)
    assert path.stat().st_size <= 200


def test_capture_stops_before_the_disk_is_full(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer, "MIN_FREE_BYTES", 1 << 70)
    write(path, "a")
    assert read(path) == ([], False)


def test_times_are_unique_on_a_coarse_clock(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer, "monotonic_ns", lambda: 5)
    assert write(path, "a", object(), "b") == [5, 6, 7]


def test_truncation_at_any_byte_leaves_whole_events(path: Path) -> None:
    write(path, "a", "b", "c")
    prefixes = set()
    for size in reversed(range(len(path.read_bytes().rstrip(b"\0")))):
        os.truncate(path, size)
        payloads, is_complete = read(path)
        assert not is_complete
        prefixes.add(tuple(payloads))
    assert prefixes == {(), ("a",), ("a", "b")}


def test_history_time_excludes_stalls() -> None:
    manifest = CaptureManifest(origin=100, stalls=[(110, 150), (160, 200)])
    assert [manifest.to_history_time(time) for time in (105, 130, 155, 201)] == [5, 10, 15, 21]
    assert [manifest.to_monotonic_time(time) for time in (5, 10, 15, 21)] == [105, 110, 155, 201]


@pytest.mark.parametrize(
    ("sent", "reason"),
    [(6, ""), (8, "partition"), (18, "partition"), (21, "packet loss"), (39, ""), (99, "down")],
)
def test_drop_reason_is_a_fault_on_that_link_at_that_time(sent: int, reason: str) -> None:
    links = frozenset({("n1", "n2")})
    manifest = CaptureManifest(
        faults=[
            DeliveryFault("", links, 0, 9, is_total=False, max_delay=3),
            DeliveryFault("packet loss", links, 15, 30, is_total=False),
            DeliveryFault("partition", links, 10, 20),
            DeliveryFault("down", links, 40),
        ]
    )
    assert manifest.find_drop_reason(("n1", "n2"), sent) == reason
    assert manifest.find_drop_reason(("n2", "n1"), sent) == ""
