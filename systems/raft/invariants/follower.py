"""The rules for a follower's acknowledgments, rejections and commits."""

from __future__ import annotations

from typing import Any

from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.interfaces.state_machine import Message
from weaklink.systems.raft.invariants import cite
from weaklink.systems.raft.invariants.disk import SyncedRaftState
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    InstallSnapshot,
    InstallSnapshotReply,
)

FollowerReply = AppendAccepted | AppendRejected | InstallSnapshotReply


class FollowerRules:
    """Checks a node's replies to leaders (figure 2, AppendEntries; figure 13)."""

    def __init__(self, disk: SyncedRaftState) -> None:
        self._disk = disk
        # By term: the highest commit index received, and the highest index acknowledged.
        self._leader_commits: dict[int, int] = {}
        self._match_indexes: dict[int, int] = {}

    def on_leader_commit(self, term: int, index: int) -> None:
        """Record that the leader of `term` has announced the commit of entry `index`."""
        if index > self._leader_commits.get(term, 0):
            self._leader_commits[term] = index

    def check_reply(self, request: Message, reply: FollowerReply, commit_index: int) -> None:
        """Check a reply to `request`, before which the node had committed up to `commit_index`."""
        disk = self._disk
        if type(request) is not AppendEntries and type(request) is not InstallSnapshot:
            raise self._make_error("replied to a leader that had sent no request")
        if reply.disk_id != disk.claimed_disk_id:
            raise self._make_error("replied to a leader under the ID of another disk")
        if request.term < reply.term:
            # The sender may lead the later term by now, and would count this reply for it.
            if type(reply) is not AppendRejected or reply.round:
                raise self._make_error(
                    f"acknowledged a request of term {request.term} in term {reply.term}"
                )
        elif reply.round > request.round:
            raise self._make_error(
                f"acknowledged heartbeat {reply.round} when it received heartbeat {request.round}"
            )
        elif isinstance(request, AppendEntries):
            self._check_append_reply(request, reply, commit_index)
        elif type(reply) is InstallSnapshotReply and reply.chunks_received >= request.total_chunks:
            index = reply.last_included_index
            if not disk.covers(index, request.last_included_term):
                raise self._make_error(
                    f"acknowledged a snapshot up to entry {index}, which it has not synced"
                )
            self._record_match(reply.term, index)

    def _check_append_reply(
        self, request: AppendEntries[Any], reply: FollowerReply, commit_index: int
    ) -> None:
        disk = self._disk
        prev_index = request.prev_log_index
        has_prev_entry = disk.covers(prev_index, request.prev_log_term)
        if type(reply) is not AppendAccepted:
            if has_prev_entry:
                raise InvariantViolationError(
                    f"{disk.node} rejected the entries after {prev_index}, although its log "
                    "matches the leader's up to there",
                    code="raft-entries-rejected",
                    node=disk.node,
                    steps=[cite.entry(disk.node, prev_index, request.prev_log_term)],
                )
            return
        index = reply.match_index
        if not has_prev_entry:
            raise self._make_error(
                f"accepted the entries after entry {prev_index} of term {request.prev_log_term}, "
                "which it does not have"
            )
        if index > prev_index + len(request.entries) and index > commit_index:
            raise self._make_error(
                f"acknowledged entry {index}, but the request shows that its log matches only up "
                f"to entry {prev_index + len(request.entries)}"
            )
        if index > prev_index and not disk.has_entries(
            prev_index, request.entries[: index - prev_index]
        ):
            raise self._make_error(
                f"acknowledged the leader's entries up to {index}, but has not synced all of them"
            )
        self._record_match(reply.term, index)

    def _record_match(self, term: int, index: int) -> None:
        if index > self._match_indexes.get(term, 0):
            self._match_indexes[term] = index

    def _make_error(self, problem: str) -> InvariantViolationError:
        node = self._disk.node
        return InvariantViolationError(
            f"{node} {problem}",
            code="raft-invalid-acknowledgment",
            node=node,
            steps=[self._disk.cite_log_end(), self._disk.cite_term()],
        )

    def check_commit(self, index: int) -> None:
        """Check that the leader has committed `index`, and the logs match that far (step 5)."""
        disk = self._disk
        leader_commit = self._leader_commits.get(disk.term, 0)
        match_index = self._match_indexes.get(disk.term, 0)
        if index > leader_commit or index > match_index:
            leader = f"the leader of term {disk.term}"
            problem = (
                f"{leader} has announced commits only up to entry {leader_commit}"
                if index > leader_commit
                else f"its log is known to match that of {leader} only up to entry {match_index}"
            )
            raise InvariantViolationError(
                f"{disk.node} committed entry {index}, but {problem}",
                code="raft-follower-commit-ahead",
                node=disk.node,
                steps=[
                    cite.announced_commit(disk.node, disk.term, leader_commit),
                    cite.entry(disk.node, index),
                ],
            )
