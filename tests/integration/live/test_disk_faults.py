"""Tests of faults injected into a node's write-ahead log, which must preserve synced records."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, strategies as st

from tests.support.conformance.driver_conformance import (
    ScenarioCoroutine,
    expect_ok,
    inject,
    run_conformance_checks,
)
from tests.support.conformance.scenario import RunOp, WaitFor
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.clocks.clocks_and_timers import (
    SkewedNodeClock,
    write_clock_fault,
)
from weaklink.harness.drivers.live.disks.disk_control import DISK_CONTROL_FILE
from weaklink.harness.drivers.live.disks.wal import (
    DISK_FULL_EXIT_CODE,
    WalCorruptionError,
    WalFaultInjector,
    WalFile,
    corrupt_record,
    discard_unsynced,
    frame_record,
    parse_records,
    set_disk_full,
    set_sync_delay,
)
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.nemesis.actions import Action, HealDisk, KillNode, PowerFailure, SlowDisk, StartNode


def open_wal(wal: Path) -> WalFile:
    file = WalFile(wal, WalFaultInjector(wal.with_name(DISK_CONTROL_FILE)))
    file.load()
    return file


def write_without_sync(wal: Path, *bodies: bytes) -> None:
    """Append records as a node would if it were killed before syncing them."""
    with wal.open("ab") as file:
        file.write(b"".join(map(frame_record, bodies)))


@given(
    st.lists(st.binary(min_size=1)), st.lists(st.binary(min_size=1), min_size=1), st.floats(0, 1)
)
def test_crash_keeps_synced_records_and_optional_torn_tail(
    tmp_path_factory: pytest.TempPathFactory,
    synced: list[bytes],
    written: list[bytes],
    fraction: float,
) -> None:
    for torn in (False, True):
        wal = tmp_path_factory.mktemp("node") / "wal"
        file = open_wal(wal)
        for body in synced:
            file.append(frame_record(body))
        durable = wal.stat().st_size
        write_without_sync(wal, *written)
        evidence = discard_unsynced(str(wal), torn, min(fraction, 0.99))
        remaining = parse_records(wal.read_bytes())
        assert remaining == [*synced, *written][: len(remaining)] and len(remaining) >= len(synced)
        assert evidence["lost"] == len(synced) + len(written) - len(remaining)
        if torn:
            assert evidence == {"lost": evidence["lost"], "torn": 1} and evidence["lost"] >= 1
            assert wal.stat().st_size > durable + sum(
                map(len, map(frame_record, remaining[len(synced) :]))
            )
        else:
            assert wal.stat().st_size == durable
        assert open_wal(wal).load() == remaining


def test_installed_snapshot_is_fully_durable(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    file = open_wal(wal)
    file.append(frame_record(b"old"))
    file.replace(frame_record(b"all"))
    write_without_sync(wal, b"more")
    assert discard_unsynced(str(wal), False, 0.0) == {"lost": 1}
    assert parse_records(wal.read_bytes()) == [b"all"]


def test_renamed_wal_is_durable_before_node_records_the_sync(
    tmp_path: Path,
) -> None:
    wal = tmp_path / "wal"
    open_wal(wal).append(frame_record(b"old" * 9))
    (tmp_path / "wal.new").write_bytes(frame_record(b"all"))
    os.replace(tmp_path / "wal.new", wal)
    assert discard_unsynced(str(wal), False, 0.0) == {"lost": 0}
    assert parse_records(wal.read_bytes()) == [b"all"]


def test_unsynced_records_become_durable_after_restart(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    open_wal(wal).append(frame_record(b"a"))
    write_without_sync(wal, b"b")
    open_wal(wal)
    assert discard_unsynced(str(wal), False, 0.0) == {"lost": 0}
    assert parse_records(wal.read_bytes()) == [b"a", b"b"]


@pytest.mark.parametrize("position", [0.0, 0.3, 0.6, 0.99])
def test_corruption_hits_last_record_only_on_request(position: float, tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    data = b"".join(frame_record(bytes([65 + i]) * (i + 1)) for i in range(4))
    wal.write_bytes(data)
    assert corrupt_record(str(wal), position, False) == {"damaged": 1}
    with pytest.raises(WalCorruptionError):
        parse_records(wal.read_bytes())
    wal.write_bytes(data)
    corrupt_record(str(wal), position, True)
    assert parse_records(wal.read_bytes()) == [b"A", b"BB", b"CCC"]


def test_corruption_fails_with_too_few_records(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    with pytest.raises(InfrastructureError, match="too few records"):
        corrupt_record(str(wal), 0.0, True)
    wal.write_bytes(frame_record(b"one"))
    with pytest.raises(InfrastructureError, match="too few records"):
        corrupt_record(str(wal), 0.0, False)


def test_full_disk_rejects_and_counts_writes(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    file = open_wal(wal)
    set_disk_full(str(wal), True)
    for _ in range(2):
        with pytest.raises(OSError, match="No space left") as caught:
            file.append(frame_record(b"a"))
        assert caught.value.errno == DISK_FULL_EXIT_CODE
    assert set_disk_full(str(wal), False) == {"refused": 2} and set_disk_full(str(wal), False) == {}
    file.append(frame_record(b"b"))
    assert open_wal(wal).load() == [b"b"]


def test_slow_disk_counts_its_syncs(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    file = open_wal(wal)
    set_sync_delay(str(wal), MS)
    file.append(frame_record(b"a"))
    file.append(frame_record(b"b"))
    assert set_sync_delay(str(wal), 0) == {"slowed": 2}
    file.append(frame_record(b"c"))
    assert set_sync_delay(str(wal), 0) == {}


def test_node_clock_has_no_offset_until_clock_file_is_written(
    tmp_path: Path,
) -> None:
    clock = SkewedNodeClock()

    def clock_offset() -> int:
        """Return the smallest of several samples, to filter out scheduling delays."""
        return min((clock.now() - clock.unskewed_time() for _ in range(9)), key=abs)

    assert abs(clock_offset()) < MS
    clock.attach_control_file(tmp_path / "clock")
    assert abs(clock_offset()) < MS
    write_clock_fault(str(tmp_path / "clock"), -5 * MS * 1000, 0, 0)
    assert abs(clock_offset() + 5 * MS * 1000) < MS
    assert (tmp_path / "clock").stat().st_size == 24


@pytest.mark.live
@pytest.mark.parametrize("fault", [KillNode("n1"), PowerFailure("n1")], ids=["kill", "crash"])
def test_write_acknowledged_before_sync_is_lost_on_crash_but_not_kill(
    fault: Action, tmp_path: Path
) -> None:
    values: list[Any] = []

    def scenario() -> ScenarioCoroutine:
        yield from expect_ok("put", 1, node="n1")
        yield from inject(SlowDisk("n1", 5 * SECOND))
        assert (yield RunOp("hasty", 2, "n1")).type == "ok"
        yield WaitFor(60 * MS)
        yield from inject(fault, HealDisk("n1", "slow"), StartNode("n1"))
        values.extend((yield from expect_ok("list", node="n1")))

    run_conformance_checks(LiveDriver, tmp_path, scenario)
    assert values == ([1, 2] if isinstance(fault, KillNode) else [1])
