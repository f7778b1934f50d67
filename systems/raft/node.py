"""A Raft node: its state, its changes of role, and the interface for the service that owns it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Generic

from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import (
    CompactWal,
    Effect,
    Message,
    Persist,
    PersistSnapshot,
    ReportState,
    Send,
    WalRecord,
)
from weaklink.systems.raft.election import RaftElection
from weaklink.systems.raft.follower import RaftFollower
from weaklink.systems.raft.identity import RaftIdentity
from weaklink.systems.raft.leader import RaftLeader
from weaklink.systems.raft.limits import RaftLimits
from weaklink.systems.raft.log import ConfigurationLog, RaftLog
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    CommandT,
    CommitNotice,
    Enroll,
    EnrollReply,
    HardState,
    InstallSnapshot,
    InstallSnapshotReply,
    LogSuffix,
    RaftConfiguration,
    RaftEntry,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    RequestVoteReply,
    SnapshotRecord,
    TimeoutNow,
)
from weaklink.systems.raft.progress import FollowerProgress
from weaklink.systems.raft.roles import FOLLOWER, LEADER
from weaklink.systems.raft.timing import ELECTION_TIMER, HEARTBEAT_TIMER, RaftTimeouts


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

    def get_progress(self, node: NodeId) -> FollowerProgress | None:
        """Return what this node knows about its follower `node`, or None if that is no follower."""
        return self._leader_state.progress.get(node) if self._leader_state else None

    def committed_index_at(self, node: NodeId) -> int:
        """Return the last committed index that `node` is known to store, or 0 if it is no member.

        This node must be the leader.
        """
        assert self._leader_state is not None
        if node == self.node_id:
            return self.commit_index
        progress = self._leader_state.progress.get(node)
        return 0 if progress is None else min(progress.match_index, self.commit_index)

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
        self.snapshot_chunks = chunks
        config = self.config_log.config_at(log.snapshot_index)
        return SnapshotRecord(
            term=self.term,
            voted_for=self.voted_for,
            snapshot_index=log.snapshot_index,
            snapshot_term=log.snapshot_term,
            chunks=chunks,
            entries=self.uncompacted_entries(),
            config=config,
            identity=self.identity.record,
            peer_disk_ids=dict(self.identity.peer_disk_ids),
            archived_log=self.archived_log,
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
        self.role = LEADER
        self.leader = self.node_id
        self._report_role(self._explain_election(now))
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

    def _explain_election(self, now: Nanos) -> str:
        if self._election.is_transfer:
            return "after a leadership transfer"
        silence = format_duration(now - self._last_leader_contact)
        return f"after hearing from no leader for {silence}"

    def _report_role(self, reason: str = "") -> None:
        """Report this node's term and role to the harness. A candidate counts as a follower."""
        role = LEADER if self.role == LEADER else FOLLOWER
        data = {"role": role, "epoch": self.term}
        if reason:
            data["reason"] = reason
        self.effects.append(ReportState("role", data))
