"""A replica's storage: the update log, and the clean and dirty versions of each key."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec import Struct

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

# Marks a finished request for which another chain has the reply.
FINISHED_ELSEWHERE = TxnPhase(ABORT, NO_CHAIN)
TxnId = tuple[str, int]  # (client, request ID)
EpochEnds = tuple[tuple[int, int], ...]


class KeyVersions:
    """The clean (committed) version of one key, and its dirty (unacknowledged) versions.

    `dirty` maps versions to values, oldest first. An unwritten key has version 0 and value None.
    """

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
        """Make `version` the clean version and drop older ones. Newer versions stay dirty."""
        if version > self.version:
            self.value = self.dirty.pop(version)
            self.version = version
            if self.dirty:
                for older in [number for number in self.dirty if number < version]:
                    del self.dirty[older]

    def install_migrated(self, version: int, value: Any) -> None:
        """Set the clean version to one that the key's previous chain committed."""
        self.version = version
        self.value = value
        for older in [number for number in self.dirty if number <= version]:
            del self.dirty[older]


class SlotOwnership(Struct, frozen=True):
    """Whether this chain owns a migrated slot, as of the log entry `seq` that last moved it."""

    seq: int
    is_owned: bool


class HandoverState(Struct, frozen=True):
    """The keys and completed requests to transfer for the handover at log entry `seq`.

    Both are sorted, so that every replica produces the same chunks.
    """

    seq: int
    writes: tuple[VersionedWrite, ...]
    completed_requests: tuple[CompletedRequest, ...]


class VersionedStore:
    """A replica's log, and the state derived from it.

    Attributes:
        log: The entries; `log[i]` has sequence number i + 1.
        committed_seq: The number of entries known to have reached the tail. The remaining entries
            are the list Sent of the chain replication paper.
        last_requests: Each client's last request in the log, committed or not. A client has one
            outstanding request and increasing IDs, so any older request is a delayed duplicate.
        open_txns: The undecided multi-chain transactions. Their writes are dirty, even at the tail,
            until the outcome is committed.
        locks: The keys that undecided transactions have locked.
        finished_txns: The final entry of each multi-chain transaction that ended in this chain.
    """

    cell_type: type[KeyVersions] = KeyVersions

    def __init__(self) -> None:
        self.log: list[ChainEntry] = []
        self.committed_seq = 0
        self.versions_by_key: dict[Any, KeyVersions] = {}
        self.last_requests: dict[str, ChainEntry] = {}
        self.open_txns: dict[TxnId, ChainEntry] = {}
        self.locks: dict[Any, TxnId] = {}
        self.finished_txns: dict[TxnId, ChainEntry] = {}
        self.migrated_slots: dict[int, SlotOwnership] = {}  # Only slots that have ever migrated.
        # The state to transfer, by migration ID.
        self.handovers: dict[int, HandoverState] = {}
        self.takeovers: dict[int, ChainEntry] = {}  # The latest chunk, by migration ID.
        self._epoch_ends: dict[int, int] = {}  # The last seq of each epoch, oldest first.

    @property
    def last_seq(self) -> int:
        """The sequence number of the last entry, or 0 if the log is empty."""
        return len(self.log)

    def versions_for(self, key: Any) -> KeyVersions:
        """Return the versions of `key`, creating an empty record if there is none."""
        versions = self.versions_by_key.get(key)
        if versions is None:
            versions = self.versions_by_key[key] = self.cell_type()
        return versions

    def append(self, entry: ChainEntry) -> None:
        """Append the next entry to the log. Its writes are dirty until it is committed."""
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
        """Give up the hash slots in `handover`, and save their keys for the target chain.

        `entry` is the log entry that contains the handover. Each client's last request is saved
        too, so that the target can detect duplicates.
        """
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
        for slot in range(handover.first_slot, handover.end_slot):
            self.migrated_slots[slot] = SlotOwnership(entry.seq, False)

    def apply_takeover(self, entry: ChainEntry, takeover: SlotTakeover) -> None:
        """Apply one chunk of a migration that moves hash slots to this chain.

        `takeover` is the chunk, and `entry` is the log entry that contains it. The chunk's
        completed client requests are recorded, so that retries can be detected. After the last
        chunk, this chain owns the slots.
        """
        self.takeovers[takeover.migration_id] = entry
        for request in takeover.completed_requests:
            known = self.last_requests.get(request.client)
            if (
                known is None
                or known.id < request.id
                or (known.id == request.id and request.has_reply)
            ):
                self.last_requests[request.client] = ChainEntry(
                    entry.seq,
                    entry.epoch,
                    request.client,
                    request.id,
                    writes=(),
                    value=request.value,
                    version=request.version,
                    error=request.error,
                    txn_phase=None if request.has_reply else FINISHED_ELSEWHERE,
                )
        if takeover.is_last:
            for slot in range(takeover.first_slot, takeover.end_slot):
                self.migrated_slots[slot] = SlotOwnership(entry.seq, True)

    def _apply_txn_phase(self, entry: ChainEntry, txn_phase: TxnPhase) -> None:
        """Lock the keys of a transaction that begins, or unlock those of one that ends."""
        txn_id = (entry.client, entry.id)
        last_request = self.last_requests.get(entry.client)
        # The client may have sent later requests before this transaction ends.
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
        for write in open_entry.writes:  # A COMMIT entry repeats them.
            self.versions_by_key[write.key].dirty.pop(write.version, None)

    def commit(self, seq: int) -> Sequence[ChainEntry]:
        """Commit the entries up to `seq`, and return the newly committed ones in order."""
        if seq <= self.committed_seq:
            return ()
        assert seq <= len(self.log), (
            f"cannot commit entry {seq}: the log has only {len(self.log)} entries"
        )
        newly_committed = self.log[self.committed_seq : seq]
        self.committed_seq = seq
        self.mark_clean(newly_committed)
        return newly_committed

    def mark_clean(self, entries: Iterable[ChainEntry]) -> None:
        """Mark the key versions that these newly committed entries wrote as committed (clean)."""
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
        """Delete the keys that a migration has moved to another chain.

        `handover` names the hash slots that moved, and `seq` is the sequence number of its log
        entry.

        Keys are kept if a later migration has moved their slot back to this chain. Such a key may
        come back with an unchanged version, and its version numbers must continue from there.
        """
        dropped_slots = set(range(handover.first_slot, handover.end_slot))
        for entry in self.takeovers.values():
            if entry.seq > seq and type(entry.migration) is SlotTakeover:
                dropped_slots.difference_update(
                    range(entry.migration.first_slot, entry.migration.end_slot)
                )
        for key in [key for key in self.versions_by_key if key_to_slot(key) in dropped_slots]:
            del self.versions_by_key[key]

    def restore(self, log: Sequence[ChainEntry], committed_seq: int) -> None:
        """Load `log`, whose first `committed_seq` entries are committed, into this empty store.

        The result is the same as from appending each entry, but faster if the committed entries are
        all plain writes.
        """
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
            versions.version = write.version
            versions.value = write.value
        self.extend(log[committed_seq:])

    def truncate(self, last_seq: int) -> None:
        """Discard the entries after `last_seq`, and undo their effects."""
        removed = self.log[last_seq:]
        if not removed:
            return
        last_requests = _find_last_requests(
            self.log[:last_seq], {entry.client for entry in removed if entry.client}
        )
        if last_seq < self.committed_seq or not _are_plain_writes(removed) or last_requests is None:
            # These entries cannot be undone one by one, so rebuild the store from its log.
            log = self.log[:last_seq]
            committed_seq = min(self.committed_seq, last_seq)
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
        """Summarize the log as one `(epoch, last seq)` pair per epoch, oldest first."""
        return tuple(self._epoch_ends.items())

    def common_prefix_length(self, epoch_ends: EpochEnds) -> int:
        """Return the length of the prefix shared with the log that `epoch_ends` summarizes.

        Each epoch has one head, which assigns each sequence number once. Two logs that share an
        entry therefore agree on all earlier entries, and only their newest common epoch matters.
        """
        for epoch, last_seq in reversed(epoch_ends):
            if epoch in self._epoch_ends:
                return min(last_seq, self._epoch_ends[epoch])
        return 0

    def dump_log(self) -> list[Any]:
        """Return the committed log."""
        return [
            [
                entry.seq,
                [[write.key, write.version, write.value] for write in entry.writes],
                entry.error,
            ]
            for entry in self.log[: self.committed_seq]
        ]

    def dump_state(self) -> list[Any]:
        """Return each key's committed version and value."""
        state = (
            [key, versions.version, versions.value]
            for key, versions in self.versions_by_key.items()
            if versions.version
        )
        return sorted(state, key=repr)


def _to_completed_request(entry: ChainEntry) -> CompletedRequest:
    """Summarize a client's last log entry, for a migration to another chain.

    The receiving chain uses the summary to detect retried requests. For a transaction that spans
    several chains, only the coordinating chain can include the reply. If the transaction is still
    undecided, the summary names the client's previous request instead.
    """
    txn_phase = entry.txn_phase
    if txn_phase is None or (txn_phase.chains and not txn_phase.is_open):
        return CompletedRequest(
            entry.client, entry.id, True, entry.value, entry.version, entry.error
        )
    request_id = entry.id - 1 if txn_phase.is_open else entry.id
    return CompletedRequest(entry.client, request_id, has_reply=False)


def _are_plain_writes(entries: Iterable[ChainEntry]) -> bool:
    return all(entry.txn_phase is None and entry.migration is None for entry in entries)


def _find_last_requests(
    log: Sequence[ChainEntry], clients: set[str]
) -> dict[str, ChainEntry] | None:
    """Find the most recent log entry of each of `clients`, by scanning `log` backward.

    The result maps clients to entries, and omits clients that have none. It is None if the scan
    reaches a multi-chain transaction or a migration. The caller must then replay the whole log
    instead.
    """
    requests: dict[str, ChainEntry] = {}
    for entry in reversed(log):
        if len(requests) == len(clients):
            break
        if not _are_plain_writes((entry,)):
            return None
        if entry.client in clients:
            requests.setdefault(entry.client, entry)
    return requests
