"""A node's write-ahead file, broken from outside: cut where it is durable, and no earlier."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, strategies as st

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.nemesis import Action, Crash, Kill, MendDisk, SlowDisk, Start
from weaklink.harness.drivers.live.clocks import NodeClock, set_clock
from weaklink.harness.drivers.live.disks.wal import (
    FILE,
    NO_ROOM,
    Damaged,
    DiskFaults,
    WriteAheadFile,
    corrupt,
    fill,
    framed,
    intact,
    lose_unsynced,
    slow,
)
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.testing.driver_conformance import Telling, act, ask, keep
from weaklink.harness.testing.scenario import Do, Rest


def opened(wal: Path) -> WriteAheadFile:
    file = WriteAheadFile(wal, DiskFaults(wal.with_name(FILE)))
    file.load()
    return file


def write_only(wal: Path, *bodies: bytes) -> None:
    """What a node has handed to the machine when it is killed before the sync."""
    with wal.open("ab") as file:
        file.write(b"".join(map(framed, bodies)))


@given(
    st.lists(st.binary(min_size=1)), st.lists(st.binary(min_size=1), min_size=1), st.floats(0, 1)
)
def test_what_is_left_is_what_was_synced_or_that_and_a_torn_part(
    tmp_path_factory: pytest.TempPathFactory,
    synced: list[bytes],
    written: list[bytes],
    share: float,
) -> None:
    for torn in (False, True):
        wal = tmp_path_factory.mktemp("node") / "wal"
        file = opened(wal)
        for body in synced:
            file.append(framed(body))
        durable = wal.stat().st_size
        write_only(wal, *written)
        told = lose_unsynced(str(wal), torn, min(share, 0.99))
        left = intact(wal.read_bytes())
        assert left == [*synced, *written][: len(left)] and len(left) >= len(synced)
        assert told["lost"] == len(synced) + len(written) - len(left)
        if torn:
            assert told == {"lost": told["lost"], "torn": 1} and told["lost"] >= 1
            assert wal.stat().st_size > durable + sum(map(len, map(framed, left[len(synced) :])))
        else:
            assert wal.stat().st_size == durable
        assert opened(wal).load() == left


def test_snapshot_that_has_taken_the_files_place_is_durable_whole(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    file = opened(wal)
    file.append(framed(b"old"))
    file.replace(framed(b"all"))
    write_only(wal, b"more")
    assert lose_unsynced(str(wal), False, 0.0) == {"lost": 1}
    assert intact(wal.read_bytes()) == [b"all"]


def test_file_that_was_switched_just_now_is_durable_though_its_node_could_not_say_so(
    tmp_path: Path,
) -> None:
    wal = tmp_path / "wal"
    opened(wal).append(framed(b"old" * 9))
    (tmp_path / "wal.new").write_bytes(framed(b"all"))
    os.replace(tmp_path / "wal.new", wal)
    assert lose_unsynced(str(wal), False, 0.0) == {"lost": 0}
    assert intact(wal.read_bytes()) == [b"all"]


def test_what_a_killed_node_had_only_written_is_durable_once_it_has_started(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    opened(wal).append(framed(b"a"))
    write_only(wal, b"b")
    opened(wal)
    assert lose_unsynced(str(wal), False, 0.0) == {"lost": 0}
    assert intact(wal.read_bytes()) == [b"a", b"b"]


@pytest.mark.parametrize("place", [0.0, 0.3, 0.6, 0.99])
def test_damaged_record_is_never_the_last_unless_it_is_asked_for(
    place: float, tmp_path: Path
) -> None:
    wal = tmp_path / "wal"
    data = b"".join(framed(bytes([65 + i]) * (i + 1)) for i in range(4))
    wal.write_bytes(data)
    assert corrupt(str(wal), place, False) == {"damaged": 1}
    with pytest.raises(Damaged):
        intact(wal.read_bytes())
    wal.write_bytes(data)
    corrupt(str(wal), place, True)
    assert intact(wal.read_bytes()) == [b"A", b"BB", b"CCC"]


def test_too_few_records_are_not_damaged(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    with pytest.raises(InfrastructureError, match="too few records"):
        corrupt(str(wal), 0.0, True)
    wal.write_bytes(framed(b"one"))
    with pytest.raises(InfrastructureError, match="too few records"):
        corrupt(str(wal), 0.0, False)


def test_full_disk_takes_nothing_and_counts_what_it_refused(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    file = opened(wal)
    fill(str(wal), True)
    for _ in range(2):
        with pytest.raises(OSError, match="No space left") as caught:
            file.append(framed(b"a"))
        assert caught.value.errno == NO_ROOM
    assert fill(str(wal), False) == {"refused": 2} and fill(str(wal), False) == {}
    file.append(framed(b"b"))
    assert opened(wal).load() == [b"b"]


def test_slow_disk_counts_its_syncs(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    file = opened(wal)
    slow(str(wal), MS)
    file.append(framed(b"a"))
    file.append(framed(b"b"))
    assert slow(str(wal), 0) == {"slowed": 2}
    file.append(framed(b"c"))
    assert slow(str(wal), 0) == {}


def test_clock_without_and_with_its_file_shows_the_same_until_that_is_written(
    tmp_path: Path,
) -> None:
    clock = NodeClock()

    def off() -> int:
        """The least of some: a busy machine may do something else between two readings."""
        return min((clock.now() - clock.due() for _ in range(9)), key=abs)

    assert abs(off()) < MS
    clock.obey(tmp_path / "clock")
    assert abs(off()) < MS
    set_clock(str(tmp_path / "clock"), -5 * MS * 1000, 0, 0)
    assert abs(off() + 5 * MS * 1000) < MS
    assert (tmp_path / "clock").stat().st_size == 24


@pytest.mark.live
@pytest.mark.parametrize("strike", [Kill("n1"), Crash("n1")], ids=["kill", "crash"])
def test_node_that_answers_before_the_disk_has_it_is_seen_by_a_crash_and_not_by_a_kill(
    strike: Action, tmp_path: Path
) -> None:
    found: list[Any] = []

    def story() -> Telling:
        yield from ask("put", 1, node="n1")
        yield from act(SlowDisk("n1", 5 * SECOND))
        assert (yield Do("hasty", 2, "n1")).type == "ok"
        yield Rest(60 * MS)
        yield from act(strike, MendDisk("n1", "slow"), Start("n1"))
        found.extend((yield from ask("list", node="n1")))

    keep(LiveDriver, tmp_path, story)
    assert found == ([1, 2] if isinstance(strike, Kill) else [1])
