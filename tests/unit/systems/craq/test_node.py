"""Tests for a CRAQ node: replication, reads, leases, failover and rejoining."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.craq_chains import (
    DEFAULT_TIMEOUTS,
    ManualChain,
    make_chain_entry,
    single_chain_layout,
)
from weaklink.harness.base.durations import MS
from weaklink.harness.interfaces.state_machine import Persist, Send
from weaklink.systems.craq.cluster_config import ChainConfig
from weaklink.systems.craq.message import (
    Ack,
    CatchUpReply,
    CatchUpRequest,
    ChainEntry,
    LayoutVersionRecord,
    LeaseGrant,
    LeaseRequest,
    LogSyncReply,
    NotReady,
    Redirect,
    Reply,
    Request,
    Update,
    VersionedWrite,
    VersionQuery,
    VersionReply,
)


def only_messages(kind: type) -> object:
    """Return a delivery filter that accepts only messages of type `kind`."""
    return lambda source, to, message: isinstance(message, kind)


def deliver_updates_only(chain: ManualChain) -> None:
    """Propagate updates down the chain without delivering acknowledgments."""
    chain.deliver_all(only_messages(Update))


# Writes


def test_write_passes_every_node_and_the_tail_replies() -> None:
    chain = ManualChain()
    chain.write("a")
    assert chain.client_replies == []
    chain.deliver_all()
    assert chain.client_replies == [("c1", Reply(1, 1, "", None, 1))]
    assert [chain.clean_value(n) for n in chain.names] == ["a", "a", "a"]


def test_node_persists_update_before_forwarding_it() -> None:
    chain = ManualChain()
    for name, message in (
        ("n1", Request("c1", 1, 1, "write", "k", "a")),
        ("n2", Update(1, (make_chain_entry(1, "c1", "a"),))),
        ("n3", Update(1, (make_chain_entry(1, "c1", "a"),))),
    ):
        source = {"n1": "c1", "n2": "n1", "n3": "n2"}[name]
        effects = chain.deliver(name, message, source)
        assert isinstance(effects[0], Persist)
        assert any(isinstance(e, Send) for e in effects[1:])


def test_write_through_another_node_reaches_the_head() -> None:
    chain = ManualChain()
    chain.send_request("write", "a", node="n3")
    chain.deliver_all()
    assert chain.log_values("n1") == ["a"]


def test_ack_marks_only_what_it_covers_and_keeps_newer_dirty_versions() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.write("b", client="c2")
    deliver_updates_only(chain)
    chain.drop_all()
    chain.deliver("n1", Ack(1, 1, 2), "n2")
    cell = chain["n1"].store.versions_for("k")
    assert (cell.version, cell.value, cell.dirty) == (1, "a", {2: "b"})


def test_update_after_a_gap_is_rejected_and_missing_entries_are_resent() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.drop_all()
    chain.now += 100 * MS
    chain.write("b", client="c2")
    chain.deliver_all()
    assert [chain.log_values(n) for n in chain.names] == [["a", "b"]] * 3
    assert [chain.clean_value(n) for n in chain.names] == ["b"] * 3


def test_duplicate_update_is_acknowledged_again() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all()
    chain.deliver("n3", Update(1, (chain["n1"].store.log[0],)), "n2")
    assert chain.in_flight == [("n3", "n2", Ack(1, 1, 1))]
    assert chain.log_values("n3") == ["a"]


def test_lost_update_is_retransmitted_after_timeout() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.drop_all()
    chain.now += 200 * MS
    chain.tick()
    chain.deliver_all()
    assert chain.client_replies == [("c1", Reply(1, 1, "", None, 1))]


def test_lost_ack_is_recovered_after_timeout() -> None:
    chain = ManualChain()
    chain.write("a")
    deliver_updates_only(chain)
    chain.drop_all()
    for _ in range(3):
        chain.now += 160 * MS
        chain.tick()
        chain.deliver_all()
    assert chain["n1"].store.committed_seq == 1


# Duplicate and late requests


def test_duplicate_request_gets_the_original_reply() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.deliver_all()
    chain.write("b", client="c2")
    chain.deliver_all()
    chain.client_replies.clear()
    chain.write("a", client="c1")
    assert chain.client_replies == [("c1", Reply(1, 1, "", None, 1))]
    assert chain.log_values("n1") == ["a", "b"]


def test_duplicate_of_in_flight_request_is_applied_once() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.write("a")
    chain.deliver_all()
    assert chain.log_values("n3") == ["a"]
    assert len(chain.client_replies) == 1


def test_request_older_than_the_clients_last_is_ignored() -> None:
    chain = ManualChain()
    chain.write("a", id=1)
    chain.deliver_all()
    chain.write("b", id=2)
    chain.deliver_all()
    chain.client_replies.clear()
    chain.write("a", id=1)
    assert (chain.client_replies, chain.in_flight) == ([], [])


def test_new_head_deduplicates_requests_applied_by_old_head() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all()
    chain.client_replies.clear()
    chain.grant_config(ChainConfig(2, ("n2", "n3")), "n2", "n3")
    chain.send_request("write", "a", node="n2")
    assert chain.client_replies == [("c1", Reply(1, 2, "", None, 1))]


def test_new_head_continues_version_numbering() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all()
    chain.grant_config(ChainConfig(2, ("n2", "n3")), "n2", "n3")
    chain.send_request("write", "b", node="n2", client="c2")
    chain.deliver_all()
    assert chain.client_replies[-1] == ("c2", Reply(1, 2, "", None, 2))


# Compare-and-set


def test_cas_replaces_the_value_it_compared() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.deliver_all()
    chain.send_request("cas", ("a", "b"), client="c2")
    chain.deliver_all()
    assert chain.client_replies[-1] == ("c2", Reply(1, 1, "", None, 2))


def test_mismatched_cas_fails_and_reports_observed_value() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.deliver_all()
    chain.send_request("cas", ("x", "b"), client="c2")
    assert len(chain.client_replies) == 1  # No reply until the rejection is committed.
    chain.deliver_all()
    assert chain.client_replies[-1] == ("c2", Reply(1, 1, "precondition-failed", "a", 1))
    assert [chain.clean_value(n) for n in chain.names] == ["a"] * 3


def test_cas_on_a_dirty_key_is_busy_and_has_no_effect() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.send_request("cas", ("a", "b"), client="c2")
    chain.deliver_all()
    assert chain.client_replies[-1] == ("c2", Reply(1, 1, "busy", None, 0))
    assert [chain.clean_value(n) for n in chain.names] == ["a"] * 3


@pytest.mark.parametrize("head", ["n1", "n2"])
def test_late_duplicate_of_failed_cas_is_not_reevaluated(head: str) -> None:
    chain = ManualChain()
    chain.send_request("cas", ("a", "b"), client="c2")
    chain.deliver_all()
    chain.write("a", client="c1")  # The comparison would now succeed.
    chain.deliver_all()
    if head == "n2":
        chain.grant_config(ChainConfig(2, ("n2", "n3")), "n2", "n3")
    chain.send_request("cas", ("a", "b"), node=head, client="c2")
    chain.deliver_all()
    assert chain.clean_value("n3") == "a"
    assert chain.client_replies[-1][1].error == "precondition-failed"


# Appends, increments, transactions


def test_append_replicates_full_value_and_builds_on_dirty_version() -> None:
    chain = ManualChain()
    chain.send_request("append", 1, client="c1")
    chain.send_request("append", 2, client="c2")
    chain.deliver_all()
    assert [chain.clean_value(n) for n in chain.names] == [[1, 2]] * 3
    assert chain.client_replies == [("c1", Reply(1, 1, "", 1, 1)), ("c2", Reply(1, 1, "", 2, 2))]


def test_increment_returns_the_new_value() -> None:
    chain = ManualChain()
    chain.send_request("increment", 2, client="c1")
    chain.send_request("increment", 3, client="c2")
    chain.deliver_all()
    assert [reply.value for _, reply in chain.client_replies] == [2, 5]


def test_late_duplicate_of_increment_has_no_effect() -> None:
    chain = ManualChain()
    for _ in range(2):
        chain.send_request("increment", 2)
        chain.deliver_all()
    assert chain.client_replies == [("c1", Reply(1, 1, "", 2, 1))] * 2
    assert chain.clean_value("n3") == 2


def test_append_to_a_number_is_rejected_in_log_order() -> None:
    chain = ManualChain()
    chain.send_request("increment", 2, client="c1")
    chain.send_request("append", 2, client="c2")
    assert chain.client_replies == []
    chain.deliver_all()
    assert chain.client_replies[-1] == ("c2", Reply(1, 1, "refused", 2, 1))


def test_transaction_is_one_entry_and_the_tail_replies() -> None:
    chain = ManualChain()
    chain.send_request("txn", [["append", "x", 1], ["append", "y", 2], ["r", "x", None]], key=None)
    assert chain.client_replies == []
    chain.deliver_all()
    assert chain["n3"].store.last_seq == 1
    results = [["append", "x", 1], ["append", "y", 2], ["r", "x", [1]]]
    assert chain.client_replies == [("c1", Reply(1, 1, "", results))]
    assert [(chain.clean_value(n, "x"), chain.clean_value(n, "y")) for n in chain.names] == [
        ([1], [2])
    ] * 3


def test_uncommitted_transaction_is_invisible_in_all_its_keys() -> None:
    chain = ManualChain()
    chain.send_request("txn", [["append", "x", 1], ["append", "y", 2]], key=None)
    chain.deliver_all(lambda source, to, message: isinstance(message, Update) and to == "n2")
    for key, client in (("x", "c2"), ("y", "c3")):
        chain.send_request("read", node="n2", key=key, client=client)
    chain.deliver_all(lambda source, to, message: isinstance(message, VersionQuery | VersionReply))
    assert chain.client_replies == [
        ("c2", Reply(1, 1, asked_tail=True)),
        ("c3", Reply(1, 1, asked_tail=True)),
    ]


def test_read_only_transaction_is_ordered_in_the_log() -> None:
    chain = ManualChain()
    chain.send_request("append", 1, client="c1", key="x")
    chain.send_request("txn", [["r", "x", None]], key=None, client="c2")
    assert chain.client_replies == []
    chain.deliver_all()
    assert chain.client_replies[-1] == ("c2", Reply(1, 1, "", [["r", "x", [1]]]))


def test_entry_without_a_client_is_committed_without_a_reply() -> None:
    chain = ManualChain()
    entry = ChainEntry(1, 1, "", 0, (VersionedWrite("k", 1, "a"),))
    chain.deliver("n2", Update(1, (entry,)), "n1")
    chain.deliver_all(lambda source, to, message: to == "n3")
    assert (chain.clean_value("n3"), chain.client_replies, chain["n3"].store.last_requests) == (
        "a",
        [],
        {},
    )


# Reads


def test_any_replica_serves_clean_key_without_version_query() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all()
    chain.client_replies.clear()
    for name in chain.names:
        chain.send_request("read", node=name, client="c2")
    assert chain.client_replies == [("c2", Reply(1, 1, "", "a", 1))] * 3
    assert chain.in_flight == []


def test_key_never_written_reads_as_none() -> None:
    chain = ManualChain()
    chain.send_request("read", node="n2")
    assert chain.client_replies == [("c1", Reply(1, 1, "", None, 0))]


def test_read_never_returns_uncommitted_version() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.deliver_all()
    chain.write("b", client="c2")
    chain.client_replies.clear()
    chain.send_request("read", node="n1", client="c3")
    assert chain.in_flight[-1] == ("n1", "n3", VersionQuery(1, "c3", 1, "k"))
    chain.deliver_all(lambda source, to, message: isinstance(message, VersionQuery | VersionReply))
    assert chain.client_replies == [("c3", Reply(1, 1, "", "a", 1, asked_tail=True))]


def test_version_reply_for_earlier_read_does_not_complete_later_read() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.deliver_all()
    chain.write("b", client="c2")
    chain.send_request("read", node="n1", client="c3")
    chain.deliver_all(lambda source, to, message: isinstance(message, VersionQuery))
    chain.client_replies.clear()
    chain.send_request("read", node="n1", client="c3", id=2)
    chain.deliver_all(lambda source, to, message: isinstance(message, VersionReply))
    assert chain.client_replies == []


def test_read_returns_version_that_only_the_tail_knows_is_committed() -> None:
    chain = ManualChain()
    chain.write("a")
    deliver_updates_only(chain)
    chain.client_replies.clear()
    chain.send_request("read", node="n1", client="c3")
    chain.deliver_all(lambda source, to, message: isinstance(message, VersionQuery | VersionReply))
    assert chain["n1"].store.committed_seq == 0
    assert chain.client_replies == [("c3", Reply(1, 1, "", "a", 1, asked_tail=True))]


def test_read_returns_version_that_became_clean_during_query() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.send_request("read", node="n1", client="c3")
    chain.deliver_all(lambda source, to, message: isinstance(message, VersionQuery))
    chain.deliver_all(lambda source, to, message: not isinstance(message, VersionReply))
    chain.deliver_all()
    assert ("c3", Reply(1, 1, "", "a", 1, asked_tail=True)) in chain.client_replies


def test_plain_chain_forwards_reads_to_the_tail() -> None:
    chain = ManualChain(apportioned=False)
    chain.write("a", client="c1")
    chain.deliver_all()
    chain.send_request("read", node="n1", client="c2")
    assert [to for _, to, _ in chain.in_flight] == ["n3"]
    chain.deliver_all()
    assert chain.client_replies[-1] == ("c2", Reply(1, 1, "", "a", 1))


# Leases and epochs


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
def test_node_without_a_lease_rejects_reads(name: str) -> None:
    chain = ManualChain()
    chain.now += 600 * MS
    chain.send_request("read", node=name)
    assert chain.client_replies == [("c1", NotReady(1, 1))]


def test_old_tail_without_a_lease_ignores_version_query() -> None:
    chain = ManualChain()
    chain.now += 600 * MS
    chain.deliver("n3", VersionQuery(1, "c1", 1, "k"), "n1")
    assert chain.in_flight == []


def test_tail_without_a_lease_commits_nothing_until_it_has_one_again() -> None:
    chain = ManualChain()
    chain.now += 600 * MS
    chain.write("a")
    chain.deliver_all()
    assert (chain.client_replies, chain["n3"].store.committed_seq) == ([], 0)
    chain.grant_config(ChainConfig(1, chain.names))
    assert chain.client_replies == [("c1", Reply(1, 1, "", None, 1))]


def test_lease_starts_when_it_was_requested() -> None:
    chain = ManualChain()
    node = chain["n2"]
    sent = chain.now + 10 * MS
    chain.now = chain.now + 400 * MS
    chain.deliver("n2", _make_grant(chain, "n2", sent), "m1")
    assert node.lease_expiry == sent + 600 * MS


def test_lease_granted_to_earlier_incarnation_is_ignored() -> None:
    chain = ManualChain()
    grant = _make_grant(chain, "n2", chain.now + 1)
    chain.now += 2
    chain.start_node("n2")
    chain.deliver("n2", grant, "m1")
    assert chain["n2"].lease_expiry == 0


def _make_grant(chain: ManualChain, name: str, sent: int) -> object:
    from weaklink.systems.craq.message import LeaseGrant

    return LeaseGrant(
        single_chain_layout(ChainConfig(1, chain.names)),
        chain[name].incarnation,
        sent,
        DEFAULT_TIMEOUTS.lease,
    )


def test_message_of_an_older_epoch_is_dropped() -> None:
    chain = ManualChain()
    chain.grant_config(ChainConfig(2, chain.names))
    chain.deliver_all()
    chain.deliver("n3", Update(1, (make_chain_entry(1, "c1", "a"),)), "n2")
    assert chain.log_values("n3") == []


def test_message_of_a_newer_epoch_makes_node_ping_the_manager() -> None:
    chain = ManualChain()
    chain.now += 50 * MS
    chain.pings.clear()
    chain.deliver("n2", Ack(2, 0, 0), "n3")
    assert [type(p) for p in chain.pings] == [LeaseRequest]
    assert chain["n2"].epoch == 1


def test_node_never_goes_back_to_an_older_epoch_even_after_a_restart() -> None:
    chain = ManualChain()
    chain.grant_config(ChainConfig(3, chain.names))
    chain.now += 1 * MS
    chain.start_node("n2")
    chain.grant_config(ChainConfig(2, chain.names), "n2")
    assert chain["n2"].epoch == 0


def test_client_with_another_epoch_receives_the_configuration() -> None:
    chain = ManualChain()
    chain.deliver("n2", Request("c1", 1, 0, "read", "k"))
    assert chain.client_replies == [
        ("c1", Redirect(1, single_chain_layout(ChainConfig(1, chain.names))))
    ]


def test_node_without_configuration_replies_not_ready() -> None:
    chain = ManualChain()
    chain.now += 1
    chain.start_node("n2")
    chain.deliver("n2", Request("c1", 1, 1, "read", "k"))
    assert chain.client_replies == [("c1", NotReady(1, 0))]


# Failures


def test_promoted_tail_commits_its_log_and_sends_pending_replies() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all(lambda source, to, message: to == "n2")
    chain.drop_all()
    chain.grant_config(ChainConfig(2, ("n1", "n2")), "n1", "n2")
    chain.deliver_all()
    assert chain.client_replies == [("c1", Reply(1, 2, "", None, 1))]
    assert chain.clean_value("n1") == "a"


def test_tail_whose_predecessor_died_gets_the_suffix_before_anything_new() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.deliver_all(lambda source, to, message: to == "n2")
    chain.drop_all()
    chain.grant_config(ChainConfig(2, ("n1", "n3")), "n1", "n3")
    chain.write("b", client="c2")
    chain.deliver_all()
    assert chain.log_values("n3") == ["a", "b"]
    assert [client for client, _ in chain.client_replies] == ["c1", "c2"]


def test_write_lost_with_the_head_is_applied_once_on_retry() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.drop_all()
    chain.grant_config(ChainConfig(2, ("n2", "n3")), "n2", "n3")
    chain.deliver_all()
    chain.send_request("write", "a", node="n2")
    chain.deliver_all()
    assert chain.log_values("n3") == ["a"]


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
def test_killed_member_recovers_from_disk(name: str) -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    deliver_updates_only(chain)
    chain.drop_all()
    chain.now += 10 * MS
    chain.start_node(name)
    chain.grant_config(ChainConfig(1, chain.names))
    chain.write("b", client="c2")
    for _ in range(4):
        chain.deliver_all()
        chain.now += 160 * MS
        chain.grant_config(ChainConfig(1, chain.names))
        chain.tick()
    assert [chain.log_values(n) for n in chain.names] == [["a", "b"]] * 3
    assert [chain.clean_value(n) for n in chain.names] == ["b"] * 3


def test_whole_chain_recovers_from_disk() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all()
    chain.now += 10 * MS
    chain.client_replies.clear()
    for name in chain.names:
        chain.start_node(name)
    chain.grant_config(ChainConfig(1, chain.names))
    chain.deliver_all()
    chain.send_request("read", node="n1", client="c2")
    chain.deliver_all()
    assert chain.client_replies[-1] == ("c2", Reply(1, 1, "", "a", 1))


# Rejoining


def make_n3_a_spare(chain: ManualChain) -> None:
    """Evict n3, so that it becomes a spare and catches up from n2."""
    chain.grant_config(ChainConfig(2, ("n1", "n2")))
    chain.deliver_all()


def test_spare_copies_missing_entries_from_the_tail() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.deliver_all()
    chain.grant_config(ChainConfig(2, ("n1", "n2")), "n1", "n2")
    chain.write("b", client="c2")
    chain.deliver_all()
    make_n3_a_spare(chain)
    assert chain.log_values("n3") == ["a", "b"]


def test_spare_discards_uncommitted_entries() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.deliver_all()
    chain.write("lost", client="c2")  # Reaches only n1.
    chain.drop_all()
    chain.grant_config(ChainConfig(2, ("n2", "n3")), "n2", "n3")
    chain.deliver_all()
    chain.send_request("write", "b", node="n2", client="c3")
    chain.deliver_all()
    chain.grant_config(ChainConfig(2, ("n2", "n3")), "n1")
    chain.deliver_all()
    assert chain.log_values("n1") == ["a", "b"]
    chain.now += 1
    chain.start_node("n1")
    assert chain.log_values("n1") == ["a", "b"]


def test_spare_rejects_reads_and_forwards_writes() -> None:
    chain = ManualChain()
    make_n3_a_spare(chain)
    chain.client_replies.clear()
    chain.send_request("read", node="n3", id=1)
    chain.send_request("write", "a", node="n3", id=2)
    chain.deliver_all()
    assert chain.client_replies == [("c1", NotReady(1, 2)), ("c1", Reply(2, 2, "", None, 1))]


def test_joining_tail_serves_nothing_before_the_old_tail_has_stopped_committing() -> None:
    chain = ManualChain()
    make_n3_a_spare(chain)
    joined = ChainConfig(3, ("n1", "n2", "n3"), "n3")
    chain.grant_config(joined, "n3")
    chain.client_replies.clear()
    chain.write("a", client="c1")  # n1 and n2 are still in epoch 2, so n2 commits.
    chain.deliver_all()
    assert chain.client_replies == [("c1", Reply(1, 2, "", None, 1))]
    chain.send_request("read", node="n3", client="c2")
    chain.deliver("n3", VersionQuery(3, "c3", 1, "k"), "n1")
    assert chain.client_replies[1:] == [("c2", NotReady(1, 3))]
    assert chain.in_flight == []
    chain.grant_config(joined)
    chain.tick("n3")
    chain.deliver_all()
    chain.send_request("read", node="n3", client="c2", id=2)
    assert chain.client_replies[-1] == ("c2", Reply(2, 3, "", "a", 1))


def test_committed_backlog_is_resent_to_a_joining_tail() -> None:
    chain = ManualChain(2)
    chain.grant_config(ChainConfig(2, ("n1",)))
    chain.deliver_all()
    chain.write("a")
    chain.grant_config(ChainConfig(3, ("n1", "n2"), "n2"))
    chain.deliver_all(lambda source, to, message: not isinstance(message, Update))
    chain.drop_all()
    chain.now += 200 * MS
    chain.tick()
    chain.deliver_all()
    assert chain.log_values("n2") == ["a"]


def test_old_tail_stops_committing_once_it_has_a_successor() -> None:
    chain = ManualChain()
    make_n3_a_spare(chain)
    chain.grant_config(ChainConfig(3, ("n1", "n2", "n3"), "n3"), "n1", "n2")
    chain.client_replies.clear()
    chain.write("a")
    chain.deliver_all()
    assert chain.client_replies == []
    assert chain["n2"].store.committed_seq == 0


def test_stale_handshake_response_is_ignored() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all()
    chain.deliver("n3", LogSyncReply(1, chain["n3"].incarnation, 0, 0, 0), "n2")
    chain.deliver("n3", CatchUpReply(1, chain["n3"].catch_up.request_id, 0, (), 0, 0), "n2")
    assert chain.log_values("n3") == ["a"]


def test_duplicate_copy_response_for_old_log_is_ignored() -> None:
    chain = ManualChain()
    chain.write("a", client="c1")
    chain.deliver_all()
    for value in ("lost", "lost too"):  # These reach only n1.
        chain.write(value, client=value)
    chain.drop_all()
    chain.grant_config(ChainConfig(2, ("n2", "n3")), "n2", "n3")
    chain.deliver_all()
    for value in ("b", "c"):
        chain.send_request("write", value, node="n2", client=value)
    chain.deliver_all()
    chain.grant_config(ChainConfig(2, ("n2", "n3")), "n1")
    chain.deliver_all(lambda source, to, message: to == "n3")
    responses = [message for _, to, message in chain.in_flight if to == "n1"]
    chain.deliver_all()
    assert chain.log_values("n1") == ["a", "b", "c"]  # Same length as the old log.
    assert [type(response) for response in responses] == [CatchUpReply]
    chain.deliver("n1", responses[0], "n3")
    assert chain.log_values("n1") == ["a", "b", "c"]


# Reassigned spares


def test_spare_assigned_to_another_chain_discards_its_log_before_copying() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all()
    reassigned = replace(
        single_chain_layout(ChainConfig(1, chain.names)),
        version=4,
        chains=(ChainConfig(3, ("n1", "n2")), ChainConfig(4, ("n9",))),
        target_lengths=(2, 2),
    )
    effects = chain.deliver("n3", LeaseGrant(reassigned), "m1")
    assert Persist(LayoutVersionRecord(4, 1)) in effects
    assert Send("n9", CatchUpRequest(4, chain["n3"].catch_up.request_id, ())) in effects
    assert (chain.log_values("n3"), chain["n3"].store.committed_seq) == ([], 0)
    chain.now += 1 * MS
    chain.start_node("n3")
    assert chain.log_values("n3") == []


def test_spare_reassigned_to_its_own_chain_keeps_its_log() -> None:
    chain = ManualChain()
    chain.write("a")
    chain.deliver_all()
    idle = replace(single_chain_layout(ChainConfig(2, ("n1", "n2"))), target_lengths=(2,))
    chain.deliver("n3", LeaseGrant(idle), "m1")
    assert (chain["n3"].epoch, chain.log_values("n3")) == (0, ["a"])
    chain.deliver("n3", LeaseGrant(single_chain_layout(ChainConfig(3, ("n1",)))), "m1")
    assert (chain["n3"].epoch, chain.log_values("n3")) == (3, ["a"])


def test_unassigned_node_redirects_clients_with_the_layout() -> None:
    chain = ManualChain()
    idle = replace(single_chain_layout(ChainConfig(2, ("n1", "n2"))), target_lengths=(2,))
    chain.deliver("n3", LeaseGrant(idle), "m1")
    chain.send_request("read", node="n3")
    chain.deliver("n3", Request("c1", 2, 2, "write", "k", "a"))
    assert chain.client_replies == [("c1", Redirect(1, idle)), ("c1", Redirect(2, idle))]


# Joining at the head or in the middle


def chain_with_lagging_spare() -> ManualChain:
    """Return the chain (n2, n3) with a spare, n1, that has copied only "a".

    The head, n2, also has the dirty versions "b" and "c", which have not reached n3.
    """
    chain = ManualChain()
    chain.grant_config(ChainConfig(2, ("n2", "n3")), "n2", "n3")
    chain.deliver_all()
    chain.send_request("write", "a", node="n2", client="c1")
    chain.deliver_all()
    chain.grant_config(ChainConfig(2, ("n2", "n3")), "n1")
    chain.deliver_all()
    for value in ("b", "c"):
        chain.send_request("write", value, node="n2", client=value)
    chain.drop_all()
    chain.client_replies.clear()
    assert (chain.log_values("n1"), chain.log_values("n2")) == (["a"], ["a", "b", "c"])
    return chain


def test_joining_head_receives_clean_and_dirty_versions_before_serving() -> None:
    chain = chain_with_lagging_spare()
    chain.grant_config(ChainConfig(3, ("n1", "n2", "n3"), "n1"))
    for f, client in (("write", "c8"), ("read", "c9")):
        chain.send_request(f, "too early", node="n1", client=client)
    assert [type(message) for _, message in chain.client_replies] == [NotReady, NotReady]
    chain.client_replies.clear()
    chain.deliver_all(lambda source, to, message: {source, to} == {"n1", "n2"})
    assert chain.log_values("n1") == ["a", "b", "c"]
    assert (chain.clean_value("n1"), chain["n1"].store.versions_for("k").dirty) == (
        "a",
        {2: "b", 3: "c"},
    )
    chain.send_request("write", "d", node="n1", client="d")
    chain.deliver_all()
    assert (
        chain.log_values("n1")
        == chain.log_values("n2")
        == chain.log_values("n3")
        == ["a", "b", "c", "d"]
    )
    assert [client for client, _ in chain.client_replies] == ["b", "c", "d"]


def test_joining_head_retries_lost_state_transfer() -> None:
    chain = chain_with_lagging_spare()
    chain.grant_config(ChainConfig(3, ("n1", "n2", "n3"), "n1"))
    assert CatchUpReply in {type(message) for _, _, message in _deliver_to_n2(chain)}
    chain.drop_all()
    assert not chain["n1"].is_synced
    chain.tick("n1", "n2")
    chain.deliver_all()
    assert chain.log_values("n1") == ["a", "b", "c"] and chain["n1"].is_synced


@pytest.mark.parametrize("nodes", [("n1", "n2", "n3"), ("n2", "n1", "n3"), ("n2", "n3", "n1")])
def test_node_serves_if_a_report_from_before_its_restart_ends_its_join(
    nodes: tuple[str, ...],
) -> None:
    chain = chain_with_lagging_spare()
    joining = ChainConfig(3, nodes, "n1")
    chain.grant_config(joining)
    chain.deliver_all()
    chain.start_node("n1")
    chain.grant_config(joining, "n1")
    chain.grant_layout(single_chain_layout(joining).with_join_finished(0))
    chain.tick()
    chain.deliver_all()
    chain.write("d", client="d")
    chain.deliver_all()
    assert [chain.clean_value(node) for node in nodes] == ["d"] * 3


def test_joining_head_keeps_an_update_that_it_sent_before_a_restart() -> None:
    chain = chain_with_lagging_spare()
    joining = ChainConfig(3, ("n1", "n2", "n3"), "n1")
    chain.grant_config(joining)
    chain.deliver_all()
    chain.write("d", client="d")
    [late_update] = chain.drop_all()

    chain.start_node("n1")
    chain.grant_config(joining, "n1")
    chain.deliver_all()
    chain.write("e", client="e")
    chain.deliver("n2", late_update, "n1")
    chain.tick()
    chain.deliver_all()
    assert [chain.log_values(node) for node in chain.names] == [list("abcde")] * 3


def _deliver_to_n2(chain: ManualChain) -> list[Any]:
    """Deliver in-flight messages to n2, drop the others, and return the messages that n2 sends."""
    before = chain.in_flight
    chain.in_flight = []
    for source, to, message in before:
        if to == "n2":
            chain.deliver(to, message, source)
    return chain.in_flight


def test_joining_head_syncs_with_next_node_when_successor_fails() -> None:
    chain = chain_with_lagging_spare()
    chain.grant_config(ChainConfig(3, ("n1", "n2", "n3"), "n1"))
    chain.deliver_all(lambda source, to, message: {source, to} == {"n1", "n2"})
    chain.drop_all()
    chain.grant_config(ChainConfig(4, ("n1", "n3"), "n1"), "n1", "n3")
    chain.deliver_all()
    assert chain.log_values("n1") == chain.log_values("n3") == ["a"]  # Only n2 had "b" and "c".
    chain.send_request("write", "b", node="n1", client="b")
    chain.deliver_all()
    assert chain.client_replies[-1][0] == "b" and chain.clean_value("n3") == "b"


def test_joining_middle_forwards_nothing_until_synced_with_predecessor() -> None:
    chain = chain_with_lagging_spare()
    chain.grant_config(ChainConfig(3, ("n2", "n1", "n3"), "n1"))
    # Hold back messages from n2 to n1.
    chain.deliver_all(lambda source, to, message: to != "n1" or source != "n2")
    assert chain["n1"].catch_up.deferred_sync is not None and not chain["n3"].has_compared_logs
    chain.send_request("read", node="n1", client="c9")
    assert type(chain.client_replies[-1][1]) is NotReady
    chain.deliver_all()
    chain.tick("n1", "n2")
    chain.deliver_all()
    assert chain.log_values("n1") == chain.log_values("n3") == ["a", "b", "c"]
    assert chain.clean_value("n1") == "c"


def test_joining_node_does_not_commit_entries_it_has_not_received() -> None:
    chain = chain_with_lagging_spare()
    chain.grant_config(ChainConfig(3, ("n2", "n1", "n3"), "n1"))
    chain.deliver("n1", Ack(3, 3, 3), "n3")
    assert chain["n1"].store.committed_seq == 1
