"""Tests for the records that a simulated disk retains after a crash."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given, strategies as st

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.sim.state import DiskWrite, SimDisk
from weaklink.harness.interfaces.state_machine import CompactWal, Persist, PersistSnapshot

DISK_EFFECTS = st.lists(
    st.one_of([st.builds(kind, st.integers()) for kind in (Persist, PersistSnapshot, CompactWal)])
)


def disk_with(*records: int) -> SimDisk:
    disk = SimDisk()
    disk.records.extend(records)
    return disk


def expected_records(effects: list[DiskWrite]) -> list[int]:
    """Return the records on disk after applying `effects` in order.

    Persist appends its record. A snapshot or compaction replaces all earlier records.
    """
    records: list[int] = []
    for effect in effects:
        records = [*records, effect.record] if isinstance(effect, Persist) else [effect.record]
    return records


@pytest.mark.slow
@given(DISK_EFFECTS, DISK_EFFECTS, st.integers())
def test_crash_keeps_synced_writes_and_a_prefix_of_the_rest(
    synced: list[DiskWrite], unsynced: list[DiskWrite], seed: int
) -> None:
    disk = disk_with()
    for effect in synced:
        disk.write(effect)
    disk.sync()
    for effect in unsynced:
        disk.write(effect)
    disk.crash(random_stream(seed, "crash"))
    prefixes = [expected_records([*synced, *unsynced[:n]]) for n in range(len(unsynced) + 1)]
    assert disk.records in prefixes
    assert not disk.unsynced


@pytest.mark.slow
@given(DISK_EFFECTS, DISK_EFFECTS, st.integers(), st.booleans())
def test_power_failure_keeps_synced_writes_and_at_most_a_proper_prefix(
    synced: list[DiskWrite], unsynced: list[DiskWrite], seed: int, torn: bool
) -> None:
    disk = disk_with()
    for effect in synced:
        disk.write(effect)
    disk.sync()
    for effect in unsynced:
        disk.write(effect)
    counts = disk.lose_unsynced(random_stream(seed, "crash"), torn=torn)
    prefix_lengths = range(max(1, len(unsynced))) if torn else (0,)
    assert disk.records in [expected_records([*synced, *unsynced[:n]]) for n in prefix_lengths]
    assert torn or counts == {"lost": sum(not isinstance(e, CompactWal) for e in unsynced)}
    assert not disk.unsynced


@given(st.lists(st.integers(), min_size=1), st.data())
def test_corrupt_record_fails_the_load_unless_it_is_last(
    records: list[int], data: st.DataObject
) -> None:
    disk = disk_with(*records)
    disk.damaged_index = data.draw(st.integers(0, len(records) - 1))
    if disk.damaged_index < len(records) - 1:
        with pytest.raises(InfrastructureError, match="is damaged, and"):
            disk.load()
        assert disk.records == records
    else:
        assert disk.load() == tuple(records[:-1]) and disk.damaged_index is None


def test_crash_may_keep_tear_or_lose_an_unsynced_write() -> None:
    outcomes: Counter[str] = Counter()
    for seed in range(50):
        disk = disk_with(1)
        disk.write(Persist(2))
        outcomes.update(disk.crash(random_stream(seed, "crash")))
    assert outcomes.total() == 50
    assert min(outcomes["kept"], outcomes["torn"], outcomes["lost"]) >= 5


def test_crash_of_a_synced_disk_changes_nothing() -> None:
    disk = disk_with(1, 2)
    assert disk.crash(random_stream(1, "crash")) == {}
    assert disk.records == [1, 2]


def test_snapshot_is_never_torn() -> None:
    for seed in range(50):
        disk = disk_with(1, 2)
        disk.write(PersistSnapshot(3))
        assert disk.crash(random_stream(seed, "crash"))["torn"] == 0
        assert disk.records in ([1, 2], [3])
