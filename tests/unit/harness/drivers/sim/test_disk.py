"""A simulated disk: what a crash leaves."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given, strategies as st

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.state_machine import Compact, Persist, Snapshot
from weaklink.harness.drivers.sim.cluster import Disk, Written

EFFECTS = st.lists(
    st.one_of([st.builds(kind, st.integers()) for kind in (Persist, Snapshot, Compact)])
)


def disk_with(*records: int) -> Disk:
    disk = Disk()
    disk.records.extend(records)
    return disk


def after(effects: list[Written]) -> list[int]:
    """The records that these effects leave, one by one."""
    records: list[int] = []
    for effect in effects:
        records = [*records, effect.record] if isinstance(effect, Persist) else [effect.record]
    return records


@given(EFFECTS, EFFECTS, st.integers())
def test_crash_leaves_all_that_was_synced_and_a_prefix_of_the_rest(
    synced: list[Written], written: list[Written], seed: int
) -> None:
    disk = disk_with()
    for effect in synced:
        disk.write(effect)
    disk.sync()
    for effect in written:
        disk.write(effect)
    disk.crash(stream(seed, "crash"))
    prefixes = [after([*synced, *written[:n]]) for n in range(len(written) + 1)]
    assert disk.records in prefixes
    assert not disk.unsynced


@given(EFFECTS, EFFECTS, st.integers(), st.booleans())
def test_power_cut_leaves_what_was_synced_or_a_true_beginning_of_the_rest(
    synced: list[Written], written: list[Written], seed: int, torn: bool
) -> None:
    disk = disk_with()
    for effect in synced:
        disk.write(effect)
    disk.sync()
    for effect in written:
        disk.write(effect)
    told = disk.lose(stream(seed, "crash"), torn=torn)
    kept = range(max(1, len(written))) if torn else (0,)
    assert disk.records in [after([*synced, *written[:n]]) for n in kept]
    assert torn or told == {"lost": sum(not isinstance(e, Compact) for e in written)}
    assert not disk.unsynced


@given(st.lists(st.integers(), min_size=1), st.data())
def test_damaged_record_is_refused_unless_it_is_the_last(
    records: list[int], data: st.DataObject
) -> None:
    disk = disk_with(*records)
    disk.damaged = data.draw(st.integers(0, len(records) - 1))
    if disk.damaged < len(records) - 1:
        with pytest.raises(InfrastructureError, match="is damaged, and"):
            disk.load()
        assert disk.records == records
    else:
        assert disk.load() == tuple(records[:-1]) and disk.damaged is None


def test_crash_keeps_tears_and_loses_over_many_seeds() -> None:
    seen: Counter[str] = Counter()
    for seed in range(50):
        disk = disk_with(1)
        disk.write(Persist(2))
        seen.update(disk.crash(stream(seed, "crash")))
    assert seen.total() == 50
    assert min(seen["kept"], seen["torn"], seen["lost"]) >= 5


def test_crash_of_a_synced_disk_changes_nothing() -> None:
    disk = disk_with(1, 2)
    assert disk.crash(stream(1, "crash")) == {}
    assert disk.records == [1, 2]


def test_snapshot_is_never_torn() -> None:
    for seed in range(50):
        disk = disk_with(1, 2)
        disk.write(Snapshot(3))
        assert disk.crash(stream(seed, "crash"))["torn"] == 0
        assert disk.records in ([1, 2], [3])
