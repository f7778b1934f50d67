"""A replica in its chain: updates go down from the head, acknowledgements come back up.

    head      gives each update the next place in the log, writes it down, and sends it on
    middle    takes what comes next, writes it down, and sends it on
    tail      commits what it has, answers the client, and acknowledges
    up again  each marks the versions clean that the acknowledgement covers

What else a node does (who answers a read, how it joins, transactions and moves between chains) is
in files of its own, which build on this one; systems.craq.node puts them together.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import Effect, Persist, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.cluster_config import (
    NO_CHAIN,
    ChainPosition,
    ClusterLayout,
    CraqTimeouts,
)
from weaklink.systems.craq.message import (
    Ack,
    AppendRecord,
    ChainEntry,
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

MIN_REWIND_INTERVAL: Nanos = 20 * MS  # at least so long between two times a gap makes us go back


class SuccessorLink:
    """To the successor `successor` in `epoch`. Sends nothing before the successor has said where its log
    ends; then the entries it lacks, in order, and only then new ones.

    It says so in its Hello; or, where only this node was started again, in its next Ack: a
    successor acknowledges only what it took from us after its Hello, so its log is part of ours.
    """

    max_batch_entries = 64  # entries of one message
    resend_timeout: Nanos = 150 * MS  # without news of what was sent for so long: send it again

    def __init__(self, successor: NodeId, epoch: int) -> None:
        self.successor = successor
        self.epoch = epoch
        self.next_seq = 0  # the seq to send next; 0: not known yet
        self.acked_seq = 0  # the successor has all up to this seq
        self._last_activity_at = 0  # when anything was last heard or sent again
        self._last_rewind_at = 0

    def open(self, common_seq: int, now: Nanos) -> None:
        """The successor's log is ours up to `common_seq`."""
        self.next_seq, self.acked_seq, self._last_activity_at = common_seq + 1, common_seq, now

    def send_entry(self, entry: ChainEntry) -> list[Effect]:
        """A new entry at the end of the log."""
        if self.next_seq != entry.seq:
            return []
        self.next_seq += 1
        return [Send(self.successor, Update(self.epoch, (entry,)))]

    def send_backlog(self, log: Sequence[ChainEntry]) -> list[Effect]:
        """Everything from `next` to the end of the log."""
        effects: list[Effect] = []
        while 0 < self.next_seq <= len(log):
            batch = tuple(log[self.next_seq - 1 : self.next_seq - 1 + self.max_batch_entries])
            effects.append(Send(self.successor, Update(self.epoch, batch)))
            self.next_seq += len(batch)
        return effects

    def on_ack(self, ack: Ack, log: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        """The successor says what it has, and perhaps that it lacks what comes next."""
        if not self.next_seq:
            self.open(ack.last_seq, now)
            return self.send_backlog(log)
        if ack.last_seq > self.acked_seq:
            self.acked_seq = ack.last_seq
        self._last_activity_at = now
        if not ack.has_gap or now - self._last_rewind_at < MIN_REWIND_INTERVAL:
            return []
        self._last_rewind_at = now
        self.next_seq = min(self.next_seq, self.acked_seq + 1)
        return self.send_backlog(log)

    def tick(self, log: Sequence[ChainEntry], committed_seq: int, now: Nanos) -> list[Effect]:
        """Send again what the successor may not have; ask about what it has but the tail may
        not."""
        if not self.next_seq:
            return [Send(self.successor, Update(self.epoch, ()))]
        if committed_seq == len(log) or now - self._last_activity_at < self.resend_timeout:
            return []
        self._last_activity_at = now
        if self.acked_seq >= len(log):
            return [Send(self.successor, Update(self.epoch, ()))]
        self.next_seq = self.acked_seq + 1
        return self.send_backlog(log)


class ChainReplica:
    """One node's log, its place in the chain, and its lease.

    `_after_commit`, `request_lease` and `receive` are the whole node's, which also answers reads, joins and
    talks to the manager: see systems.craq.node.
    """

    store_type: type[VersionedStore] = VersionedStore
    link_type: type[SuccessorLink] = SuccessorLink

    def __init__(self, node_id: NodeId, timeouts: CraqTimeouts, rng: Random) -> None:
        self.node_id = node_id
        self.timeouts = timeouts
        # tells this incarnation's messages from earlier ones'
        self.incarnation = rng.getrandbits(40)
        self.store = self.store_type()
        self.layout = ClusterLayout()
        self.position = ChainPosition(node_id, self.layout)
        self.epoch = 0  # of `place`
        self.log_chain_id = NO_CHAIN  # the chain whose log this is
        self.lease_expiry: Nanos = 0
        self.is_synced = False  # lacks nothing that was committed
        # has heard in this epoch where its log and its predecessor's part
        self.has_compared_logs = False
        self.link: SuccessorLink | None = None  # to the successor

    @property
    def is_active_head(self) -> bool:
        """Whether it is the head, and lacks nothing."""
        return self.position.is_head and self.is_synced

    @property
    def is_sharded(self) -> bool:
        """Whether there are other chains, which may have a key."""
        return len(self.layout.chains) > 1

    def is_serving(self, now: Nanos) -> bool:
        """Whether what is clean here is the newest there is."""
        return self.is_synced and now < self.lease_expiry

    # -- what the whole node does --

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Take a message, or a client's request once more."""
        raise NotImplementedError

    def request_lease(self, now: Nanos) -> list[Effect]:
        """Tell the managers how this node is, and ask for a lease."""
        raise NotImplementedError

    def _after_commit(self, committed: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        """Go on with whatever waited for these entries to be committed."""
        raise NotImplementedError

    # -- the head orders updates --

    def append_entry(self, entry: ChainEntry, now: Nanos) -> list[Effect]:
        """Put the next entry into the log, and send it down the chain."""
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
        """Add the entry of a transaction over several chains at this stage."""
        return self.append_entry(self._make_entry(client, request_id, outcome, txn_phase), now)

    def _request_to_entry(self, request: Request) -> ChainEntry:
        """What this request becomes in the log."""
        return self._make_entry(request.client, request.id, self._evaluate_request(request))

    def _make_entry(
        self,
        client: str,
        request_id: int,
        outcome: UpdateOutcome,
        txn_phase: TxnPhase | None = None,
    ) -> ChainEntry:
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
        f, key, value = request.f, request.key, request.value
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
        return UpdateOutcome((VersionedWrite(key, version, value),), value, version)

    def latest_version(self, key: Any) -> tuple[int, Any]:
        """The version and value that an append, an increment or a transaction starts from."""
        versions = self.store.versions_for(key)
        version = versions.latest_version
        return version, versions.dirty[version] if versions.dirty else versions.value

    def _check_cas(self, versions: KeyVersions, expected: Any) -> tuple[Any, int, str] | None:
        """Why a compare-and-set is refused, after the value and version that it saw."""
        if versions.dirty:
            return None, versions.version, "busy"
        if versions.value != expected:
            return versions.value, versions.version, "precondition-failed"
        return None

    # -- updates go down the chain --

    def _on_update(self, source: NodeId, update: Update, now: Nanos) -> list[Effect]:
        if not self.has_compared_logs or source != self.position.predecessor:
            return []
        new_entries, has_gap = self._accept_entries(update.entries)
        effects: list[Effect] = []
        if new_entries:
            effects += [*self.persist(new_entries, now), *self._propagate(new_entries, now)]
        if has_gap or not new_entries:
            effects.append(self._make_ack(has_gap=has_gap))
        return effects

    def _accept_entries(self, entries: Sequence[ChainEntry]) -> tuple[tuple[ChainEntry, ...], bool]:
        """Take what comes next; drop what is here already. Returns the new ones, and whether some
        before them are missing."""
        last_seq = self.store.last_seq
        new_entries = tuple(e for e in entries if e.seq > last_seq)
        if new_entries and new_entries[0].seq != last_seq + 1:
            return (), True
        self.store.extend(new_entries)
        return new_entries, False

    def persist(self, entries: tuple[ChainEntry, ...], now: Nanos) -> list[Effect]:
        """Write entries down, before anybody hears of them."""
        return [Persist(AppendRecord(entries, self.store.committed_seq))]

    def _propagate(self, entries: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        """To the successor; at the tail there is none, and they are committed."""
        if self.position.is_tail:
            return self.commit_at_tail(now)
        assert self.link is not None
        return [effect for entry in entries for effect in self.link.send_entry(entry)]

    # -- the tail commits, and acknowledgements go back up --

    def commit_at_tail(self, now: Nanos) -> list[Effect]:
        """The tail has everything that everyone has: commit it, answer the clients, acknowledge.

        A tail that was promoted answers for its dead successor, which may not have.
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
        """Whether a client waits for what came of this entry."""
        txn_phase = entry.txn_phase
        if txn_phase is None:
            return bool(entry.client)
        return not txn_phase.is_open and txn_phase.coordinator == self.position.chain_id

    def _make_reply(self, entry: ChainEntry) -> Send:
        reply = Reply(entry.id, self.epoch, entry.error, entry.value, entry.version)
        return Send(entry.client, reply)

    def _make_ack(self, has_gap: bool = False) -> Send:
        ack = Ack(self.epoch, self.store.committed_seq, self.store.last_seq, has_gap)
        return Send(self.position.predecessor, ack)

    def _on_ack(self, source: NodeId, ack: Ack, now: Nanos) -> list[Effect]:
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
