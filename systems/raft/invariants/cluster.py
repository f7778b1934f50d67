"""The safety properties that concern several nodes (figure 3 of the paper)."""

from __future__ import annotations

from bisect import bisect_left
from typing import Any

from msgspec import Struct

from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.invariants import cite
from weaklink.systems.raft.invariants.disk import SyncedRaftState
from weaklink.systems.raft.message import RaftConfiguration, RaftEntry, SnapshotRecord


class CommittedEntry(Struct, frozen=True, gc=False):
    """A committed entry at its `log_index`, with its result and the digest of the new state."""

    log_index: int
    entry: RaftEntry[Any]
    result: Any
    digest: int | None


class RaftClusterRecord:
    """The elections and commits of all nodes in a run.

    Attributes:
        committed: The committed log. `committed[i]` has the index i + 1.
        leader_term: The highest term that has had a leader.
    """

    def __init__(self) -> None:
        self.committed: list[CommittedEntry] = []
        self.leader_term = 0
        self._leaders: dict[int, NodeId] = {}
        self._commit_terms: list[int] = []  # For each entry, a term by which it was committed.
        self._configs: list[RaftConfiguration] = []

    def add_leader(self, term: int, disk: SyncedRaftState) -> None:
        """Check Election Safety and Leader Completeness for the node with this `disk`."""
        node = disk.node
        if self._leaders.setdefault(term, node) != node:
            raise InvariantViolationError(
                f"{node} and {self._leaders[term]} both lead term {term}",
                code="raft-election-safety",
                node=node,
                steps=[
                    cite.leadership(self._leaders[term], term),
                    cite.vote(None, self._leaders[term], term),
                    cite.vote(None, node, term),
                ],
            )
        self.leader_term = max(self.leader_term, term)
        index = bisect_left(self._commit_terms, term)
        if index and not disk.covers(index, self.committed[index - 1].entry.term):
            raise InvariantViolationError(
                f"{node} is the leader of term {term}, but lacks committed entry {index}",
                code="raft-leader-completeness",
                node=node,
                steps=[cite.commit(None, index), disk.cite_log_end(), cite.vote(None, node, term)],
            )

    def add_commit(self, node: NodeId, term: int, commit: CommittedEntry) -> None:
        """Check State Machine Safety: all nodes commit the same entries and reach equal states."""
        index = commit.log_index
        if index > len(self.committed):
            self.committed.append(commit)
            self._commit_terms.append(max([term, *self._commit_terms[-1:]]))
            if commit.entry.config is not None:
                self._configs.append(commit.entry.config)
            return
        entry = self.committed[index - 1].entry
        if entry is not commit.entry and entry != commit.entry:
            raise InvariantViolationError(
                f"{node} committed a conflicting entry at index {index}",
                code="raft-commit-conflict",
                node=node,
                steps=[
                    cite.entry(None, index, entry.term),
                    cite.commit(None, index),
                    cite.entry(node, index, commit.entry.term),
                ],
            )
        self.check_state(node, index, commit.digest)

    def check_state(self, node: NodeId, index: int, digest: int | None) -> None:
        """Check that a node's state after the committed entry `index` is that of the others."""
        if digest != self.committed[index - 1].digest:
            raise InvariantViolationError(
                f"{node}'s state differs from that of other replicas after entry {index}",
                code="raft-state-divergence",
                node=node,
                steps=[
                    cite.commit(None, index),
                    cite.entry(node, index),
                    cite.snapshot(node, index),
                ],
            )

    def check_snapshot(self, node: NodeId, snapshot: SnapshotRecord[Any]) -> None:
        """Check that a snapshot ends at a committed entry, with its configuration (paper, 7)."""
        index = snapshot.snapshot_index
        if not 0 < index <= len(self.committed) or (
            self.committed[index - 1].entry.term != snapshot.snapshot_term
        ):
            raise InvariantViolationError(
                f"{node}'s snapshot ends with entry {index} of term {snapshot.snapshot_term}, "
                "which is not committed",
                code="raft-invalid-snapshot",
                node=node,
                steps=[cite.entry(node, index), cite.commit(None, index)],
            )
        configs = [config for config in self._configs if config.index <= index]
        is_correct = snapshot.config == configs[-1] if configs else snapshot.config.index == 0
        if not is_correct:
            raise InvariantViolationError(
                f"{node}'s snapshot up to entry {index} has the configuration of entry "
                f"{snapshot.config.index}, which was not the latest one at that point",
                code="raft-membership-missed",
                node=node,
                steps=[
                    cite.entry(None, config.index) for config in (snapshot.config, *configs[-1:])
                ],
            )
