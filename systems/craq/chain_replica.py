"""The write path of a replica: updates flow down the chain, and acknowledgments flow back.

    head      assigns the next sequence number to an update, persists it and forwards it
    middle    accepts updates in order, persists them and forwards them
    tail      commits the updates, replies to the client and sends an acknowledgment
    on ack    each node marks the acknowledged versions as clean

Reads, state transfer, multi-chain transactions and slot migration are in separate modules that
build on this one. systems.craq.node combines them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.clients.padding import measure_value
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Persist, Send
from weaklink.systems.craq.cluster_config import (
    NO_CHAIN,
    ChainPosition,
    ClusterLayout,
    CraqLimits,
    CraqTimeouts,
)
from weaklink.systems.craq.message import (
    Ack,
    AppendRecord,
    ChainEntry,
    LossProbe,
    LossReport,
    Reply,
    Request,
    TxnPhase,
    Update,
    VersionedWrite,
)
from weaklink.systems.craq.update_evaluation import (
    TXN,
    UpdateOutcome,
    evaluate_txn,
    evaluate_update,
)
from weaklink.systems.craq.versioned_store import KeyVersions, VersionedStore

MIN_REWIND_INTERVAL: Nanos = 20 * MS  # Rate limit for retransmissions after a gap.
# Entries with this much data are never sent again just because their acknowledgment is late.
LARGE_ENTRY_BYTES = 100
MAX_BATCH_BYTES = 64 << 10  # Heartbeats between two nodes wait behind one such message.


def measure_entry(entry: ChainEntry) -> int:
    """Return the approximate size of an entry's written values, in bytes."""
    return sum(measure_value(write.value) for write in entry.writes)


def has_large_entry(entries: Iterable[ChainEntry]) -> bool:
    """Return whether sending these entries again costs more than asking whether they arrived."""
    return any(measure_entry(entry) >= LARGE_ENTRY_BYTES for entry in entries)


def limit_batch_size(entries: Sequence[ChainEntry]) -> tuple[ChainEntry, ...]:
    """Return the longest prefix that fits in MAX_BATCH_BYTES, but at least one entry."""
    size = 0
    for count, entry in enumerate(entries):
        size += measure_entry(entry)
        if count and size > MAX_BATCH_BYTES:
            return tuple(entries[:count])
    return tuple(entries)


class SuccessorLink:
    """The ordered stream of entries from a node to its successor, in one epoch.

    No entries are sent until the successor reports where its log ends. The missing entries are then
    sent in order, before any new ones.

    The successor reports this in a LogSyncRequest or, if only this node restarted, in its next Ack.
    The Ack is sufficient because a successor acknowledges only after comparing logs, so its log is
    a prefix of this node's.

    Small entries are retransmitted whenever they seem to be lost. Large ones may just be waiting
    for a busy link, which copies would congest further. The node first sends a LossProbe, which
    travels behind them, and retransmits only if the successor then still lacks one.
    """

    resend_timeout: Nanos = 150 * MS  # Retransmit after this time without an Ack.

    def __init__(self, successor: NodeId, epoch: int, max_batch_entries: int) -> None:
        self.max_batch_entries = max_batch_entries  # Per message.
        self.successor = successor
        self.epoch = epoch
        self.next_seq = 0  # The next entry to send; 0 until the link is open.
        self.acked_seq = 0  # The successor has all entries up to this one.
        self._last_activity_at = 0  # The time of the last Ack or retransmission.
        self._last_rewind_at = 0
        self._attempt = 0  # See `LossProbe`.

    def open(self, common_seq: int, now: Nanos) -> None:
        """Allow log entries to be sent to the successor, the next node in the chain.

        `common_seq` is the sequence number of the last entry that both nodes have. Sending starts
        with the entry after that one.
        """
        self.next_seq = common_seq + 1
        self.acked_seq = common_seq
        self._last_activity_at = now

    def synchronize(self, common_seq: int, log: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        """Open the link as `open` does, and send what the successor lacks after `common_seq`.

        A successor repeats its request until it has the reply, so the link may be open already.
        """
        if not self.next_seq:
            self.open(common_seq, now)
            return self.send_backlog(log)
        next_seq = self.next_seq
        self.open(common_seq, now)
        self.next_seq = max(self.next_seq, next_seq)
        return self._recover_from_loss(log)

    def send_entry(self, entry: ChainEntry) -> list[Effect]:
        """Return the effect that sends a new log entry to the next node in the chain.

        The list is empty unless `entry` is the next entry due, so that entries are sent in order.
        """
        if self.next_seq != entry.seq:
            return []
        self.next_seq += 1
        return [Send(self.successor, Update(self.epoch, (entry,)))]

    def send_backlog(self, log: Sequence[ChainEntry]) -> list[Effect]:
        """Send all entries from `next_seq` to the end of the log, in batches."""
        effects: list[Effect] = []
        while 0 < self.next_seq <= len(log):
            batch = limit_batch_size(
                log[self.next_seq - 1 : self.next_seq - 1 + self.max_batch_entries]
            )
            effects.append(Send(self.successor, Update(self.epoch, batch)))
            self.next_seq += len(batch)
        return effects

    def on_ack(self, ack: Ack, log: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        """Record the successor's progress, and retransmit if it reports a gap."""
        if not self.next_seq:
            self.open(ack.last_seq, now)
            return self.send_backlog(log)
        if ack.last_seq > self.acked_seq:
            self.acked_seq = ack.last_seq
        self._last_activity_at = now
        if not ack.has_gap or now - self._last_rewind_at < MIN_REWIND_INTERVAL:
            return []
        self._last_rewind_at = now
        return self._recover_from_loss(log)

    def on_loss_report(self, report: LossReport, log: Sequence[ChainEntry]) -> list[Effect]:
        """Retransmit the unacknowledged entries, unless that has happened since the probe."""
        if report.attempt != self._attempt:
            return []
        self._attempt += 1
        return self._retransmit(log)

    def _recover_from_loss(self, log: Sequence[ChainEntry]) -> list[Effect]:
        """Retransmit the unacknowledged entries or, if any is large, ask whether they are lost."""
        if has_large_entry(log[self.acked_seq : self.next_seq - 1]):
            return [Send(self.successor, LossProbe(self.epoch, self._attempt, self.next_seq - 1))]
        return self._retransmit(log)

    def _retransmit(self, log: Sequence[ChainEntry]) -> list[Effect]:
        self.next_seq = min(self.next_seq, self.acked_seq + 1)
        return self.send_backlog(log)

    def tick(self, log: Sequence[ChainEntry], committed_seq: int, now: Nanos) -> list[Effect]:
        """Return the retransmissions that are due to the next node in the chain.

        After a timeout, the unacknowledged entries of `log` are sent again. If there are none, or
        the link is not open yet, an empty update asks the next node for a fresh Ack.

        `committed_seq` is the last entry that this node knows to be committed. Once the whole log
        is committed and acknowledged, an open link sends nothing.
        """
        # The clock may have been set back.
        self._last_activity_at = min(self._last_activity_at, now)
        self._last_rewind_at = min(self._last_rewind_at, now)
        if not self.next_seq:
            return [Send(self.successor, Update(self.epoch, ()))]
        # A joining tail lacks entries that this node committed while it was the tail.
        is_complete = min(committed_seq, self.acked_seq) >= len(log)
        if is_complete or now - self._last_activity_at < self.resend_timeout:
            return []
        self._last_activity_at = now
        if self.acked_seq >= len(log):
            return [Send(self.successor, Update(self.epoch, ()))]
        return self._recover_from_loss(log)


class ChainReplica:
    """A node's log, chain position and lease, and the write path that uses them.

    The subclass `CraqNode` implements `receive`, `request_lease` and `_after_commit`.
    """

    store_type: type[VersionedStore] = VersionedStore
    link_type: type[SuccessorLink] = SuccessorLink

    def __init__(
        self, node_id: NodeId, timeouts: CraqTimeouts, rng: Random, limits: CraqLimits
    ) -> None:
        self.node_id = node_id
        self.timeouts = timeouts
        self.limits = limits
        # Distinguishes this incarnation's messages from those of earlier ones.
        self.incarnation = rng.getrandbits(40)
        self.disk_id = self.incarnation + 1  # Unless the disk has an ID already. Never NO_DISK.
        self.store = self.store_type()
        self.layout = ClusterLayout()
        self.min_layout_version = 0  # The highest version ever adopted.
        self.position = ChainPosition(node_id, self.layout)
        self.epoch = 0  # The epoch of `position`.
        self.log_chain_id = NO_CHAIN  # The chain that the stored log belongs to.
        self.lease_expiry: Nanos = 0
        self.is_synced = False  # Whether this node has every committed entry.
        # Whether this node has compared logs with its predecessor in this epoch.
        self.has_compared_logs = False
        self.link: SuccessorLink | None = None

    @property
    def is_active_head(self) -> bool:
        """Whether this node is the head and has every committed entry."""
        return self.position.is_head and self.is_synced

    @property
    def is_sharded(self) -> bool:
        """Whether the keys are divided among several chains."""
        return len(self.layout.chains) > 1

    def is_serving(self, now: Nanos) -> bool:
        """Return whether this node has every committed entry and holds an unexpired lease."""
        return self.is_synced and now < self.lease_expiry

    # -- implemented by CraqNode --

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Handle a message, or a client request that was deferred."""
        raise NotImplementedError

    def request_lease(self, now: Nanos) -> list[Effect]:
        """Report this node's status to the managers, and request a lease."""
        raise NotImplementedError

    def _after_commit(self, committed: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        """Return the effects of resuming work that waited for log entries to commit.

        `committed` lists the newly committed entries. Subclasses implement this method.
        """
        raise NotImplementedError

    # -- the head orders updates --

    def append_entry(self, entry: ChainEntry, now: Nanos) -> list[Effect]:
        """Append an entry at the head, persist it, and send it down the chain."""
        self.store.append(entry)
        return [*self.persist((entry,), now), *self._propagate((entry,), now)]

    def append_txn_entry(
        self,
        client: str,
        request_id: int,
        outcome: UpdateOutcome,
        now: Nanos,
        txn_phase: TxnPhase | None,
    ) -> list[Effect]:
        """As head, append the log entry for one phase of a multi-chain transaction.

        `client` and `request_id` identify the transaction. `outcome` holds the entry's writes and
        reply. The returned effects persist the entry and send it down the chain.
        """
        return self.append_entry(self._make_entry(client, request_id, outcome, txn_phase), now)

    def _request_to_entry(self, request: Request) -> ChainEntry:
        """Evaluate an update request, and return the log entry that records its outcome."""
        return self._make_entry(request.client, request.id, self._evaluate_request(request))

    def _make_entry(
        self,
        client: str,
        request_id: int,
        outcome: UpdateOutcome,
        txn_phase: TxnPhase | None = None,
    ) -> ChainEntry:
        """Build the log entry for a client's update request, without appending it.

        `outcome` holds the writes to apply and the reply to send. `txn_phase` is set only for a
        step of a transaction that spans several chains.
        """
        return ChainEntry(
            self.store.last_seq + 1,
            self.epoch,
            client,
            request_id,
            outcome.writes,
            outcome.value,
            outcome.version,
            outcome.error,
            txn_phase,
        )

    def _evaluate_request(self, request: Request) -> UpdateOutcome:
        """Compute the writes and the reply of an update request, without applying them."""
        f = request.f
        key = request.key
        value = request.value
        if f == TXN:
            return evaluate_txn(value, self.latest_version)
        if f not in ("write", "cas"):
            return evaluate_update(f, key, value, self.latest_version)
        versions = self.store.versions_for(key)
        if f == "cas":
            expected, value = value
            failure = self._check_cas(versions, expected)
            if failure:
                return UpdateOutcome((), *failure)
        version = versions.latest_version + 1
        return UpdateOutcome((VersionedWrite(key, version, value),), None, version)

    def latest_version(self, key: Any) -> tuple[int, Any]:
        """Return the key's newest `(version, value)`, even if it is dirty."""
        versions = self.store.versions_for(key)
        version = versions.latest_version
        return version, versions.dirty[version] if versions.dirty else versions.value

    def _check_cas(self, versions: KeyVersions, expected: Any) -> tuple[Any, int, str] | None:
        """Return the rejection of a compare-and-set, or None if the request may proceed.

        `versions` is the stored state of the key. The rejection is `(value, version, error)`. The
        error is "busy" if the key has an uncommitted write, or "precondition-failed" if the key's
        value is not `expected`.
        """
        if versions.dirty:
            return None, versions.version, "busy"
        if versions.value != expected:
            return versions.value, versions.version, "precondition-failed"
        return None

    # -- updates go down the chain --

    def _on_update(self, source: NodeId, update: Update, now: Nanos) -> list[Effect]:
        """Append and forward the predecessor's entries; send an Ack on a gap or a duplicate."""
        if not self.has_compared_logs or source != self.position.predecessor:
            return []
        new_entries, has_gap = self._accept_entries(update.entries)
        effects: list[Effect] = []
        if new_entries:
            effects += [*self.persist(new_entries, now), *self._propagate(new_entries, now)]
        if has_gap or not new_entries:
            effects.append(self._make_ack(has_gap=has_gap))
        return effects

    def _on_loss_probe(self, source: NodeId, probe: LossProbe, now: Nanos) -> list[Effect]:
        """Acknowledge the entries so far, and report it if one before the probe is missing."""
        if not self.has_compared_logs or source != self.position.predecessor:
            return []
        if self.store.last_seq >= probe.sent_seq:
            return [self._make_ack()]
        return [self._make_ack(), Send(source, LossReport(self.epoch, probe.attempt))]

    def _on_loss_report(self, source: NodeId, report: LossReport, now: Nanos) -> list[Effect]:
        if self.link is None or source != self.position.successor:
            return []
        return self.link.on_loss_report(report, self.store.log)

    def _accept_entries(self, entries: Sequence[ChainEntry]) -> tuple[tuple[ChainEntry, ...], bool]:
        """Append the entries that continue the log, and skip duplicates.

        Returns:
            `(appended entries, has_gap)`. If earlier entries are missing, nothing is appended.
        """
        last_seq = self.store.last_seq
        new_entries = tuple(entry for entry in entries if entry.seq > last_seq)
        if new_entries and new_entries[0].seq != last_seq + 1:
            return (), True
        self.store.extend(new_entries)
        return new_entries, False

    def persist(self, entries: tuple[ChainEntry, ...], now: Nanos) -> list[Effect]:
        """Return the effect that writes log entries to disk.

        It must precede any message that mentions these entries.
        """
        return [Persist(AppendRecord(entries, self.store.committed_seq))]

    def _propagate(self, entries: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        """Forward entries to the successor, or commit them if this node is the tail."""
        if self.position.is_tail:
            return self.commit_at_tail(now)
        assert self.link is not None
        return [effect for entry in entries for effect in self.link.send_entry(entry)]

    # -- the tail commits, and acknowledgments go back up --

    def commit_at_tail(self, now: Nanos) -> list[Effect]:
        """If this node is the tail and may serve, commit its whole log and reply to the clients.

        The predecessor gets an Ack. A newly promoted tail also replies to requests that its failed
        successor may not have answered.
        """
        if not self.position.is_tail or not self.is_serving(now):
            return []
        committed = self.store.commit(self.store.last_seq)
        if not committed:
            return []
        effects: list[Effect] = [
            self._make_reply(entry) for entry in committed if self._needs_reply(entry)
        ]
        if self.position.predecessor:
            effects.append(self._make_ack())
        return effects + self._after_commit(committed, now)

    def _needs_reply(self, entry: ChainEntry) -> bool:
        """Return whether this chain must reply to a client when `entry` commits.

        Internal entries have no client. For a transaction that spans several chains, only the
        coordinating chain replies, and only for the entry that ends the transaction.
        """
        txn_phase = entry.txn_phase
        if txn_phase is None:
            return bool(entry.client)
        return not txn_phase.is_open and txn_phase.coordinator == self.position.chain_id

    def _make_reply(self, entry: ChainEntry) -> Send:
        """Return the effect that sends the outcome recorded in `entry` to its client."""
        reply = Reply(entry.id, self.epoch, entry.error, entry.value, entry.version)
        return Send(entry.client, reply)

    def _make_ack(self, has_gap: bool = False) -> Send:
        ack = Ack(self.epoch, self.store.committed_seq, self.store.last_seq, has_gap)
        return Send(self.position.predecessor, ack)

    def _on_ack(self, source: NodeId, ack: Ack, now: Nanos) -> list[Effect]:
        """Commit the entries that the successor acknowledged, and pass the Ack up the chain."""
        if source != self.position.successor or not self.is_synced:
            return []
        assert self.link is not None
        committed = self.store.commit(ack.committed_seq)
        effects = self.link.on_ack(ack, self.store.log, now)
        if not committed:
            return effects
        if self.position.predecessor:
            effects.append(self._make_ack())
        return effects + self._after_commit(committed, now)
