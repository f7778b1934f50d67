"""The rules for terms and votes."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Message
from weaklink.systems.raft.invariants import cite
from weaklink.systems.raft.invariants.disk import SyncedRaftState, is_majority
from weaklink.systems.raft.message import RequestVote, RequestVoteReply, TimeoutNow
from weaklink.systems.raft.node import RaftNode


class VoterRules:
    """Checks whom a node votes for.

    Attributes:
        busy_at: The last time at which the node started, led, voted, or heard from a leader.
    """

    def __init__(self, disk: SyncedRaftState, raft: RaftNode[Any]) -> None:
        self.busy_at: Nanos = 0
        self._disk = disk
        self._timeouts = raft.timeouts
        self._latest_round = (0, -1)  # The highest (term, heartbeat round) received.
        self._promised_at: Nanos = 0  # When that round arrived. A lease may count from then.

    def on_start(self, now: Nanos) -> None:
        """Assume that the node acknowledged a heartbeat just before it started."""
        self.busy_at = now
        self._promised_at = now

    def on_heartbeat(self, term: int, round_: int, now: Nanos) -> None:
        """Record a message from the current leader."""
        self.busy_at = now
        if (term, round_) > self._latest_round:
            self._latest_round = (term, round_)
            self._promised_at = now

    def on_clock_step_back(self, now: Nanos) -> None:
        self._promised_at = min(self._promised_at, now)

    def check_reply(
        self, candidate: NodeId, request: RequestVote, reply: RequestVoteReply, now: Nanos
    ) -> None:
        """Check a vote or a pre-vote (figure 2, RequestVote; dissertation, 9.6)."""
        disk = self._disk
        kind = "pre-vote" if request.pre_vote else "vote"
        objection = self._find_objection(candidate, request)
        if not reply.granted:
            # A node may ignore candidates while it believes in a leader (dissertation, 4.2.3).
            may_ignore = request.pre_vote or (self._timeouts.lease and not request.is_transfer)
            if objection or (may_ignore and now - self.busy_at < self._timeouts.election):
                return
            raise InvariantViolationError(
                f"{disk.node} denied {candidate} its {kind} in term {request.term}, although it "
                "had no reason to",
                code="raft-vote-denied",
                node=disk.node,
                steps=[disk.cite_term(), disk.cite_log_end(), cite.heartbeat(disk.node)],
            )
        if (reply.term, reply.pre_vote) != (request.term, request.pre_vote):
            objection = "its reply names another election"
        if objection:
            raise InvariantViolationError(
                f"{disk.node} gave {candidate} its {kind} in term {request.term}, but {objection}",
                code="raft-invalid-vote",
                node=disk.node,
                steps=self._cite_objection(candidate, request),
            )
        if not request.pre_vote:
            self.check_vote(candidate, request, now)

    def _find_objection(self, candidate: NodeId, request: RequestVote) -> str:
        """Return why the node must deny a request, or "" if it need not."""
        disk = self._disk
        if request.term < disk.term or (request.pre_vote and request.term == disk.term):
            return f"it is already in term {disk.term}"
        if request.term == disk.term and disk.voted_for not in (None, candidate):
            return f"it has voted for {disk.voted_for}"
        if (request.last_log_term, request.last_log_index) < (disk.last_term, disk.last_index):
            return (
                f"its own log ends with entry {disk.last_index} of term {disk.last_term}, and the "
                f"candidate's with entry {request.last_log_index} of term {request.last_log_term}"
            )
        if request.disk_id != disk.claimed_disk_id:
            return "the request is for another disk"
        return ""

    def _cite_objection(self, candidate: NodeId, request: RequestVote) -> list[CitedStep]:
        disk = self._disk
        if (request.last_log_term, request.last_log_index) < (disk.last_term, disk.last_index):
            candidate_end = cite.entry(candidate, request.last_log_index, request.last_log_term)
            return [disk.cite_log_end(), candidate_end]
        if request.disk_id != disk.claimed_disk_id:
            return [cite.identity(disk.node)]
        return [disk.cite_term()]

    def check_vote(self, candidate: NodeId, request: RequestVote, now: Nanos) -> None:
        """Check that a vote is synced (figure 2), and respects a lease (dissertation, 6.4.1)."""
        disk = self._disk
        self.busy_at = now
        if (disk.term, disk.voted_for) != (request.term, candidate):
            raise InvariantViolationError(
                f"{disk.node} voted for {candidate} in term {request.term} before it had synced "
                "that vote",
                code="raft-state-not-synced",
                node=disk.node,
                steps=[disk.cite_term()],
            )
        if not self._timeouts.lease or request.is_transfer:
            return
        silence = now - self._promised_at
        if silence < self._timeouts.leader_stickiness:
            raise InvariantViolationError(
                f"{disk.node} voted for {candidate} only {format_duration(silence)} after a "
                "heartbeat or its own start, while a leader may still hold a lease",
                code="raft-vote-during-lease",
                node=disk.node,
                steps=[cite.heartbeat(disk.node)],
            )


class CandidateRules:
    """Checks why a node enters a term, and with which votes it wins."""

    def __init__(self, disk: SyncedRaftState, raft: RaftNode[Any]) -> None:
        self._disk = disk
        self._raft = raft
        # The nodes that have granted a request, by its term and whether it was for a pre-vote.
        self._voters = defaultdict[tuple[int, bool], set[NodeId]](lambda: {disk.node})

    def on_reply(self, voter: NodeId, reply: RequestVoteReply) -> None:
        """Record a vote, and check that the node counts only the votes of its term (paper, 5.2)."""
        if reply.granted:
            self._voters[reply.term, reply.pre_vote].add(voter)
        self._check_counted_votes()

    def _check_counted_votes(self) -> None:
        raft = self._raft
        if invalid := raft.votes - self._voters[raft.term, False]:
            raise InvariantViolationError(
                f"{raft.node_id} counts a vote that {min(invalid)} did not give it in term "
                f"{raft.term}",
                code="raft-votes-miscounted",
                node=raft.node_id,
                steps=[self._disk.cite_term(), cite.vote(min(invalid), raft.node_id)],
            )

    def check_victory(self) -> None:
        """Check that a new leader has the votes of a majority of its latest configuration."""
        raft = self._raft
        voters = self._voters[raft.term, False]
        if raft.voted_for != raft.node_id:
            voters = voters - {raft.node_id}
        config = self._disk.config
        if not is_majority(config, voters):
            raise InvariantViolationError(
                f"{raft.node_id} became the leader of term {raft.term} with the votes of "
                f"{' '.join(sorted(voters))}, which are no majority of "
                f"{' '.join(sorted(config.voters))}",
                code="raft-votes-miscounted",
                node=raft.node_id,
                steps=[
                    self._disk.cite_term(),
                    cite.entry(raft.node_id, config.index),
                    *(cite.vote(voter, raft.node_id) for voter in config.voters),
                ],
            )

    def check_request(self, request: RequestVote, cause: Message) -> None:
        """Check that a request describes the candidate's log, and why it was sent, truthfully."""
        disk = self._disk
        if (request.last_log_term, request.last_log_index) != (disk.last_term, disk.last_index):
            problem = (
                f"with entry {request.last_log_index} of term {request.last_log_term}, but its "
                f"log ends with entry {disk.last_index} of term {disk.last_term}"
            )
        elif request.is_transfer and type(cause) is not TimeoutNow:
            problem = "for a leadership transfer that no leader has asked for"
        else:
            return
        raise InvariantViolationError(
            f"{disk.node} requested votes {problem}",
            code="raft-invalid-campaign",
            node=disk.node,
            steps=[disk.cite_log_end()],
        )

    def check_new_term(self, old_term: int, cause: Message) -> None:
        """Check that the node has adopted a sender's term, or has started a legal election.

        A pre-vote changes no term. An election needs the pre-votes of a majority (dissertation,
        9.6), or a request from the current leader (3.10).
        """
        disk = self._disk
        if disk.voted_for == disk.node:
            is_transfer = type(cause) is TimeoutNow and cause.term == old_term
            if is_transfer or is_majority(disk.config, self._voters[disk.term, True]):
                self._check_counted_votes()
                return
            raise InvariantViolationError(
                f"{disk.node} started an election for term {disk.term} without the pre-votes of a "
                f"majority, or a request from the leader of term {old_term}",
                code="raft-invalid-campaign",
                node=disk.node,
                steps=[
                    cite.heartbeat(disk.node),
                    *(cite.vote(voter, disk.node) for voter in disk.config.voters),
                ],
            )
        is_proposed_term = getattr(cause, "pre_vote", False) and getattr(cause, "granted", True)
        if is_proposed_term or getattr(cause, "term", None) != disk.term:
            raise InvariantViolationError(
                f"{disk.node} entered term {disk.term} without a message from a node in that term",
                code="raft-invalid-term-change",
                node=disk.node,
                steps=[cite.heartbeat(disk.node)],
            )
