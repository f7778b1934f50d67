"""Leader election (Raft paper, 5.2), with pre-votes (Raft dissertation, 9.6)."""

from __future__ import annotations

from typing import Any

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import SetTimer
from weaklink.systems.raft.identity import UNENROLLED
from weaklink.systems.raft.message import RequestVote, RequestVoteReply, TimeoutNow
from weaklink.systems.raft.roles import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, RaftContext
from weaklink.systems.raft.timing import ELECTION_TIMER


class RaftElection:
    """A node's election timer, and its behavior as a candidate and as a voter."""

    def __init__(self, raft: RaftContext[Any]) -> None:
        self.raft = raft
        self._last_contact: Nanos = 0  # The last leader message or granted vote.
        self._randomized_timeout: Nanos = 0
        self._votes: set[NodeId] = set()
        self.is_transfer = False  # Whether the leader asked for this node's latest election.

    def on_leader_contact(self, now: Nanos) -> None:
        """Postpone the election timeout after a message from the leader."""
        self._last_contact = now

    def on_clock_step_back(self, now: Nanos) -> None:
        """Keep the next election within one timeout from `now`."""
        self._last_contact = min(self._last_contact, now)

    @property
    def votes(self) -> frozenset[NodeId]:
        """The nodes that voted for this node; empty unless it is a candidate or the leader."""
        has_campaigned = self.raft.role in (CANDIDATE, LEADER)
        return frozenset(self._votes) if has_campaigned else frozenset()

    def reset_timer(self, now: Nanos) -> None:
        """Restart the election timer with a new random timeout.

        A node that started with an empty disk must first announce its disk ID to its peers. Until
        the peers answer, the timer is set to the heartbeat interval, and triggers a repeat of the
        announcement.
        """
        raft = self.raft
        min_timeout = raft.timeouts.election
        self._last_contact = now
        self._randomized_timeout = min_timeout + raft.rng.randrange(min_timeout)
        is_unenrolled = raft.identity.kind == UNENROLLED
        delay = raft.timeouts.heartbeat if is_unenrolled else self._randomized_timeout
        raft.effects.append(SetTimer(ELECTION_TIMER, delay))

    def on_timer(self, now: Nanos) -> None:
        """Handle the election timer: start a pre-vote if the leader has been silent.

        If the election timeout has not elapsed yet, set the timer again.

        A node that started with an empty disk cannot run for election until its peers have answered
        the announcement of its disk ID. Such a node repeats the announcement instead.
        """
        raft = self.raft
        remaining = self._last_contact + self._randomized_timeout - now
        if raft.identity.kind == UNENROLLED:
            raft.identity.enroll()
            raft.effects.append(SetTimer(ELECTION_TIMER, raft.timeouts.heartbeat))
        elif remaining > 0:
            raft.effects.append(SetTimer(ELECTION_TIMER, remaining))
        else:
            self._start_pre_vote(now)

    # --- as a candidate

    def _start_pre_vote(self, now: Nanos) -> None:
        """Start a pre-vote for the next term, if this node is eligible for election."""
        raft = self.raft
        raft.leader = None
        if not self._can_campaign():
            raft.role = FOLLOWER
            self.reset_timer(now)
            return
        raft.role = PRE_CANDIDATE
        self._votes = {raft.node_id}
        self.reset_timer(now)
        if self._has_majority():
            self._start_election(now)
        else:
            self._request_votes(raft.term + 1, pre_vote=True)

    def _start_election(self, now: Nanos, *, is_transfer: bool = False) -> None:
        """Become a candidate in the next term, and request votes.

        `is_transfer` is true if the leader asked for this election (TimeoutNow). Voters then grant
        votes even if they heard from that leader recently.
        """
        raft = self.raft
        raft.set_term(raft.term + 1, raft.node_id)
        raft.role = CANDIDATE
        self.is_transfer = is_transfer
        self._votes = {raft.node_id}
        self.reset_timer(now)
        if self._has_majority():
            raft.become_leader(now)
        else:
            self._request_votes(raft.term, pre_vote=False, is_transfer=is_transfer)

    def _can_campaign(self) -> bool:
        """Return whether this node may run for election.

        It may if it is a voter, or if its removal is not yet committed, because it may be the only
        node that can commit the removal (Raft dissertation, 4.2.2).
        """
        raft = self.raft
        configs = [raft.config]
        if raft.config.index > raft.commit_index:
            configs.append(raft.config_log.previous_config())
        return any(
            config.voters.get(raft.node_id) == raft.identity.claimed_disk_id for config in configs
        )

    def _has_majority(self) -> bool:
        """Return whether a majority of voters has granted this node its vote or pre-vote."""
        config = self.raft.config
        return len(self._votes & config.voters.keys()) >= config.majority

    def _request_votes(self, term: int, *, pre_vote: bool, is_transfer: bool = False) -> None:
        """Ask all other voters for their vote in `term`, or only for a pre-vote.

        `is_transfer` tells them that the leader asked for this election.
        """
        raft = self.raft
        for node, disk_id in raft.config.voters.items():
            if node != raft.node_id:
                last_index = raft.log.last_index
                last_term = raft.log.last_term
                raft.send(
                    node, RequestVote(term, last_index, last_term, pre_vote, disk_id, is_transfer)
                )

    def on_request_vote_reply(self, source: NodeId, reply: RequestVoteReply, now: Nanos) -> None:
        """Count a vote or a pre-vote, and advance to the next role on a majority."""
        raft = self.raft
        if reply.term > raft.term and not (reply.pre_vote and reply.granted):
            raft.become_follower(reply.term, None, now)
            return
        expected_role = PRE_CANDIDATE if reply.pre_vote else CANDIDATE
        expected_term = raft.term + 1 if reply.pre_vote else raft.term
        if not reply.granted or raft.role != expected_role or reply.term != expected_term:
            return

        self._votes.add(source)
        if self._has_majority():
            if reply.pre_vote:
                self._start_election(now)
            else:
                raft.become_leader(now)

    def on_timeout_now(self, source: NodeId, message: TimeoutNow, now: Nanos) -> None:
        """Start an election without a pre-vote, because the leader is transferring leadership."""
        raft = self.raft
        if message.term == raft.term and raft.leader == source and self._can_campaign():
            self._start_election(now, is_transfer=True)

    # --- as a voter

    def on_request_vote(self, source: NodeId, request: RequestVote, now: Nanos) -> None:
        """Grant or deny a vote or a pre-vote."""
        raft = self.raft
        if request.pre_vote:
            raft.send(source, self._decide_pre_vote(request, now))
            return
        if self.is_leader_sticky(now) and not request.is_transfer:
            # Deny the vote without adopting the candidate's term.
            raft.send(source, RequestVoteReply(raft.term, granted=False, pre_vote=False))
            return
        if request.term > raft.term:
            raft.become_follower(request.term, None, now)
        is_vote_available = request.term == raft.term and raft.voted_for in (None, source)
        granted = is_vote_available and self._can_vote_for(request)
        if granted:
            raft.grant_vote(source)
            self._last_contact = now
        raft.send(source, RequestVoteReply(raft.term, granted, pre_vote=False))

    def _decide_pre_vote(self, request: RequestVote, now: Nanos) -> RequestVoteReply:
        """Grant a pre-vote unless a leader is alive or the candidate's log is behind."""
        raft = self.raft
        is_contact_recent = now - self._last_contact < raft.timeouts.leader_stickiness
        has_live_leader = raft.role == LEADER or (raft.leader is not None and is_contact_recent)
        has_live_leader = has_live_leader or self.is_leader_sticky(now)
        granted = request.term > raft.term and not has_live_leader and self._can_vote_for(request)
        return RequestVoteReply(request.term if granted else raft.term, granted, pre_vote=True)

    def is_leader_sticky(self, now: Nanos) -> bool:
        """Return whether this node must deny votes because it heard from a leader recently.

        The leader's lease relies on followers not electing another leader during that time.
        """
        return self.raft.is_in_lease_window(now)

    def _can_vote_for(self, request: RequestVote) -> bool:
        """Return whether the candidate that sent `request` qualifies for this node's vote.

        The candidate's log must be up to date. The request must also carry this node's current disk
        ID, which prevents a node from voting after it has lost its disk.

        This node need not know that it is a voter, because its vote may be needed before it learns
        that.
        """
        return request.disk_id == self.raft.identity.claimed_disk_id and self.is_log_up_to_date(
            request
        )

    def is_log_up_to_date(self, request: RequestVote) -> bool:
        """Return whether the candidate's log is at least as up-to-date (Raft paper, 5.4.1)."""
        log = self.raft.log
        return (request.last_log_term, request.last_log_index) >= (log.last_term, log.last_index)
