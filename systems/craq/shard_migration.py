"""Migration of slots between chains. Both chains record their steps in their logs.

    manager   publishes a layout with the migration
    source    the head logs a SlotHandover, waits for its commit, and sends MigrationChunks
    target    the head logs a SlotTakeover per chunk; each node reports the last one's commit
    manager   publishes a layout with the new slot ranges

No update is lost, applied twice or missed by a read, for these reasons:

- The handover is the last entry for these slots in the source's log. The tail commits it after all
  earlier entries, when every replica has it. A replica that has it queries the tail for each read
  of these slots, and after the commit the tail replies that they have moved. No chunk is sent
  before the commit.
- The chunks depend only on the log up to the handover, so any later head of the source sends the
  same chunks. The target's log records which chunks it has.
- Each client's last completed request moves with the keys, so a retry at the target gets the
  original reply. An older request is a delayed duplicate.
- A head accepts only requests with its own chain's epoch, so a request that was sent to one chain
  is never executed by the other.

A small chunk is sent again until it is acknowledged. A large one may just be waiting for a busy
link, so the source sends MigrationProbes behind it, and repeats it only if it was lost.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.padding import measure_value
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Send
from weaklink.systems.craq.chain_replica import LARGE_ENTRY_BYTES, MAX_BATCH_BYTES, ChainReplica
from weaklink.systems.craq.cluster_config import SlotMigration, initial_slot_owner, key_to_slot
from weaklink.systems.craq.message import (
    ChainEntry,
    MigrationAck,
    MigrationChunk,
    MigrationProbe,
    NotReady,
    Redirect,
    Request,
    SlotHandover,
    SlotTakeover,
)
from weaklink.systems.craq.update_evaluation import request_keys
from weaklink.systems.craq.versioned_store import HandoverState

MIGRATION_MESSAGES = (MigrationChunk, MigrationAck, MigrationProbe)


class _ChunkRange(NamedTuple):
    """The records of a handover that one chunk carries, and the size of their values in bytes."""

    start: int
    end: int
    size: int


class _SentChunk(NamedTuple):
    migration_id: int
    chunk_number: int
    receiver: NodeId


def _split_into_chunks(state: HandoverState, max_records: int) -> list[_ChunkRange]:
    """Divide the keys and then the completed requests into at least one chunk.

    A chunk exceeds MAX_BATCH_BYTES only if it has a single record.
    """
    sizes = [measure_value(write.value) for write in state.writes]
    sizes += [measure_value(request.value) for request in state.completed_requests]
    chunks = []
    start = 0
    total = 0
    for index, size in enumerate(sizes):
        if index > start and (index - start == max_records or total + size > MAX_BATCH_BYTES):
            chunks.append(_ChunkRange(start, index, total))
            start = index
            total = 0
        total += size
    return [*chunks, _ChunkRange(start, len(sizes), total)]


class SlotMigrator:
    """The part of a node that tracks slot ownership and takes part in the active migration."""

    def __init__(self, node: ChainReplica) -> None:
        self.node = node
        self.chunk_size = node.limits.migration_chunk
        self.acked_progress = (0, 0)  # (migration ID, chunks that the target has acknowledged)
        # The ID of the last migration whose completion triggered an immediate report to the
        # manager.
        self.reported_migration = 0
        self._split_state: HandoverState | None = None  # The handover whose `_chunks` are cached.
        self._chunks: list[_ChunkRange] = []
        self._large_chunk: _SentChunk | None = None  # The latest one, unless it was lost.
        self._attempt = 0  # See `MigrationProbe`.

    # -- key ownership --

    def owns_key(self, key: Any) -> bool:
        """Return whether this chain owns `key`, counting uncommitted log entries."""
        slot = key_to_slot(key)
        ownership = self.node.store.migrated_slots.get(slot)
        if ownership is not None:
            return ownership.is_owned
        return initial_slot_owner(slot, len(self.node.layout.chains)) == self.node.log_chain_id

    def is_ownership_committed(self, key: Any) -> bool:
        """Return whether the last change to the ownership of `key`, if any, is committed."""
        ownership = self.node.store.migrated_slots.get(key_to_slot(key))
        return ownership is None or ownership.seq <= self.node.store.committed_seq

    def owns_key_committed(self, key: Any) -> bool:
        """Return whether this chain owns `key`, and that ownership is committed."""
        return self.owns_key(key) and self.is_ownership_committed(key)

    def can_write_key(self, key: Any) -> bool:
        """Return whether this chain owns `key` and is not migrating it away."""
        migration = self.node.layout.migration
        if migration is not None and migration.source == self.node.position.chain_id:
            return self.owns_key(key) and not migration.includes_slot(key_to_slot(key))
        return self.owns_key(key)

    def can_accept_write(self, request: Request) -> bool:
        """Return whether this chain owns the request's first key, and can write its own keys.

        A key cannot be written while it migrates. Keys of other chains, in a multi-chain
        transaction, are ignored.
        """
        first_key, *other_keys = request_keys(request.f, request.key, request.value)
        chain_id_for_key = self.node.layout.chain_id_for_key
        chain_id = self.node.position.chain_id
        local_keys = (key for key in other_keys if chain_id_for_key(key) == chain_id)
        return chain_id_for_key(first_key) == chain_id and all(
            map(self.can_write_key, (first_key, *local_keys))
        )

    def redirect(self, request: Request) -> Send:
        """Return the reply to a client request that this chain cannot serve.

        If another chain owns the request's first key, the reply is a Redirect with the current
        layout. Otherwise the key is being migrated, and the reply is NotReady.
        """
        node = self.node
        client = request.client
        key = request_keys(request.f, request.key, request.value)[0]
        if node.layout.chain_id_for_key(key) != node.position.chain_id:
            return Send(client, Redirect(request.id, node.layout))
        return Send(client, NotReady(request.id, node.epoch))

    # -- the active migration --

    def advance(self, now: Nanos) -> list[Effect]:
        """Take this node's next step in the active migration.

        Called when the layout changes, after each commit, and on each tick.
        """
        migration = self.node.layout.migration
        assert migration is not None
        if migration.source == self.node.position.chain_id and self.node.is_active_head:
            return self._hand_over(migration, now)
        if self.finished_migration_id() == migration.id != self.reported_migration:
            self.reported_migration = migration.id
            return self.node.request_lease(now)
        return []

    def receive(
        self, source: NodeId, message: MigrationChunk | MigrationAck | MigrationProbe, now: Nanos
    ) -> list[Effect]:
        """Handle a chunk, a probe or an acknowledgment from another chain's head."""
        migration = self.node.layout.migration
        if migration is None:
            return []
        if isinstance(message, MigrationChunk):
            return self._on_migration_chunk(migration, source, message, now)
        if isinstance(message, MigrationProbe):
            return self._on_migration_probe(migration, source, message)
        return self._on_migration_ack(migration, message, now)

    def finished_migration_id(self) -> int:
        """Return the ID of the current migration if this chain has received all its data.

        The data must be committed. Return 0 if it is not, or if no migration targets this chain.
        """
        entry = self.final_takeover_entry()
        if entry is None or entry.seq > self.node.store.committed_seq:
            return 0
        assert isinstance(entry.migration, SlotTakeover)
        return entry.migration.migration_id

    def final_takeover_entry(self) -> ChainEntry | None:
        """Return the log entry that holds the last piece of data migrating to this chain.

        Return None if no migration targets this chain, or if the last piece has not arrived.
        """
        migration = self.node.layout.migration
        if migration is None or migration.target != self.node.log_chain_id:
            return None
        entry = self.node.store.takeovers.get(migration.id)
        takeover = entry.migration if entry else None
        return entry if isinstance(takeover, SlotTakeover) and takeover.is_last else None

    # -- the source's head --

    def _hand_over(self, migration: SlotMigration, now: Nanos) -> list[Effect]:
        """Take the next step of moving hash slots from this chain to another chain.

        Only the head of the source chain calls this method. The first step logs that the chain
        gives up the slots. Once that entry is committed, each call sends the next chunk of keys to
        the target chain. The last chunk is resent until the manager finishes the migration.
        """
        node = self.node
        if migration.id not in node.store.handovers:
            handover = SlotHandover(migration.id, migration.first_slot, migration.end_slot)
            entry = ChainEntry(node.store.last_seq + 1, node.epoch, "", 0, (), migration=handover)
            return node.append_entry(entry, now) if self._can_hand_over(migration) else []
        state = self._committed_handover(migration)
        if state is None:
            return []
        acked_migration_id, acked_chunks = self.acked_progress
        chunks_received = acked_chunks if acked_migration_id == migration.id else 0
        chunk_number = min(chunks_received + 1, self._count_chunks(state))
        target_head = node.layout.chains[migration.target].nodes[0]
        if self._list_chunks(state)[chunk_number - 1].size >= LARGE_ENTRY_BYTES:
            chunk = _SentChunk(migration.id, chunk_number, target_head)
            if chunk == self._large_chunk:
                probe = MigrationProbe(node.layout.version, migration.id, self._attempt)
                return [Send(target_head, probe)]
            self._large_chunk = chunk
            self._attempt += 1
        return [Send(target_head, self.make_chunk(migration, state, chunk_number))]

    def _can_hand_over(self, migration: SlotMigration) -> bool:
        return not any(migration.includes_slot(key_to_slot(key)) for key in self.node.store.locks)

    def _committed_handover(self, migration: SlotMigration) -> HandoverState | None:
        """Return the data that `migration` must send from this chain to the target chain.

        The data consists of keys and completed requests. Return None until this chain has committed
        the log entry that gives up the migrating slots.
        """
        state = self.node.store.handovers.get(migration.id)
        return state if state is not None and state.seq <= self.node.store.committed_seq else None

    def _list_chunks(self, state: HandoverState) -> list[_ChunkRange]:
        if self._split_state is not state:
            self._split_state = state
            self._chunks = _split_into_chunks(state, self.chunk_size)
        return self._chunks

    def _count_chunks(self, state: HandoverState) -> int:
        return len(self._list_chunks(state))

    def make_chunk(
        self, migration: SlotMigration, state: HandoverState, chunk_number: int
    ) -> MigrationChunk:
        """Build the message that carries one chunk of migrating data to the target chain.

        `state` holds all the data: first the keys, and then the completed client requests.
        `chunk_number` counts from 1.
        """
        start, end, _ = self._list_chunks(state)[chunk_number - 1]
        num_keys = len(state.writes)
        writes = state.writes[start:end]
        requests = state.completed_requests[max(0, start - num_keys) : max(0, end - num_keys)]
        is_last = chunk_number == self._count_chunks(state)
        takeover = SlotTakeover(
            migration.id, migration.first_slot, migration.end_slot, chunk_number, is_last, requests
        )
        return MigrationChunk(self.node.layout.version, takeover, writes)

    def _on_migration_ack(
        self, migration: SlotMigration, ack: MigrationAck, now: Nanos
    ) -> list[Effect]:
        """Record how many chunks the target chain has received, and send it the next one."""
        if migration.id != ack.migration_id:
            return []
        sent = self._large_chunk
        if sent and ack.attempt == self._attempt and ack.chunks_received < sent.chunk_number:
            self._large_chunk = None  # The next tick sends it again.
        previous = self.acked_progress
        self.acked_progress = (ack.migration_id, ack.chunks_received)
        if self.acked_progress <= previous:
            return []  # A duplicate. Replying to duplicates would multiply them forever.
        state = self.node.store.handovers.get(migration.id)
        is_complete = state is not None and ack.chunks_received >= self._count_chunks(state)
        return [] if is_complete else self.advance(now)

    # -- the target's head --

    def _on_migration_chunk(
        self, migration: SlotMigration, source: NodeId, chunk: MigrationChunk, now: Nanos
    ) -> list[Effect]:
        """As the target chain's head, log a chunk of migrating data if it is next in order.

        Reply with the number of chunks received so far.
        """
        node = self.node
        takeover = chunk.takeover
        if not self._is_target_head(migration) or migration.id != takeover.migration_id:
            return []
        effects: list[Effect] = []
        if self._is_next_chunk(takeover):
            entry = ChainEntry(
                node.store.last_seq + 1, node.epoch, "", 0, chunk.writes, migration=takeover
            )
            effects = node.append_entry(entry, now)
        chunks_received = self.count_received_chunks(takeover.migration_id)
        return [
            *effects,
            Send(source, MigrationAck(node.layout.version, takeover.migration_id, chunks_received)),
        ]

    def _on_migration_probe(
        self, migration: SlotMigration, source: NodeId, probe: MigrationProbe
    ) -> list[Effect]:
        if not self._is_target_head(migration) or migration.id != probe.migration_id:
            return []
        chunks_received = self.count_received_chunks(migration.id)
        ack = MigrationAck(self.node.layout.version, migration.id, chunks_received, probe.attempt)
        return [Send(source, ack)]

    def _is_target_head(self, migration: SlotMigration) -> bool:
        return migration.target == self.node.position.chain_id and self.node.is_active_head

    def _is_next_chunk(self, takeover: SlotTakeover) -> bool:
        return takeover.chunk_number == self.count_received_chunks(takeover.migration_id) + 1

    def count_received_chunks(self, migration_id: int) -> int:
        """Return the number of chunks of a migration that are in the log."""
        entry = self.node.store.takeovers.get(migration_id)
        if entry and isinstance(entry.migration, SlotTakeover):
            return entry.migration.chunk_number
        return 0
