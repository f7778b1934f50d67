"""Tests for two-phase commit across chains: locking, aborts and head failover."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.craq_chains import X2, Y2, TwoManualChains, X, Y
from weaklink.harness.base.durations import MS
from weaklink.systems.craq.message import Reply, TxnDecision, TxnPrepare, TxnVote, Update

CROSS_CHAIN_TXN = (["append", X, 1], ["append", Y, 2], ["r", Y, None])
TXN_RESULT = [["append", X, 1], ["append", Y, 2], ["r", Y, [2]]]
ALL_NODES = ("n1", "n2", "n3", "n4")


def committed_values(chains: TwoManualChains) -> list[Any]:
    """Return the committed values of X on n1 and n2, and of Y on n3 and n4."""
    return [chains.clean_value(n, X) for n in ("n1", "n2")] + [
        chains.clean_value(n, Y) for n in ("n3", "n4")
    ]


def is_quiescent(chains: TwoManualChains) -> bool:
    """Return whether no node has a lock, an open transaction or a dirty version."""
    stores = [chains[name].store for name in ALL_NODES]
    cells = [cell for store in stores for cell in store.versions_by_key.values()]
    return not any(s.locks or s.open_txns for s in stores) and not any(c.dirty for c in cells)


# Commits


def test_transaction_commits_in_both_chains_with_one_reply() -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_all()
    assert chains.client_replies == [("c1", Reply(1, chains["n1"].epoch, "", TXN_RESULT))]
    assert committed_values(chains) == [[1], [1], [2], [2]]
    assert is_quiescent(chains)


def test_read_results_follow_micro_op_order() -> None:
    chains = TwoManualChains()
    chains.update("append", Y, 7)
    chains.deliver_all()
    chains.client_replies.clear()
    chains.txn(["r", X, None], ["r", Y, None], ["w", X, 3], ["append", Y, 8], ["r", X, None])
    chains.deliver_all()
    expected = [["r", X, None], ["r", Y, [7]], ["w", X, 3], ["append", Y, 8], ["r", X, 3]]
    assert [reply.value for _, reply in chains.client_replies] == [expected]


def test_single_chain_transaction_skips_two_phase_commit() -> None:
    chains = TwoManualChains()
    chains.txn(["append", X, 1], ["append", X2, 2])
    assert chains["n1"].store.log[-1].txn_phase is None
    chains.deliver_all()
    assert (chains.clean_value("n2", X), chains.clean_value("n2", X2)) == ([1], [2])


@pytest.mark.parametrize("kind", [TxnPrepare, TxnVote, TxnDecision])
def test_protocol_message_is_sent_only_after_its_entry_commits(kind: type) -> None:
    sender_chains = {TxnPrepare: ("n1", "n2"), TxnVote: ("n3", "n4"), TxnDecision: ("n1", "n2")}
    head, tail = sender_chains[kind]
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    if kind is not TxnPrepare:
        chains.deliver_until(TxnPrepare if kind is TxnVote else TxnVote)
        chains.deliver_all(lambda source, to, message: isinstance(message, TxnPrepare | TxnVote))
    # The head has logged the entry, but the tail has not.
    lost = chains.drop_all()
    assert [type(message) for message in lost] == [Update]
    assert chains[head].store.last_seq > chains[tail].store.last_seq
    chains.advance_ticks()
    assert committed_values(chains) == [[1], [1], [2], [2]]
    assert len(chains.client_replies) == 1


# Concurrent operations


@pytest.mark.parametrize("node_id", ["n3", "n4"])
def test_read_of_a_prepared_key_waits_until_the_end(node_id: str) -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnDecision)
    # The coordinator has committed.
    assert [client for client, _ in chains.client_replies] == ["c1"]
    chains.read(Y, node_id)
    chains.deliver_within_chains()
    assert len(chains.client_replies) == 1
    chains.deliver_all()
    assert chains.client_replies[1] == (
        "r",
        Reply(1, chains["n3"].epoch, "", [2], 1, node_id == "n3"),
    )


@pytest.mark.parametrize("node_id", ["n1", "n2"])
def test_read_at_coordinator_waits_for_the_decision(node_id: str) -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnVote)
    chains.read(X, node_id)
    chains.deliver_within_chains()
    assert chains.client_replies == []
    chains.deliver_all()
    assert ("r", Reply(1, chains["n1"].epoch, "", [1], 1, node_id == "n1")) in chains.client_replies


def test_read_of_read_locked_key_does_not_wait() -> None:
    chains = TwoManualChains()
    chains.txn(["append", X, 1], ["r", Y, None])
    chains.deliver_until(TxnVote)
    chains.read(Y, "n4")
    assert chains.client_replies == [("r", Reply(1, chains["n3"].epoch))]


@pytest.mark.parametrize(("f", "value"), [("append", 9), ("write", [9])])
def test_update_of_locked_key_is_applied_after_unlock(f: str, value: Any) -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnVote)
    chains.update(f, Y, value)
    chains.update(f, Y, value)  # The client retries.
    chains.deliver_within_chains()
    assert chains.client_replies == []
    chains.deliver_all()
    assert sorted(client for client, _ in chains.client_replies) == ["c1", "c2"]
    assert chains.clean_value("n4", Y) == ([9] if f == "write" else [2, 9])
    assert is_quiescent(chains)


def test_key_that_is_only_read_is_locked_too() -> None:
    chains = TwoManualChains()
    chains.txn(["append", X, 1], ["r", Y, None])
    chains.deliver_until(TxnVote)
    chains.update("append", Y, 9)
    chains.deliver_within_chains()
    assert chains.client_replies == []
    chains.deliver_all()
    assert {client: reply.value for client, reply in chains.client_replies} == {
        "c1": [["append", X, 1], ["r", Y, None]],
        "c2": 9,
    }


def test_unlocked_keys_can_be_updated_during_transaction() -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnVote)
    chains.update("append", Y2, 9)
    chains.deliver_within_chains()
    assert [client for client, _ in chains.client_replies] == ["c2"]


# Aborts


def test_conflicting_transaction_fails_as_busy_without_effect() -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnVote)
    chains.txn(["append", X2, 5], ["append", Y, 6], client="c3")
    chains.deliver_all(lambda source, to, m: not isinstance(m, TxnVote) or bool(m.error))
    assert [(client, reply.error) for client, reply in chains.client_replies] == [("c3", "busy")]
    chains.deliver_all()
    assert chains.clean_value("n2", X2) is None
    assert committed_values(chains) == [[1], [1], [2], [2]]
    assert is_quiescent(chains)


def test_mutually_conflicting_transactions_do_not_deadlock() -> None:
    chains = TwoManualChains()
    chains.txn(["append", X, 1], ["append", Y, 2], client="c1")
    chains.txn(["append", Y, 3], ["append", X, 4], client="c2")
    chains.deliver_all()
    assert sorted(reply.error for _, reply in chains.client_replies) == ["busy", "busy"]
    assert is_quiescent(chains)


def test_invalid_micro_op_aborts_the_transaction() -> None:
    chains = TwoManualChains()
    chains.update("increment", Y, 1)
    chains.deliver_all()
    chains.client_replies.clear()
    chains.txn(["append", X, 1], ["append", Y, 2])
    chains.deliver_all()
    assert [reply.error for _, reply in chains.client_replies] == ["refused"]
    assert committed_values(chains) == [None, None, 1, 1]
    assert is_quiescent(chains)


def test_read_that_waited_for_an_aborted_transaction_gets_the_older_value() -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnVote)
    chains.drop_all()
    chains.read(Y, "n4")
    for _ in range(8):
        chains.now += 200 * MS
        chains.grant_layout(chains.layout)
        chains.tick("n1", "n2")
        chains.deliver_all(
            lambda source, to, message: not isinstance(message, TxnPrepare | TxnVote)
        )
        chains.drop_all()
    assert chains.client_replies == [
        ("c1", Reply(1, chains["n1"].epoch, "busy")),
        ("r", Reply(1, chains["n3"].epoch)),
    ]
    assert is_quiescent(chains)


def test_transaction_without_votes_aborts_after_timeout() -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    for _ in range(8):
        chains.deliver_within_chains()
        chains.drop_all()
        chains.now += 200 * MS
        chains.grant_layout(chains.layout)
        chains.tick("n1", "n2")
    chains.deliver_within_chains()
    assert [reply.error for _, reply in chains.client_replies] == ["busy"]
    assert not chains["n1"].store.locks


def test_prepared_participant_recovers_lost_decision() -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnDecision)
    chains.drop_all()
    assert chains["n3"].store.locks
    chains.advance_ticks()
    assert committed_values(chains) == [[1], [1], [2], [2]]
    assert is_quiescent(chains)


def test_participant_votes_no_for_key_it_does_not_own() -> None:
    chains = TwoManualChains()
    chains.deliver("n3", TxnPrepare(1, "c1", 1, 0, (["append", X, 1],)), "n1")
    assert chains.in_flight == [("n3", "n1", TxnVote(0, "c1", 1, 1, "busy"))]


# Retries, late messages and failover


def test_retried_transaction_gets_the_original_reply() -> None:
    chains = TwoManualChains()
    for _ in range(3):
        chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_all()
    chains.txn(*CROSS_CHAIN_TXN)
    assert [reply.value for _, reply in chains.client_replies] == [TXN_RESULT, TXN_RESULT]
    assert committed_values(chains) == [[1], [1], [2], [2]]


def test_late_prepare_of_finished_transaction_locks_nothing() -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    prepare = chains.deliver_until(TxnPrepare)
    chains.deliver_all()
    chains.deliver("n3", prepare, "n1")
    assert (chains.in_flight, is_quiescent(chains)) == ([], True)


def test_late_decision_does_not_roll_back_deduplication_state() -> None:
    """The client's next request reaches the participant before the decision does.

    A duplicate of that request must still be recognized after the decision arrives.
    """
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnDecision)
    for _ in range(2):
        chains.update("append", Y2, 9, client="c1", id=2)
        chains.deliver_all()
    assert chains.clean_value("n4", Y2) == [9]


@pytest.mark.parametrize("kind", [TxnPrepare, TxnVote, TxnDecision])
def test_new_coordinator_head_completes_the_transaction(kind: type) -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(kind)
    chains.drop_all()
    chains.reconfigure_chain(0, "n2")
    chains.advance_ticks()
    assert [reply.value for _, reply in chains.client_replies] == [TXN_RESULT]
    assert committed_values(chains)[1:] == [[1], [2], [2]]
    assert not chains["n2"].store.locks and not chains["n4"].store.locks


@pytest.mark.parametrize("kind", [TxnVote, TxnDecision])
def test_new_participant_head_completes_the_transaction(kind: type) -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(kind)
    chains.drop_all()
    chains.reconfigure_chain(1, "n4")
    chains.update("append", Y, 3)
    chains.deliver_within_chains()
    assert "c2" not in dict(chains.client_replies)  # The new head knows the locks.
    chains.advance_ticks()
    assert chains.clean_value("n4", Y) == [2, 3]
    assert [reply.value for client, reply in chains.client_replies if client == "c1"] == [
        TXN_RESULT
    ]


def test_update_waiting_at_replaced_head_is_redirected() -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnVote)
    chains.update("append", Y, 9)
    chains.reconfigure_chain(1, "n4", "n3")
    assert [type(response).__name__ for _, response in chains.client_replies] == ["Redirect"]


@pytest.mark.parametrize("name", ALL_NODES)
def test_restarted_node_recovers_its_locks(name: str) -> None:
    chains = TwoManualChains()
    chains.txn(*CROSS_CHAIN_TXN)
    chains.deliver_until(TxnVote)
    chains.drop_all()
    locks = dict(chains[name].store.locks)
    chains.now += 1 * MS
    chains.start_node(name)
    assert chains[name].store.locks == locks != {}
    chains.grant_layout(chains.layout)
    chains.advance_ticks(3)
    assert committed_values(chains) == [[1], [1], [2], [2]]
    assert is_quiescent(chains)
