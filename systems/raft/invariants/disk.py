"""What a node has synced, and the rules for changing it ("Persistent state" in figure 2)."""

from __future__ import annotations

from collections.abc import Container, Sequence
from itertools import zip_longest
from typing import Any

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import WalRecord
from weaklink.systems.raft.identity import FOUNDER, JOINER, UNENROLLED, UNKNOWN_DISK_ID
from weaklink.systems.raft.invariants import cite
from weaklink.systems.raft.message import (
    HardState,
    IdentityRecord,
    LogSuffix,
    PeerIdentityRecord,
    RaftConfiguration,
    RaftEntry,
    SnapshotRecord,
)


def is_majority(config: RaftConfiguration, nodes: Container[NodeId]) -> bool:
    """Return whether `nodes` include more than half of the voters."""
    return 2 * sum(voter in nodes for voter in config.voters) > len(config.voters)


class SyncedRaftState:
    """The state that a node would recover from its disk.

    Attributes:
        entries: The log after `snapshot_index`.
        config: The latest configuration in the log or the snapshot.
        claimed_disk_id: The ID under which the node may vote and acknowledge.
    """

    def __init__(self, node: NodeId, initial_config: RaftConfiguration) -> None:
        self.node = node
        self.term = 0
        self.voted_for: NodeId | None = None
        self.snapshot_index = 0
        self.snapshot_term = 0
        self.entries: list[RaftEntry[Any]] = []
        self.last_index = 0
        self.last_term = 0
        self.config = initial_config
        self.identity = IdentityRecord(0, UNENROLLED)
        self.claimed_disk_id = UNKNOWN_DISK_ID
        self.peer_disk_ids: dict[NodeId, int] = {}
        self._snapshot_config = initial_config

    def term_at(self, index: int) -> int | None:
        """Return the term of entry `index`, or None if it is compacted or missing."""
        if self.snapshot_index < index <= self.last_index:
            return self.entries[index - self.snapshot_index - 1].term
        return self.snapshot_term if index == self.snapshot_index else None

    def covers(self, index: int, term: int) -> bool:
        """Return whether the log has this entry, or has compacted its index."""
        return index < self.snapshot_index or self.term_at(index) == term

    def has_entries(self, prev_index: int, entries: tuple[RaftEntry[Any], ...]) -> bool:
        """Return whether `entries` follow `prev_index` in the log, unless they are compacted."""
        start = prev_index - self.snapshot_index
        if start < 0:
            entries = entries[-start:]
            start = 0
        return tuple(self.entries[start : start + len(entries)]) == entries

    def cite_term(self) -> CitedStep:
        """Cite the write of the current term and vote."""
        return cite.hard_state(self.node, self.term, self.voted_for)

    def describe_difference(self, entries: Sequence[RaftEntry[Any]]) -> str:
        """Say where `entries`, which follow the snapshot, first differ from the synced ones."""
        pairs = enumerate(zip_longest(entries, self.entries), self.snapshot_index + 1)
        index, pair = next((index, pair) for index, pair in pairs if pair[0] != pair[1])
        found, synced = (f"an entry of term {entry.term}" if entry else "nothing" for entry in pair)
        if found == synced:
            synced = "another one"
        return f"{found} at index {index}, where it had synced {synced}"

    def cite_log_end(self) -> CitedStep:
        """Cite the write of the last entry, or of the snapshot if no entry follows it."""
        if not self.entries:
            return cite.snapshot(self.node, self.snapshot_index)
        return cite.entry(self.node, self.last_index, self.last_term)

    # --- recording

    def store(self, record: WalRecord) -> None:
        """Record that `record` is on the disk."""
        kind = type(record)
        if kind is LogSuffix:
            self._store_entries(record.first_index, record.entries)
        elif kind is HardState:
            self.term = record.term
            self.voted_for = record.voted_for
        elif kind is IdentityRecord:
            self.identity = record
            claims = {FOUNDER: 0, JOINER: record.disk_id}
            self.claimed_disk_id = claims.get(record.kind, UNKNOWN_DISK_ID)
        elif kind is PeerIdentityRecord:
            self.peer_disk_ids[record.node] = record.disk_id
        elif kind is SnapshotRecord:
            self.store(HardState(record.term, record.voted_for))
            self.store(record.identity)
            self.peer_disk_ids = dict(record.peer_disk_ids)
            self.snapshot_index = record.snapshot_index
            self.snapshot_term = record.snapshot_term
            self._snapshot_config = record.config
            self.config = record.config
            self.entries = []
            self._store_entries(record.snapshot_index + 1, record.entries)

    def _store_entries(self, first_index: int, entries: Sequence[RaftEntry[Any]]) -> None:
        self.entries[first_index - self.snapshot_index - 1 :] = entries
        self.last_index = self.snapshot_index + len(self.entries)
        self.last_term = self.entries[-1].term if self.entries else self.snapshot_term
        if self.config.index >= first_index:
            self.config = self._snapshot_config
            entries = self.entries
        for entry in entries:
            if entry.config is not None:
                self.config = entry.config

    # --- rules

    def check_hard_state(self, term: int, voted_for: NodeId | None) -> None:
        """Check that the term never decreases, and that a vote is final (paper, 5.1 and 5.2)."""
        node = self.node
        if term < self.term:
            raise InvariantViolationError(
                f"{node} went back from term {self.term} to {term}",
                code="raft-term-regressed",
                node=node,
                steps=[self.cite_term()],
            )
        if term > self.term or self.voted_for in (None, voted_for):
            return
        if voted_for is None:
            raise InvariantViolationError(
                f"{node} forgot that it voted for {self.voted_for} in term {term}",
                code="raft-vote-forgotten",
                node=node,
                steps=[self.cite_term()],
            )
        raise InvariantViolationError(
            f"{node} voted for {self.voted_for} and for {voted_for} in term {term}",
            code="raft-double-vote",
            node=node,
            steps=[self.cite_term(), cite.vote(node, self.voted_for or "", term)],
        )

    def check_suffix(self, suffix: LogSuffix[Any], commit_index: int) -> None:
        """Check that new entries continue the log, with terms that do not decrease (paper, 5.3)."""
        node = self.node
        prev_term = self.term_at(suffix.first_index - 1)
        if prev_term is None:
            raise InvariantViolationError(
                f"{node} wrote entry {suffix.first_index}, which does not continue its synced log "
                f"of the entries {self.snapshot_index + 1} to {self.last_index}",
                code="raft-state-not-synced",
                node=node,
                steps=[self.cite_log_end()],
            )
        for entry in suffix.entries:
            if entry.term < prev_term:
                raise InvariantViolationError(
                    f"the term in {node}'s log decreases from {prev_term} to {entry.term}",
                    code="raft-log-term-order",
                    node=node,
                    steps=[self.cite_log_end()],
                )
            prev_term = entry.term
        if prev_term > self.term:
            raise InvariantViolationError(
                f"{node} has synced term {self.term}, but wrote an entry of term {prev_term}",
                code="raft-term-behind-log",
                node=node,
                steps=[self.cite_term()],
            )
        if suffix.first_index <= self.last_index:
            self._check_deletion(suffix, commit_index)

    def _check_deletion(self, suffix: LogSuffix[Any], commit_index: int) -> None:
        """Check that only a conflict deletes entries (figure 2, AppendEntries, step 3)."""
        index = suffix.first_index
        for entry in suffix.entries:
            if self.term_at(index) != entry.term:
                break
            index += 1
        if index <= commit_index:
            raise InvariantViolationError(
                f"{self.node} deleted entry {index}, which it had committed",
                code="raft-committed-entry-lost",
                node=self.node,
                steps=[
                    cite.entry(self.node, index, self.term_at(index)),
                    cite.commit(self.node, index),
                ],
            )
        has_conflict = index < suffix.first_index + len(suffix.entries)
        if index <= self.last_index and not has_conflict:
            raise InvariantViolationError(
                f"{self.node} deleted entries {index} to {self.last_index} without a conflict",
                code="raft-deletion-without-conflict",
                node=self.node,
                steps=[self.cite_log_end()],
            )

    def check_snapshot(self, snapshot: SnapshotRecord[Any], *, is_synced: bool) -> None:
        """Check that a snapshot replaces only the entries that it should (paper, figure 13).

        The entries after it stay if the log has its last entry, and are discarded otherwise. A
        snapshot that is not synced may be lost, so it must not change anything else.
        """
        self.check_hard_state(snapshot.term, snapshot.voted_for)
        index = snapshot.snapshot_index
        has_last_entry = self.term_at(index) == snapshot.snapshot_term
        kept = self.entries[index - self.snapshot_index :] if has_last_entry else []
        is_vote_unchanged = (snapshot.term, snapshot.voted_for) == (self.term, self.voted_for)
        if index < self.snapshot_index:
            problem = f"replaces a later one, up to entry {self.snapshot_index}"
        elif list(snapshot.entries) != kept:
            problem = f"keeps {len(snapshot.entries)} later entries, but should keep {len(kept)}"
        elif (snapshot.identity, snapshot.peer_disk_ids) != (self.identity, self.peer_disk_ids):
            problem = "changes the disk IDs that it has recorded"
        elif not is_synced and not (has_last_entry and is_vote_unchanged):
            problem = "changes its log, term or vote, but is not synced"
        else:
            return
        raise InvariantViolationError(
            f"{self.node}'s snapshot up to entry {index} {problem}",
            code="raft-invalid-snapshot",
            node=self.node,
            steps=[
                self.cite_log_end(),
                cite.entry(self.node, index),
                cite.snapshot(self.node, self.snapshot_index),
            ],
        )
