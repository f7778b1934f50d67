"""Raft: several nodes agree on one log, and each entry that is committed stays (USENIX ATC 2014).

    follower --election timer--> trial --majority would vote--> candidate --majority voted--> leader
        ^---- a leader of this term, or any higher term -----------+---------------------------+
        ^---- no majority heard of for a while -------------------------------------------------+

Departures from the paper:
- A trial vote comes first (thesis, 9.6), so that a node that was cut off does not depose a leader.
- A leader that hears of no majority steps down (thesis, 6.2), so that its clients look elsewhere.
- The leader sends an entry before it has written it down itself (thesis, 10.2.1): the writing is
  over before it counts an answer, as Persist is a barrier.
- A configuration is an entry, in force as soon as it is in the log (thesis, 4.1), and changes one
  voter; which members remember what they promised is in Identity.
- `CommitNotice` tells followers at once of a commit; one trusts it as far as its log has been
  compared with this leader's.
- Read index (thesis, 6.4): a read waits for a round of appends *begun after it came*, and for the
  leader's first entry of its own term to be committed. With leases (6.4.1) it waits for no round.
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

FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER = "follower", "trial", "candidate", "leader"
ELECTION_TIMER, HEARTBEAT_TIMER = "election", "heartbeat"  # timers
UNENROLLED, FOUNDER, JOINER = "new", "first", "later"  # see Identity
UNKNOWN_DISK_ID = -1  # what a new node says of itself
MAX_PROMOTION_LAG = 64  # a learner this few entries behind the commit is as good as complete
MAX_BATCH_ENTRIES = 256  # entries in one Append at most
MAX_BATCH_BYTES = 1_000_000  # of the clients' data in one Append, unless its first entry has more
# Appends with entries on their way to one follower at most; later entries wait
MAX_INFLIGHT_APPENDS = 4

PendingReadIndex = tuple[NodeId | None, int]  # who asked (None: this node) and its token


class LeaderLease:
    """A leader's lease: for so long nobody else can have been elected, so that it may answer reads
    at once (Raft thesis, 6.4.1).

    A voter that has heard of a leader votes for nobody (but whom that leader named itself, see
    TimeoutNow) until `Timing.steadfast` has passed on its own clock; one that has just started does
    not know whom it heard, and waits as long (see Election). So nobody is elected before that time
    has passed since the leader *sent* what a majority has answered. The lease counts from there, on
    the leader's clock, and is shorter by as much as two clocks' speeds may differ. A leader that
    has told another to lead has none for the rest of its term: whom it told may stand at any time.

    It keeps when each of its leader's rounds began: a round's Appends were sent then or later.
    `duration` is 0 where there are no leases.
    """

    def __init__(self, duration: Nanos) -> None:
        self.duration = duration
        self._round_starts: dict[int, Nanos] = {}

    def start_round(self, round_: int, now: Nanos) -> None:
        """Note the start of a round; rounds that are too old to matter are forgotten."""
        if not self.duration:
            return
        for expired_round in [
            r for r, started_at in self._round_starts.items() if started_at + self.duration < now
        ]:
            del self._round_starts[expired_round]
        self._round_starts[round_] = now

    def round_start_time(self, round_: int, now: Nanos) -> Nanos:
        """The time from which a voter's answer to a round, heard now, counts; 0 if it no longer
        counts."""
        return self._round_starts.get(round_, 0)

    def is_valid(self, sent_at: Nanos, now: Nanos) -> bool:
        """Whether it still runs, of what a majority has answered that was sent at `sent_at`."""
        return now < sent_at + self.duration

    def revoke(self) -> None:
        """No more leases in this term."""
        self.duration = 0


class FollowerProgress:
    """A follower as its leader knows it."""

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
        self.next_index = next_index  # the first entry not sent yet
        self.match_index = 0  # its log equals the leader's up to here, for certain
        self.inflight = 0  # Appends with entries that are not answered yet, about
        self.last_heard_at = now
        self.disk_id: int | None = None  # what it says of itself, once it has answered
        self.acked_round = 0  # the last round it has answered
        self.acked_round_start: Nanos = 0  # when that round began, or later
        self.chunks_installed = 0  # parts of the snapshot that it has, while it needs one
        self.has_advanced = False  # whether `match` has grown since the last heartbeat
        self.last_reply = (-1, 0)  # the last answer that `is_news`: its round, and its step in that

    def accept_if_newer(self, round_: int, step: int) -> bool:
        """Whether an answer is of a later round or step than the last one to which this was true.
        A copy is not, and asks for no other message: those would be copied, too, without end."""
        if (round_, step) <= self.last_reply:
            return False
        self.last_reply = (round_, step)
        return True

    def reset_inflight_if_stalled(self) -> None:
        """At a heartbeat: Appends that nothing came of are lost. What they carried is found to
        be missing by the next one, whose `prev` the follower then has not."""
        if not self.has_advanced:
            self.inflight = 0
        self.has_advanced = False


class ReadIndexQueue:
    """Reads that wait until a majority has confirmed a round begun after they came.

    One round with reads is under way at a time; those that come meanwhile share the next.
    """

    def __init__(self) -> None:
        self.round = 0  # the last round begun; every Append carries it
        # until the leader has committed in its own term
        self._deferred: list[PendingReadIndex] = []
        self._queued: list[tuple[PendingReadIndex, int]] = []
        self._in_flight: deque[tuple[int, PendingReadIndex, int]] = deque()

    def defer(self, read: PendingReadIndex) -> None:
        """Keep a read that came before the leader's first commit."""
        self._deferred.append(read)

    def take_deferred(self) -> list[PendingReadIndex]:
        """The reads kept back, which are so no longer."""
        deferred, self._deferred = self._deferred, []
        return deferred

    def enqueue(self, read: PendingReadIndex, position: int) -> bool:
        """Let a read wait for the next round; True where that should begin at once."""
        self._queued.append((read, position))
        return not self._in_flight

    def start_round(self) -> None:
        """A round begins, for all reads that have come."""
        self.round += 1
        if self._queued:
            self._in_flight.extend((self.round, read, position) for read, position in self._queued)
            self._queued = []

    def take_confirmed(self, confirmed_round: int) -> list[tuple[NodeId | None, int, int]]:
        """The reads of all rounds up to `confirmed_round`: who asked, the token, the position."""
        reads: list[tuple[NodeId | None, int, int]] = []
        while self._in_flight and self._in_flight[0][0] <= confirmed_round:
            _, (requester, token), position = self._in_flight.popleft()
            reads.append((requester, token, position))
        return reads

    @property
    def needs_round(self) -> bool:
        """Whether reads wait and no round is under way."""
        return bool(self._queued) and not self._in_flight


class RaftIdentity:
    """Whether a node remembers all that it ever promised: what it may say of itself after a start.

    A node that lost its disk has forgotten votes it gave and entries it acknowledged. If it went on
    under its old name, a leader could be elected without an entry that was acknowledged. So a node
    draws a random *mark* when it starts with nothing stored, and is one of three:

        new    nothing was stored, and nobody has said yet what that means: it promises nothing
        first  one of the first members, in the incarnation that began the service
        later  any other: it counts where the configuration in the log names its very mark

    A new node enrols: each of the first members notes (durably, once and for all) the first mark it
    hears for each name, and answers with what it has noted. With the same answer from all the
    others it is `first`; with any other answer it is `later`. One that is `later` itself vouches
    for nobody.

    Why this is sound while a minority at a time loses its disk:
    - A `first` node's mark was noted by all others before it promised anything. When it comes back
      empty, all others would have to say the new mark: none that is `first` does, for it has noted
      the old one, and none that is `later` does. So all the others would have to be new at once.
    - A voter that is not `first` is named in the configuration by its mark, and answers and votes
      count under that mark only. Its leader had it as a learner before, by a committed entry; so no
      candidate without that entry can win any more, and none that has it counts the old
      incarnation's vote, nor does a leader that has it count the old incarnation's answers: what
      was forgotten is asked for no longer. Before that, the old incarnation's answers that are
      still on their way count for what they are, as if they had come sooner: the new one adds
      nothing to them.
    The price: a new ensemble begins when all its members have once been up together.

    `peer_disk_ids` are the marks that it has noted for others.
    """

    def __init__(self, raft: RaftNode[Any], initial_members: Sequence[NodeId], rng: Random) -> None:
        self._raft = raft
        self._other_founders = tuple(node for node in initial_members if node != raft.node_id)
        self._is_initial_member = raft.node_id in initial_members
        self._rng = rng
        self._confirmed_by: set[NodeId] = set()
        self.disk_id = 0
        self.kind = UNENROLLED
        self.peer_disk_ids: dict[NodeId, int] = {}

    @property
    def claimed_disk_id(self) -> int:
        """The mark that a node's answers carry: 0 for a first member, its mark for a later one, or
        UNSURE."""
        if self.kind == FOUNDER:
            return 0
        return self.disk_id if self.kind == JOINER else UNKNOWN_DISK_ID

    @property
    def record(self) -> IdentityRecord:
        """The record of this identity."""
        return IdentityRecord(self.disk_id, self.kind)

    def load(self, record: WalRecord) -> None:
        """Something an earlier incarnation wrote down."""
        if isinstance(record, IdentityRecord):
            self.disk_id, self.kind = record.disk_id, record.kind
        elif isinstance(record, PeerIdentityRecord):
            self.peer_disk_ids[record.node] = record.disk_id
        elif isinstance(record, SnapshotRecord):
            self.load(record.identity)
            self.peer_disk_ids = dict(record.peer_disk_ids)

    def start(self, now: Nanos) -> None:
        """After a start: draw a mark where none is stored, and find out what this node is."""
        if not self.disk_id:
            self.disk_id = 1 + self._rng.getrandbits(44) + now
            self._set_kind(self._initial_kind())
        if self.kind == UNENROLLED:
            self.enroll()

    def _initial_kind(self) -> str:
        if not self._is_initial_member:
            return JOINER
        return UNENROLLED if self._other_founders else FOUNDER

    def enroll(self) -> None:
        """Ask the first members that have not answered yet."""
        for node in self._other_founders:
            if node not in self._confirmed_by:
                self._raft.send(node, Enroll(self.disk_id))

    def on_enroll(self, source: NodeId, message: Enroll, now: Nanos) -> None:
        """Note a mark, and say what is noted."""
        if source not in self.peer_disk_ids:
            self.peer_disk_ids[source] = message.disk_id
            self._raft.effects.append(Persist(PeerIdentityRecord(source, message.disk_id)))
        disk_id = 0 if self.kind == JOINER else self.peer_disk_ids[source]
        self._raft.send(source, EnrollReply(disk_id))

    def on_enroll_reply(self, source: NodeId, message: EnrollReply, now: Nanos) -> None:
        """What one of the first members has noted for this node."""
        if self.kind != UNENROLLED or source not in self._other_founders:
            return
        if message.disk_id != self.disk_id:
            self._set_kind(JOINER)
        else:
            self._confirmed_by.add(source)
            if len(self._confirmed_by) == len(self._other_founders):
                self._set_kind(FOUNDER)

    def _set_kind(self, kind: str) -> None:
        self.kind = kind
        self._raft.effects.append(Persist(self.record))
        self._raft.effects.append(ReportState("identity", {"kind": kind, "mark": self.disk_id}))


class RaftElection:
    """How long a node waits for its leader, the votes it gives, and the votes it gets."""

    def __init__(self, raft: RaftNode[Any]) -> None:
        self.raft = raft
        self._last_contact: Nanos = 0  # from a leader, or gave a vote
        self._randomized_timeout: Nanos = 0  # this time's random election timeout
        self._votes: set[NodeId] = set()

    def on_leader_contact(self, now: Nanos) -> None:
        """Note that the leader lives."""
        self._last_contact = now

    @property
    def votes(self) -> frozenset[NodeId]:
        """The nodes known to have voted for this node, in the term in which it stands or leads."""
        has_campaigned = self.raft.role in (CANDIDATE, LEADER)
        return frozenset(self._votes) if has_campaigned else frozenset()

    def reset_timer(self, now: Nanos) -> None:
        """Wait a new random time for a leader; a new node waits to hear what it is."""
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
        """The time is over, unless a leader was heard of since the timer was set."""
        raft = self.raft
        remaining = self._last_contact + self._randomized_timeout - now
        if raft.identity.kind == UNENROLLED:
            raft.identity.enroll()
            raft.effects.append(SetTimer(ELECTION_TIMER, raft.timeouts.heartbeat))
        elif remaining > 0:
            raft.effects.append(SetTimer(ELECTION_TIMER, remaining))
        else:
            self._start_pre_vote(now)

    # --- a candidate

    def _start_pre_vote(self, now: Nanos) -> None:
        """Ask whether the others would vote for this node, if it may stand."""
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
        """Ask for votes in a new term; `is_transfer` if the leader wants it so."""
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
        """A voter may; so may one that the last entry has made none, as long as that is not known
        to be committed: it may be the only one that can bring it about (thesis, 4.2.2)."""
        raft = self.raft
        configs = [raft.config]
        if raft.config.index > raft.commit_index:
            configs.append(raft.config_log.previous_config())
        return any(
            config.voters.get(raft.node_id) == raft.identity.claimed_disk_id for config in configs
        )

    def _has_majority(self) -> bool:
        config = self.raft.config
        return len(self._votes & config.voters.keys()) >= config.majority

    def _request_votes(self, term: int, *, pre_vote: bool, is_transfer: bool = False) -> None:
        raft = self.raft
        for node, disk_id in raft.config.voters.items():
            if node != raft.node_id:
                last_index, last_term = raft.log.last_index, raft.log.last_term
                raft.send(
                    node, RequestVote(term, last_index, last_term, pre_vote, disk_id, is_transfer)
                )

    def on_request_vote_reply(self, source: NodeId, reply: RequestVoteReply, now: Nanos) -> None:
        """Count the answer to an Ask."""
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
        """The leader wants this node to lead; nobody needs to be asked first."""
        raft = self.raft
        if message.term == raft.term and raft.leader == source and self._can_campaign():
            self._start_election(now, is_transfer=True)

    # --- a voter

    def on_request_vote(self, source: NodeId, request: RequestVote, now: Nanos) -> None:
        """Answer a candidate, or a node that may become one."""
        raft = self.raft
        if request.pre_vote:
            raft.send(source, self._decide_pre_vote(request, now))
            return
        if self.is_leader_sticky(now) and not request.is_transfer:
            # as if it had not been asked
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
        """Not while a leader is alive, nor for a log that is behind."""
        raft = self.raft
        is_contact_recent = now - self._last_contact < raft.timeouts.leader_stickiness
        has_live_leader = raft.role == LEADER or (raft.leader is not None and is_contact_recent)
        has_live_leader = has_live_leader or self.is_leader_sticky(now)
        granted = request.term > raft.term and not has_live_leader and self._can_vote_for(request)
        return RequestVoteReply(request.term if granted else raft.term, granted, True)

    def is_leader_sticky(self, now: Nanos) -> bool:
        """Whether a leader may have a lease that counts on this voter (see Lease)."""
        return self.raft.is_in_lease_window(now)

    def _can_vote_for(self, request: RequestVote) -> bool:
        """Whether the candidate's log is not behind, and means this very incarnation (whatever
        this node's own log says: its vote may be needed before it has heard that it is one)."""
        return request.disk_id == self.raft.identity.claimed_disk_id and self.is_log_up_to_date(
            request
        )

    def is_log_up_to_date(self, request: RequestVote) -> bool:
        """Paper, 5.4.1: a later last term wins, then the longer log."""
        return (request.last_log_term, request.last_log_index) >= (
            self.raft.log.last_term,
            self.raft.log.last_index,
        )


class RaftFollower(Generic[CommandT]):
    """What a node knows of its log compared with that of the term's leader."""

    def __init__(self, raft: RaftNode[CommandT]) -> None:
        self._raft = raft
        self._match_index = 0  # the log equals this term's leader's up to here
        self._leader_commit = 0  # this term's leader has committed up to here
        # a snapshot's parts
        self._incoming_snapshot: tuple[tuple[int, int], list[bytes]] = ((0, 0), [])

    def reset(self) -> None:
        """A new term: nothing is known of its leader's log."""
        self._match_index = self._leader_commit = 0

    def on_append_entries(
        self, source: NodeId, message: AppendEntries[CommandT], now: Nanos
    ) -> None:
        """Take entries, which also show that the leader lives."""
        raft = self._raft
        if not self._accept_leader(source, message.term, message.prev_log_index, now):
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

    def _accept_leader(self, source: NodeId, term: int, prev_index: int, now: Nanos) -> bool:
        """Follow the leader that sent this; False for a leader of an older term, which is told
        so."""
        raft = self._raft
        if term < raft.term:
            raft.send(
                source, AppendRejected(raft.term, prev_index, 0, 0, raft.identity.claimed_disk_id)
            )
            return False
        if raft.is_new_leader(source, term):
            raft.become_follower(term, source, now)
        raft.on_leader_contact(now)
        return True

    def _trim_compacted(self, message: AppendEntries[CommandT]) -> AppendEntries[CommandT]:
        """An Append that begins before this log's base, without the entries that a snapshot
        replaces: they are committed, so they are equal."""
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
        """Write down the entries from the first that this log has not, or has otherwise."""
        raft, log = self._raft, self._raft.log
        skip = 0
        if prev_index < log.last_index:
            for entry in entries:
                if not log.has_entry(prev_index + skip + 1, entry.term):
                    break
                skip += 1
        if skip == len(entries):
            return
        first_index, new_entries = prev_index + skip + 1, entries[skip:]
        assert first_index > raft.commit_index, (
            f"{raft.node_id} would overwrite committed entry {first_index}"
        )
        log.replace_suffix(first_index, new_entries)
        raft.config_log.replace_suffix(first_index, new_entries)
        raft.persist_hard_state()  # no entry on disk is of a later term than the one that is there
        raft.effects.append(Persist(LogSuffix(first_index, new_entries)))

    def _find_conflict_index(self, prev_index: int) -> int:
        """Where the leader should try again: after the log's end, or where the term begins that
        differs (paper, end of 5.3). What is committed never differs."""
        log = self._raft.log
        if prev_index > log.last_index:
            return log.last_index + 1
        return max(log.first_index_of_term(prev_index), self._raft.commit_index + 1)

    def on_commit_notice(self, source: NodeId, message: CommitNotice, now: Nanos) -> None:
        """Note that the leader has committed more."""
        if message.term == self._raft.term and self._raft.leader == source:
            self._advance_commit(message.commit_index)

    def _advance_commit(self, leader_commit: int) -> None:
        self._leader_commit = max(self._leader_commit, leader_commit)
        self._raft.commit_index = max(
            self._raft.commit_index, min(self._leader_commit, self._match_index)
        )

    # --- snapshots

    def on_install_snapshot(self, source: NodeId, message: InstallSnapshot, now: Nanos) -> None:
        """A part of a snapshot, from a leader that no longer has the entries before it."""
        raft = self._raft
        if not self._accept_leader(source, message.term, message.last_included_index, now):
            return
        chunks_received = message.total_chunks  # it is here already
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
        """Keep a part that follows the last; returns how many are here. Parts of two leaders'
        snapshots are never mixed, as they may be cut elsewhere."""
        snapshot_id = (message.term, message.last_included_index)
        incoming_id, chunks = self._incoming_snapshot
        if incoming_id != snapshot_id or message.chunk_index == 0:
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
        """Install a whole snapshot. Later entries of the log stay if they belong to its history."""
        raft, log = self._raft, self._raft.log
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
    """What one leader does about its members and its own place.

    One configuration follows another only when that is committed, and something of the leader's own
    term is (the fix to the thesis's section 4.1). Who is added is a learner first, and votes once
    its log is as good as complete; a voter that says it has lost its disk becomes a learner again
    (see Identity). Any leader goes on with what another began, as learners are in the log.
    """

    def __init__(self, leader: RaftLeader[Any], now: Nanos) -> None:
        self._leader = leader
        self._transferee: NodeId | None = None  # who is to lead
        self._transfer_deadline: Nanos = 0

    def apply_admin_action(self, action: str, node: NodeId, now: Nanos) -> bool | str:
        """See to "add-node", "remove-node" or "transfer"; True where it is so, or why it cannot
        be."""
        if action == "add-node":
            return self._add_node(node, now)
        if action == "remove-node":
            return self._remove_node(node, now)
        return (
            self._transfer_leadership(node, now) if action == "transfer" else f"unknown: {action}"
        )

    @property
    def _config(self) -> RaftConfiguration:
        return self._leader.raft.config

    def _is_config_committed(self) -> bool:
        """Whether the configuration is committed, in this leader's own term or since."""
        return (
            self._config.index <= self._leader.raft.commit_index
            and self._leader.has_committed_in_term()
        )

    def _add_node(self, node: NodeId, now: Nanos) -> bool:
        config = self._config
        if node not in config.voters and node not in config.learners:
            if self._is_config_committed():
                self._leader.propose_config(with_learner(config, node, self._next_index()), now)
            return False
        return node in config.voters and self._is_config_committed()

    def _remove_node(self, node: NodeId, now: Nanos) -> bool | str:
        config = self._config
        if node not in config.voters and node not in config.learners:
            return self._is_config_committed()
        if config.voters.keys() == {node}:
            return "it is the last"
        if self._is_config_committed():
            self._leader.propose_config(without_member(config, node, self._next_index()), now)
        return False

    def _next_index(self) -> int:
        return self._leader.raft.log.last_index + 1

    def on_follower_reply(self, node: NodeId, progress: FollowerProgress, now: Nanos) -> None:
        """A member has answered: perhaps it may vote now, or may no longer, or may lead."""
        raft, disk_id = self._leader.raft, progress.disk_id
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
            if progress.match_index >= max(config.index, raft.commit_index - MAX_PROMOTION_LAG):
                self._leader.propose_config(
                    with_voter(config, node, disk_id, self._next_index()), now
                )
        elif disk_id and config.voters.get(node, disk_id) != disk_id and len(config.voters) > 1:
            self._leader.propose_config(with_learner(config, node, self._next_index()), now)

    def on_heartbeat(self, now: Nanos) -> None:
        """Do what is due at a heartbeat. A leader whose removal is committed tells another node to
        lead, and goes. A voter that handed over leadership leads on if the other node does not take
        it."""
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
            raft.leader, self._transferee = raft.node_id, None
        else:
            raft.become_follower(raft.term, None, now)

    def _transfer_leadership(self, node: NodeId, now: Nanos) -> bool | str:
        """Let a voter lead; requests wait until it does, or an election timeout has passed."""
        raft = self._leader.raft
        if node == raft.node_id:
            return self._leader.has_committed_in_term()
        if node not in self._config.voters:
            return "it does not vote"
        if self._transferee is None and self._is_config_committed():
            self._transferee, self._transfer_deadline = node, now + raft.timeouts.election
            raft.leader = None
            self._transfer_if_caught_up()
        return False

    def _transfer_if_caught_up(self) -> None:
        """Let the heir lead if it has all of the log; else its answers will show when it has."""
        if self._transferee is not None:
            progress = self._leader.progress.get(self._transferee)
            if progress is not None and progress.match_index == self._leader.raft.log.last_index:
                self._leader.send_timeout_now(self._transferee)

    def _pick_transferee(self) -> NodeId | None:
        """The voter that holds most of the log."""
        voters = [n for n in self._config.voters if n in self._leader.progress]
        return max(voters, key=lambda n: self._leader.progress[n].match_index, default=None)


class RaftLeader(Generic[CommandT]):
    """One node's leadership of one term; gone when it steps down, and all that waited in it."""

    max_batch_entries = MAX_BATCH_ENTRIES
    reconfigurator_type: type[RaftReconfigurator] = RaftReconfigurator
    lease_type: type[LeaderLease] = LeaderLease

    def __init__(self, raft: RaftNode[CommandT], now: Nanos) -> None:
        self.raft = raft
        self.progress: dict[NodeId, FollowerProgress] = {}
        self._removed_nodes: list[NodeId] = []  # members no more, to be told when that is committed
        self._reads = ReadIndexQueue()
        self._lease = self.lease_type(raft.timeouts.lease)
        self._now = now  # a moment in the past, the last that is known
        self.reconfigurator = self.reconfigurator_type(self, now)
        self._sync_progress(now)

    def start(self, now: Nanos) -> None:
        """Start with a no-op, whose commit is that of all that earlier terms left."""
        self.raft.effects.append(SetTimer(HEARTBEAT_TIMER, self.raft.timeouts.heartbeat))
        self.propose("", 0, None, now // MS)

    def _sync_progress(self, now: Nanos) -> None:
        """Keep account of each member of the configuration, and of nobody else."""
        raft, old_progress = self.raft, self.progress
        peers = raft.config.peers(raft.node_id)
        self._removed_nodes += [node for node in old_progress if node not in peers]
        self.progress = {
            n: old_progress.get(n) or FollowerProgress(raft.log.last_index + 1, now) for n in peers
        }

    # --- the log

    def propose(self, client: str, seq: int, command: CommandT | None, time_ms: int) -> int:
        """Append an entry to the log and send it on; returns its index. `time_ms` in ms."""
        return self._append_entry(RaftEntry(self.raft.term, client, seq, command, time_ms))

    def propose_config(self, config: RaftConfiguration, now: Nanos) -> None:
        """Append a configuration, which is in force at once, and send it to all that are or were
        in it."""
        entry: RaftEntry[CommandT] = RaftEntry(self.raft.term, "", 0, None, now // MS, config)
        old_progress = self.progress
        self.raft.config_log.replace_suffix(config.index, (entry,))
        self._sync_progress(now)
        new_progress, self.progress = self.progress, {**self.progress, **old_progress}
        self._append_entry(entry, new_progress)

    def _append_entry(
        self, entry: RaftEntry[CommandT], new_progress: dict[NodeId, FollowerProgress] | None = None
    ) -> int:
        raft = self.raft
        index = raft.log.append(entry)
        for node, progress in self.progress.items():
            if progress.inflight < MAX_INFLIGHT_APPENDS:
                self._send_append_entries(node, progress)
        if new_progress is not None:
            self.progress = new_progress
        raft.effects.append(Persist(LogSuffix(index, (entry,))))
        if raft.config.voters.keys() == {raft.node_id}:
            self._advance_commit()
        return index

    def on_heartbeat(self, now: Nanos) -> None:
        """Tell all that this leader lives, and step down where it has not heard of a majority."""
        raft, self._now = self.raft, now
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
                progress.last_heard_at >= cutoff and progress.inflight < MAX_INFLIGHT_APPENDS
            )
            self._send_append_entries(node, progress, with_entries=with_entries)
        raft.effects.append(SetTimer(HEARTBEAT_TIMER, raft.timeouts.heartbeat))

    def on_follower_reply(
        self,
        source: NodeId,
        message: AppendAccepted | AppendRejected | InstallSnapshotReply,
        now: Nanos,
    ) -> None:
        """A member has answered an Append or Install of this term."""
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
        """A follower's log equals this one up to `match`."""
        progress.inflight = max(0, progress.inflight - 1)
        if message.match_index > progress.match_index:
            progress.match_index = message.match_index
            progress.next_index = max(progress.next_index, message.match_index + 1)
            progress.has_advanced = True
            if message.match_index > self.raft.commit_index:
                self._advance_commit()
        if (
            progress.next_index <= self.raft.log.last_index
            and progress.inflight < MAX_INFLIGHT_APPENDS
        ):
            self._send_append_entries(source, progress)

    def _on_append_rejected(
        self, source: NodeId, progress: FollowerProgress, message: AppendRejected
    ) -> None:
        """A follower's log is shorter or differs: try again further back."""
        if (
            message.prev_log_index <= progress.match_index
            or progress.next_index <= self.raft.log.snapshot_index
        ):
            return  # late: it has accepted more since; or it is being sent a snapshot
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
        """A member has answered an Append of this round in this term; None for one that is none.
        What an incarnation with another mark had does not hold for this one."""
        progress = self.progress.get(source)
        if progress is None:
            return None
        if progress.disk_id != message.disk_id:
            if progress.disk_id is not None:
                progress = self.progress[source] = FollowerProgress(
                    self.raft.log.last_index + 1, now
                )
            progress.disk_id = message.disk_id
        progress.last_heard_at = now
        if message.round > progress.acked_round:
            progress.acked_round = message.round
            progress.acked_round_start = self._lease.round_start_time(message.round, now)
            self._confirm_ready_reads()
        return progress

    def _on_install_snapshot_reply(
        self, source: NodeId, progress: FollowerProgress, message: InstallSnapshotReply
    ) -> None:
        """A follower has taken parts of the snapshot: send the next, or what follows it."""
        log = self.raft.log
        if (
            message.last_included_index != log.snapshot_index
            or progress.match_index >= log.snapshot_index
        ):
            return  # of an older snapshot, or late
        if not progress.accept_if_newer(message.round, message.chunks_received):
            return
        progress.has_advanced = True
        progress.chunks_installed, progress.inflight = message.chunks_received, 0
        if message.chunks_received == len(self.raft.snapshot_chunks):
            progress.match_index, progress.next_index, progress.chunks_installed = (
                log.snapshot_index,
                log.snapshot_index + 1,
                0,
            )
        self._send_append_entries(source, progress)

    def _send_snapshot_chunk(self, node: NodeId, progress: FollowerProgress) -> None:
        """Send the next part of the snapshot to a follower that is behind it."""
        raft = self.raft
        progress.inflight = 1
        log, chunks = raft.log, raft.snapshot_chunks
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
        raft = self.raft
        prev_index = progress.next_index - 1
        if prev_index < raft.log.snapshot_index:
            if with_entries and not progress.inflight:
                self._send_snapshot_chunk(node, progress)
                return
            # it cannot follow, but it can answer
            prev_index, with_entries = (raft.log.snapshot_index, False)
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
        """The first entries, as many as fit in one message."""
        if len(entries) < 2:
            return entries
        bytes_left = MAX_BATCH_BYTES
        for i, entry in enumerate(entries):
            bytes_left -= 0 if entry.command is None else self.raft.estimate_size(entry.command)
            if bytes_left < 0:
                return entries[: max(1, i)]
        return entries

    def is_follower_catching_up(self, index: int, now: Nanos) -> bool:
        """See Raft.is_waited_for."""
        cutoff = now - 3 * self.raft.timeouts.heartbeat
        return any(
            p.next_index <= index and p.last_heard_at >= cutoff for p in self.progress.values()
        )

    # --- majorities

    def _voter_progress(self) -> list[FollowerProgress | None]:
        """Each voter's account, and None for this node. One that answers under another mark than
        its own, or has not answered yet, has an account where nothing counts."""
        raft = self.raft
        voter_progress: list[FollowerProgress | None] = []
        for node, disk_id in raft.config.voters.items():
            if node == raft.node_id:
                voter_progress.append(None)
            else:
                progress = self.progress[node]
                voter_progress.append(
                    progress if progress.disk_id in (None, disk_id) else FollowerProgress(0, 0)
                )
        return voter_progress

    def quorum_size(self) -> int:
        """How many voters must hold an entry."""
        return self.raft.config.majority

    def quorum_match_index(self) -> int:
        """The last index that a majority holds."""
        match_indexes = sorted(
            self.raft.log.last_index if p is None else p.match_index for p in self._voter_progress()
        )
        return match_indexes[len(match_indexes) - self.quorum_size()]

    def can_commit(self, index: int) -> bool:
        """Only an entry of this term is committed by counting (paper, figure 8)."""
        return self.raft.log.term_at(index) == self.raft.term

    def _advance_commit(self) -> None:
        """Commit what a majority holds, if it is of this term."""
        raft, index = self.raft, self.quorum_match_index()
        if index <= raft.commit_index or not self.can_commit(index):
            return
        raft.commit_index = index
        self.broadcast_commit()
        if raft.config.index <= index:
            self._removed_nodes = []
        for requester, token in self._reads.take_deferred():
            self.read_index(requester, token)

    def broadcast_commit(self) -> None:
        """Tell all nodes of a commit at once."""
        raft = self.raft
        for node in (*self.progress, *self._removed_nodes):
            raft.send(node, CommitNotice(raft.term, raft.commit_index))

    # --- reads

    def has_committed_in_term(self) -> bool:
        """Whether something of this term is committed: it knows all that was committed before."""
        return self.raft.log.term_at(self.raft.commit_index) == self.raft.term

    def read_index(self, requester: NodeId | None, token: int, now: Nanos | None = None) -> None:
        """Confirm a read of this node (None) or another at once under a lease; else it waits for a
        round that begins after now."""
        raft = self.raft
        if not self.has_committed_in_term():
            self._reads.defer((requester, token))
        elif now is not None and self._has_lease(now):
            self._confirm_read(requester, token, make_position(raft.term, raft.commit_index))
        elif self._reads.enqueue((requester, token), make_position(raft.term, raft.commit_index)):
            self._broadcast_round()

    def _has_lease(self, now: Nanos) -> bool:
        """Whether a majority has answered what was sent so lately that nobody else leads."""
        self._now = now
        round_starts = sorted(
            now if p is None else p.acked_round_start for p in self._voter_progress()
        )
        return self._lease.is_valid(round_starts[len(round_starts) - self.quorum_size()], now)

    def _advance_round(self) -> None:
        self._reads.start_round()
        self._lease.start_round(self._reads.round, self._now)

    def _broadcast_round(self) -> None:
        self._advance_round()
        for node, progress in self.progress.items():
            self._send_append_entries(
                node, progress, with_entries=progress.inflight < MAX_INFLIGHT_APPENDS
            )
        if self.raft.config.voters.keys() == {self.raft.node_id}:
            self._confirm_ready_reads()

    def _confirm_ready_reads(self) -> None:
        """Answer the reads whose round a majority has confirmed, and begin the next round."""
        for requester, token, position in self._reads.take_confirmed(self.quorum_round()):
            self._confirm_read(requester, token, position)
        if self._reads.needs_round:
            self._broadcast_round()

    def _confirm_read(self, requester: NodeId | None, token: int, position: int) -> None:
        """Let a node (None: this one) answer a read once the entry at `position` is applied."""
        if requester is None:
            self.raft.confirmed_reads.append((token, position))
        else:
            self.raft.send(requester, ReadIndexReply(token, position))

    def quorum_round(self) -> int:
        """The last round that a majority has answered."""
        rounds = sorted(
            self._reads.round if p is None else p.acked_round for p in self._voter_progress()
        )
        return rounds[len(rounds) - self.quorum_size()]

    # --- members

    def send_timeout_now(self, node: NodeId) -> None:
        """Tell a member that has all of the log to lead."""
        self._lease.revoke()
        self.raft.send(node, TimeoutNow(self.raft.term))


class RaftTimeouts(Struct, frozen=True):
    """An election begins after `election` to twice that without a leader; a leader is heard of
    every `heartbeat`. `lease` is how long a leader may answer reads without asking (0: never, and
    nobody minds; see Lease). All in ns."""

    election: Nanos = 300 * MS
    heartbeat: Nanos = 60 * MS
    lease: Nanos = 0

    @property
    def leader_stickiness(self) -> Nanos:
        """How long after hearing from a leader a voter votes for no other node."""
        return self.election * 4 // 5


class RaftNode(Generic[CommandT]):
    """One node's part, to be embedded in a core that hands it messages and timers, applies the
    entries up to `commit_index` when that has grown, and takes `effects` to its driver. `estimate_size` says how
    many bytes a command has about, so that no message is too long for a wire.

    `confirmed_reads` holds (token, position) of reads that may be answered once the entry at `position`
    is applied; the owner empties it. `pending_restore` holds the parts of a snapshot that took the place
    of the log's beginning, for the owner to take its state from; it sets None. `config` are those
    the service begins with.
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
    ) -> None:
        self.node_id = node_id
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
        self.snapshot_chunks: tuple[bytes, ...] = ()  # of the state after entry log.base
        self.pending_restore: tuple[bytes, ...] | None = None
        self.archived_log = b""  # lines of what was left out, written down with a snapshot
        self._is_hard_state_dirty = False  # term or vote changed since they were last written down
        self._last_leader_contact: Nanos = 0  # heard from a leader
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

    # --- what the owner calls

    @property
    def is_active_leader(self) -> bool:
        """Whether this node leads, as far as it knows, and takes requests: not while it hands its
        leadership over."""
        return self.leader == self.node_id

    @property
    def has_leader_role(self) -> bool:
        """Whether this node leads, be it that it takes no requests just now."""
        return self._leader_state is not None

    @property
    def votes(self) -> frozenset[NodeId]:
        """The nodes known to have voted for this node, in the term in which it stands or leads."""
        return self._election.votes

    @property
    def config(self) -> RaftConfiguration:
        """The configuration in force."""
        return self.config_log.current

    def start(self, records: Sequence[WalRecord], now: Nanos) -> None:
        """Begin, from what earlier incarnations wrote down."""
        for record in records:
            self.identity.load(record)
            if isinstance(record, HardState):
                self.term, self.voted_for = record.term, record.voted_for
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
        """A message of another node's Raft has come."""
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

    def _load_snapshot(self, snapshot: SnapshotRecord[CommandT]) -> None:
        """Begin with a snapshot that was written down."""
        self.term, self.voted_for = snapshot.term, snapshot.voted_for
        self.log.reset(snapshot.snapshot_index, snapshot.snapshot_term)
        self.log.replace_suffix(snapshot.snapshot_index + 1, snapshot.entries)
        self.config_log.reset(snapshot.config)
        self.config_log.replace_suffix(snapshot.snapshot_index + 1, snapshot.entries)
        self.commit_index = snapshot.snapshot_index
        self.snapshot_chunks = self.pending_restore = snapshot.chunks
        self.archived_log = snapshot.archived_log

    def propose(self, client: str, seq: int, command: CommandT | None, now: Nanos) -> int:
        """Append a request to the log; returns its index. Only a leader may."""
        assert self._leader_state is not None
        return self._leader_state.propose(client, seq, command, now // MS)

    def is_in_lease_window(self, now: Nanos) -> bool:
        """Whether this node has heard of a leader, or was started, so lately that a lease may run.
        Only where there are leases."""
        return (
            bool(self.timeouts.lease)
            and now - self._last_leader_contact < self.timeouts.leader_stickiness
        )

    def last_leader_contact(self, now: Nanos) -> Nanos:
        """The time when a leader was last heard of; `now` for a leader itself."""
        return now if self._leader_state is not None else self._last_leader_contact

    def compact(self, index: int, chunks: tuple[bytes, ...]) -> None:
        """Replace the log up to a committed index by these parts of a snapshot."""
        self.log.compact(index)
        self.config_log.compact(index)
        self.effects.append(CompactWal(self._make_snapshot_record(chunks)))

    def is_follower_catching_up(self, index: int, now: Nanos) -> bool:
        """Whether this node leads, and a member that it hears of has not been sent all up to an
        index: what is left out now it could only get by a snapshot, and by another after that."""
        return self._leader_state is not None and self._leader_state.is_follower_catching_up(
            index, now
        )

    def persist_snapshot(self, chunks: tuple[bytes, ...]) -> None:
        """Persist a snapshot of everything before the log's base, together with the rest of the
        node's state."""
        self.effects.append(PersistSnapshot(self._make_snapshot_record(chunks)))
        self._is_hard_state_dirty = False

    def _make_snapshot_record(self, chunks: tuple[bytes, ...]) -> SnapshotRecord[CommandT]:
        log, peer_disk_ids = self.log, dict(self.identity.peer_disk_ids)
        self.snapshot_chunks = chunks
        config, identity = self.config_log.config_at(log.snapshot_index), self.identity.record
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
        """The log after the snapshot."""
        return self.log.entries_after(self.log.snapshot_index, len(self.log.entries))

    def read_index(self, token: int, now: Nanos) -> None:
        """Ask for a read index: (token, position) comes to `confirmed`, or is lost on the way."""
        if self._leader_state is not None:
            self._leader_state.read_index(None, token, now)
        elif self.leader is not None:
            self.send(self.leader, ReadIndex(token))

    def apply_admin_action(self, action: str, node: NodeId, now: Nanos) -> bool | str:
        """See to "add-node", "remove-node" or "transfer"; True where it is so, or why it cannot be.
        Only a leader may."""
        assert self._leader_state is not None
        return self._leader_state.reconfigurator.apply_admin_action(action, node, now)

    def take_effects(self) -> list[Effect]:
        """The effects since the last time, in order."""
        effects, self.effects = self.effects, []
        return effects

    # --- roles

    def become_leader(self, now: Nanos) -> None:
        """Begin to lead this term."""
        self.persist_hard_state()
        self.role, self.leader = LEADER, self.node_id
        self._report_role()
        self._leader_state = self.leader_type(self, now)
        self._leader_state.start(now)

    def is_new_leader(self, source: NodeId, term: int) -> bool:
        """Whether one that leads a term, not older than this node's, is not followed yet."""
        assert not (self.role == LEADER and term == self.term), "two leaders a term"
        return term > self.term or self.leader != source or self.role != FOLLOWER

    def on_leader_contact(self, now: Nanos) -> None:
        """Note that the leader lives."""
        self._last_leader_contact = now
        self._election.on_leader_contact(now)

    def become_follower(self, term: int, leader: NodeId | None, now: Nanos) -> None:
        """Be a follower in this term, of this leader if it is known."""
        if term > self.term:
            self.set_term(term, None)
        was_leader, self.role = self.role == LEADER, FOLLOWER
        self._leader_state = None
        self.leader = leader
        if was_leader or leader is not None:
            self._report_role()
        if was_leader:
            self._last_leader_contact = now
            self._election.reset_timer(now)  # its timer has run out while it led

    def set_term(self, term: int, voted_for: NodeId | None) -> None:
        """A new term, in which this node votes so, or has not yet."""
        self.term, self.voted_for, self._is_hard_state_dirty = term, voted_for, True
        self.leader = None
        self._follower_state.reset()

    def grant_vote(self, node: NodeId) -> None:
        """Vote for this node in the present term."""
        self.voted_for, self._is_hard_state_dirty = node, True

    # --- leaders and reads

    def _on_follower_reply(
        self,
        source: NodeId,
        message: AppendAccepted | AppendRejected | InstallSnapshotReply,
        now: Nanos,
    ) -> None:
        if message.term > self.term:
            self.become_follower(message.term, None, now)
        elif message.term == self.term and self._leader_state is not None:
            self._leader_state.on_follower_reply(source, message, now)

    def _on_read_index(self, source: NodeId, message: ReadIndex, now: Nanos) -> None:
        if self._leader_state is not None:
            self._leader_state.read_index(source, message.token, now)

    def _on_read_index_reply(self, source: NodeId, message: ReadIndexReply, now: Nanos) -> None:
        self.confirmed_reads.append((message.token, message.position))

    # --- effects

    def send(self, to: NodeId, message: Message) -> None:
        self.persist_hard_state()
        self.effects.append(Send(to, message))

    def persist_hard_state(self) -> None:
        """Write down term and vote, before anybody hears of them."""
        if self._is_hard_state_dirty:
            self._is_hard_state_dirty = False
            self.effects.append(Persist(HardState(self.term, self.voted_for)))

    def _report_role(self) -> None:
        role = LEADER if self.role == LEADER else FOLLOWER
        self.effects.append(ReportState("role", {"role": role, "epoch": self.term}))
