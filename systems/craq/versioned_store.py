"""What a replica holds: the log of updates, and for each key its versions, clean and dirty."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.contracts.state_machine import make_node_state
from weaklink.harness.history.node_state import NodeState
from weaklink.systems.craq.cluster_config import NO_CHAIN, key_to_slot
from weaklink.systems.craq.message import (
    ABORT,
    ChainEntry,
    CompletedRequest,
    SlotHandover,
    SlotTakeover,
    TxnPhase,
    VersionedWrite,
)

FINISHED_ELSEWHERE = TxnPhase(ABORT, NO_CHAIN)  # of a request that is over, whatever came of it
TxnId = tuple[str, int]  # a transaction's client and id
EpochEnds = tuple[tuple[int, int], ...]


class KeyVersions:
    """One key: its committed version and value, and the dirty ones (forwarded, not acknowledged)
    by version, oldest first. A key that was never written is version 0, None."""

    __slots__ = ("dirty", "value", "version")

    def __init__(self) -> None:
        self.version = 0
        self.value: Any = None
        self.dirty: dict[int, Any] = {}

    @property
    def latest_version(self) -> int:
        """The newest version, dirty or clean."""
        return next(reversed(self.dirty), self.version)

    def mark_clean(self, version: int) -> None:
        """This version is committed. Only older ones go; newer dirty ones stay."""
        if version > self.version:
            self.value = self.dirty.pop(version)
            self.version = version
            if self.dirty:
                for older in [v for v in self.dirty if v < version]:
                    del self.dirty[older]

    def install_migrated(self, version: int, value: Any) -> None:
        """This version was committed by another chain, which had the key meanwhile."""
        self.version, self.value = version, value
        for older in [v for v in self.dirty if v <= version]:
            del self.dirty[older]


class SlotOwnership(Struct, frozen=True):
    """A slot that a move has touched: by the entry of which seq last, and whether the chain has it
    since."""

    seq: int
    is_owned: bool


class HandoverState(Struct, frozen=True):
    """What a Handover hands over: the keys as they were at its place in the log, and the requests
    that were done by then, both in an order of their own."""

    seq: int
    writes: tuple[VersionedWrite, ...]
    completed_requests: tuple[CompletedRequest, ...]


class VersionedStore:
    """The log (`log[i]` has seq i + 1), of which the first `committed_seq` are known to be at the tail,
    and what follows from it. `log[committed:]` is the paper's `sent`.

    `last_requests` is the table of requests: of each client the last one in the log, in whatever state. A
    client numbers its requests upwards and has one open at a time, so one that is older than its
    last is a late copy of one that is over, and nothing more need be known of it. The table holds
    no more than one reference a client, to an entry that the log keeps anyway.

    Of transactions over several chains `open_txns` are those that are open here, and `locks` the keys
    of their parts. What one is to write is a dirty version from then on: until its end is committed
    the tail, too, holds that key for dirty. `finished_txns` are those that ended here.
    """

    cell_type: type[KeyVersions] = KeyVersions

    def __init__(self) -> None:
        self.log: list[ChainEntry] = []
        self.committed_seq = 0
        self.versions_by_key: dict[Any, KeyVersions] = {}
        self.last_requests: dict[str, ChainEntry] = {}  # client -> its last request in the log
        self.open_txns: dict[TxnId, ChainEntry] = {}
        self.locks: dict[Any, TxnId] = {}
        self.finished_txns: dict[TxnId, ChainEntry] = {}
        self.migrated_slots: dict[int, SlotOwnership] = {}  # those that were ever moved
        # number of a move -> what this chain hands over
        self.handovers: dict[int, HandoverState] = {}
        self.takeovers: dict[int, ChainEntry] = {}  # number of a move -> the last part in the log
        self._epoch_ends: dict[int, int] = {}  # epoch -> its last seq, oldest first

    @property
    def last_seq(self) -> int:
        """The seq of the last entry; 0 for none."""
        return len(self.log)

    def versions_for(self, key: Any) -> KeyVersions:
        """The key's cell, made when first needed."""
        versions = self.versions_by_key.get(key)
        if versions is None:
            versions = self.versions_by_key[key] = self.cell_type()
        return versions

    def append(self, entry: ChainEntry) -> None:
        """The next entry; its version is dirty until it is committed."""
        assert entry.seq == len(self.log) + 1, f"{entry} after {len(self.log)}"
        self.log.append(entry)
        if entry.txn_phase is not None:
            self._apply_txn_phase(entry, entry.txn_phase)
        elif entry.client:
            self.last_requests[entry.client] = entry
        self._epoch_ends[entry.epoch] = entry.seq
        for write in entry.writes:
            self.versions_for(write.key).dirty[write.version] = write.value
        if type(entry.migration) is SlotHandover:
            self.apply_handover(entry, entry.migration)
        elif type(entry.migration) is SlotTakeover:
            self.apply_takeover(entry, entry.migration)

    def apply_handover(self, entry: ChainEntry, handover: SlotHandover) -> None:
        """As from this entry the slots are not this chain's: note what goes with them."""
        writes = [
            VersionedWrite(
                key,
                versions.latest_version,
                versions.dirty.get(versions.latest_version, versions.value),
            )
            for key, versions in self.versions_by_key.items()
            if versions.latest_version
            and handover.first_slot <= key_to_slot(key) < handover.end_slot
        ]
        requests = [_to_completed_request(entry) for entry in self.last_requests.values()]
        self.handovers[handover.migration_id] = HandoverState(
            entry.seq,
            tuple(sorted(writes, key=lambda write: repr(write.key))),
            tuple(sorted(requests, key=lambda request: request.client)),
        )
        self.migrated_slots.update(
            dict.fromkeys(
                range(handover.first_slot, handover.end_slot), SlotOwnership(entry.seq, False)
            )
        )

    def apply_takeover(self, entry: ChainEntry, takeover: SlotTakeover) -> None:
        """The requests count as done; with the last part the slots come."""
        self.takeovers[takeover.migration_id] = entry
        for request in takeover.completed_requests:
            known = self.last_requests.get(request.client)
            if (
                known is None
                or known.id < request.id
                or (known.id == request.id and request.has_reply)
            ):
                reply_fields = (
                    request.value,
                    request.version,
                    request.error,
                    None if request.has_reply else FINISHED_ELSEWHERE,
                )
                placeholder = ChainEntry(
                    entry.seq, entry.epoch, request.client, request.id, (), *reply_fields
                )
                self.last_requests[request.client] = placeholder
        if takeover.is_last:
            self.migrated_slots.update(
                dict.fromkeys(
                    range(takeover.first_slot, takeover.end_slot), SlotOwnership(entry.seq, True)
                )
            )

    def _apply_txn_phase(self, entry: ChainEntry, txn_phase: TxnPhase) -> None:
        """A transaction over several chains is open now, or has ended."""
        txn_id = (entry.client, entry.id)
        last_request = self.last_requests.get(entry.client)
        # the end may come when the client is further on
        if last_request is None or last_request.id <= entry.id:
            self.last_requests[entry.client] = entry
        if txn_phase.is_open:
            self.open_txns[txn_id] = entry
            self.locks.update((key, txn_id) for _, key, _ in entry.value)
            return
        self.finished_txns[txn_id] = entry
        open_entry = self.open_txns.pop(txn_id, None)
        if open_entry is None:
            return
        for _, key, _ in open_entry.value:
            self.locks.pop(key, None)
        for write in open_entry.writes:  # a commit brings them again
            self.versions_by_key[write.key].dirty.pop(write.version, None)

    def commit(self, seq: int) -> Sequence[ChainEntry]:
        """All up to this seq is at the tail: mark it clean. Returns what had not been, oldest
        first."""
        if seq <= self.committed_seq:
            return ()
        assert seq <= len(self.log), f"commit {seq} of {len(self.log)}"
        newly_committed = self.log[self.committed_seq : seq]
        self.committed_seq = seq
        self.mark_clean(newly_committed)
        return newly_committed

    def mark_clean(self, entries: Iterable[ChainEntry]) -> None:
        """Mark clean what these entries have written: they are committed."""
        for entry in entries:
            if entry.txn_phase is not None and entry.txn_phase.is_open:
                continue
            if type(entry.migration) is SlotTakeover:
                for write in entry.writes:
                    self.versions_for(write.key).install_migrated(write.version, write.value)
                continue
            for write in entry.writes:
                self.versions_by_key[write.key].mark_clean(write.version)
            if type(entry.migration) is SlotHandover:
                self.drop_migrated_keys(entry.seq, entry.migration)

    def drop_migrated_keys(self, seq: int, handover: SlotHandover) -> None:
        """The slots that went with this Handover, the entry `seq`, are not this chain's. What is on
        its way back, or has come back since, stays: if nobody wrote a key meanwhile it is the very
        version that is here, and the next one has to follow it."""
        dropped_slots = set(range(handover.first_slot, handover.end_slot))
        for entry in self.takeovers.values():
            if entry.seq > seq and type(entry.migration) is SlotTakeover:
                dropped_slots.difference_update(
                    range(entry.migration.first_slot, entry.migration.end_slot)
                )
        for key in [key for key in self.versions_by_key if key_to_slot(key) in dropped_slots]:
            del self.versions_by_key[key]

    def restore(self, log: Sequence[ChainEntry], committed_seq: int) -> None:
        """A store that is empty holds this log now, as if it had come entry by entry. Of what is
        committed only the newest version of a key matters, whatever was between."""
        assert not self.log and committed_seq <= len(log), f"{committed_seq} of {len(log)} restored"
        clean = log[:committed_seq]
        if not _are_plain_writes(clean):
            for entry in clean:
                self.append(entry)
                self.commit(entry.seq)
            self.extend(log[committed_seq:])
            return
        self.log.extend(clean)
        self.committed_seq = len(clean)
        self.last_requests = {entry.client: entry for entry in clean if entry.client}
        self._epoch_ends = {entry.epoch: entry.seq for entry in clean}
        latest_writes = {write.key: write for entry in clean for write in entry.writes}
        for key, write in latest_writes.items():
            versions = self.versions_for(key)
            versions.version, versions.value = write.version, write.value
        self.extend(log[committed_seq:])

    def truncate(self, last_seq: int) -> None:
        """Cut the log back to `last_seq`."""
        removed = self.log[last_seq:]
        if not removed:
            return
        last_requests = _find_last_requests(
            self.log[:last_seq], {entry.client for entry in removed if entry.client}
        )
        if last_seq < self.committed_seq or not _are_plain_writes(removed) or last_requests is None:
            log, committed_seq = self.log[:last_seq], min(self.committed_seq, last_seq)
            self.__init__()  # type: ignore[misc]
            self.restore(log, committed_seq)
            return
        del self.log[last_seq:]
        for entry in removed:
            self.last_requests.pop(entry.client, None)
            for write in entry.writes:
                self.versions_by_key[write.key].dirty.pop(write.version, None)
        self.last_requests.update(last_requests)
        self._epoch_ends = {
            epoch: seq for epoch, seq in self._epoch_ends.items() if seq <= last_seq
        }
        if self.log:
            self._epoch_ends[self.log[-1].epoch] = last_seq

    def extend(self, entries: Iterable[ChainEntry]) -> None:
        """Append entries, in order."""
        for entry in entries:
            self.append(entry)

    def epoch_ends(self) -> EpochEnds:
        """(epoch, last seq of that epoch), oldest first: what tells two logs apart."""
        return tuple(self._epoch_ends.items())

    def common_prefix_length(self, epoch_ends: EpochEnds) -> int:
        """Up to which seq the log that these describe is the same as this one.

        An epoch has one head, which gives each seq once: two logs that have an entry of one epoch
        in common agree on all before it. So the newest epoch that both have decides.
        """
        for epoch, last_seq in reversed(epoch_ends):
            if epoch in self._epoch_ends:
                return min(last_seq, self._epoch_ends[epoch])
        return 0

    def dump(self) -> NodeState:
        """The committed log, and every key's committed version and value."""
        log = [
            [e.seq, [[w.key, w.version, w.value] for w in e.writes], e.error]
            for e in self.log[: self.committed_seq]
        ]
        state = ([k, v.version, v.value] for k, v in self.versions_by_key.items() if v.version)
        return make_node_state(log, sorted(state, key=repr))


def _to_completed_request(entry: ChainEntry) -> CompletedRequest:
    """What another chain is to know of a client's last request. Of a transaction over several
    chains only its home knows the outcome; one that is open is not over, but all before it is."""
    txn_phase = entry.txn_phase
    if txn_phase is None or (txn_phase.chains and not txn_phase.is_open):
        return CompletedRequest(
            entry.client, entry.id, True, entry.value, entry.version, entry.error
        )
    return CompletedRequest(entry.client, entry.id - txn_phase.is_open, False)


def _are_plain_writes(entries: Iterable[ChainEntry]) -> bool:
    """Whether these only write: no transaction over several chains, no move."""
    return all(entry.txn_phase is None and entry.migration is None for entry in entries)


def _find_last_requests(
    log: Sequence[ChainEntry], clients: set[str]
) -> dict[str, ChainEntry] | None:
    """The last request in the log of each of these clients that has one. None where it is not so
    simple."""
    requests: dict[str, ChainEntry] = {}
    for entry in reversed(log):
        if len(requests) == len(clients):
            break
        if not _are_plain_writes((entry,)):
            return None
        if entry.client in clients:
            requests.setdefault(entry.client, entry)
    return requests
