"""What a replica has synced, and the versions, locks and requests that follow from it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.interfaces.state_machine import WalRecord
from weaklink.systems.craq.cluster_config import NO_CHAIN, NO_DISK, initial_slot_owner, key_to_slot
from weaklink.systems.craq.message import (
    AppendRecord,
    ChainEntry,
    DiskRecord,
    LayoutVersionRecord,
    SlotHandover,
    SlotTakeover,
    TruncateRecord,
    VersionedWrite,
)

RequestId = tuple[str, int]  # A client, and the number of its request.


class LoggedVersion(Struct, frozen=True, gc=False):
    """A version of a key, with the entry that wrote it and the time at which that arrived."""

    seq: int
    version: int
    value: Any
    arrived_at: Nanos


UNWRITTEN = LoggedVersion(0, 0, None, 0)


class SyncedChainState:
    """The state that a replica would recover from its disk.

    Attributes:
        committed_seq: The last entry that the disk marks as committed.
        versions: The versions of each key, oldest first, except those of undecided transactions.
        outcomes: The entry with the outcome of each request, which may have come in a migration.
        open_txns: The BEGIN or PREPARE entry of each undecided transaction.
        migrations: By migration ID, its handover or the last chunk of its takeover.
    """

    def __init__(self) -> None:
        self.disk_id = NO_DISK
        self.layout_version = 0
        self.chain_id = NO_CHAIN
        self.committed_seq = 0
        self._clear_log()

    def _clear_log(self) -> None:
        self.log: list[ChainEntry] = []
        self.versions: dict[Any, list[LoggedVersion]] = {}
        self.outcomes: dict[RequestId, ChainEntry] = {}
        self.open_txns: dict[RequestId, ChainEntry] = {}
        self.migrations: dict[int, ChainEntry] = {}

    def store(self, record: WalRecord, now: Nanos) -> None:
        """Record that `record` is on the disk."""
        if type(record) is AppendRecord:
            for entry in record.entries:
                self._append(entry, now)
            self.committed_seq = max(self.committed_seq, record.committed_seq)
        elif type(record) is TruncateRecord:
            self._truncate(record.last_seq, now)
        elif type(record) is DiskRecord:
            self.disk_id = record.disk_id
        elif type(record) is LayoutVersionRecord:
            self.layout_version = record.layout_version
            if record.chain_id != self.chain_id:
                self.chain_id = record.chain_id
                self._truncate(0, now)

    def _truncate(self, last_seq: int, now: Nanos) -> None:
        kept = self.log[:last_seq]
        self.committed_seq = min(self.committed_seq, last_seq)
        self._clear_log()
        for entry in kept:
            self._append(entry, now)

    def _append(self, entry: ChainEntry, now: Nanos) -> None:
        self.log.append(entry)
        request = (entry.client, entry.id)
        if entry.txn_phase is not None:
            if entry.txn_phase.is_open:
                self.open_txns[request] = entry
                return
            self.open_txns.pop(request, None)
        if entry.client:
            self.outcomes[request] = entry
        for write in entry.writes:
            version = LoggedVersion(entry.seq, write.version, write.value, now)
            self.versions.setdefault(write.key, []).append(version)
        migration = entry.migration
        if isinstance(migration, SlotHandover) or (migration and migration.is_last):
            self.migrations[migration.migration_id] = entry
        if isinstance(migration, SlotTakeover):
            self._add_migrated_outcomes(entry, migration)

    def _add_migrated_outcomes(self, entry: ChainEntry, takeover: SlotTakeover) -> None:
        for moved in takeover.completed_requests:
            known = self.outcomes.get((moved.client, moved.id))
            if moved.has_reply and (known is None or known.txn_phase is None):
                self.outcomes[moved.client, moved.id] = ChainEntry(
                    known.seq if known else entry.seq,
                    entry.epoch,
                    moved.client,
                    moved.id,
                    (),
                    moved.value,
                    moved.version,
                    moved.error,
                )

    def has_entries(self, entries: tuple[ChainEntry, ...]) -> bool:
        """Return whether `entries` are consecutive entries of the log."""
        if not entries:
            return True
        start = entries[0].seq - 1
        return tuple(self.log[start : start + len(entries)]) == entries

    def find_version(self, key: Any, seq: int) -> LoggedVersion:
        """Return the newest version of `key` as of entry `seq`."""
        versions: Sequence[LoggedVersion] = self.versions.get(key, ())
        for version in reversed(versions):
            if version.seq <= seq:
                return version
        return UNWRITTEN

    def find_prepared_write(self, key: Any) -> VersionedWrite | None:
        """Return the write to `key` of an undecided transaction, if there is one."""
        for entry in self.open_txns.values():
            for write in entry.writes:
                if write.key == key:
                    return write
        return None

    def owns_key(self, key: Any, seq: int, chain_count: int) -> bool:
        """Return whether the slot of `key` belongs to this chain as of entry `seq`."""
        if chain_count == 1:
            return True
        slot = key_to_slot(key)
        for entry in reversed(self.migrations.values()):
            migration = entry.migration
            if migration and entry.seq <= seq and migration.first_slot <= slot < migration.end_slot:
                return isinstance(migration, SlotTakeover)
        return initial_slot_owner(slot, chain_count) == self.chain_id
