"""Raft's safety properties (figure 3 of the Raft paper), checked during a simulated run.

The checks are incremental, so their cost does not grow with the length of the logs.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping
from itertools import pairwise
from typing import cast

from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.contracts.state_machine import NodeStateMachine
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import RaftConfiguration
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.read_invariants import RaftReadInvariants
from weaklink.systems.raft.replicated_service import ReplicatedService
from weaklink.systems.raft.roles import FOLLOWER

# The number of trailing entries to check again, because they may have been replaced.
_RECHECKED_ENTRIES = 50
_UNKNOWN_TERM = -1  # For an entry that was committed and compacted between two checks.

_EntryIdentity = tuple[int, str, int]  # (term of the previous entry, client, seq)


class RaftCheckProgress:
    """The part of one node incarnation's state that has already been checked."""

    def __init__(self, replica: ReplicatedService) -> None:
        self.reads = RaftReadInvariants(replica)
        self.config: RaftConfiguration | None = None
        self.replica = replica
        self.last_index = self.last_term = 0  # of its log
        self.commit_index = 0
        self.term = 0


class RaftInvariants:
    """An incremental checker for Raft's safety properties.

    It checks Election Safety, Log Matching, Leader Completeness and State Machine Safety. It also
    checks that a node votes once per term, that every majority retains the committed entries, and
    that replicas with the same applied entries have the same state. Configurations must change
    one voter at a time. For reads and leases, see `RaftReadInvariants`.
    """

    def __init__(self) -> None:
        # The latest committed configuration; empty before the first check.
        self._committed_config = RaftConfiguration({})
        self._progress: dict[NodeId, RaftCheckProgress] = {}
        self._leaders: dict[int, NodeId] = {}
        self._votes: dict[tuple[int, NodeId], NodeId] = {}  # Counted votes, by (term, voter).
        # For each node: its disk ID, and the cluster's highest term when that ID was first seen.
        self._disk_ids: dict[NodeId, tuple[int, int]] = {}
        self._highest_term = 0
        self._leader_term = 0  # The highest term that has had a leader.
        self._entries: dict[tuple[int, int], _EntryIdentity] = {}  # by (index, term)
        self._committed_terms: list[int] = [0]  # term of the committed entry at each index
        # For each index, a term by which the entry was committed. Non-decreasing.
        self._committed_by_term: list[int] = [0]
        self._digests: list[int | None] = []  # The state digest after each index.

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Check Raft's safety properties on the running nodes.

        Raises:
            InvariantViolationError: If a property is violated.
        """
        replicas = cast("Mapping[NodeId, ReplicatedService]", state_machines)
        for node, replica in replicas.items():
            progress = self._progress.get(node)
            if progress is None or progress.replica is not replica:
                progress = self._progress[node] = RaftCheckProgress(replica)
            self._check_log_matching(node, replica.raft, progress)
            self._check_state_machine_safety(node, replica, progress)
            if replica.raft.config is not progress.config:
                progress.config = replica.raft.config
                _check_config_changes(node, replica.raft)
        for node, replica in replicas.items():
            if replica.raft.role != FOLLOWER:
                self._check_single_vote(node, replica.raft)
                self._check_leader_safety(node, replica.raft)
            self._highest_term = max(self._highest_term, replica.raft.term)
        commit_index = len(self._committed_terms) - 1
        for node, replica in replicas.items():
            self._check_vote_durability(node, replica.raft)
            self._progress[node].reads.check(self._leader_term, commit_index)
        self._check_commit_durability({node: replica.raft for node, replica in replicas.items()})

    def _check_log_matching(
        self, node: NodeId, raft: RaftNode[object], progress: RaftCheckProgress
    ) -> None:
        """Check Log Matching: an index and a term identify an entry and all earlier entries.

        Also check that terms never decrease, and that the node's configurations match its log.
        `progress` records how much of this node's log was checked before, and is updated.
        """
        if raft.term < progress.term:
            raise InvariantViolationError(
                f"{node} went back from term {progress.term} to {raft.term}",
                code="raft-term-regressed",
                node=node,
            )
        progress.term = raft.term
        log = raft.log
        last_index = log.last_index
        last_term = log.last_term
        if last_term > raft.term:
            raise InvariantViolationError(
                f"{node} is in term {raft.term}, but has an entry of term {last_term}",
                code="raft-term-behind-log",
                node=node,
            )

        is_unchanged = last_index == progress.last_index and last_term == progress.last_term
        if is_unchanged and last_index <= progress.commit_index:
            return

        is_extension = log.has_entry(progress.last_index, progress.last_term)
        start = max(
            progress.last_index - _RECHECKED_ENTRIES if is_extension else 0,
            min(progress.commit_index, last_index),
            log.snapshot_index,
        )
        prev_term = log.term_at(start)
        for index in range(start + 1, last_index + 1):
            entry = log.entry_at(index)
            if entry.term < prev_term:
                raise InvariantViolationError(
                    f"the term in {node}'s log decreases to {entry.term} at index {index}",
                    code="raft-log-term-order",
                    node=node,
                )
            identity = (prev_term, entry.client, entry.seq)
            if self._entries.setdefault((index, entry.term), identity) != identity:
                raise InvariantViolationError(
                    f"log matching: {node} has a conflicting entry at index {index} of term "
                    f"{entry.term}",
                    code="raft-log-matching",
                    node=node,
                )
            prev_term = entry.term
        progress.last_index = last_index
        progress.last_term = last_term

        for config in raft.config_log.configs:
            index = config.index
            if index > log.snapshot_index and not (
                index <= last_index and log.entry_at(index).config == config
            ):
                raise InvariantViolationError(
                    f"{node} uses a configuration that is not in its log",
                    code="raft-membership-not-in-log",
                    node=node,
                )

    def _check_state_machine_safety(
        self, node: NodeId, replica: ReplicatedService, progress: RaftCheckProgress
    ) -> None:
        """Check State Machine Safety: all nodes commit the same entries and reach equal states.

        The configuration is part of that state (Raft dissertation, chapter 5). `progress` records
        how many of this node's commits were checked before, and is updated.
        """
        raft = replica.raft
        if raft.commit_index < progress.commit_index:
            raise InvariantViolationError(
                f"{node}'s commit index decreased from {progress.commit_index}",
                code="raft-commit-regressed",
                node=node,
            )
        if raft.commit_index == progress.commit_index and self._digests:
            return
        if not self._digests:
            self._digests.append(replica.digest_at(0))
        for index in range(
            max(progress.commit_index + 1, raft.log.snapshot_index), raft.commit_index + 1
        ):
            self._check_committed_entry(node, replica, index)
        progress.commit_index = raft.commit_index
        config = raft.config_log.config_at(raft.commit_index)
        if config.index < self._committed_config.index <= raft.commit_index:
            raise InvariantViolationError(
                f"{node} missed the configuration change in entry {self._committed_config.index}",
                code="raft-membership-missed",
                node=node,
            )
        if config.index > self._committed_config.index or not self._committed_config.voters:
            self._committed_config = config

    def _check_committed_entry(self, node: NodeId, replica: ReplicatedService, index: int) -> None:
        """Check that `node` agrees with all other nodes on the committed entry `index`.

        Both the entry's term and the digest of the state after applying the entry must match.
        `replica` is the node's state machine. `index` may be the last index that the node's
        snapshot covers.
        """
        term = replica.raft.log.term_at(index)
        digest = replica.digest_at(index)
        if digest is None:
            raise InvariantViolationError(
                f"{node} has not applied committed entry {index}",
                code="raft-committed-entry-not-applied",
                node=node,
            )
        while index > len(self._committed_terms):  # Compacted before they were observed.
            self._committed_terms.append(_UNKNOWN_TERM)
            self._committed_by_term.append(max(self._committed_by_term[-1], replica.raft.term))
            self._digests.append(None)
        if index == len(self._committed_terms):
            self._committed_terms.append(term)
            self._committed_by_term.append(max(self._committed_by_term[-1], replica.raft.term))
            self._digests.append(digest)
        if self._committed_terms[index] == _UNKNOWN_TERM:
            self._committed_terms[index] = term
            self._digests[index] = digest
        if term != self._committed_terms[index]:
            raise InvariantViolationError(
                f"{node} committed a conflicting entry at index {index}",
                code="raft-commit-conflict",
                node=node,
            )
        if digest != self._digests[index]:
            raise InvariantViolationError(
                f"{node}'s state differs from that of other replicas after entry {index}",
                code="raft-state-divergence",
                node=node,
            )

    def _check_single_vote(self, node: NodeId, raft: RaftNode[object]) -> None:
        """Check that each node votes for at most one candidate per term (Raft paper, 5.2).

        A candidate's vote for itself is ignored, because a crash may erase it before it is durable
        or visible to other nodes.
        """
        for voter in sorted(raft.votes - {node}):
            candidate = self._votes.setdefault((raft.term, voter), node)
            if candidate != node:
                detail = f"{voter} voted for {candidate} and for {node} in term {raft.term}"
                raise InvariantViolationError(
                    f"at most one vote per term: {detail}", code="raft-double-vote", node=voter
                )

    def _check_vote_durability(self, node: NodeId, raft: RaftNode[object]) -> None:
        """Check that a node never forgets its vote within a term, even after a restart.

        A node that has lost its disk may forget. The check therefore applies only if the node
        already had its current disk before the term began.
        """
        disk_id, term_when_first_seen = self._disk_ids.get(node, (None, 0))
        if disk_id != raft.identity.disk_id:
            self._disk_ids[node] = (raft.identity.disk_id, self._highest_term)
        elif raft.term > term_when_first_seen:
            candidate = self._votes.get((raft.term, node), raft.voted_for)
            if candidate != raft.voted_for:
                detail = f"{node} forgot that it voted for {candidate} in term {raft.term}"
                raise InvariantViolationError(
                    f"at most one vote per term: {detail}", code="raft-vote-forgotten", node=node
                )

    def _check_leader_safety(self, node: NodeId, raft: RaftNode[object]) -> None:
        """Check that a leader is the only one in its term, and has earlier terms' commits.

        These are Raft's Election Safety and Leader Completeness properties.
        """
        if not raft.has_leader_role:
            return
        self._leader_term = max(self._leader_term, raft.term)
        if self._leaders.setdefault(raft.term, node) != node:
            raise InvariantViolationError(
                f"{node} and {self._leaders[raft.term]} both lead term {raft.term}",
                code="raft-election-safety",
                node=node,
            )
        index = bisect_left(self._committed_by_term, raft.term) - 1
        term = self._committed_terms[index]
        if (
            index > raft.log.snapshot_index
            and term != _UNKNOWN_TERM
            and not raft.log.has_entry(index, term)
        ):
            raise InvariantViolationError(
                f"{node} is the leader of term {raft.term}, but lacks committed entry {index}",
                code="raft-leader-completeness",
                node=node,
            )

    def _check_commit_durability(self, rafts: Mapping[NodeId, RaftNode[object]]) -> None:
        """Check that no majority of voters lacks the last committed entry.

        The voters are those of the latest committed configuration. Nodes that are down are assumed
        to have the entry.
        """
        index = len(self._committed_terms) - 1
        term = self._committed_terms[index]
        nodes_without_entry = [
            node
            for node, raft in rafts.items()
            if self._committed_config.voters.get(node) == raft.identity.claimed_disk_id
            and index > raft.log.snapshot_index
            and not raft.log.has_entry(index, term)
        ]
        if len(nodes_without_entry) >= self._committed_config.majority:
            raise InvariantViolationError(
                f"committed entry {index} is lost at {', '.join(nodes_without_entry)}",
                code="raft-committed-entry-lost",
            )


def _check_config_changes(node: NodeId, raft: RaftNode[object]) -> None:
    """Check the rules that make the majorities of any two active configurations overlap.

    Consecutive configurations differ by one voter, where a new disk makes a different voter. A
    leader appends one only after the previous one, and an entry of its term, are committed.
    """
    for old, new in pairwise(raft.config_log.configs):
        if len(old.voters.items() ^ new.voters.items()) > 1:
            raise InvariantViolationError(
                f"the configuration in {node}'s entry {new.index} changes more than one voter",
                code="raft-membership-jump",
                node=node,
            )
    index = raft.config.index
    if not raft.has_leader_role or index <= raft.commit_index:
        return
    if raft.log.term_at(index) != raft.term:
        return
    previous_index = raft.config_log.previous_config().index
    if previous_index > raft.commit_index or raft.log.term_at(raft.commit_index) != raft.term:
        raise InvariantViolationError(
            f"{node} changed the configuration in entry {index}, before it had committed both the "
            "previous one and an entry of its term",
            code="raft-membership-overlap",
            node=node,
        )
