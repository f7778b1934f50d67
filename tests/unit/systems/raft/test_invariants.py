"""Tests that each rule of Raft accepts a correct trace, and rejects it with one kind of change."""

from __future__ import annotations

from itertools import combinations
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.raft_network import RaftTestCluster
from tests.support.builders.tampered_traces import (
    ObservedStep,
    Tampering,
    add_effect,
    after,
    change_output,
    change_received,
    drop_output,
    find_violation,
    hide_received,
    sync_last,
)
from tests.support.seeds import Seeds
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.interfaces.state_machine import Persist, Send
from weaklink.systems.raft.invariants.cluster import CommittedEntry, RaftClusterRecord
from weaklink.systems.raft.invariants.disk import SyncedRaftState
from weaklink.systems.raft.invariants.kv_store import KvClusterRecord, KvInvariants
from weaklink.systems.raft.invariants.leader import LeaderRules
from weaklink.systems.raft.invariants.reads import ReadRules
from weaklink.systems.raft.kv_message import KvReply, KvWrite
from weaklink.systems.raft.kv_state_machine import Put
from weaklink.systems.raft.kv_store import RaftStore
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    CommitNotice,
    EnrollReply,
    HardState,
    InstallSnapshot,
    LogSuffix,
    PeerIdentityRecord,
    RaftConfiguration,
    RaftEntry,
    ReadIndexReply,
    RequestVote,
    RequestVoteReply,
    SnapshotRecord,
    TimeoutNow,
)
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.timing import ELECTION_TIMER

ELECT = "settle; n1 timer election x2; settle"
WRITE = f"service raft nodes=3; {ELECT}; client c1 n1; c1 write k 1; settle"
READ = f"{WRITE}; c1 read k; settle"
FOLLOWER_READ = f"{WRITE}; client c2 n2; c2 read k; settle"
LEASE = f"service raft nodes=3 read_mode=lease; {ELECT}; n1 timer heartbeat; settle"
LEASE_READ = f"{LEASE}; client c1 n1; c1 read k; settle"
LEASE_ELECTION = f"{LEASE}; crash n1; wait 2s; n2 timer election; settle"
TRANSFER = f"{WRITE}; c1 transfer n2; settle"
REMOVAL = f"{WRITE}; c1 remove-node n3; settle"
NOOP: RaftEntry[Any] = RaftEntry(1, "", 0, None)


def change_raft(kind: type, **fields: Any) -> Tampering:
    """Set fields of a node's Raft state after it has handled a message of a type."""
    return after(kind, lambda step: vars(step.machine.raft).update(fields))


def write_after_commit(record: Any) -> Tampering:
    return add_effect(CommitNotice, lambda step: Persist(record))


def change_entries(**changes: Any) -> Tampering:
    """Change the entries that a node writes, if they are configurations."""
    return change_output(
        LogSuffix,
        entries=lambda suffix: tuple(
            replace(entry, **changes) if entry.config else entry for entry in suffix.entries
        ),
    )


def delay_client_steps(step: ObservedStep) -> None:
    if step.source == "c1":
        step.now += 1_000 * MS


def stop_clock(step: ObservedStep) -> None:
    step.now = min(step.now, 700 * MS)


def reject_instead(step: ObservedStep) -> None:
    step.effects[-1] = Send(step.source, AppendRejected(1, 0, 0, 0))


def hide_pre_votes(step: ObservedStep) -> None:
    if step.message.pre_vote:
        step.message = None


def age_votes(step: ObservedStep) -> None:
    if not step.message.pre_vote:
        step.message = replace(step.message, term=0)


def truncate_before_the_request(step: ObservedStep) -> None:
    if step.message.prev_log_index == 1 and step.message.entries:
        step.effects.append(Persist(LogSuffix(2, ())))


def reset_commit_index(step: ObservedStep) -> None:
    step.machine.raft.commit_index = 0


def forget_requests(step: ObservedStep) -> None:
    step.machine.machine.dedup.results.clear()


def damage_digest(step: ObservedStep) -> None:
    step.machine._digests[-1] ^= 1


CASES: list[tuple[str, str, Tampering]] = [
    ("state-not-synced", WRITE, sync_last(HardState)),
    ("state-not-synced", WRITE, drop_output(LogSuffix)),
    ("state-not-synced", WRITE, change_raft(CommitNotice, voted_for=None)),
    ("term-regressed", WRITE, write_after_commit(HardState(0, None))),
    ("vote-forgotten", WRITE, write_after_commit(HardState(1, None))),
    ("double-vote", WRITE, write_after_commit(HardState(1, "n3"))),
    ("invalid-vote", "log_repair", change_received(RequestVote, last_log_index=0)),
    ("invalid-vote", WRITE, change_received(RequestVote, disk_id=7)),
    ("vote-denied", LEASE_ELECTION, change_output(RequestVoteReply, granted=False)),
    ("vote-during-lease", LEASE_ELECTION, stop_clock),
    ("votes-miscounted", WRITE, after(RequestVoteReply, age_votes)),
    ("invalid-campaign", WRITE, after(RequestVoteReply, hide_pre_votes)),
    ("invalid-campaign", WRITE, change_output(RequestVote, last_log_index=9)),
    ("invalid-campaign", TRANSFER, change_received(TimeoutNow, term=0)),
    ("invalid-term-change", WRITE, change_received(AppendAccepted, term=2)),
    ("invalid-term-change", WRITE, hide_received(RequestVote)),
    ("invalid-enrollment", WRITE, change_received(EnrollReply, disk_id=0)),
    ("invalid-enrollment", WRITE, drop_output(PeerIdentityRecord)),
    ("not-leader", WRITE, add_effect(CommitNotice, lambda step: Send("n3", step.message))),
    ("log-matching", WRITE, change_output(AppendEntries, prev_log_term=7)),
    ("log-term-order", WRITE, write_after_commit(LogSuffix(2, (replace(NOOP, term=0),)))),
    ("term-behind-log", WRITE, write_after_commit(LogSuffix(2, (replace(NOOP, term=2),)))),
    ("leader-append-only", WRITE, add_effect(KvWrite, lambda step: step.effects[-1])),
    ("deletion-without-conflict", WRITE, after(AppendEntries, truncate_before_the_request)),
    ("committed-entry-lost", WRITE, add_effect(KvWrite, lambda _: Persist(LogSuffix(1, ())))),
    ("invalid-acknowledgment", WRITE, sync_last(LogSuffix)),
    ("invalid-acknowledgment", WRITE, change_output(AppendAccepted, match_index=9)),
    ("invalid-acknowledgment", WRITE, change_output(AppendAccepted, round=9)),
    ("invalid-acknowledgment", WRITE, change_received(AppendEntries, prev_log_term=7)),
    ("invalid-acknowledgment", "snapshot", change_received(InstallSnapshot, total_chunks=1)),
    ("entries-rejected", WRITE, after(AppendEntries, reject_instead)),
    ("replies-miscounted", WRITE, change_received(AppendAccepted, term=0)),
    ("replies-miscounted", READ, change_received(AppendAccepted, round=0)),
    ("commit-without-majority", WRITE, hide_received(AppendAccepted)),
    ("follower-commit-ahead", WRITE, hide_received(CommitNotice)),
    ("commit-regressed", WRITE, after(AppendEntries, reset_commit_index)),
    ("committed-entry-not-applied", WRITE, change_raft(KvWrite, commit_index=2)),
    ("uncommitted-entry-exposed", WRITE, change_output(CommitNotice, commit_index=2)),
    ("uncommitted-entry-exposed", WRITE, change_output(KvReply, position=3)),
    ("state-divergence", WRITE, after(CommitNotice, damage_digest)),
    ("wrong-reply", WRITE, change_output(KvReply, position=1)),
    ("invalid-snapshot", "snapshot", change_output(SnapshotRecord, entries=())),
    ("invalid-snapshot", "snapshot", change_output(SnapshotRecord, snapshot_term=7)),
    ("invalid-snapshot", "snapshot", after(InstallSnapshot, forget_requests)),
    (
        "membership-missed",
        "snapshot",
        change_output(SnapshotRecord, config=RaftConfiguration({}, (), 1)),
    ),
    ("membership-jump", REMOVAL, change_entries(config=RaftConfiguration({"n1": 0}, (), 3))),
    ("membership-not-in-log", REMOVAL, change_entries(config=None)),
    ("early-transfer", WRITE, add_effect(KvWrite, lambda step: Send("n2", TimeoutNow(1)))),
    ("stale-read-index", FOLLOWER_READ, change_output(ReadIndexReply, position=1)),
    ("unconfirmed-read", FOLLOWER_READ, change_received(ReadIndexReply, token=0)),
    ("unconfirmed-read", FOLLOWER_READ, change_received(ReadIndexReply, position=3)),
    ("unconfirmed-read", LEASE_READ, delay_client_steps),
]


@pytest.mark.parametrize("trace", sorted({trace for _, trace, _ in CASES if ";" in trace}))
def test_correct_trace_breaks_no_rule(trace: str) -> None:
    assert find_violation(trace) is None


@pytest.mark.parametrize(("code", "trace", "tamper"), CASES, ids=[case[0] for case in CASES])
def test_changed_trace_breaks_a_rule(code: str, trace: str, tamper: Tampering) -> None:
    assert find_violation(trace, tamper) == f"raft-{code}"


def test_leader_may_deny_a_pre_vote_after_a_pause() -> None:
    assert find_violation(f"{WRITE}; wait 5s; n2 timer election; deliver n2->n1") is None


def make_disk(node: str, voters: list[str], *entries: RaftEntry[Any]) -> SyncedRaftState:
    disk = SyncedRaftState(node, RaftConfiguration(dict.fromkeys(voters, 0)))
    disk.store(LogSuffix(1, entries))
    return disk


def make_leader_rules(voters: list[str], *earlier_entries: RaftEntry[Any]) -> LeaderRules:
    raft: RaftNode[Any] = RaftNode("n1", voters, Random(0))
    raft.term = 2
    return LeaderRules(make_disk("n1", voters, *earlier_entries), raft)


def test_one_term_has_one_leader() -> None:
    cluster = RaftClusterRecord()
    cluster.add_leader(1, make_disk("n1", []))
    cluster.add_leader(2, make_disk("n2", []))
    with pytest.raises(InvariantViolationError, match="both lead term 1"):
        cluster.add_leader(1, make_disk("n2", []))


@pytest.mark.parametrize(("next_step", "terms"), [("crash n1", []), ("n1 timer heartbeat", [1])])
def test_victory_of_the_only_voter_counts_once_it_is_synced(
    next_step: str, terms: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    recorded: list[int] = []
    monkeypatch.setattr(RaftClusterRecord, "add_leader", lambda _, term, __: recorded.append(term))
    assert find_violation(f"service raft nodes=1; n1 timer election; {next_step}") is None
    assert recorded == terms


def test_leader_needs_only_the_entries_that_earlier_terms_committed() -> None:
    cluster = RaftClusterRecord()
    cluster.add_commit("n1", 3, CommittedEntry(1, NOOP, None, 0))
    cluster.add_leader(2, make_disk("n2", []))
    cluster.add_leader(4, make_disk("n2", [], NOOP))
    with pytest.raises(InvariantViolationError, match="lacks committed entry 1"):
        cluster.add_leader(5, make_disk("n3", []))


def test_nodes_commit_the_same_entry_at_an_index() -> None:
    cluster = RaftClusterRecord()
    cluster.add_commit("n1", 1, CommittedEntry(1, NOOP, None, 0))
    cluster.add_commit("n2", 1, CommittedEntry(1, replace(NOOP), None, 0))
    with pytest.raises(InvariantViolationError, match="conflicting entry at index 1"):
        cluster.add_commit("n3", 2, CommittedEntry(1, replace(NOOP, term=2), None, 0))


def test_repeated_request_must_not_change_the_state() -> None:
    cluster = KvClusterRecord()
    entry = RaftEntry(1, "c1", 1, Put("x", 1))
    cluster.add_commit("n1", 1, CommittedEntry(1, entry, None, 5))
    cluster.add_commit("n1", 1, CommittedEntry(2, entry, None, 5))
    with pytest.raises(InvariantViolationError, match="in entry 1, and again in entry 3"):
        cluster.add_commit("n1", 1, CommittedEntry(3, entry, None, 6))


def test_entry_of_an_earlier_term_is_not_committed_by_counting() -> None:
    rules = make_leader_rules(["n1", "n2", "n3"], NOOP)
    rules.on_reply("n2", AppendAccepted(2, 2, 0))
    rules.check_commit(2, RaftConfiguration({}))
    with pytest.raises(InvariantViolationError, match="by counting its replicas"):
        rules.check_commit(1, RaftConfiguration({}))


def test_leader_changes_no_member_before_it_has_committed_in_its_term() -> None:
    config = RaftConfiguration({"n1": 0, "n2": 0}, (), 1)
    suffix: LogSuffix[Any] = LogSuffix(1, (RaftEntry(2, "", 0, None, 0, config),))
    with pytest.raises(InvariantViolationError, match="before it had committed"):
        make_leader_rules(["n1", "n2", "n3"]).check_new_entries(suffix)


@pytest.mark.parametrize("voters", [["n1"], ["n2"], ["n1", "n2"], ["n2", "n3", "n4"]])
@pytest.mark.parametrize("extra", [[], ["n5"]])
def test_commit_rule_agrees_with_counting(voters: list[str], extra: list[str]) -> None:
    voters = voters + extra
    for count in range(5):
        for followers in combinations(["n2", "n3", "n4", "n5"], count):
            rules = make_leader_rules(voters)
            for node in followers:
                rules.on_reply(node, AppendAccepted(2, 1, 0))
            rules.on_reply("n2", AppendAccepted(2, 1, 0, disk_id=7))  # Not the voter's disk.
            if len({"n1", *followers}.intersection(voters)) > len(voters) / 2:
                rules.check_commit(1, RaftConfiguration({}))
            else:
                with pytest.raises(InvariantViolationError, match="without a majority"):
                    rules.check_commit(1, RaftConfiguration({}))


def test_read_rule_agrees_with_a_search_of_all_confirmations(seeds: Seeds) -> None:
    for seed in seeds(100):
        rng = Random(seed)
        rules = ReadRules(SyncedRaftState("n1", RaftConfiguration({"n1": 0})))
        confirmations = [(rng.randrange(8), rng.randrange(8)) for _ in range(rng.randrange(7))]
        for confirmation in confirmations:
            rules.confirm(*confirmation)
        arrival = rng.randrange(8)
        rules.on_arrival("read", arrival, 0, None)
        for answer in range(8):
            if any(step >= arrival and index <= answer for step, index in confirmations):
                rules.check_answer("read", answer, "a read")
            else:
                with pytest.raises(InvariantViolationError, match="no leader had confirmed"):
                    rules.check_answer("read", answer, "a read")


def test_only_voter_may_lose_the_commit_of_a_step_that_it_did_not_sync() -> None:
    system = RaftStore(1)
    invariants = KvInvariants()
    for start in (0, 5_000 * MS):  # The entries of the two elections have different times.
        replica = system.node("n1", Random(0))
        monitor = invariants.monitor_node(replica, [])
        monitor.check_step("", None, list(replica.start([], start)), start)
        now = start + 1_000 * MS
        monitor.check_step("", None, list(replica.on_timer(ELECTION_TIMER, now)), now)
        assert replica.describe_state([])["commit"] == 1


def test_detects_lease_that_outlasts_an_election_without_any_read() -> None:
    net = RaftTestCluster(read_mode="lease")
    leader = net.elect()
    net.run(200 * MS)
    net.isolated = {leader}
    net.clock_offset = -5_000 * MS
    net.run(100 * MS)
    net.clock_offset = -6_000 * MS
    with pytest.raises(InvariantViolationError, match="held its lease"):
        net.run(2_000 * MS)


@pytest.mark.parametrize(
    ("terms", "expected"),
    [
        ([1, 1, 2], "an entry of term 1 at index 9, where it had synced an entry of term 2"),
        ([1], "nothing at index 9, where it had synced an entry of term 2"),
        ([1, 2, 2], "an entry of term 2 at index 10, where it had synced nothing"),
    ],
)
def test_recovered_log_is_compared_with_the_synced_one(terms: list[int], expected: str) -> None:
    disk = SyncedRaftState("n1", RaftConfiguration({"n1": 0}))
    disk.snapshot_index = 7
    disk.entries = [RaftEntry(term, "", 0, None, 0) for term in (1, 2)]
    assert disk.describe_difference([RaftEntry(term, "", 0, None, 0) for term in terms]) == expected
