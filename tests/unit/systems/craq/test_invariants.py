"""Tests that the CRAQ chain and slot ownership checkers detect each invariant violation."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.craq_chains import (
    ManualChain,
    TwoManualChains,
    X,
    Y,
    make_chain_entry,
    single_chain_layout,
)
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.systems.craq.cluster_config import (
    NUM_SLOTS,
    ChainConfig,
    ClusterLayout,
    initial_layout,
    key_to_slot,
)
from weaklink.systems.craq.invariants.chains import (
    ChainInvariants,
    SlotOwnershipChecker,
    compute_migrated_state,
    describe_entry,
    describe_entry_pair,
)
from weaklink.systems.craq.message import (
    COMMIT,
    PREPARE,
    ChainEntry,
    CompletedRequest,
    SlotHandover,
    SlotTakeover,
    TxnDecision,
    TxnPhase,
    Update,
    VersionedWrite,
)
from weaklink.systems.craq.versioned_store import VersionedStore


def chain_with_one_write() -> tuple[ManualChain, ChainInvariants]:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all()
    invariants = ChainInvariants()
    invariants.check(chain.nodes)
    return chain, invariants


def test_correct_chain_has_no_violation() -> None:
    chain, invariants = chain_with_one_write()
    chain.write("b", client="c2")
    chain.deliver_all(lambda source, dest, message: isinstance(message, Update))
    invariants.check(chain.nodes)
    chain.deliver_all()
    invariants.check(chain.nodes)


def test_no_violation_when_no_node_is_running() -> None:
    """A fault at the start of a run can occur while every node is still reading its disk."""
    ChainInvariants().check({})


def test_detects_two_chains_in_one_epoch() -> None:
    chain, invariants = chain_with_one_write()
    chain["n2"].layout = replace(single_chain_layout(ChainConfig(1, ("n2", "n3"))), version=2)
    with pytest.raises(InvariantViolationError, match="two different member lists"):
        invariants.check(chain.nodes)


def test_detects_conflicting_committed_entries() -> None:
    chain, invariants = chain_with_one_write()
    for name, value in (("n1", "b"), ("n2", "c")):
        chain[name].store.append(make_chain_entry(2, "c2", value))
        chain[name].store.commit(2)
    with pytest.raises(InvariantViolationError, match="has committed"):
        invariants.check(chain.nodes)


def test_detects_member_that_lost_a_committed_entry() -> None:
    chain, invariants = chain_with_one_write()
    chain["n3"].store.truncate(0)
    with pytest.raises(InvariantViolationError, match="lacks the committed"):
        invariants.check(chain.nodes)


def test_detects_log_longer_than_predecessor_log() -> None:
    chain, invariants = chain_with_one_write()
    chain["n3"].store.append(make_chain_entry(2, "c2", "b"))
    with pytest.raises(InvariantViolationError, match="its predecessor"):
        invariants.check(chain.nodes)


def test_detects_log_that_is_not_a_prefix_of_predecessor_log() -> None:
    chain, invariants = chain_with_one_write()
    for name in ("n1", "n2", "n3"):
        chain[name].store.append(make_chain_entry(2, "c2", name))
    with pytest.raises(InvariantViolationError, match="its predecessor has"):
        invariants.check(chain.nodes)


@pytest.mark.parametrize("error", ["", "busy"])
def test_detects_transaction_committed_in_one_chain_and_aborted_in_another(error: str) -> None:
    chains = TwoManualChains()
    invariants = ChainInvariants()
    chains.txn(["append", X, 1], ["append", Y, 2])
    decided = chains.deliver_until(TxnDecision)
    invariants.check(chains.nodes)
    chains.drop_all()
    chains.deliver("n3", replace(decided, error=error), "n1")
    chains.deliver_within_chains()
    if error:
        with pytest.raises(
            InvariantViolationError, match="ended with abort in one chain, but with"
        ):
            invariants.check(chains.nodes)
    else:
        invariants.check(chains.nodes)


def two_chain_layout(**changes: object) -> ClusterLayout:
    """Return version 3 of a layout with chains (n1, n2) and (n3, n4), with `changes` applied."""
    first = initial_layout(("n1", "n2", "n3", "n4"), num_chains=2)
    return replace(first, version=3, **changes)


def check_layouts(**layouts: ClusterLayout) -> None:
    """Check the invariants on nodes that have the given layouts and empty logs."""
    chain = ManualChain()
    for name, layout in layouts.items():
        chain[name].layout = layout
    ChainInvariants().check({name: chain[name] for name in layouts})


@pytest.mark.parametrize(
    ("layout", "expected_error"),
    [
        (two_chain_layout(target_lengths=(2, 1)), "longer than its target"),
        (two_chain_layout(chains=(ChainConfig(1, ("n1", "n2")), ChainConfig(3, ()))), "empty"),
        (
            two_chain_layout(chains=(ChainConfig(1, ("n1", "n2")), ChainConfig(3, ("n2", "n4")))),
            "in two chains",
        ),
    ],
)
def test_detects_invalid_layout(layout: ClusterLayout, expected_error: str) -> None:
    with pytest.raises(InvariantViolationError, match=expected_error):
        check_layouts(n2=layout)


def test_leaving_node_does_not_make_its_chain_too_long() -> None:
    check_layouts(n2=two_chain_layout(target_lengths=(2, 1), removed=("n4",)))


def test_detects_two_layouts_with_same_version() -> None:
    with pytest.raises(InvariantViolationError, match="two layouts"):
        check_layouts(n2=two_chain_layout(), n3=two_chain_layout(removed=("n4",)))


# Entry descriptions

ENTRY = ChainEntry(282, 5, "c5", 35, (VersionedWrite(3, 7, [1, 2]),))


def test_entry_description_names_client_and_writes() -> None:
    assert (
        describe_entry(ENTRY)
        == "entry 282 (epoch 5; request 35 of c5; writes 3=[1, 2] as version 7)"
    )


def test_clientless_transaction_and_move_entries_are_described() -> None:
    clientless = ChainEntry(1, 2, "", 0, (), error="left out")
    assert describe_entry(clientless) == "entry 1 (epoch 2; error 'left out'; writes nothing)"
    assert "prepare of a transaction" in describe_entry(
        replace(ENTRY, txn_phase=TxnPhase(PREPARE, 0))
    )
    assert "hands over slots 2 to 4" in describe_entry(
        replace(ENTRY, migration=SlotHandover(1, 2, 5))
    )
    assert "receives chunk 3" in describe_entry(
        replace(ENTRY, migration=SlotTakeover(1, 2, 5, 3, False, ()))
    )


def test_entries_with_same_short_description_are_shown_in_full() -> None:
    first, second = describe_entry_pair(ENTRY, replace(ENTRY, value="told"))
    assert first != second and "told" in second
    assert describe_entry_pair(ENTRY, replace(ENTRY, epoch=6))[0] == describe_entry(ENTRY)


# Slot ownership during a migration


HALF_SLOTS = NUM_SLOTS // 2
LOW_KEY = next(key for key in range(100) if key_to_slot(key) < HALF_SLOTS)
HIGH_KEY = next(key for key in range(100) if key_to_slot(key) >= HALF_SLOTS)
HANDOVER = SlotHandover(7, 0, HALF_SLOTS)
TAKEOVER = SlotTakeover(7, 0, HALF_SLOTS, 1, True, (CompletedRequest("c1", 1, True, "a", 1),))


def make_entry(seq: int, key: Any = None, move: Any = None, writes: Any = ()) -> ChainEntry:
    """Return a migration entry if `move` is given, or else c1's write of "a" to `key`."""
    if move is not None:
        return ChainEntry(seq, 1, "", 0, writes, migration=move)
    return ChainEntry(seq, 1, "c1", seq, (VersionedWrite(key, seq, "a"),), "a", seq)


def check_slot_ownership(*entries: tuple[int, ChainEntry]) -> SlotOwnershipChecker:
    """Commit each `(chain, entry)` pair, and return the checker that observed the commits."""
    invariants = SlotOwnershipChecker(2)
    committed = {0: VersionedStore(), 1: VersionedStore()}
    for chain, entry in entries:
        invariants.on_commit(chain, entry, committed[chain].log)
        committed[chain].append(entry)
    return invariants


WRITE_AT_SOURCE = (0, make_entry(1, LOW_KEY))
HANDOVER_AT_SOURCE = (0, make_entry(2, move=HANDOVER))
TAKEOVER_AT_TARGET = (1, make_entry(1, move=TAKEOVER, writes=(VersionedWrite(LOW_KEY, 1, "a"),)))


def test_correct_move_is_accepted_in_either_observation_order() -> None:
    assert (
        check_slot_ownership(
            WRITE_AT_SOURCE, HANDOVER_AT_SOURCE, TAKEOVER_AT_TARGET
        ).unmatched_takeovers
        == []
    )
    target_first = check_slot_ownership(TAKEOVER_AT_TARGET)
    assert target_first.unmatched_takeovers == [7]
    target_first.on_commit(0, HANDOVER_AT_SOURCE[1], [WRITE_AT_SOURCE[1]])
    assert target_first.unmatched_takeovers == []


@pytest.mark.parametrize(
    "logs",
    [
        [(0, make_entry(1, HIGH_KEY))],
        [(1, make_entry(1, LOW_KEY))],
        [(0, make_entry(1, move=HANDOVER)), (0, make_entry(2, LOW_KEY))],
    ],
)
def test_detects_update_of_key_owned_by_another_chain(logs: list[tuple[int, ChainEntry]]) -> None:
    with pytest.raises(InvariantViolationError, match="does not own the key's slot"):
        check_slot_ownership(*logs)


def test_detects_handover_of_unowned_slots() -> None:
    with pytest.raises(InvariantViolationError, match="slots that it does not own"):
        check_slot_ownership((1, make_entry(1, move=HANDOVER)))


@pytest.mark.parametrize(
    ("takeover_entry", "expected_error"),
    [
        (make_entry(1, move=TAKEOVER), "value of key"),
        (make_entry(1, move=TAKEOVER, writes=(VersionedWrite(LOW_KEY, 2, "a"),)), "value of key"),
        (
            make_entry(
                1,
                move=TAKEOVER,
                writes=(VersionedWrite(LOW_KEY, 1, "a"), VersionedWrite(HIGH_KEY, 1, "a")),
            ),
            "value of key",
        ),
        (
            make_entry(
                1,
                move=replace(TAKEOVER, completed_requests=()),
                writes=(VersionedWrite(LOW_KEY, 1, "a"),),
            ),
            "last request",
        ),
    ],
)
def test_detects_state_lost_or_invented_in_a_move(
    takeover_entry: ChainEntry, expected_error: str
) -> None:
    with pytest.raises(InvariantViolationError, match=expected_error):
        check_slot_ownership(WRITE_AT_SOURCE, HANDOVER_AT_SOURCE, (1, takeover_entry))


def test_detects_takeover_part_applied_twice() -> None:
    duplicate = replace(TAKEOVER_AT_TARGET[1], seq=2)
    with pytest.raises(InvariantViolationError, match="after chunk 1"):
        check_slot_ownership(
            WRITE_AT_SOURCE, HANDOVER_AT_SOURCE, TAKEOVER_AT_TARGET, (1, duplicate)
        )


# The store and the invariant checker agree on which requests a handover includes

OUTGOING_HANDOVER = SlotHandover(9, 0, 1)
PREPARE_ENTRY = ChainEntry(
    1, 1, "c1", 5, (VersionedWrite(LOW_KEY, 1, "a"),), (), txn_phase=TxnPhase(PREPARE, 1)
)
COMMIT_ENTRY = ChainEntry(
    3, 1, "c1", 5, (VersionedWrite(LOW_KEY, 1, "a"),), None, txn_phase=TxnPhase(COMMIT, 1)
)


def takeover_from_coordinator(id: int, has_result: bool) -> ChainEntry:
    """Return a takeover entry from a transaction's coordinator, for unrelated slots.

    The entry lists request `id` of c1 as completed.
    """
    done = (CompletedRequest("c1", id, has_result),)
    return ChainEntry(
        2, 1, "", 0, (), migration=SlotTakeover(3, NUM_SLOTS - 1, NUM_SLOTS, 1, True, done)
    )


def handed_over_requests(*log: ChainEntry) -> dict[str, int]:
    """Return the last request ID of each client in a handover appended after `log`."""
    store = VersionedStore()
    store.extend(log)
    store.append(ChainEntry(len(log) + 1, 1, "", 0, (), migration=OUTGOING_HANDOVER))
    return {
        request.client: request.id
        for request in store.handovers[OUTGOING_HANDOVER.migration_id].completed_requests
    }


def test_prepared_transaction_ended_at_coordinator_counts_as_done() -> None:
    log = (PREPARE_ENTRY, takeover_from_coordinator(5, True))
    assert (
        handed_over_requests(*log)
        == compute_migrated_state(log, OUTGOING_HANDOVER).last_request_ids
        == {"c1": 5}
    )


def test_prepared_transaction_is_not_done_on_report_of_non_coordinator() -> None:
    log = (PREPARE_ENTRY, takeover_from_coordinator(5, False))
    assert (
        handed_over_requests(*log)
        == compute_migrated_state(log, OUTGOING_HANDOVER).last_request_ids
        == {"c1": 4}
    )


def test_client_with_first_request_pending_elsewhere_has_none_done() -> None:
    log = (replace(takeover_from_coordinator(0, False), seq=1),)
    assert (
        handed_over_requests(*log)
        == compute_migrated_state(log, OUTGOING_HANDOVER).last_request_ids
        == {"c1": 0}
    )


def test_transaction_that_has_ended_counts_as_done() -> None:
    for log in (
        (PREPARE_ENTRY, takeover_from_coordinator(4, False), COMMIT_ENTRY),
        (PREPARE_ENTRY, takeover_from_coordinator(5, True), COMMIT_ENTRY),
    ):
        assert (
            handed_over_requests(*log)
            == compute_migrated_state(log, OUTGOING_HANDOVER).last_request_ids
            == {"c1": 5}
        )


def find_violation(invariants: ChainInvariants, chain: ManualChain) -> str | None:
    try:
        invariants.check(chain.nodes)
    except InvariantViolationError as error:
        return error.code
    return None


def test_detects_clean_version_that_was_not_committed() -> None:
    chain, _ = chain_with_one_write()
    chain["n2"].store.versions_for("k").value = "b"
    assert find_violation(ChainInvariants(), chain) == "craq-clean-version-mismatch"


def test_detects_dirty_version_without_log_entry() -> None:
    chain, _ = chain_with_one_write()
    chain["n2"].store.versions_for("k").dirty[2] = "b"
    assert find_violation(ChainInvariants(), chain) == "craq-dirty-version-not-in-log"


def test_detects_lost_entry_before_the_restarted_member_knows_the_layout() -> None:
    chain, invariants = chain_with_one_write()
    chain.disks["n2"].pop()
    chain.start_node("n2")
    assert find_violation(invariants, chain) == "craq-committed-entry-lost"


def test_detects_migration_that_ends_before_its_data_has_arrived() -> None:
    chains = TwoManualChains()
    invariants = ChainInvariants()
    chains.grant_layout(chains.layout.with_migration_started(0, 8, 1))
    assert find_violation(invariants, chains) is None
    chains.grant_layout(chains.layout.with_migration_finished())
    assert find_violation(invariants, chains) == "craq-migration-ended-early"
