"""The monitor of one incarnation of a Raft node."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import (
    CompactWal,
    Effect,
    Message,
    Persist,
    PersistSnapshot,
    Send,
    WalRecord,
)
from weaklink.systems.raft.invariants import cite
from weaklink.systems.raft.invariants.cluster import CommittedEntry, RaftClusterRecord
from weaklink.systems.raft.invariants.disk import SyncedRaftState
from weaklink.systems.raft.invariants.election import CandidateRules, VoterRules
from weaklink.systems.raft.invariants.enrollment import EnrollmentRules
from weaklink.systems.raft.invariants.follower import FollowerReply, FollowerRules
from weaklink.systems.raft.invariants.leader import LeaderRules
from weaklink.systems.raft.invariants.reads import ReadRules
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    CommitNotice,
    EnrollReply,
    HardState,
    IdentityRecord,
    InstallSnapshot,
    InstallSnapshotReply,
    LogSuffix,
    PeerIdentityRecord,
    RaftConfiguration,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    RequestVoteReply,
    SnapshotRecord,
    TimeoutNow,
    position_to_index,
)
from weaklink.systems.raft.replicated_service import ReplicatedService

MessageHandler = Callable[[NodeId, Any], None]  # Takes the sender or recipient, and the message.


class RaftMonitor:
    """Checks each step of a node; see `StepMonitor`.

    The monitor reads the node's state only to learn what it has decided: that it leads, or has
    committed or applied an entry. A subclass adds the rules of the service.

    Attributes:
        step: The number of the current step, from 1.
        message: The message that the current step handled, or None.
        commit_index: The node's commit index, as far as it has been checked.
        leader: The rules for the node's current term, if it leads.
        on_receive: The handlers for received messages, by type.
        on_send: The handlers for sent messages. `disk` has the writes that precede the message.
    """

    def __init__(
        self, cluster: RaftClusterRecord, replica: ReplicatedService, records: Sequence[WalRecord]
    ) -> None:
        self.cluster = cluster
        self.replica = replica
        self.node = replica.node_id
        self.disk = SyncedRaftState(self.node, replica.raft.config)
        for record in records:
            self.disk.store(record)
        self.step = 0
        self.now: Nanos = 0
        self.message: Message = None
        self.commit_index = 0
        self.leader: LeaderRules | None = None
        self.reads = ReadRules(self.disk)
        self._voter = VoterRules(self.disk, replica.raft)
        self._candidate = CandidateRules(self.disk, replica.raft)
        self._follower = FollowerRules(self.disk)
        self._enrollment = EnrollmentRules(self.disk, replica.all_nodes)
        self._sent_entries: list[AppendEntries[Any]] = []  # In the current step.
        self._unsynced_commits: list[CommittedEntry] = []  # In the previous step.
        self._has_unsynced_victory = False  # Likewise.
        self.on_receive: dict[type, MessageHandler] = {
            AppendEntries: self._receive_leader_request,
            InstallSnapshot: self._receive_leader_request,
            CommitNotice: self._receive_commit_notice,
            AppendAccepted: self._receive_follower_reply,
            AppendRejected: self._receive_follower_reply,
            InstallSnapshotReply: self._receive_follower_reply,
            RequestVoteReply: self._receive_vote,
            EnrollReply: self._enrollment.on_reply,
            ReadIndex: self._receive_read_index_request,
            ReadIndexReply: self._receive_read_index,
        }
        self.on_send: dict[type, MessageHandler] = {
            AppendEntries: self._send_entries,
            InstallSnapshot: self._send_snapshot,
            CommitNotice: self._send_commit_notice,
            TimeoutNow: self._send_timeout_now,
            AppendAccepted: self._send_follower_reply,
            AppendRejected: self._send_follower_reply,
            InstallSnapshotReply: self._send_follower_reply,
            RequestVote: self._send_vote_request,
            RequestVoteReply: self._send_vote,
            EnrollReply: self._enrollment.check_reply,
            ReadIndex: self._send_read_index_request,
            ReadIndexReply: self._send_read_index,
        }

    # --- hooks for subclasses

    def on_restored(self, index: int) -> None:
        """Check the state that the node has loaded from a snapshot up to entry `index`."""

    def on_applied(self, commit: CommittedEntry) -> None:
        """Check an entry that the node has applied. This follows all messages of the step."""

    def on_appended(self, suffix: LogSuffix[Any]) -> None:
        """Check the entries that the node has created as the leader."""

    def on_clock_step_back(self) -> None:
        """Move the recorded times that are later than `self.now` back to it."""
        self._voter.on_clock_step_back(self.now)

    # --- steps

    def check_step(
        self, source: NodeId, message: Message, effects: Sequence[Effect], now: Nanos
    ) -> None:
        """Check the message and the effects of a step in order, and then the node's new state."""
        raft = self.replica.raft
        disk = self.disk
        old_term = disk.term
        old_config = disk.config
        self.step += 1
        self.message = message
        previous_time = self.now
        self.now = now
        if self.step == 1:
            self._check_start()
        elif now < previous_time:
            self.on_clock_step_back()
        if self.leader:
            self._voter.busy_at = now
        if self._has_unsynced_victory:
            self._has_unsynced_victory = False
            self.cluster.add_leader(disk.term, disk)
        if self._unsynced_commits:
            self._publish_commits()
        if handler := self.on_receive.get(type(message)):
            handler(source, message)
        if raft.has_leader_role and (self.leader is None or self.leader.term != raft.term):
            self._begin_leadership()

        self._check_effects(effects)
        self._check_memory()
        if disk.term != old_term:
            self._candidate.check_new_term(old_term, message)
        if raft.commit_index != self.commit_index or self.replica.last_applied != self.commit_index:
            self._check_commit(old_config, effects)
        if self.leader:
            self._end_leader_step(self.leader, old_config)

    def _check_effects(self, effects: Sequence[Effect]) -> None:
        try:
            for effect in effects:
                if type(effect) is Send:
                    if handler := self.on_send.get(type(effect.message)):
                        handler(effect.to, effect.message)
                elif type(effect) is Persist:
                    self._check_write(effect.record)
                elif type(effect) is PersistSnapshot or type(effect) is CompactWal:
                    self._check_snapshot(effect.record, is_synced=type(effect) is PersistSnapshot)
        except InvariantViolationError as error:
            error.effect = effect
            raise

    def _publish_commits(self) -> None:
        for commit in self._unsynced_commits:
            self.cluster.add_commit(self.node, self.disk.term, commit)
        self._unsynced_commits = []

    def _begin_leadership(self) -> None:
        raft = self.replica.raft
        self._candidate.check_victory()
        # The only voter wins in the step that writes its term and vote, so a crash can undo both.
        self._has_unsynced_victory = raft.term > self.disk.term
        if not self._has_unsynced_victory:
            self.cluster.add_leader(raft.term, self.disk)
        self.leader = LeaderRules(self.disk, raft)
        for peer in self.disk.config.peers(self.node):
            self.leader.check_progress(peer)

    def _end_leader_step(self, leader: LeaderRules, old_config: RaftConfiguration) -> None:
        raft = self.replica.raft
        if self._sent_entries:
            for request in self._sent_entries:
                leader.check_sent_entries(request)
            self._sent_entries = []
        if self.disk.config is not old_config:
            self._confirm_reads(leader)
        if not raft.has_leader_role:
            self.leader = None
        elif leader.term < self.cluster.leader_term and raft.holds_lease(self.now):
            raise InvariantViolationError(
                f"{self.node} held its lease of term {leader.term} after the election of term "
                f"{self.cluster.leader_term}",
                code="raft-lease-overlap",
                node=self.node,
                steps=[cite.reply(self.node), cite.leadership(None, self.cluster.leader_term)],
            )

    # --- the disk

    def _check_write(self, record: WalRecord) -> None:
        disk = self.disk
        if type(record) is LogSuffix:
            disk.check_suffix(record, self.commit_index)
            if self.leader and self.leader.term == disk.term:
                self.leader.check_new_entries(record)
                self.on_appended(record)
            elif getattr(self.message, "term", None) != disk.term:
                raise InvariantViolationError(
                    f"{self.node} wrote entry {record.first_index} without a request from the "
                    f"leader of its term {disk.term}",
                    code="raft-not-leader",
                    node=self.node,
                    steps=[disk.cite_term(), disk.cite_log_end()],
                )
        elif type(record) is HardState:
            disk.check_hard_state(record.term, record.voted_for)
        elif type(record) is IdentityRecord:
            self._enrollment.check_identity(record)
        elif type(record) is PeerIdentityRecord:
            self._enrollment.check_peer_identity(record)
        disk.store(record)

    def _check_snapshot(self, snapshot: SnapshotRecord[Any], *, is_synced: bool) -> None:
        self.cluster.check_snapshot(self.node, snapshot)
        self.disk.check_snapshot(snapshot, is_synced=is_synced)
        self.disk.store(snapshot)

    def _check_start(self) -> None:
        self._voter.on_start(self.now)
        entries = self.replica.raft.log.entries
        if entries != self.disk.entries:
            raise InvariantViolationError(
                f"{self.node} recovered {self.disk.describe_difference(entries)}",
                code="raft-state-not-synced",
                node=self.node,
                steps=[
                    self.disk.cite_log_end(),
                    cite.snapshot(self.node, self.disk.snapshot_index),
                ],
            )

    def _check_memory(self) -> None:
        """Check that the node works with the term, vote, log and members that are on its disk.

        Figure 2 requires this before a reply. The bundled Raft promises it after every step.
        """
        raft = self.replica.raft
        log = raft.log
        disk = self.disk
        if (
            raft.term != disk.term
            or raft.voted_for != disk.voted_for
            or log.snapshot_index != disk.snapshot_index
            or len(log.entries) != len(disk.entries)
            or (log.entries and log.entries[-1].term != disk.last_term)
        ):
            raise self._make_unsynced_state_error()
        config = raft.config_log.current
        if config is not disk.config and config != disk.config:
            raise InvariantViolationError(
                f"{self.node} uses the configuration of entry {config.index}, but the latest one "
                f"in its log is that of entry {disk.config.index}",  # Dissertation, 4.1.
                code="raft-membership-not-in-log",
                node=self.node,
                steps=[
                    cite.entry(self.node, config.index),
                    cite.entry(self.node, disk.config.index),
                ],
            )

    def _make_unsynced_state_error(self) -> InvariantViolationError:
        raft = self.replica.raft
        disk = self.disk
        if (raft.term, raft.voted_for) != (disk.term, disk.voted_for):
            template = "term {} and a vote for {}"
            in_memory = template.format(raft.term, raft.voted_for or "nobody")
            synced = template.format(disk.term, disk.voted_for or "nobody")
            steps = [disk.cite_term()]
        elif raft.log.snapshot_index != disk.snapshot_index:
            in_memory = f"a snapshot up to entry {raft.log.snapshot_index}"
            synced = f"one up to entry {disk.snapshot_index}"
            steps = [cite.snapshot(self.node, disk.snapshot_index)]
        else:
            template = "a log up to entry {} of term {}"
            in_memory = template.format(raft.log.last_index, raft.log.last_term)
            synced = template.format(disk.last_index, disk.last_term)
            steps = [disk.cite_log_end(), cite.entry(self.node, raft.log.last_index)]
        return InvariantViolationError(
            f"{self.node} has {in_memory} in its memory, but its disk has {synced}",
            code="raft-state-not-synced",
            node=self.node,
            steps=steps,
        )

    # --- commits

    def _check_commit(self, old_config: RaftConfiguration, effects: Sequence[Effect]) -> None:
        """Check a new commit index, and the entries that the node has applied."""
        disk = self.disk
        index = self.replica.raft.commit_index
        self._check_commit_range(index)
        is_leader = self.leader is not None and self.leader.term == disk.term
        if self.leader and is_leader:
            self.leader.check_commit(index, old_config)
        elif self.step > 1 or index > disk.snapshot_index:
            self._follower.check_commit(index)

        if self.commit_index < disk.snapshot_index:
            self.commit_index = disk.snapshot_index
            digest = self.replica.digest_at(self.commit_index)
            self.cluster.check_state(self.node, self.commit_index, digest)
            self.on_restored(self.commit_index)
        # The only voter commits an entry in the step that writes it, so a crash can undo both.
        may_be_undone = is_leader and any(type(effect) is Persist for effect in effects)
        while self.commit_index < index:
            self.commit_index += 1
            commit = CommittedEntry(
                self.commit_index,
                disk.entries[self.commit_index - disk.snapshot_index - 1],
                self.replica.result_at(self.commit_index),
                self.replica.digest_at(self.commit_index),
            )
            if may_be_undone:
                self._unsynced_commits.append(commit)
            else:
                self.cluster.add_commit(self.node, disk.term, commit)
            self.on_applied(commit)

    def _check_commit_range(self, index: int) -> None:
        """Check that the commit index only grows, and is applied ("All Servers" in figure 2)."""
        node = self.node
        last_applied = self.replica.last_applied
        if index < self.commit_index:
            raise InvariantViolationError(
                f"{node}'s commit index decreased from {self.commit_index} to {index}",
                code="raft-commit-regressed",
                node=node,
                steps=[cite.commit(node, self.commit_index)],
            )
        if last_applied < index:
            raise InvariantViolationError(
                f"{node} has not applied committed entry {last_applied + 1}",
                code="raft-committed-entry-not-applied",
                node=node,
                steps=[cite.entry(node, last_applied + 1), cite.commit(node, last_applied + 1)],
            )
        if last_applied > index:
            raise self.make_uncommitted_error("applied", last_applied)

    def check_committed(self, index: int, action: str) -> None:
        """Check that an entry is committed and synced before a message reveals it.

        `action` says what the node did, for an error message.
        """
        if index > self.replica.raft.commit_index or index > self.disk.last_index:
            raise self.make_uncommitted_error(action, index)

    def make_uncommitted_error(self, action: str, index: int) -> InvariantViolationError:
        return InvariantViolationError(
            f"{self.node} {action} entry {index}, but has committed only up to entry "
            f"{min(self.replica.raft.commit_index, self.disk.last_index)}",
            code="raft-uncommitted-entry-exposed",
            node=self.node,
            steps=[cite.entry(self.node, index), cite.commit(self.node, self.commit_index)],
        )

    # --- reads

    def begin_read(self, read: Hashable) -> None:
        """Record the arrival of a linearizable read. `read` identifies it and its retries."""
        self.reads.on_arrival(read, self.step, len(self.cluster.committed), self.message)

    def check_read(self, read: Hashable, position: int, description: str) -> None:
        """Check that the node may answer a read with the state at `position`."""
        index = position_to_index(position)
        self.check_committed(index, f"answered {description} as of")
        if leader := self.leader:
            if leader.has_lease(self.now):
                self.reads.confirm(self.step, leader.first_index)
            elif len(self.disk.config.voters) == 1:
                self._confirm_reads(leader)
        self.reads.check_answer(read, index, description)

    def _confirm_reads(self, leader: LeaderRules) -> None:
        if not self.reads.is_waiting:
            return
        if confirmed := leader.find_confirmed_round(self.disk.config, self.step, self.now):
            step, _ = confirmed
            self.reads.confirm(step, leader.first_index)

    # --- received messages

    def _make_ignored_term_error(self, source: NodeId, term: int) -> InvariantViolationError:
        """Return the error for a node that ignores a later term ("All Servers" in figure 2)."""
        return InvariantViolationError(
            f"{self.node} stayed in term {self.replica.raft.term} after a message of term {term} "
            f"from {source}",
            code="raft-invalid-term-change",
            node=self.node,
            steps=[self.disk.cite_term()],
        )

    def _receive_leader_request(
        self, source: NodeId, request: AppendEntries[Any] | InstallSnapshot
    ) -> None:
        if request.term > self.replica.raft.term:
            raise self._make_ignored_term_error(source, request.term)
        if request.term < self.disk.term:
            return
        self._voter.on_heartbeat(request.term, request.round, self.now)
        if isinstance(request, InstallSnapshot):
            self._follower.on_leader_commit(request.term, request.last_included_index)
        else:
            self._follower.on_leader_commit(request.term, request.leader_commit)

    def _receive_commit_notice(self, source: NodeId, notice: CommitNotice) -> None:
        self._follower.on_leader_commit(notice.term, notice.commit_index)

    def _receive_follower_reply(self, source: NodeId, reply: FollowerReply) -> None:
        if reply.term > self.replica.raft.term:
            raise self._make_ignored_term_error(source, reply.term)
        if leader := self.leader:
            if reply.term == leader.term and leader.on_reply(source, reply):
                self._confirm_reads(leader)
            leader.check_progress(source)

    def _receive_vote(self, source: NodeId, reply: RequestVoteReply) -> None:
        if reply.term > self.replica.raft.term and not reply.granted:
            raise self._make_ignored_term_error(source, reply.term)
        self._candidate.on_reply(source, reply)

    def _receive_read_index_request(self, source: NodeId, request: ReadIndex) -> None:
        self.begin_read((source, request.token))

    def _receive_read_index(self, source: NodeId, reply: ReadIndexReply) -> None:
        self.reads.on_reply(reply)

    # --- sent messages

    def _make_unsynced_term_error(self, message: Message) -> InvariantViolationError:
        return InvariantViolationError(
            f"{self.node} sent {type(message).__name__} in term {message.term}, but has synced "
            f"term {self.disk.term}",
            code="raft-state-not-synced",
            node=self.node,
            steps=[self.disk.cite_term()],
        )

    def _require_leader(self, message: Message) -> LeaderRules:
        """Check that the node has won the term of `message`, and return that term's rules."""
        if self.leader is None or self.leader.term != message.term:
            raise InvariantViolationError(
                f"{self.node} sent {type(message).__name__}, but does not lead term {message.term}",
                code="raft-not-leader",
                node=self.node,
                steps=[self.disk.cite_term(), cite.leadership(None, message.term)],
            )
        if message.term != self.disk.term:
            raise self._make_unsynced_term_error(message)
        return self.leader

    def _send_entries(self, to: NodeId, request: AppendEntries[Any]) -> None:
        self._require_leader(request).on_request(request, self.step, self.now)
        self.check_committed(request.leader_commit, "announced the commit of")
        self._sent_entries.append(request)

    def _send_snapshot(self, to: NodeId, request: InstallSnapshot) -> None:
        self._require_leader(request).on_request(request, self.step, self.now)

    def _send_commit_notice(self, to: NodeId, notice: CommitNotice) -> None:
        self._require_leader(notice)
        self.check_committed(notice.commit_index, "announced the commit of")

    def _send_timeout_now(self, to: NodeId, message: TimeoutNow) -> None:
        self._require_leader(message).check_transfer(to)

    def _send_follower_reply(self, to: NodeId, reply: FollowerReply) -> None:
        if reply.term != self.disk.term:
            raise self._make_unsynced_term_error(reply)
        self._follower.check_reply(self.message, reply, self.commit_index)

    def _send_vote_request(self, to: NodeId, request: RequestVote) -> None:
        self._candidate.check_request(request, self.message)
        if not request.pre_vote:
            self._voter.check_vote(self.node, request, self.now)

    def _send_vote(self, to: NodeId, reply: RequestVoteReply) -> None:
        if type(self.message) is RequestVote:
            self._voter.check_reply(to, self.message, reply, self.now)

    def _send_read_index_request(self, to: NodeId, request: ReadIndex) -> None:
        self.reads.on_request(request.token, self.step)

    def _send_read_index(self, to: NodeId, reply: ReadIndexReply) -> None:
        self.check_read((to, reply.token), reply.position, f"a read at {to}")
