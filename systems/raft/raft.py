"""The Raft consensus algorithm (Ongaro and Ousterhout, USENIX ATC 2014).

    follower --timeout--> pre-candidate --wins pre-vote--> candidate --wins election--> leader
        ^---- a leader of this term, or any higher term -------+--------------------------+
        ^---- no contact with a majority -------------------------------------------------+

"The dissertation" is Ongaro, "Consensus: Bridging Theory and Practice" (2014). Differences from the
paper:

- Pre-vote (dissertation, 9.6) prevents a node that was partitioned from deposing the leader.
- A leader without contact with a majority steps down (dissertation, 6.2), so that its clients try
  other nodes.
- The leader sends an entry before it persists it (dissertation, 10.2.1). Persist is a barrier, so
  the write completes before the leader counts any reply.
- A configuration takes effect as soon as it is in the log, and changes one voter at a time
  (dissertation, 4.1). `RaftIdentity` handles members that lose their disk.
- `CommitNotice` announces a commit immediately. A follower commits only as far as its log is known
  to match the leader's.
- With read index (dissertation, 6.4), a read waits for a heartbeat round that *began after it
  arrived*, and for the leader to commit an entry of the current term. With a lease (6.4.1), it does
  not wait for a round.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Generic

from msgspec import Struct

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import (
    CompactWal,
    Effect,
    Message,
    Persist,
    PersistSnapshot,
    ReportState,
    Send,
    SetTimer,
    WalRecord,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.limits import RaftLimits
from weaklink.systems.raft.log import (
    ConfigurationLog,
    RaftLog,
    with_learner,
    with_voter,
    without_member,
)
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    CommandT,
    CommitNotice,
    Enroll,
    EnrollReply,
    HardState,
    IdentityRecord,
    InstallSnapshot,
    InstallSnapshotReply,
    LogSuffix,
    PeerIdentityRecord,
    RaftConfiguration,
    RaftEntry,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    RequestVoteReply,
    SnapshotRecord,
    TimeoutNow,
    make_position,
)

FOLLOWER = "follower"
PRE_CANDIDATE = "pre-candidate"
CANDIDATE = "candidate"
LEADER = "leader"
ELECTION_TIMER = "election"
HEARTBEAT_TIMER = "heartbeat"
UNENROLLED, FOUNDER, JOINER = "new", "first", "later"  # See RaftIdentity.
UNKNOWN_DISK_ID = -1  # Claimed by an unenrolled node.
LONG_AGO = -(2**63)  # Precedes every reading of a clock, which 0 does not after a step back.

PendingReadIndex = tuple[NodeId | None, int]  # (requester, or None for this node; token)


class LeaderLease:
    """A period in which no other leader can be elected, so that reads need no round trip.

    See section 6.4.1 of the Raft dissertation. After contact with a leader, a voter denies votes
    for `RaftTimeouts.leader_stickiness` on its own clock, except in a leadership transfer. A
    restarted voter does not know its last contact, so it waits equally long. No other node can
    therefore be elected until that time has passed since the leader *sent* a message that a
    majority acknowledged. The lease counts from then, on the leader's clock, and is shortened by
    the maximum clock drift. After TimeoutNow, the leader has no lease for the rest of its term,
    because the recipient may start an election at any time.

    The class records when each heartbeat round began, which is a lower bound on when the round's
    messages were sent. A `duration` of 0 disables leases.
    """

    def __init__(self, duration: Nanos) -> None:
        self.duration = duration
        self._round_starts: dict[int, Nanos] = {}

    def start_round(self, round_: int, now: Nanos) -> None:
        """Record that the leader sends its heartbeat number `round_` at time `now`.

        A lease runs from the time at which a heartbeat was sent. Heartbeats that are older than the
        lease duration are forgotten.
        """
        if not self.duration:
            return
        for expired_round in [
            r for r, started_at in self._round_starts.items() if started_at + self.duration < now
        ]:
            del self._round_starts[expired_round]
        self._round_starts[round_] = now

    def round_start_time(self, round_: int, now: Nanos) -> Nanos:
        """Return the time at which the leader sent its heartbeat number `round_`.

        Return LONG_AGO if that time has been forgotten, because its lease has expired.
        """
        return self._round_starts.get(round_, LONG_AGO)

    def is_valid(self, sent_at: Nanos, now: Nanos) -> bool:
        """Return whether the leader's lease is still valid at `now`.

        `sent_at` is the time at which the leader sent a heartbeat that a majority acknowledged. The
        lease runs from that time.
        """
        return now < sent_at + self.duration

    def revoke(self) -> None:
        """Disable the lease for the rest of this term."""
        self.duration = 0


class FollowerProgress:
    """The leader's replication state for one follower."""

    __slots__ = (
        "acked_round",
        "acked_round_start",
        "chunks_installed",
        "disk_id",
        "has_advanced",
        "inflight",
        "last_heard_at",
        "last_reply",
        "match_index",
        "next_index",
    )

    def __init__(self, next_index: int, now: Nanos) -> None:
        self.next_index = next_index  # The first entry not yet sent.
        self.match_index = 0  # The follower's log is known to match up to here.
        self.inflight = 0  # The approximate number of unacknowledged, non-empty AppendEntries.
        self.last_heard_at = now
        self.disk_id: int | None = None  # As claimed by the follower; None until it replies.
        self.acked_round = 0
        self.acked_round_start: Nanos = LONG_AGO  # When `acked_round` began.
        self.chunks_installed = 0  # Progress of the snapshot transfer, if any.
        self.has_advanced = False  # Whether the follower has progressed since the last heartbeat.
        self.last_reply = (-1, 0)  # The last (round, step) that `accept_if_newer` accepted.

    def accept_if_newer(self, round_: int, step: int) -> bool:
        """Record a follower's reply and return True, unless it is a duplicate or outdated.

        `round_` numbers the leader's heartbeat that the reply answers. `step` orders the replies
        within one round; an example is the number of snapshot chunks received.

        The leader must not answer duplicates, or a duplicating network would multiply messages
        forever.
        """
        if (round_, step) <= self.last_reply:
            return False
        self.last_reply = (round_, step)
        return True

    def reset_inflight_if_stalled(self) -> None:
        """Assume that unacknowledged appends were lost if the follower has stalled.

        The follower has stalled if it made no progress since the previous heartbeat. Resetting the
        count of in-flight appends lets the leader send again. If entries were really lost, the
        follower rejects the next AppendEntries, which causes a retransmission.
        """
        if not self.has_advanced:
            self.inflight = 0
        self.has_advanced = False


class ReadIndexQueue:
    """Reads that wait for a majority to acknowledge a round that began after they arrived.

    Reads that arrive while a round with reads is in flight are batched into the next round.
    """

    def __init__(self) -> None:
        self.round = 0  # The current heartbeat round, which every AppendEntries carries.
        # Reads that wait for the leader's first commit in its term.
        self._deferred: list[PendingReadIndex] = []
        self._queued: list[tuple[PendingReadIndex, int]] = []
        self._in_flight: deque[tuple[int, PendingReadIndex, int]] = deque()

    def defer(self, read: PendingReadIndex) -> None:
        """Hold a read that arrived before the leader's first commit in its term."""
        self._deferred.append(read)

    def take_deferred(self) -> list[PendingReadIndex]:
        """Remove and return the reads that were passed to `defer`."""
        deferred = self._deferred
        self._deferred = []
        return deferred

    def enqueue(self, read: PendingReadIndex, position: int) -> bool:
        """Queue a read until the next heartbeat confirms that this node is the leader.

        `position` is the read index: the leader's commit position when the read arrived. Return
        True if the caller should send that heartbeat now, because no earlier reads are waiting for
        one.
        """
        self._queued.append((read, position))
        return not self._in_flight

    def start_round(self) -> None:
        """Start a new heartbeat round, whose acknowledgment will confirm all queued reads."""
        self.round += 1
        if self._queued:
            self._in_flight.extend((self.round, read, position) for read, position in self._queued)
            self._queued = []

    def take_confirmed(self, confirmed_round: int) -> list[tuple[NodeId | None, int, int]]:
        """Remove and return the waiting reads that the leader may now answer.

        `confirmed_round` is the number of the latest heartbeat that a majority has acknowledged.
        Each read is returned as `(requester, token, read index)`. The requester is None for a read
        on the leader itself.
        """
        reads: list[tuple[NodeId | None, int, int]] = []
        while self._in_flight and self._in_flight[0][0] <= confirmed_round:
            _, (requester, token), position = self._in_flight.popleft()
            reads.append((requester, token, position))
        return reads

    @property
    def needs_round(self) -> bool:
        """Whether the leader should send a heartbeat now, to confirm the queued reads.

        This is false while earlier reads are still waiting for their heartbeat's acknowledgments.
        """
        return bool(self._queued) and not self._in_flight


class RaftIdentity:
    """A node's disk identity, which keeps Raft safe when a node loses its disk.

    Such a node has forgotten its votes and the entries that it acknowledged. If it still counted as
    the same voter, a leader could be elected without a committed entry. A node that starts with an
    empty disk therefore generates a random *disk ID*, and is one of three kinds:

        UNENROLLED  its status is not yet known; its votes and acknowledgments do not count
        FOUNDER     an initial member that still has its original disk
        JOINER      any other node; it counts only if the configuration names its disk ID

    An unenrolled node sends its ID to all other nodes, including spares, which may have the data
    by now. Until it learns of a term, each of them durably records the first ID that it receives
    from that node. It replies with the recorded ID. The node is a founder if all replies match its
    ID, and a joiner otherwise. A joiner that knows of a term confirms no ID.

    This is safe as long as only a minority loses its disks at a time:

    - All other nodes recorded a founder's ID before it voted or acknowledged anything. To become a
      founder again after losing its disk, it would need all of them to confirm its new ID. A node
      that has kept its disk has recorded the old ID, and one that has recovered knows of a term.
      Each of them would therefore have to be without data when it is asked.
    - The configuration names a joiner by its disk ID, and its votes and acknowledgments count only
      under that ID. Before it became a voter, a committed entry made it a learner. No candidate
      without that entry can win, and no candidate or leader with it counts the old disk's votes or
      acknowledgments, so the forgotten state is no longer needed. Until then, messages from the old
      incarnation that are still in flight count as if they had arrived earlier, and the new
      incarnation adds nothing to them.

    The cost is that a new cluster cannot start until all its nodes have been up. A majority is not
    enough: if n1 and n2 commit an entry before n3 starts, and n1 then loses its disk, n1 and n3
    look exactly like a new cluster in which n2 has not started.

    `peer_disk_ids` holds the IDs that this node has recorded for other nodes.
    """

    def __init__(self, raft: RaftNode[Any], initial_members: Sequence[NodeId], rng: Random) -> None:
        self._raft = raft
        all_nodes = (*initial_members, *raft.spares)
        self._peers = tuple(node for node in all_nodes if node != raft.node_id)
        self._is_initial_member = raft.node_id in initial_members
        self._rng = rng
        self._confirmed_by: set[NodeId] = set()
        self.disk_id = 0
        self.kind = UNENROLLED
        self.peer_disk_ids: dict[NodeId, int] = {}

    @property
    def claimed_disk_id(self) -> int:
        """The ID that this node puts in its messages, so that peers detect a lost disk.

        Votes and acknowledgments count only if this ID matches the one in the cluster
        configuration. The ID is 0 for an initial member that has its original disk, and `disk_id`
        for a node that joined later. It is UNKNOWN_DISK_ID until the node knows which case applies.
        """
        if self.kind == FOUNDER:
            return 0
        return self.disk_id if self.kind == JOINER else UNKNOWN_DISK_ID

    @property
    def record(self) -> IdentityRecord:
        """The record that stores this node's disk ID and membership status on disk."""
        return IdentityRecord(self.disk_id, self.kind)

    def load(self, record: WalRecord) -> None:
        """Restore identity state from a WAL record. Unrelated records are ignored."""
        if isinstance(record, IdentityRecord):
            self.disk_id = record.disk_id
            self.kind = record.kind
        elif isinstance(record, PeerIdentityRecord):
            self.peer_disk_ids[record.node] = record.disk_id
        elif isinstance(record, SnapshotRecord):
            self.load(record.identity)
            self.peer_disk_ids = dict(record.peer_disk_ids)

    def start(self, now: Nanos) -> None:
        """Give an empty disk a random ID, and announce the ID to the other nodes.

        Their replies tell this node whether it is starting for the first time or has lost an
        earlier disk. A node that already knows the answer sends no announcement.
        """
        if not self.disk_id:
            self.disk_id = 1 + self._rng.getrandbits(44) + abs(now)
            self._set_kind(self._initial_kind())
        if self.kind == UNENROLLED:
            self.enroll()

    def _initial_kind(self) -> str:
        if not self._is_initial_member:
            return JOINER
        return UNENROLLED if self._peers else FOUNDER

    def enroll(self) -> None:
        """Send this node's disk ID to the nodes that have not yet confirmed it."""
        for node in self._peers:
            if node not in self._confirmed_by:
                self._raft.send(node, Enroll(self.disk_id))

    def on_enroll(self, source: NodeId, message: Enroll, now: Nanos) -> None:
        """Answer a peer that has announced the random ID of its disk.

        The reply holds the first ID that the peer ever announced, which this node stores durably.
        If the reply differs from the peer's current ID, the peer learns that it must rejoin as a
        new member.

        Once it knows of a term, a node that joined later cannot vouch for any ID, and replies with
        0. Before that it must, or a disk lost before the first election could leave no founders.
        """
        if source not in self.peer_disk_ids and self._raft.term == 0:
            self.peer_disk_ids[source] = message.disk_id
            self._raft.effects.append(Persist(PeerIdentityRecord(source, message.disk_id)))
        disk_id = self.peer_disk_ids.get(source, 0)
        if self.kind == JOINER and self._raft.term > 0:
            disk_id = 0
        self._raft.send(source, EnrollReply(disk_id))

    def on_enroll_reply(self, source: NodeId, message: EnrollReply, now: Nanos) -> None:
        """Handle a peer's answer to this node's announcement of its disk ID.

        If the answer holds a different ID, this node cannot prove that it has its original disk.
        The node must then rejoin as a new member (JOINER). Once all other nodes have
        confirmed the ID, the node counts as an initial member (FOUNDER).
        """
        if self.kind != UNENROLLED or source not in self._peers:
            return
        if message.disk_id != self.disk_id:
            self._set_kind(JOINER)
        else:
            self._confirmed_by.add(source)
            if len(self._confirmed_by) == len(self._peers):
                self._set_kind(FOUNDER)

    def _set_kind(self, kind: str) -> None:
        """Persist and report this node's membership status: UNENROLLED, FOUNDER or JOINER."""
        self.kind = kind
        self._raft.effects.append(Persist(self.record))
        self._raft.effects.append(ReportState("identity", {"kind": kind, "mark": self.disk_id}))


class RaftElection:
    """A node's election timer, and its behavior as a candidate and as a voter."""

    def __init__(self, raft: RaftNode[Any]) -> None:
        self.raft = raft
        self._last_contact: Nanos = 0  # The last leader message or granted vote.
        self._randomized_timeout: Nanos = 0
        self._votes: set[NodeId] = set()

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
        self._last_contact, self._randomized_timeout = (
            now,
            min_timeout + raft.rng.randrange(min_timeout),
        )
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
        role, term = (PRE_CANDIDATE, raft.term + 1) if reply.pre_vote else (CANDIDATE, raft.term)
        if not reply.granted or raft.role != role or reply.term != term:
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
            raft.send(source, RequestVoteReply(raft.term, False, False))
            return
        if request.term > raft.term:
            raft.become_follower(request.term, None, now)
        is_vote_available = request.term == raft.term and raft.voted_for in (None, source)
        granted = is_vote_available and self._can_vote_for(request)
        if granted:
            raft.grant_vote(source)
            self._last_contact = now
        raft.send(source, RequestVoteReply(raft.term, granted, False))

    def _decide_pre_vote(self, request: RequestVote, now: Nanos) -> RequestVoteReply:
        """Grant a pre-vote unless a leader is alive or the candidate's log is behind."""
        raft = self.raft
        is_contact_recent = now - self._last_contact < raft.timeouts.leader_stickiness
        has_live_leader = raft.role == LEADER or (raft.leader is not None and is_contact_recent)
        has_live_leader = has_live_leader or self.is_leader_sticky(now)
        granted = request.term > raft.term and not has_live_leader and self._can_vote_for(request)
        return RequestVoteReply(request.term if granted else raft.term, granted, True)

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
        return (request.last_log_term, request.last_log_index) >= (
            self.raft.log.last_term,
            self.raft.log.last_index,
        )


class RaftFollower(Generic[CommandT]):
    """The follower's side of log replication and snapshot transfer."""

    def __init__(self, raft: RaftNode[CommandT]) -> None:
        self._raft = raft
        self._match_index = 0  # The log matches the current leader's up to here.
        self._leader_commit = 0  # The current leader's commit index.
        self._latest_round = (0, 0)  # The highest (term, heartbeat round) that has arrived.
        # ((term, last included index), chunks received so far)
        self._incoming_snapshot: tuple[tuple[int, int], list[bytes]] = ((0, 0), [])

    def reset(self) -> None:
        """Forget the previous leader's match and commit indexes at the start of a new term."""
        self._match_index = self._leader_commit = 0

    def on_append_entries(
        self, source: NodeId, message: AppendEntries[CommandT], now: Nanos
    ) -> None:
        """Check log consistency, append the entries, advance the commit index, and reply."""
        raft = self._raft
        if not self._accept_leader(source, message, message.prev_log_index, now):
            return
        message = self._trim_compacted(message)
        disk_id = raft.identity.claimed_disk_id
        if not raft.log.has_entry(message.prev_log_index, message.prev_log_term):
            conflict_index = self._find_conflict_index(message.prev_log_index)
            raft.send(
                source,
                AppendRejected(
                    raft.term, message.prev_log_index, conflict_index, message.round, disk_id
                ),
            )
            return
        match_index = message.prev_log_index + len(message.entries)
        if message.entries:
            self.merge_entries(message.prev_log_index, message.entries)
        self._match_index = max(self._match_index, match_index)
        self._advance_commit(message.leader_commit)
        raft.send(source, AppendAccepted(raft.term, match_index, message.round, disk_id))

    def _accept_leader(
        self,
        source: NodeId,
        message: AppendEntries[CommandT] | InstallSnapshot,
        prev_index: int,
        now: Nanos,
    ) -> bool:
        """Accept `source` as the leader and return True, unless the message's term is stale.

        For a stale term, send a rejection for `prev_index` and return False.
        """
        raft = self._raft
        term = message.term
        if term < raft.term:
            raft.send(
                source, AppendRejected(raft.term, prev_index, 0, 0, raft.identity.claimed_disk_id)
            )
            return False
        if raft.is_new_leader(source, term):
            raft.become_follower(term, source, now)
        # Late copies of a dead leader's heartbeats must not postpone the election. The reply to one
        # is safe for a lease, because this node has had contact since a later round began.
        if (term, message.round) >= self._latest_round:
            self._latest_round = (term, message.round)
            raft.on_leader_contact(now)
        return True

    def _trim_compacted(self, message: AppendEntries[CommandT]) -> AppendEntries[CommandT]:
        """Return `message` without the entries that this node's snapshot already covers.

        Those entries are committed, so they are known to match.
        """
        log = self._raft.log
        overlap = log.snapshot_index - message.prev_log_index
        if overlap <= 0:
            return message
        rest = message.entries[overlap:]
        return AppendEntries(
            message.term,
            log.snapshot_index,
            log.snapshot_term,
            rest,
            message.leader_commit,
            message.round,
        )

    def merge_entries(self, prev_index: int, entries: tuple[RaftEntry[CommandT], ...]) -> None:
        """Append and persist those `entries` that the log lacks, replacing any conflicting suffix.

        The first of `entries` belongs at index `prev_index + 1`.
        """
        raft = self._raft
        log = self._raft.log
        skip = 0
        if prev_index < log.last_index:
            for entry in entries:
                if not log.has_entry(prev_index + skip + 1, entry.term):
                    break
                skip += 1
        if skip == len(entries):
            return
        first_index = prev_index + skip + 1
        new_entries = entries[skip:]
        assert first_index > raft.commit_index, (
            f"{raft.node_id} would overwrite committed entry {first_index}"
        )
        log.replace_suffix(first_index, new_entries)
        raft.config_log.replace_suffix(first_index, new_entries)
        raft.persist_hard_state()  # The stored term must never be behind a stored entry.
        raft.effects.append(Persist(LogSuffix(first_index, new_entries)))

    def _find_conflict_index(self, prev_index: int) -> int:
        """Return the index from which the leader should retry after a mismatch at `prev_index`.

        It is the index after the end of the log, or the first uncommitted index of the conflicting
        term (Raft paper, end of 5.3).
        """
        log = self._raft.log
        if prev_index > log.last_index:
            return log.last_index + 1
        return max(log.first_index_of_term(prev_index), self._raft.commit_index + 1)

    def on_commit_notice(self, source: NodeId, message: CommitNotice, now: Nanos) -> None:
        """Advance the commit index if the notice is from the current leader."""
        if message.term == self._raft.term and self._raft.leader == source:
            self._advance_commit(message.commit_index)

    def _advance_commit(self, leader_commit: int) -> None:
        """Commit up to `leader_commit`, but only as far as the log matches the leader's."""
        self._leader_commit = max(self._leader_commit, leader_commit)
        self._raft.commit_index = max(
            self._raft.commit_index, min(self._leader_commit, self._match_index)
        )

    # --- snapshots

    def on_install_snapshot(self, source: NodeId, message: InstallSnapshot, now: Nanos) -> None:
        """Store a chunk of the leader's snapshot, and reply with the number received."""
        raft = self._raft
        if not self._accept_leader(source, message, message.last_included_index, now):
            return
        chunks_received = message.total_chunks  # Unless the snapshot is still needed.
        if message.last_included_index > raft.commit_index:
            chunks_received = self._store_chunk(message)
        disk_id = raft.identity.claimed_disk_id
        raft.send(
            source,
            InstallSnapshotReply(
                raft.term, message.last_included_index, chunks_received, message.round, disk_id
            ),
        )

    def _store_chunk(self, message: InstallSnapshot) -> int:
        """Store one chunk of the leader's snapshot, and return how many have arrived.

        The last chunk causes the snapshot to be installed. A chunk from a new leader discards the
        earlier chunks, because leaders may split a snapshot differently.
        """
        snapshot_id = (message.term, message.last_included_index)
        incoming_id, chunks = self._incoming_snapshot
        if incoming_id != snapshot_id:
            chunks = []
            self._raft.effects.append(ReportState("state", {"state": "snapshot"}))
        if message.chunk_index == len(chunks):
            chunks.append(message.chunk)
        self._incoming_snapshot = (snapshot_id, chunks)
        if len(chunks) == message.total_chunks:
            self._incoming_snapshot = ((0, 0), [])
            self.install_snapshot(
                message.last_included_index,
                message.last_included_term,
                message.config,
                tuple(chunks),
            )
        return len(chunks)

    def install_snapshot(
        self, last_index: int, last_term: int, config: RaftConfiguration, chunks: tuple[bytes, ...]
    ) -> None:
        """Install and persist a complete snapshot from the leader.

        `chunks` is the serialized state, and `config` the membership, as of the entry with
        `last_index` and `last_term`. If the log contains that entry, the later entries are kept.
        """
        raft = self._raft
        log = self._raft.log
        if log.has_entry(last_index, last_term):
            log.compact(last_index)
            raft.config_log.compact(last_index)
        else:
            log.reset(last_index, last_term)
            raft.config_log.reset(config)
        self._match_index = max(self._match_index, last_index)
        raft.commit_index = last_index
        raft.pending_restore = chunks
        raft.persist_snapshot(chunks)


class RaftReconfigurator:
    """The leader's handling of membership changes and leadership transfer.

    A change starts only after the previous configuration and an entry of the leader's own term are
    committed (the published fix to section 4.1 of the Raft dissertation). A new member is a learner
    until it has nearly caught up. A voter that lost its disk becomes a learner again (see
    `RaftIdentity`). Learners are recorded in the log, so a new leader can finish a change.
    """

    def __init__(self, leader: RaftLeader[Any], now: Nanos) -> None:
        self._leader = leader
        self._transferee: NodeId | None = None  # The target of a leadership transfer.
        self._transfer_deadline: Nanos = 0

    def apply_admin_action(self, action: str, node: NodeId, now: Nanos) -> bool | str:
        """Take the next step of an "add-node", "remove-node" or "transfer" action.

        Returns:
            True if it is complete, False if it is in progress, or the reason for rejecting it.
        """
        if action == "add-node":
            return self._add_node(node, now)
        if action == "remove-node":
            return self._remove_node(node, now)
        return (
            self._transfer_leadership(node, now)
            if action == "transfer"
            else f"unknown admin action {action}"
        )

    @property
    def _config(self) -> RaftConfiguration:
        return self._leader.raft.config

    def _is_config_committed(self) -> bool:
        """Return whether the configuration and an entry of the current term are committed."""
        return (
            self._config.index <= self._leader.raft.commit_index
            and self._leader.has_committed_in_term()
        )

    def _add_node(self, node: NodeId, now: Nanos) -> bool:
        """Take the next step of adding `node` to the cluster, and return whether it is done.

        A new node is first proposed as a learner (a non-voting member). The addition is done once a
        committed configuration lists the node as a voter.
        """
        config = self._config
        if node not in config.voters and node not in config.learners:
            if self._is_config_committed():
                self._leader.propose_config(with_learner(config, node, self._next_index()), now)
            return False
        return node in config.voters and self._is_config_committed()

    def _remove_node(self, node: NodeId, now: Nanos) -> bool | str:
        """Propose the removal of `node` from the cluster, if no other change is in progress.

        Returns:
            True once the removal is committed, False until then, or the reason for rejecting it.
        """
        config = self._config
        if node not in config.voters and node not in config.learners:
            return self._is_config_committed()
        if config.voters.keys() == {node}:
            return "the node is the last voter"
        if self._is_config_committed():
            self._leader.propose_config(without_member(config, node, self._next_index()), now)
        return False

    def _next_index(self) -> int:
        return self._leader.raft.log.last_index + 1

    def on_follower_reply(self, node: NodeId, progress: FollowerProgress, now: Nanos) -> None:
        """Advance a membership change or leadership transfer after a reply from `node`.

        `progress` is the replication state of that follower. If the follower is the chosen next
        leader and has the whole log, it is asked to start an election. A learner that has caught up
        becomes a voter. A voter that has lost its disk becomes a learner.
        """
        raft = self._leader.raft
        disk_id = progress.disk_id
        if node == self._transferee and progress.match_index == raft.log.last_index:
            self._leader.send_timeout_now(node)
        if (
            disk_id is None
            or disk_id < 0
            or not raft.is_active_leader
            or not self._is_config_committed()
        ):
            return
        config = self._config
        if node in config.learners:
            if progress.match_index >= max(
                config.index, raft.commit_index - raft.limits.promotion_lag
            ):
                self._leader.propose_config(
                    with_voter(config, node, disk_id, self._next_index()), now
                )
        elif disk_id and config.voters.get(node, disk_id) != disk_id and len(config.voters) > 1:
            self._leader.propose_config(with_learner(config, node, self._next_index()), now)

    def on_heartbeat(self, now: Nanos) -> None:
        """Advance a leadership transfer, if one is needed, at each heartbeat.

        A leader that was removed from the cluster starts a transfer automatically. If a transfer
        times out, a removed leader steps down, and any other leader resumes serving requests.
        """
        raft = self._leader.raft
        if raft.node_id not in self._config.voters and self._is_config_committed():
            if raft.is_active_leader:
                raft.leader, self._transfer_deadline = None, now + raft.timeouts.election
            self._transferee = self._pick_transferee()
        if self._transferee is None:
            return
        if now < self._transfer_deadline:
            self._transfer_if_caught_up()
        elif raft.node_id in self._config.voters:
            raft.leader = raft.node_id
            self._transferee = None
        else:
            raft.become_follower(raft.term, None, now)

    def on_clock_step_back(self, now: Nanos) -> None:
        """Keep the end of a leadership transfer within one election timeout from `now`."""
        latest_deadline = now + self._leader.raft.timeouts.election
        self._transfer_deadline = min(self._transfer_deadline, latest_deadline)

    def _transfer_leadership(self, node: NodeId, now: Nanos) -> bool | str:
        """Start transferring leadership to `node`.

        Client requests wait until the transfer completes or an election timeout has passed.

        Returns:
            True if `node` is the leader, False while in progress, or the reason for rejecting it.
        """
        raft = self._leader.raft
        if node == raft.node_id:
            return self._leader.has_committed_in_term()
        if node not in self._config.voters:
            return "the node is not a voter"
        if self._transferee is None and self._is_config_committed():
            self._transferee = node
            self._transfer_deadline = now + raft.timeouts.election
            raft.leader = None
            self._transfer_if_caught_up()
        return False

    def _transfer_if_caught_up(self) -> None:
        """Tell the chosen next leader to start an election, once it has the whole log."""
        if self._transferee is not None:
            progress = self._leader.progress.get(self._transferee)
            if progress is not None and progress.match_index == self._leader.raft.log.last_index:
                self._leader.send_timeout_now(self._transferee)

    def _pick_transferee(self) -> NodeId | None:
        """Return the other voter with the highest match index, or None if there is none."""
        voters = [n for n in self._config.voters if n in self._leader.progress]
        return max(voters, key=lambda n: self._leader.progress[n].match_index, default=None)


class RaftLeader(Generic[CommandT]):
    """A leader's state for one term. It is discarded, with any pending reads, on stepping down."""

    reconfigurator_type: type[RaftReconfigurator] = RaftReconfigurator
    lease_type: type[LeaderLease] = LeaderLease

    def __init__(self, raft: RaftNode[CommandT], now: Nanos) -> None:
        self.raft = raft
        self.progress: dict[NodeId, FollowerProgress] = {}
        self._removed_nodes: list[NodeId] = []  # To be notified when their removal is committed.
        self._reads = ReadIndexQueue()
        self._lease = self.lease_type(raft.timeouts.lease)
        self._now = now  # The latest known time.
        self.reconfigurator = self.reconfigurator_type(self, now)
        self._sync_progress(now)

    @property
    def max_batch_entries(self) -> int:
        """The maximum number of entries in one AppendEntries."""
        return self.raft.limits.append_batch

    def start(self, now: Nanos) -> None:
        """Begin acting as leader: start the heartbeat timer, and append a no-op entry.

        Committing the no-op also commits any entries that remain from earlier terms.
        """
        self.raft.effects.append(SetTimer(HEARTBEAT_TIMER, self.raft.timeouts.heartbeat))
        self.propose("", 0, None, now // MS)

    def _sync_progress(self, now: Nanos) -> None:
        """Update the leader's per-follower replication state after a membership change.

        New peers get a fresh entry in `self.progress`. Peers that left the configuration lose their
        entry.
        """
        raft = self.raft
        old_progress = self.progress
        peers = raft.config.peers(raft.node_id)
        self._removed_nodes += [node for node in old_progress if node not in peers]
        self.progress = {
            n: old_progress.get(n) or FollowerProgress(raft.log.last_index + 1, now) for n in peers
        }

    # --- the log

    def propose(self, client: str, seq: int, command: CommandT | None, time_ms: int) -> int:
        """Append a log entry for request number `seq` of `client`, send it, and return its index.

        A `command` of None makes a no-op entry. `time_ms` is the entry's timestamp.
        """
        return self._append_entry(RaftEntry(self.raft.term, client, seq, command, time_ms))

    def propose_config(self, config: RaftConfiguration, now: Nanos) -> None:
        """Append and activate a configuration, and send it to both old and new members."""
        entry: RaftEntry[CommandT] = RaftEntry(self.raft.term, "", 0, None, now // MS, config)
        old_progress = self.progress
        self.raft.config_log.replace_suffix(config.index, (entry,))
        self._sync_progress(now)
        new_progress = self.progress
        self.progress = {**self.progress, **old_progress}
        self._append_entry(entry, new_progress)

    def _append_entry(
        self, entry: RaftEntry[CommandT], new_progress: dict[NodeId, FollowerProgress] | None = None
    ) -> int:
        """Append `entry` to the log, send it to followers, persist it, and return its index.

        `new_progress` is given only for an entry that changes the membership. It maps the new
        followers to their replication state, and replaces `self.progress` after the entry has been
        sent.
        """
        raft = self.raft
        index = raft.log.append(entry)
        for node, progress in self.progress.items():
            if progress.inflight < self.raft.limits.append_window:
                self._send_append_entries(node, progress)
        if new_progress is not None:
            self.progress = new_progress
        raft.effects.append(Persist(LogSuffix(index, (entry,))))
        if raft.config.voters.keys() == {raft.node_id}:
            self._advance_commit()
        return index

    def on_heartbeat(self, now: Nanos) -> None:
        """Send heartbeats, or step down if a majority has not replied recently."""
        raft = self.raft
        self._now = now
        cutoff = now - 2 * raft.timeouts.election
        contact_times = [now if p is None else p.last_heard_at for p in self._voter_progress()]
        if sum(heard_at >= cutoff for heard_at in contact_times) < raft.config.majority:
            raft.become_follower(raft.term, None, now)
            return
        self.reconfigurator.on_heartbeat(now)
        if not raft.has_leader_role:
            return
        self._advance_round()
        for node, progress in self.progress.items():
            progress.reset_inflight_if_stalled()
            with_entries = (
                progress.last_heard_at >= cutoff
                and progress.inflight < self.raft.limits.append_window
            )
            self._send_append_entries(node, progress, with_entries=with_entries)
        raft.effects.append(SetTimer(HEARTBEAT_TIMER, raft.timeouts.heartbeat))

    def on_follower_reply(
        self,
        source: NodeId,
        message: AppendAccepted | AppendRejected | InstallSnapshotReply,
        now: Nanos,
    ) -> None:
        """Handle a reply to an AppendEntries or InstallSnapshot of the current term."""
        self._now = now
        progress = self._record_reply(source, message, now)
        if progress is None:
            return
        if isinstance(message, AppendAccepted):
            self._on_append_accepted(source, progress, message)
        elif isinstance(message, AppendRejected):
            self._on_append_rejected(source, progress, message)
        else:
            self._on_install_snapshot_reply(source, progress, message)
        self.reconfigurator.on_follower_reply(source, progress, now)

    def _on_append_accepted(
        self, source: NodeId, progress: FollowerProgress, message: AppendAccepted
    ) -> None:
        """Advance the follower's match index, commit if possible, and send more entries."""
        progress.inflight = max(0, progress.inflight - 1)
        if message.match_index > progress.match_index:
            progress.match_index = message.match_index
            progress.next_index = max(progress.next_index, message.match_index + 1)
            progress.has_advanced = True
            if message.match_index > self.raft.commit_index:
                self._advance_commit()
        if (
            progress.next_index <= self.raft.log.last_index
            and progress.inflight < self.raft.limits.append_window
        ):
            self._send_append_entries(source, progress)

    def _on_append_rejected(
        self, source: NodeId, progress: FollowerProgress, message: AppendRejected
    ) -> None:
        """Move the follower's next index back, and retry."""
        if (
            message.prev_log_index <= progress.match_index
            or progress.next_index <= self.raft.log.snapshot_index
        ):
            return  # The rejection is outdated, or a snapshot transfer is in progress.
        if not progress.accept_if_newer(message.round, -message.prev_log_index):
            return
        progress.next_index = max(
            progress.match_index + 1, min(message.conflict_index, message.prev_log_index)
        )
        progress.inflight = 0
        self._send_append_entries(source, progress)

    def _record_reply(
        self,
        source: NodeId,
        message: AppendAccepted | AppendRejected | InstallSnapshotReply,
        now: Nanos,
    ) -> FollowerProgress | None:
        """Record that the follower `source` replied, and return its replication state.

        Return None if `source` is no longer in the cluster. If the reply has a new disk ID, the
        follower has lost its data, so its replication state starts afresh.
        """
        progress = self.progress.get(source)
        if progress is None:
            return None
        if progress.disk_id != message.disk_id:
            if progress.disk_id is not None:
                if message.round <= progress.acked_round:
                    return None  # It may be from an earlier disk, and would demote a good voter.
                progress = self.progress[source] = FollowerProgress(
                    self.raft.log.last_index + 1, now
                )
            progress.disk_id = message.disk_id
        if message.round >= progress.acked_round:  # An older reply is no sign of life.
            progress.last_heard_at = now
        if message.round > progress.acked_round:
            progress.acked_round = message.round
            progress.acked_round_start = self._lease.round_start_time(message.round, now)
            self._confirm_ready_reads()
        return progress

    def _on_install_snapshot_reply(
        self, source: NodeId, progress: FollowerProgress, message: InstallSnapshotReply
    ) -> None:
        """Send the next snapshot chunk or, after the last one, the entries that follow."""
        log = self.raft.log
        if (
            message.last_included_index != log.snapshot_index
            or progress.match_index >= log.snapshot_index
        ):
            return  # For an older snapshot, or outdated.
        if not progress.accept_if_newer(message.round, message.chunks_received):
            return
        progress.has_advanced = True
        progress.chunks_installed = message.chunks_received
        progress.inflight = 0
        if message.chunks_received == len(self.raft.snapshot_chunks):
            progress.match_index = log.snapshot_index
            progress.next_index = log.snapshot_index + 1
            progress.chunks_installed = 0
        self._send_append_entries(source, progress)

    def _send_snapshot_chunk(self, node: NodeId, progress: FollowerProgress) -> None:
        """Send the next snapshot chunk to a follower that needs compacted entries."""
        raft = self.raft
        progress.inflight = 1
        log = raft.log
        chunks = raft.snapshot_chunks
        chunk_index = min(progress.chunks_installed, len(chunks) - 1)
        request = InstallSnapshot(
            *(
                raft.term,
                log.snapshot_index,
                log.snapshot_term,
                chunk_index,
                len(chunks),
                chunks[chunk_index],
            ),
            *(self._reads.round, raft.config_log.config_at(log.snapshot_index)),
        )
        raft.send(node, request)

    def _send_append_entries(
        self, node: NodeId, progress: FollowerProgress, *, with_entries: bool = True
    ) -> None:
        """Send a follower its next batch of entries, or a snapshot chunk if they are compacted.

        If `with_entries` is false, send only a heartbeat.
        """
        raft = self.raft
        prev_index = progress.next_index - 1
        if prev_index < raft.log.snapshot_index:
            if with_entries and not progress.inflight:
                self._send_snapshot_chunk(node, progress)
                return
            # The follower will reject this heartbeat, but its reply still proves contact.
            prev_index = raft.log.snapshot_index
            with_entries = False
        entries = (
            self._limit_batch_size(raft.log.entries_after(prev_index, self.max_batch_entries))
            if with_entries
            else ()
        )
        if entries:
            progress.next_index += len(entries)
            progress.inflight += 1
        prev_term = raft.log.term_at(prev_index)
        round_ = self._reads.round
        raft.send(
            node,
            AppendEntries(raft.term, prev_index, prev_term, entries, raft.commit_index, round_),
        )

    def _limit_batch_size(
        self, entries: tuple[RaftEntry[CommandT], ...]
    ) -> tuple[RaftEntry[CommandT], ...]:
        """Return the longest prefix that fits in `append_bytes`, but at least one entry."""
        if len(entries) < 2:
            return entries
        bytes_left = self.raft.limits.append_bytes
        for i, entry in enumerate(entries):
            bytes_left -= 0 if entry.command is None else self.raft.estimate_size(entry.command)
            if bytes_left < 0:
                return entries[: max(1, i)]
        return entries

    def is_follower_catching_up(self, index: int, now: Nanos) -> bool:
        """Return whether a responsive follower has not yet been sent the entry at `index`."""
        cutoff = now - 3 * self.raft.timeouts.heartbeat
        return any(
            p.next_index <= index and p.last_heard_at >= cutoff for p in self.progress.values()
        )

    # --- majorities

    def _voter_progress(self) -> list[FollowerProgress | None]:
        """Return the replication state of each voter, with None for the leader itself.

        A voter that has lost its disk gets a blank state, so that it does not count toward a
        majority. The loss shows as a disk ID that differs from the one in the configuration.
        """
        raft = self.raft
        voter_progress: list[FollowerProgress | None] = []
        for node, disk_id in raft.config.voters.items():
            if node == raft.node_id:
                voter_progress.append(None)
            else:
                progress = self.progress[node]
                voter_progress.append(
                    progress
                    if progress.disk_id in (None, disk_id)
                    else FollowerProgress(0, LONG_AGO)
                )
        return voter_progress

    def quorum_size(self) -> int:
        """Return the number of voters that must store an entry to commit it."""
        return self.raft.config.majority

    def quorum_match_index(self) -> int:
        """Return the highest index that is stored on a majority of voters."""
        match_indexes = sorted(
            self.raft.log.last_index if p is None else p.match_index for p in self._voter_progress()
        )
        return match_indexes[len(match_indexes) - self.quorum_size()]

    def can_commit(self, index: int) -> bool:
        """Return whether entry `index` is of the current term (Raft paper, figure 8).

        Only such entries may be committed by counting replicas.
        """
        return self.raft.log.term_at(index) == self.raft.term

    def _advance_commit(self) -> None:
        """Commit up to the majority's match index, if that entry is of the current term."""
        raft = self.raft
        index = self.quorum_match_index()
        if index <= raft.commit_index or not self.can_commit(index):
            return
        raft.commit_index = index
        self.broadcast_commit()
        if raft.config.index <= index:
            self._removed_nodes = []
        for requester, token in self._reads.take_deferred():
            self.read_index(requester, token)

    def broadcast_commit(self) -> None:
        """Send the commit index to all peers, including those that were just removed."""
        raft = self.raft
        for node in (*self.progress, *self._removed_nodes):
            raft.send(node, CommitNotice(raft.term, raft.commit_index))

    # --- reads

    def has_committed_in_term(self) -> bool:
        """Return whether this leader has committed an entry in its current term.

        Until then, the leader's commit index may be out of date.
        """
        return self.raft.log.term_at(self.raft.commit_index) == self.raft.term

    def read_index(self, requester: NodeId | None, token: int, now: Nanos | None = None) -> None:
        """Handle a request for a read index: the log position that a read must wait for.

        With a valid lease, the leader answers at once. Otherwise it answers after a majority has
        acknowledged the next heartbeat.

        Args:
            requester: The node to answer, or None for this node.
            token: Identifies the read in the answer.
            now: The current time, or None to ignore the lease.
        """
        raft = self.raft
        if not self.has_committed_in_term():
            self._reads.defer((requester, token))
        elif now is not None and self._has_lease(now):
            self._confirm_read(requester, token, make_position(raft.term, raft.commit_index))
        elif self._reads.enqueue((requester, token), make_position(raft.term, raft.commit_index)):
            self._broadcast_round()

    def _has_lease(self, now: Nanos) -> bool:
        """Return whether a majority acknowledged a heartbeat sent within the lease duration."""
        self._now = now
        return self.is_lease_valid(now)

    def is_lease_valid(self, now: Nanos) -> bool:
        """Return whether the lease covers `now`, without changing any state."""
        round_starts = sorted(
            now if p is None else p.acked_round_start for p in self._voter_progress()
        )
        return self._lease.is_valid(round_starts[len(round_starts) - self.quorum_size()], now)

    def _advance_round(self) -> None:
        """Assign the next heartbeat its round number, without sending the heartbeat.

        Queued reads will be confirmed when a majority acknowledges this round. The round's start
        time is recorded for the leader's lease.
        """
        self._reads.start_round()
        self._lease.start_round(self._reads.round, self._now)

    def _broadcast_round(self) -> None:
        """Send a new numbered heartbeat to all followers.

        Once a majority acknowledges the heartbeat, this node is known to be the leader still, and
        the queued reads can be served.
        """
        self._advance_round()
        for node, progress in self.progress.items():
            self._send_append_entries(
                node, progress, with_entries=progress.inflight < self.raft.limits.append_window
            )
        if self.raft.config.voters.keys() == {self.raft.node_id}:
            self._confirm_ready_reads()

    def _confirm_ready_reads(self) -> None:
        """Send the read index to each waiting read for which leadership is now confirmed.

        Leadership is confirmed once a majority acknowledges a heartbeat that was sent after the
        read arrived. If newer reads are waiting, send another heartbeat.
        """
        for requester, token, position in self._reads.take_confirmed(self.quorum_round()):
            self._confirm_read(requester, token, position)
        if self._reads.needs_round:
            self._broadcast_round()

    def _confirm_read(self, requester: NodeId | None, token: int, position: int) -> None:
        """Deliver the read index `position` for the read request that `token` identifies."""
        if requester is None:
            self.raft.confirmed_reads.append((token, position))
        else:
            self.raft.send(requester, ReadIndexReply(token, position))

    def quorum_round(self) -> int:
        """Return the latest heartbeat round that a majority has acknowledged."""
        rounds = sorted(
            self._reads.round if p is None else p.acked_round for p in self._voter_progress()
        )
        return rounds[len(rounds) - self.quorum_size()]

    # --- members

    def send_timeout_now(self, node: NodeId) -> None:
        """Give up the lease, and tell `node` to start an election immediately."""
        self._lease.revoke()
        self.raft.send(node, TimeoutNow(self.raft.term))


class RaftTimeouts(Struct, frozen=True):
    """The timing parameters of Raft, in nanoseconds.

    Attributes:
        election: The minimum election timeout. The actual timeout is random, up to twice this.
        heartbeat: The interval between the leader's heartbeats.
        lease: The duration of the leader's lease (see `LeaderLease`). 0 disables leases.
    """

    election: Nanos = 300 * MS
    heartbeat: Nanos = 60 * MS
    lease: Nanos = 0

    @property
    def leader_stickiness(self) -> Nanos:
        """How long after hearing from a leader a voter votes for no other node."""
        return self.election * 4 // 5


class RaftNode(Generic[CommandT]):
    """The Raft module of one node, to be embedded in a node state machine.

    The owner passes in messages and timers, applies entries as `commit_index` grows, and returns
    `effects` to its driver.

    `initial_members` are the cluster's original voters, and `spares` are its other nodes. Call
    `start` to recover the persisted state.

    Attributes:
        estimate_size: Returns a command's approximate size in bytes, to limit the size of messages.
        confirmed_reads: The `(token, position)` of each read that may be served once `position` is
            applied. The owner empties this list.
        pending_restore: The chunks of a snapshot from which the owner must restore its state. The
            owner then sets this to None.
    """

    leader_type: type[RaftLeader[Any]] = RaftLeader
    follower_type: type[RaftFollower[Any]] = RaftFollower
    election_type: type[RaftElection] = RaftElection
    identity_type: type[RaftIdentity] = RaftIdentity

    def __init__(
        self,
        node_id: NodeId,
        initial_members: Sequence[NodeId],
        rng: Random,
        timeouts: RaftTimeouts | None = None,
        *,
        spares: Sequence[NodeId] = (),
        limits: RaftLimits = RaftLimits(),
    ) -> None:
        self.node_id = node_id
        self.spares = spares
        self.limits = limits
        self.config_log = ConfigurationLog(initial_members)
        self.identity = self.identity_type(self, initial_members, rng)
        self.rng = rng
        self.timeouts = timeouts or RaftTimeouts()
        self.estimate_size: Callable[[CommandT], int] = lambda command: 0
        self.term = 0
        self.voted_for: NodeId | None = None
        self.log: RaftLog[CommandT] = RaftLog()
        self.role = FOLLOWER
        self.leader: NodeId | None = None
        self.commit_index = 0
        self.confirmed_reads: list[tuple[int, int]] = []
        self.effects: list[Effect] = []
        self.snapshot_chunks: tuple[bytes, ...] = ()  # The state at `log.snapshot_index`.
        self.pending_restore: tuple[bytes, ...] | None = None
        # A dump of the compacted entries, in batches. It is stored with the snapshot.
        self.archived_log: tuple[bytes, ...] = ()
        self._is_hard_state_dirty = False  # The term or vote has not been persisted yet.
        self._last_leader_contact: Nanos = 0
        self._election = self.election_type(self)
        self._leader_state: RaftLeader[CommandT] | None = None
        self._follower_state: RaftFollower[CommandT] = self.follower_type(self)
        self._handlers: dict[type, Callable[[NodeId, Any, Nanos], None]] = {
            AppendEntries: self._follower_state.on_append_entries,
            AppendAccepted: self._on_follower_reply,
            AppendRejected: self._on_follower_reply,
            InstallSnapshot: self._follower_state.on_install_snapshot,
            InstallSnapshotReply: self._on_follower_reply,
            CommitNotice: self._follower_state.on_commit_notice,
            RequestVote: self._election.on_request_vote,
            RequestVoteReply: self._election.on_request_vote_reply,
            TimeoutNow: self._election.on_timeout_now,
            Enroll: self.identity.on_enroll,
            EnrollReply: self.identity.on_enroll_reply,
            ReadIndex: self._on_read_index,
            ReadIndexReply: self._on_read_index_reply,
        }

    # --- the owner's interface

    @property
    def is_active_leader(self) -> bool:
        """Whether this node is the leader and accepts requests; false during a transfer."""
        return self.leader == self.node_id

    @property
    def has_leader_role(self) -> bool:
        """Whether this node is the leader, even during a leadership transfer."""
        return self._leader_state is not None

    @property
    def votes(self) -> frozenset[NodeId]:
        """The nodes that voted for this node; empty unless it is a candidate or the leader."""
        return self._election.votes

    @property
    def config(self) -> RaftConfiguration:
        """The active configuration."""
        return self.config_log.current

    def start(self, records: Sequence[WalRecord], now: Nanos) -> None:
        """Recover from the WAL `records`, and start as a follower."""
        for record in records:
            self.identity.load(record)
            if isinstance(record, HardState):
                self.term = record.term
                self.voted_for = record.voted_for
            elif isinstance(record, SnapshotRecord):
                self._load_snapshot(record)
            elif isinstance(record, LogSuffix):
                self.log.replace_suffix(record.first_index, record.entries)
                self.config_log.replace_suffix(record.first_index, record.entries)
        self._last_leader_contact = now
        self.identity.start(now)
        self._report_role()
        self._election.reset_timer(now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> None:
        """Handle a Raft message from another node. Other messages are ignored."""
        handler = self._handlers.get(type(message))
        if handler is not None:
            handler(source, message, now)
            self.persist_hard_state()

    def on_timer(self, name: str, now: Nanos) -> None:
        """Handle an election or heartbeat timer that has fired."""
        if self._leader_state is not None:
            if name == HEARTBEAT_TIMER:
                self._leader_state.on_heartbeat(now)
        elif name == ELECTION_TIMER:
            self._election.on_timer(now)
        self.persist_hard_state()

    def on_clock_step_back(self, now: Nanos) -> None:
        """Move the times that now lie in the future to `now`, so that their timeouts still expire.

        The lease is left as it is. It cannot be made safe, since a step may go unnoticed.
        """
        self._last_leader_contact = min(self._last_leader_contact, now)
        self._election.on_clock_step_back(now)
        if self._leader_state is not None:
            self._leader_state.reconfigurator.on_clock_step_back(now)
            for progress in self._leader_state.progress.values():
                progress.last_heard_at = min(progress.last_heard_at, now)

    def _load_snapshot(self, snapshot: SnapshotRecord[CommandT]) -> None:
        """Restore the node's state from a persisted snapshot."""
        self.term = snapshot.term
        self.voted_for = snapshot.voted_for
        self.log.reset(snapshot.snapshot_index, snapshot.snapshot_term)
        self.log.replace_suffix(snapshot.snapshot_index + 1, snapshot.entries)
        self.config_log.reset(snapshot.config)
        self.config_log.replace_suffix(snapshot.snapshot_index + 1, snapshot.entries)
        self.commit_index = snapshot.snapshot_index
        self.snapshot_chunks = self.pending_restore = snapshot.chunks
        self.archived_log = snapshot.archived_log

    def propose(self, client: str, seq: int, command: CommandT | None, now: Nanos) -> int:
        """Append the command of request number `seq` of `client`, and return its log index.

        This node must be the leader. A `command` of None makes a no-op entry.
        """
        assert self._leader_state is not None
        return self._leader_state.propose(client, seq, command, now // MS)

    def is_in_lease_window(self, now: Nanos) -> bool:
        """Return whether this node heard from a leader so recently that it must deny votes.

        The leader's lease relies on this. The result is always False if leases are disabled.
        """
        return (
            bool(self.timeouts.lease)
            and now - self._last_leader_contact < self.timeouts.leader_stickiness
        )

    def holds_lease(self, now: Nanos) -> bool:
        """Return whether this node would grant a read index at `now` without asking a majority."""
        leader = self._leader_state
        return leader is not None and leader.has_committed_in_term() and leader.is_lease_valid(now)

    def last_leader_contact(self, now: Nanos) -> Nanos:
        """Return the time of the last contact with a leader, or `now` on the leader itself."""
        return now if self._leader_state is not None else self._last_leader_contact

    def compact(self, index: int, chunks: tuple[bytes, ...]) -> None:
        """Replace the log up to the committed `index` with the snapshot in `chunks`."""
        self.log.compact(index)
        self.config_log.compact(index)
        self.effects.append(CompactWal(self._make_snapshot_record(chunks)))

    def is_follower_catching_up(self, index: int, now: Nanos) -> bool:
        """Return whether this leader has yet to send entry `index` to a responsive follower.

        Compacting now would force that follower to fetch a snapshot, possibly again and again.
        """
        return self._leader_state is not None and self._leader_state.is_follower_catching_up(
            index, now
        )

    def persist_snapshot(self, chunks: tuple[bytes, ...]) -> None:
        """Persist the snapshot in `chunks`, together with the rest of the node's state."""
        self.effects.append(PersistSnapshot(self._make_snapshot_record(chunks)))
        self._is_hard_state_dirty = False

    def _make_snapshot_record(self, chunks: tuple[bytes, ...]) -> SnapshotRecord[CommandT]:
        """Return a record of this node's persistent state, with `chunks` as its snapshot.

        `chunks` is the serialized state machine. It is also stored as the node's current snapshot.
        """
        log = self.log
        peer_disk_ids = dict(self.identity.peer_disk_ids)
        self.snapshot_chunks = chunks
        config = self.config_log.config_at(log.snapshot_index)
        identity = self.identity.record
        return SnapshotRecord(
            *(
                self.term,
                self.voted_for,
                log.snapshot_index,
                log.snapshot_term,
                chunks,
                self.uncompacted_entries(),
            ),
            *(config, identity, peer_disk_ids, self.archived_log),
        )

    def uncompacted_entries(self) -> tuple[RaftEntry[CommandT], ...]:
        """Return the entries that follow the snapshot."""
        return self.log.entries_after(self.log.snapshot_index, len(self.log.entries))

    def read_index(self, token: int, now: Nanos) -> None:
        """Ask the leader for the log position that a linearizable read must wait for.

        The answer is appended to `confirmed_reads` together with `token`, which identifies the
        read. No answer arrives if the request is lost or no leader is known.
        """
        if self._leader_state is not None:
            self._leader_state.read_index(None, token, now)
        elif self.leader is not None:
            self.send(self.leader, ReadIndex(token))

    def apply_admin_action(self, action: str, node: NodeId, now: Nanos) -> bool | str:
        """Take the next step of `action` ("add-node", "remove-node" or "transfer") for `node`.

        This node must be the leader.

        Returns:
            True if it is complete, False if it is in progress, or the reason for rejecting it.
        """
        assert self._leader_state is not None
        return self._leader_state.reconfigurator.apply_admin_action(action, node, now)

    def take_effects(self) -> list[Effect]:
        """Remove and return the accumulated effects, in order."""
        effects = self.effects
        self.effects = []
        return effects

    # --- roles

    def become_leader(self, now: Nanos) -> None:
        """Become the leader of the current term."""
        self.persist_hard_state()
        self.role, self.leader = LEADER, self.node_id
        self._report_role()
        self._leader_state = self.leader_type(self, now)
        self._leader_state.start(now)

    def is_new_leader(self, source: NodeId, term: int) -> bool:
        """Return whether this node does not yet follow `source` as the leader of `term`."""
        assert not (self.role == LEADER and term == self.term), "two leaders in one term"
        return term > self.term or self.leader != source or self.role != FOLLOWER

    def on_leader_contact(self, now: Nanos) -> None:
        """Record a message from the leader, which postpones the election timeout."""
        self._last_leader_contact = now
        self._election.on_leader_contact(now)

    def become_follower(self, term: int, leader: NodeId | None, now: Nanos) -> None:
        """Become a follower in `term`. `leader` is None if the leader is not known."""
        if term > self.term:
            self.set_term(term, None)
        was_leader = self.role == LEADER
        self.role = FOLLOWER
        self._leader_state = None
        self.leader = leader
        if was_leader or leader is not None:
            self._report_role()
        if was_leader:
            self._last_leader_contact = now
            self._election.reset_timer(now)  # The timer expired during its leadership.

    def set_term(self, term: int, voted_for: NodeId | None) -> None:
        """Enter a new term with the given vote, or with no vote if `voted_for` is None."""
        self.term = term
        self.voted_for = voted_for
        self._is_hard_state_dirty = True
        self.leader = None
        self._follower_state.reset()

    def grant_vote(self, node: NodeId) -> None:
        """Vote for `node` in the current term."""
        self.voted_for = node
        self._is_hard_state_dirty = True

    # --- leaders and reads

    def _on_follower_reply(
        self,
        source: NodeId,
        message: AppendAccepted | AppendRejected | InstallSnapshotReply,
        now: Nanos,
    ) -> None:
        """Handle a follower's reply to an AppendEntries or InstallSnapshot message."""
        if message.term > self.term:
            self.become_follower(message.term, None, now)
        elif message.term == self.term and self._leader_state is not None:
            self._leader_state.on_follower_reply(source, message, now)

    def _on_read_index(self, source: NodeId, message: ReadIndex, now: Nanos) -> None:
        """Start obtaining a read index for a follower, if this node is the leader."""
        if self._leader_state is not None:
            self._leader_state.read_index(source, message.token, now)

    def _on_read_index_reply(self, source: NodeId, message: ReadIndexReply, now: Nanos) -> None:
        self.confirmed_reads.append((message.token, message.position))

    # --- effects

    def send(self, to: NodeId, message: Message) -> None:
        """Queue a message to the node `to`, after persisting any change of term or vote."""
        self.persist_hard_state()
        self.effects.append(Send(to, message))

    def persist_hard_state(self) -> None:
        """Persist the term and vote if they changed. This must precede any outgoing message."""
        if self._is_hard_state_dirty:
            self._is_hard_state_dirty = False
            self.effects.append(Persist(HardState(self.term, self.voted_for)))

    def _report_role(self) -> None:
        """Report this node's term and role to the harness. A candidate counts as a follower."""
        role = LEADER if self.role == LEADER else FOLLOWER
        self.effects.append(ReportState("role", {"role": role, "epoch": self.term}))
