"""The rules for a leader's log, commits and membership changes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.invariants import cite
from weaklink.systems.raft.invariants.disk import SyncedRaftState
from weaklink.systems.raft.invariants.follower import FollowerReply
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    InstallSnapshot,
    InstallSnapshotReply,
    LogSuffix,
    RaftConfiguration,
)
from weaklink.systems.raft.node import RaftNode

_Voter = tuple[NodeId, int]  # A node and its disk ID. With another disk, it is another voter.
_NONE = -1  # The index or round of a follower that has acknowledged none.
_ALL = 1 << 62  # The index or round of the leader itself.


class LeaderRules:
    """Records what a leader has sent and its followers have acknowledged, in one term.

    Attributes:
        first_index: The index of the first entry of the term.
    """

    def __init__(self, disk: SyncedRaftState, raft: RaftNode[Any]) -> None:
        self.term = raft.term
        self.first_index = disk.last_index + 1
        self._disk = disk
        self._raft = raft
        self._match_indexes: dict[_Voter, int] = {}
        self._rounds: dict[_Voter, int] = {}
        self._round_starts: dict[int, tuple[int, Nanos]] = {}  # The step and time of each.
        self._snapshot_chunks: dict[int, int] = {}  # The number of chunks, by last index.
        self._has_transferred = False

    # --- recording

    def on_request(
        self, request: AppendEntries[Any] | InstallSnapshot, step: int, now: Nanos
    ) -> None:
        """Record a request that the leader sends in its step number `step`."""
        if request.round not in self._round_starts:
            self._round_starts[request.round] = (step, now)
        if type(request) is InstallSnapshot:
            self._snapshot_chunks[request.last_included_index] = request.total_chunks

    def on_reply(self, follower: NodeId, reply: FollowerReply) -> bool:
        """Record a reply of this term, and return whether it acknowledges a new heartbeat round."""
        voter = (follower, reply.disk_id)
        index = _NONE
        if type(reply) is AppendAccepted:
            index = reply.match_index
        elif type(reply) is InstallSnapshotReply and (
            reply.chunks_received == self._snapshot_chunks.get(reply.last_included_index)
        ):
            index = reply.last_included_index
        if index > self._match_indexes.get(voter, 0):
            self._match_indexes[voter] = index
        if reply.round <= self._rounds.get(voter, _NONE):
            return False
        self._rounds[voter] = reply.round
        return True

    # --- majorities

    def _find_majority_value(self, config: RaftConfiguration, values: Mapping[_Voter, int]) -> int:
        """Return the highest index or round that a majority of the voters has reached."""
        node = self._disk.node
        reached = [
            _ALL if voter[0] == node else values.get(voter, _NONE)
            for voter in config.voters.items()
        ]
        reached.sort()
        return reached[(len(reached) - 1) // 2]

    def find_confirmed_round(
        self, config: RaftConfiguration, step: int, now: Nanos
    ) -> tuple[int, Nanos] | None:
        """Return the step and time at which the last round that a majority answered began.

        A leader that is the only voter needs no round, so the result is then `(step, now)`.
        """
        round_ = self._find_majority_value(config, self._rounds)
        return (step, now) if round_ == _ALL else self._round_starts.get(round_)

    def has_lease(self, now: Nanos) -> bool:
        """Return whether no other leader can have been elected yet (dissertation, 6.4.1)."""
        timeouts = self._raft.timeouts
        if not timeouts.lease or self._has_transferred:
            return False
        confirmed = self.find_confirmed_round(self._disk.config, 0, now)
        if confirmed is None:
            return False
        _, sent_at = confirmed
        return now < sent_at + min(timeouts.lease, timeouts.leader_stickiness)

    # --- rules

    def check_progress(self, follower: NodeId) -> None:
        """Check that the leader credits a follower only with its replies (figure 2, matchIndex)."""
        progress = self._raft.get_progress(follower)
        if progress is None:
            return
        voter = (follower, progress.disk_id or 0)
        if progress.match_index > self._match_indexes.get(voter, 0):
            claim = f"entry {progress.match_index}"
        elif progress.acked_round > self._rounds.get(voter, 0):
            claim = f"heartbeat {progress.acked_round}"
        else:
            return
        raise InvariantViolationError(
            f"{self._disk.node} counts {claim} as acknowledged by {follower}, which has not "
            f"acknowledged it in term {self.term} with its current disk",
            code="raft-replies-miscounted",
            node=self._disk.node,
            steps=[cite.reply(self._disk.node, follower), self._disk.cite_term()],
        )

    def check_commit(self, index: int, previous_config: RaftConfiguration) -> None:
        """Check that a majority has entry `index`, and that it is of this term (paper, 5.4.2).

        `previous_config` was active when the step began. The commit may precede its replacement.
        """
        disk = self._disk
        if index < self.first_index:
            raise InvariantViolationError(
                f"{disk.node}, the leader of term {self.term}, committed entry {index} of term "
                f"{disk.term_at(index)} by counting its replicas",
                code="raft-commit-of-earlier-term",
                node=disk.node,
                steps=[
                    cite.entry(None, index, disk.term_at(index)),
                    cite.leadership(disk.node, self.term),
                ],
            )
        if self._find_majority_value(disk.config, self._match_indexes) >= index:
            return
        if index < disk.config.index and (
            self._find_majority_value(previous_config, self._match_indexes) >= index
        ):
            return
        holders = sorted(node for (node, _), last in self._match_indexes.items() if last >= index)
        raise InvariantViolationError(
            f"{disk.node} committed entry {index} without a majority of "
            f"{' '.join(sorted(disk.config.voters))}: the followers that acknowledged it are "
            f"{' '.join(holders) or 'none'}",
            code="raft-commit-without-majority",
            node=disk.node,
            steps=[
                cite.entry(disk.node, index),
                cite.entry(disk.node, disk.config.index),
                *(cite.reply(disk.node, peer) for peer in disk.config.peers(disk.node)),
            ],
        )

    def check_new_entries(self, suffix: LogSuffix[Any]) -> None:
        """Check that the leader only appends, and only entries of its term (figure 3)."""
        disk = self._disk
        for index, entry in enumerate(suffix.entries, suffix.first_index):
            if index <= disk.last_index or entry.term != self.term:
                raise InvariantViolationError(
                    f"{disk.node}, the leader of term {self.term}, wrote entry {index} of term "
                    f"{entry.term} to a log that ends with entry {disk.last_index}",
                    code="raft-leader-append-only",
                    node=disk.node,
                    steps=[disk.cite_log_end(), cite.leadership(disk.node, self.term)],
                )
            if entry.config is not None:
                self._check_config_change(index, entry.config)

    def _check_config_change(self, index: int, new: RaftConfiguration) -> None:
        """Check the rules that make the majorities of any two active configurations overlap.

        A change affects one voter, and starts after the previous change is committed (dissertation,
        4.1). An entry of the leader's term must be committed too (Ongaro, "bug in single-server
        membership changes", raft-dev, 2015).
        """
        node = self._disk.node
        old = self._disk.config
        if len(old.voters.items() ^ new.voters.items()) > 1:
            raise InvariantViolationError(
                f"the configuration in {node}'s entry {index} changes more than one voter",
                code="raft-membership-jump",
                node=node,
                steps=[cite.entry(node, old.index), cite.entry(node, index)],
            )
        if self._raft.commit_index < max(old.index, self.first_index):
            raise InvariantViolationError(
                f"{node} changed the configuration in entry {index}, before it had committed both "
                "the previous one and an entry of its term",
                code="raft-membership-overlap",
                node=node,
                steps=[
                    cite.entry(node, old.index),
                    cite.entry(node, self.first_index),
                    cite.entry(node, index),
                ],
            )

    def check_sent_entries(self, request: AppendEntries[Any]) -> None:
        """Check a request against the log, after the writes of its step (dissertation, 10.2.1)."""
        disk = self._disk
        prev_index = request.prev_log_index
        if disk.term_at(prev_index) != request.prev_log_term or (
            request.entries and not disk.has_entries(prev_index, request.entries)
        ):
            raise InvariantViolationError(
                f"{disk.node} sent the entries after entry {prev_index} of term "
                f"{request.prev_log_term}, but they are not those of its synced log",
                code="raft-log-matching",
                node=disk.node,
                steps=[cite.entry(disk.node, prev_index), disk.cite_log_end()],
            )

    def check_transfer(self, follower: NodeId) -> None:
        """Check that the leader hands over to a node with its whole log (dissertation, 3.10)."""
        self._has_transferred = True
        disk = self._disk
        if not any(
            node == follower and index >= disk.last_index
            for (node, _), index in self._match_indexes.items()
        ):
            raise InvariantViolationError(
                f"{disk.node} told {follower} to take over, before {follower} had acknowledged "
                f"entry {disk.last_index}",
                code="raft-early-transfer",
                node=disk.node,
                steps=[disk.cite_log_end(), cite.reply(disk.node, follower)],
            )
