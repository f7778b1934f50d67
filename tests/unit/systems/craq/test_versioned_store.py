"""Tests for the versioned store: commit, truncation, restore and log comparison."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from hypothesis import given, strategies as st

from weaklink.systems.craq.message import BEGIN, COMMIT, ChainEntry, TxnPhase, VersionedWrite
from weaklink.systems.craq.versioned_store import VersionedStore


def make_entry(seq: int, epoch: int = 1, key: str = "k", version: int = 0) -> ChainEntry:
    value = f"{epoch}.{seq}"
    version = version or seq
    return ChainEntry(
        seq, epoch, f"c{value}", 1, (VersionedWrite(key, version, value),), value, version
    )


def make_store(*epochs: int) -> VersionedStore:
    """Return a store with one entry for each of `epochs`."""
    store = VersionedStore()
    store.extend(make_entry(i + 1, epoch) for i, epoch in enumerate(epochs))
    return store


def test_commit_returns_newly_committed_entries() -> None:
    store = make_store(1, 1, 1)
    assert [e.seq for e in store.commit(2)] == [1, 2]
    assert [e.seq for e in store.commit(3)] == [3]
    assert store.commit(1) == ()


def test_truncate_undoes_all_effects_of_removed_entries() -> None:
    store = make_store(1, 1, 2)
    store.commit(1)
    store.truncate(2)
    expected = make_store(1, 1)
    expected.commit(1)
    assert store.log == expected.log
    assert store.last_requests == expected.last_requests
    assert store.epoch_ends() == expected.epoch_ends() == ((1, 2),)
    assert (store.versions_for("k").value, store.versions_for("k").dirty) == ("1.1", {2: "1.2"})


def store_state(store: VersionedStore) -> tuple[Any, ...]:
    """Return the state of a store in a form that can be compared."""
    cells = {
        k: (c.version, c.value, c.dirty)
        for k, c in store.versions_by_key.items()
        if c.version or c.dirty
    }
    transactions = (store.open_txns, store.locks, store.finished_txns)
    return (
        store.log,
        store.committed_seq,
        cells,
        store.last_requests,
        store.epoch_ends(),
        transactions,
    )


def replay_log(log: Sequence[ChainEntry], committed: int) -> VersionedStore:
    """Build a store by appending `log` entry by entry and committing up to `committed`."""
    store = VersionedStore()
    store.extend(log)
    store.commit(committed)
    return store


@given(
    st.lists(st.tuples(st.integers(0, 2), st.integers(0, 3), st.booleans()), max_size=12),
    st.integers(0, 12),
    st.integers(0, 12),
)
def test_restored_or_truncated_store_matches_log_replay(
    shape: list[tuple[int, int, bool]], committed: int, last: int
) -> None:
    versions: Counter[int] = Counter()
    log = []
    for i, (epochs, client, is_rejected) in enumerate(shape):
        epoch = 1 + sum(step for step, _, _ in shape[: i + 1])
        key = client % 2
        if not is_rejected:
            versions[key] += 1
        writes = () if is_rejected else (VersionedWrite(key, versions[key], i),)
        log.append(ChainEntry(i + 1, epoch, f"c{client}" if epochs < 2 else "", i, writes))
    committed = min(committed, len(log))
    last = min(last, len(log))
    restored = VersionedStore()
    restored.restore(log, committed)
    assert store_state(restored) == store_state(replay_log(log, committed))
    restored.truncate(last)
    assert store_state(restored) == store_state(replay_log(log[:last], min(committed, last)))


def test_restore_and_truncate_match_replay_for_cross_chain_transaction() -> None:
    micro_ops = (("w", "x", "2"),)
    begin_stage = TxnPhase(BEGIN, 0, (0, 1), (micro_ops, ()))
    commit_stage = TxnPhase(COMMIT, 0, (0, 1))
    log = [
        ChainEntry(1, 1, "c1", 1, (VersionedWrite("x", 1, "1"),), "1", 1),
        ChainEntry(2, 1, "c2", 1, (VersionedWrite("x", 2, "2"),), micro_ops, txn_phase=begin_stage),
        ChainEntry(3, 1, "c1", 2, (VersionedWrite("y", 1, "3"),), "3", 1),
        ChainEntry(
            4, 1, "c2", 1, (VersionedWrite("x", 2, "2"),), micro_ops, txn_phase=commit_stage
        ),
        ChainEntry(5, 1, "c3", 1, (VersionedWrite("y", 2, "4"),), "4", 2),
    ]
    for committed in range(6):
        restored = VersionedStore()
        restored.restore(log, committed)
        assert store_state(restored) == store_state(replay_log(log, committed))
        for last in range(committed, 6):
            truncated = VersionedStore()
            truncated.restore(log, committed)
            truncated.truncate(last)
            assert store_state(truncated) == store_state(replay_log(log[:last], committed))


def test_rejected_request_changes_no_value_but_is_recorded() -> None:
    store = VersionedStore()
    store.append(ChainEntry(1, 1, "c1", 7, (), error="busy"))
    store.commit(1)
    assert (store.versions_for("k").version, store.last_requests["c1"].id) == (0, 7)


def test_state_is_independent_of_key_order() -> None:
    a = VersionedStore()
    b = VersionedStore()
    a.extend([make_entry(1, key="x", version=1), make_entry(2, key="y", version=1)])
    b.extend([make_entry(1, key="y", version=1), make_entry(2, key="x", version=1)])
    a.commit(2)
    b.commit(2)
    assert a.dump_state() != b.dump_state()  # the values differ
    b.versions_for("x").value = "1.1"
    b.versions_for("y").value = "1.2"
    assert a.dump_state() == b.dump_state()


@given(st.lists(st.integers(1, 4), max_size=8), st.integers(0, 8), st.lists(st.integers(5, 6)))
def test_common_prefix_matches_entry_by_entry_comparison(
    epochs: list[int], shared: int, divergent: list[int]
) -> None:
    local_epochs = sorted(epochs)
    shared = min(shared, len(local_epochs))
    remote_epochs = [*local_epochs[:shared], *sorted(divergent)]
    expected = 0
    while (
        expected < min(len(local_epochs), len(remote_epochs))
        and local_epochs[expected] == remote_epochs[expected]
    ):
        expected += 1
    assert (
        make_store(*local_epochs).common_prefix_length(make_store(*remote_epochs).epoch_ends())
        == expected
    )
