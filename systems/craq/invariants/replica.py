"""The monitor of one incarnation of a replica."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Message, Persist, Send, WalRecord
from weaklink.systems.craq.invariants import cite
from weaklink.systems.craq.invariants.disk import SyncedChainState
from weaklink.systems.craq.invariants.membership import MembershipRules
from weaklink.systems.craq.invariants.reads import ChainReadRules
from weaklink.systems.craq.invariants.transactions import TransactionRules
from weaklink.systems.craq.message import (
    Ack,
    AppendRecord,
    CatchUpReply,
    ChainEntry,
    LeaseGrant,
    LeaseRequest,
    LogSyncReply,
    MigrationChunk,
    Reply,
    Request,
    TruncateRecord,
    TxnDecision,
    TxnPrepare,
    TxnVote,
    Update,
    VersionQuery,
    VersionReply,
)
from weaklink.systems.craq.node import CraqNode

_MessageHandler = Callable[[NodeId, Any], None]  # Takes the sender or recipient, and the message.


class ReplicaMonitor:
    """Checks each step of a replica; see `StepMonitor`.

    The monitor reads the replica's state only to learn what it has decided: which layout it has
    adopted, how far it has committed, and whether it would serve reads.
    """

    def __init__(self, replica: CraqNode, records: Sequence[WalRecord]) -> None:
        self._replica = replica
        self._node = replica.node_id
        self._unread_records: Sequence[WalRecord] | None = records
        self._disk = SyncedChainState()
        self._membership = MembershipRules(self._node, self._disk)
        staleness = replica.read_path.staleness
        bound = staleness.bound if staleness else None
        self._reads = ChainReadRules(self._disk, self._membership, bound)
        self._transactions = TransactionRules(self._node, self._disk)
        self._layout = replica.layout
        self._committed_seq = 0  # Before the current step.
        self._source: NodeId = ""
        self._message: Message = None
        self._now: Nanos = 0
        self._on_receive: dict[type, _MessageHandler] = {
            Request: self._receive_read,
            VersionQuery: self._receive_read,
            LeaseGrant: self._receive_grant,
            LogSyncReply: self._receive_neighbor_log,
            CatchUpReply: self._receive_neighbor_log,
            TxnVote: self._transactions.on_vote,
        }
        self._on_send: dict[type, _MessageHandler] = {
            Reply: self._send_reply,
            Update: self._send_entries,
            CatchUpReply: self._send_catch_up_reply,
            Ack: self._send_ack,
            LogSyncReply: self._send_log_sync_reply,
            VersionReply: self._send_version_reply,
            LeaseRequest: self._send_lease_request,
            TxnPrepare: self._send_txn_message,
            TxnVote: self._send_txn_message,
            TxnDecision: self._send_txn_message,
            MigrationChunk: self._send_migration_chunk,
        }

    def check_step(
        self, source: NodeId, message: Message, effects: Sequence[Effect], now: Nanos
    ) -> None:
        """Check the message and the effects of a step in order, and then the new state."""
        replica = self._replica
        self._source = source
        self._message = message
        self._now = now
        if self._unread_records is not None:
            self._check_recovery(self._unread_records)
        if replica.layout is not self._layout:
            self._layout = replica.layout
            self._membership.adopt_layout(replica.layout)
        if handler := self._on_receive.get(type(message)):
            handler(source, message)

        try:
            for effect in effects:
                if type(effect) is Send:
                    if handler := self._on_send.get(type(effect.message)):
                        handler(effect.to, effect.message)
                elif type(effect) is Persist:
                    self._check_write(effect.record)
        except InvariantViolationError as error:
            error.effect = effect
            raise

        self._check_memory()
        if replica.store.committed_seq != self._committed_seq:
            self._check_commit(replica.store.committed_seq)
        membership = self._membership
        is_in_doubt = now >= membership.lease_expiry or membership.chain.joining
        if is_in_doubt and replica.is_serving(now):
            membership.check_serving("would serve reads", now)

    # --- the disk

    def _check_recovery(self, records: Sequence[WalRecord]) -> None:
        self._unread_records = None
        for record in records:
            self._disk.store(record, self._now)
        self._committed_seq = self._disk.committed_seq
        if self._replica.store.log != self._disk.log:
            raise self._make_unsynced_error("recovered another log than the one that it had synced")

    def _check_memory(self) -> None:
        """Check that a restart would not take away an entry or a layout."""
        log = self._replica.store.log
        disk = self._disk
        if len(log) != len(disk.log):
            raise self._make_unsynced_error(
                f"has {len(log)} entries, but its disk has {len(disk.log)}"
            )
        if self._layout.version > disk.layout_version:
            raise self._make_unsynced_error(
                f"uses layout {self._layout.version} without syncing it"
            )

    def _make_unsynced_error(self, problem: str) -> InvariantViolationError:
        return InvariantViolationError(
            f"{self._node} {problem}",
            code="craq-state-not-synced",
            node=self._node,
            steps=[cite.entry(self._node, len(self._disk.log)), cite.truncation(self._node)],
        )

    def _check_write(self, record: WalRecord) -> None:
        disk = self._disk
        if type(record) is AppendRecord:
            self._check_entries(record.entries)
        elif type(record) is TruncateRecord:
            self._check_truncation(record.last_seq)
        disk.store(record, self._now)
        self._committed_seq = min(self._committed_seq, len(disk.log))  # It may change chains.
        if type(record) is AppendRecord:
            self._check_committed(record.committed_seq, "synced the commit of")

    def _check_truncation(self, last_seq: int) -> None:
        """Check that only a spare or a joining replica discards entries, and no committed ones."""
        chain = self._membership.chain
        if last_seq < self._committed_seq or (
            last_seq < len(self._disk.log) and self._node in chain.full_members
        ):
            raise InvariantViolationError(
                f"{self._node} discarded the entries after {last_seq}, which may be committed",
                code="craq-committed-entry-lost",
                node=self._node,
                steps=[
                    cite.entry(self._node, last_seq + 1),
                    cite.commit(None, last_seq + 1),
                    self._membership.cite_layout(),
                ],
            )

    def _check_entries(self, entries: tuple[ChainEntry, ...]) -> None:
        """Check that updates enter at the head, and travel in order (Chain Replication, 3)."""
        membership = self._membership
        message = self._message
        for seq, entry in enumerate(entries, len(self._disk.log) + 1):
            if entry.seq != seq:
                raise self._make_entry_error(entry, f"after entry {seq - 1}")
            if type(message) is Update or type(message) is CatchUpReply:
                if not self._is_from_upstream(message) or entry not in message.entries:
                    raise self._make_entry_error(entry, "that its chain has not passed to it")
            elif not membership.is_head or entry.epoch != membership.chain.epoch:
                raise self._make_entry_error(
                    entry, f"without being the head of epoch {entry.epoch}"
                )
            else:
                self._check_new_entry(entry)

    def _is_from_upstream(self, message: Update | CatchUpReply) -> bool:
        """Return whether the sender may give this replica entries (CRAQ, 5.3)."""
        membership = self._membership
        chain = membership.chain
        if isinstance(message, Update):
            return self._source == membership.predecessor and message.epoch == chain.epoch
        if not chain.nodes:
            return True
        return membership.is_head and chain.joining == self._node and message.epoch == chain.epoch

    def _check_new_entry(self, entry: ChainEntry) -> None:
        """Check that the head executes a request once, and gives each write the next version."""
        disk = self._disk
        self._membership.check_joined(f"created entry {entry.seq}")
        if entry.migration is not None:
            return
        if entry.txn_phase is not None and not entry.txn_phase.is_open:
            self._transactions.check_outcome(entry, entry.txn_phase, self._message)
            return
        request = (entry.client, entry.id)
        if earlier := disk.outcomes.get(request) or disk.open_txns.get(request):
            raise InvariantViolationError(
                f"{self._node} executed request {entry.id} of {entry.client} in entry {entry.seq}, "
                f"although entry {earlier.seq} already has it",
                code="craq-request-applied-twice",
                node=self._node,
                steps=[cite.creation(earlier), cite.entry(self._node, earlier.seq)],
            )
        if disk.open_txns:
            self._transactions.check_locks(entry)
        for write in entry.writes:
            latest = disk.find_version(write.key, entry.seq).version
            if write.version != latest + 1:
                raise self._make_entry_error(
                    entry,
                    f"with version {write.version} of key {write.key} after version {latest}",
                    cite.version(self._node, write.key, latest),
                )

    def _make_entry_error(
        self, entry: ChainEntry, problem: str, earlier: CitedStep | None = None
    ) -> InvariantViolationError:
        return InvariantViolationError(
            f"{self._node} appended entry {entry.seq} {problem}",
            code="craq-invalid-entry",
            node=self._node,
            steps=[
                earlier or cite.entry(self._node, len(self._disk.log)),
                self._membership.cite_layout(),
            ],
        )

    # --- commits

    def _check_commit(self, seq: int) -> None:
        """Check that the tail commits, and that the others wait for an Ack (CRAQ, 2.3)."""
        membership = self._membership
        message = self._message
        is_reported = False
        if type(message) is Ack:
            is_current = message.epoch == membership.chain.epoch
            is_reported = is_current and self._source == membership.successor
        elif type(message) is CatchUpReply:
            is_reported = True
        if seq > self._committed_seq and not (is_reported and seq <= message.committed_seq):
            if not membership.is_tail:
                raise InvariantViolationError(
                    f"{self._node} committed entry {seq}, but is not the tail, and its successor "
                    "has not acknowledged that commit",
                    code="craq-commit-without-ack",
                    node=self._node,
                    steps=[
                        cite.entry(self._node, seq),
                        cite.ack(self._node),
                        membership.cite_layout(),
                    ],
                )
            membership.check_serving(f"committed entry {seq} as the tail", self._now)
        self._committed_seq = seq

    def _find_committed_seq(self) -> int:
        """Return the last entry that is committed, and synced by this point of the step."""
        return min(self._replica.store.committed_seq, len(self._disk.log))

    def _check_committed(self, seq: int | None, action: str) -> None:
        """Check that an entry is committed before it is revealed. `seq` is None for no entry."""
        if seq is None:
            problem = "an entry that is not in its synced log"
        elif seq > self._find_committed_seq():
            problem = f"entry {seq}, but has committed only up to {self._find_committed_seq()}"
        else:
            return
        raise InvariantViolationError(
            f"{self._node} {action} {problem}",
            code="craq-uncommitted-entry-exposed",
            node=self._node,
            steps=[
                cite.entry(self._node, seq or len(self._disk.log)),
                cite.commit(self._node, self._find_committed_seq()),
                self._membership.cite_layout(),
            ],
        )

    # --- received messages

    def _receive_read(self, source: NodeId, request: Request | VersionQuery) -> None:
        if isinstance(request, VersionQuery) or request.f == "read":
            self._reads.on_request(request)

    def _receive_grant(self, source: NodeId, grant: LeaseGrant) -> None:
        self._membership.on_grant(grant)

    def _receive_neighbor_log(self, source: NodeId, reply: LogSyncReply | CatchUpReply) -> None:
        self._membership.on_neighbor_log(reply.epoch, reply.last_seq)

    # --- sent messages

    def _send_reply(self, client: NodeId, reply: Reply) -> None:
        """Check a read, or that an update is answered with its committed outcome."""
        request = (client, reply.id)
        if request in self._reads.keys:
            self._reads.check_reply(
                client, reply, self._message, self._find_committed_seq(), self._now
            )
            return
        entry = self._disk.outcomes.get(request)
        if entry and (entry.error, entry.version) != (reply.error, reply.version):
            entry = None
        self._check_committed(entry.seq if entry else None, "answered an update with the result of")

    def _send_entries(self, to: NodeId, message: Update | CatchUpReply) -> None:
        """Check that a replica passes on only what it has synced (Update Propagation Invariant)."""
        if not self._disk.has_entries(message.entries):
            last_seq = message.entries[-1].seq
            problem = "that differ from its synced log"
            if last_seq > len(self._disk.log):
                problem = "before it had synced them"
            raise self._make_unsynced_error(f"sent {to} entries up to {last_seq} {problem}")

    def _send_catch_up_reply(self, to: NodeId, reply: CatchUpReply) -> None:
        self._send_entries(to, reply)
        self._check_committed(reply.committed_seq, "announced the commit of")
        if to == self._membership.predecessor:
            self._check_log_length(to, reply.last_seq)

    def _send_log_sync_reply(self, to: NodeId, reply: LogSyncReply) -> None:
        self._check_log_length(to, reply.last_seq)

    def _check_log_length(self, neighbor: NodeId, last_seq: int) -> None:
        """Check that a neighbor, which may be joining, is asked to copy the whole log."""
        self._membership.check_joined(f"offered {neighbor} its log")
        if last_seq != len(self._disk.log):
            raise self._make_unsynced_error(
                f"told {neighbor} that its log has {last_seq} entries, but its disk has "
                f"{len(self._disk.log)}"
            )

    def _send_ack(self, to: NodeId, ack: Ack) -> None:
        if ack.last_seq > len(self._disk.log):
            raise self._make_unsynced_error(f"acknowledged entry {ack.last_seq} before syncing it")
        self._check_committed(ack.committed_seq, "acknowledged the commit of")

    def _send_version_reply(self, to: NodeId, reply: VersionReply) -> None:
        self._reads.check_version_reply(reply, self._find_committed_seq(), self._now)

    def _send_lease_request(self, to: NodeId, request: LeaseRequest) -> None:
        self._membership.on_lease_request(request)
        if request.finished_migration:
            entry = self._disk.migrations.get(request.finished_migration)
            self._check_committed(entry.seq if entry else None, "reported a migration that ends in")

    def _send_txn_message(self, to: NodeId, message: TxnPrepare | TxnVote | TxnDecision) -> None:
        if isinstance(message, TxnVote) and message.error:
            return  # A participant may refuse without logging anything.
        entry = self._transactions.find_announced_entry(message)
        self._check_committed(entry.seq if entry else None, f"sent a {type(message).__name__} for")

    def _send_migration_chunk(self, to: NodeId, chunk: MigrationChunk) -> None:
        entry = self._disk.migrations.get(chunk.takeover.migration_id)
        self._check_committed(entry.seq if entry else None, "sent the keys that it hands over in")
