"""A move of slots from one chain to another: both chains' parts are entries of their logs.

    manager   layout with the move
    source    head: Handover in the log -> committed -> Deliver, part by part
    target    head: Takeover in the log, part by part -> the last committed: each node says so
    manager   layout with the new ranges

Why no update is lost, done twice or missed by a read:
- The Handover ends the slots' part of the source's log. Its tail commits it after all that was
  before it, and every replica has it by then. So a replica that has it asks the tail of each read
  of these slots, and the tail answers, once it has committed it, that they are elsewhere. Nothing
  is delivered before that.
- What is delivered follows from the log up to the Handover, so any head of the source, also a later
  one, delivers the same; and the target's log says which parts it has.
- With the keys come the requests that the source has done, of all clients: one that is sent again
  to the target is answered as it was. One that is older than its client's last is a late copy.
- A head takes a request only under its own chain's epoch, so what a client has sent to one chain is
  never done by the other.
"""

from __future__ import annotations

from typing import Any

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import Effect, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain_replica import ChainReplica
from weaklink.systems.craq.cluster_config import SlotMigration, initial_slot_owner, key_to_slot
from weaklink.systems.craq.message import (
    ChainEntry,
    MigrationAck,
    MigrationChunk,
    NotReady,
    Redirect,
    Request,
    SlotHandover,
    SlotTakeover,
)
from weaklink.systems.craq.update_evaluation import request_keys
from weaklink.systems.craq.versioned_store import HandoverState

MIGRATION_MESSAGES = (MigrationChunk, MigrationAck)


class SlotMigrator:
    """What a node does for the move that is under way, and what it knows of the slots' places."""

    chunk_size = 32  # keys or requests of a part

    def __init__(self, node: ChainReplica) -> None:
        self.node = node
        self.acked_progress = (0, 0)  # the number of a move, and how many parts its target has
        # the number of the last move of which the manager was told at once
        self.reported_migration = 0

    # -- where a key is --

    def owns_key(self, key: Any) -> bool:
        """Whether a key is this chain's, by the log as far as it goes."""
        slot = key_to_slot(key)
        ownership = self.node.store.migrated_slots.get(slot)
        if ownership is not None:
            return ownership.is_owned
        return initial_slot_owner(slot, len(self.node.layout.chains)) == self.node.log_chain_id

    def is_ownership_committed(self, key: Any) -> bool:
        """Whether the entry that says where a key is now is known to be committed."""
        ownership = self.node.store.migrated_slots.get(key_to_slot(key))
        return ownership is None or ownership.seq <= self.node.store.committed_seq

    def owns_key_committed(self, key: Any) -> bool:
        """Whether a key is this chain's, and that is known to be committed."""
        return self.owns_key(key) and self.is_ownership_committed(key)

    def can_write_key(self, key: Any) -> bool:
        """At the head: whether a key is this chain's, and not about to go."""
        migration = self.node.layout.migration
        if migration is not None and migration.source == self.node.position.chain_id:
            return self.owns_key(key) and not migration.includes_slot(key_to_slot(key))
        return self.owns_key(key)

    def can_accept_write(self, request: Request) -> bool:
        """At the head: whether its first key is this chain's to write, and so are all others that
        no other chain is asked for."""
        first_key, *other_keys = request_keys(request.f, request.key, request.value)
        chain_id_for_key, chain_id = self.node.layout.chain_id_for_key, self.node.position.chain_id
        local_keys = (key for key in other_keys if chain_id_for_key(key) == chain_id)
        return chain_id_for_key(first_key) == chain_id and all(
            map(self.can_write_key, (first_key, *local_keys))
        )

    def redirect(self, request: Request) -> Send:
        """Where the (first) key is now, or that it is nowhere yet."""
        node, client = self.node, request.client
        key = request_keys(request.f, request.key, request.value)[0]
        if node.layout.chain_id_for_key(key) != node.position.chain_id:
            return Send(client, Redirect(request.id, node.layout))
        return Send(client, NotReady(request.id, node.epoch))

    # -- the move that is under way --

    def advance(self, now: Nanos) -> list[Effect]:
        """What this node has to do for it: once it knows of it, of what is committed, and again
        and again."""
        migration = self.node.layout.migration
        assert migration is not None
        if migration.source == self.node.position.chain_id and self.node.is_active_head:
            return self._hand_over(migration, now)
        if self.finished_migration_id() == migration.id != self.reported_migration:
            self.reported_migration = migration.id
            return self.node.request_lease(now)
        return []

    def receive(
        self, source: NodeId, message: MigrationChunk | MigrationAck, now: Nanos
    ) -> list[Effect]:
        """Take a message of the other chain's head: a part, or that one has come."""
        migration = self.node.layout.migration
        if migration is None:
            return []
        if isinstance(message, MigrationChunk):
            return self._on_migration_chunk(migration, source, message, now)
        return self._on_migration_ack(migration, message, now)

    def finished_migration_id(self) -> int:
        """The number of the present move, if this chain is its target and has taken all."""
        entry = self.final_takeover_entry()
        if entry is None or entry.seq > self.node.store.committed_seq:
            return 0
        assert isinstance(entry.migration, SlotTakeover)
        return entry.migration.migration_id

    def final_takeover_entry(self) -> ChainEntry | None:
        """Where this chain is the target of the present move: its last part, once it is in the
        log."""
        migration = self.node.layout.migration
        if migration is None or migration.target != self.node.log_chain_id:
            return None
        entry = self.node.store.takeovers.get(migration.id)
        takeover = entry.migration if entry else None
        return entry if isinstance(takeover, SlotTakeover) and takeover.is_last else None

    # -- the source's head --

    def _hand_over(self, migration: SlotMigration, now: Nanos) -> list[Effect]:
        """End the slots' part of this log, and deliver it once it is committed: the next part, or
        the last again until the manager knows."""
        node = self.node
        if migration.id not in node.store.handovers:
            handover = SlotHandover(migration.id, migration.first_slot, migration.end_slot)
            entry = ChainEntry(node.store.last_seq + 1, node.epoch, "", 0, (), migration=handover)
            return node.append_entry(entry, now) if self._can_hand_over(migration) else []
        state = self._committed_handover(migration)
        if state is None:
            return []
        chunks_received = self.acked_progress[1] if self.acked_progress[0] == migration.id else 0
        chunk = self.make_chunk(
            migration, state, min(chunks_received + 1, self._count_chunks(state))
        )
        return [Send(node.layout.chains[migration.target].nodes[0], chunk)]

    def _can_hand_over(self, migration: SlotMigration) -> bool:
        """Whether no transaction over several chains has one of its keys."""
        return not any(migration.includes_slot(key_to_slot(key)) for key in self.node.store.locks)

    def _committed_handover(self, migration: SlotMigration) -> HandoverState | None:
        """What is to be delivered, if it is known that the Handover is committed."""
        state = self.node.store.handovers.get(migration.id)
        return state if state is not None and state.seq <= self.node.store.committed_seq else None

    def _count_chunks(self, state: HandoverState) -> int:
        return max(1, -(-(len(state.writes) + len(state.completed_requests)) // self.chunk_size))

    def make_chunk(
        self, migration: SlotMigration, state: HandoverState, chunk_number: int
    ) -> MigrationChunk:
        """A part, from 1, of what is handed over: the keys first, then the requests."""
        start, end, num_keys = (
            (chunk_number - 1) * self.chunk_size,
            chunk_number * self.chunk_size,
            len(state.writes),
        )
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
        """The target has so many parts: go on with the next one."""
        if migration.id != ack.migration_id:
            return []
        previous, self.acked_progress = self.acked_progress, (ack.migration_id, ack.chunks_received)
        if self.acked_progress <= previous:
            return []  # a copy: to answer each, whose answer is copied, too, would never end
        state = self.node.store.handovers.get(migration.id)
        is_complete = state is not None and ack.chunks_received >= self._count_chunks(state)
        return [] if is_complete else self.advance(now)

    # -- the target's head --

    def _on_migration_chunk(
        self, migration: SlotMigration, source: NodeId, chunk: MigrationChunk, now: Nanos
    ) -> list[Effect]:
        """Take the next part, and say how many there are."""
        node, takeover = self.node, chunk.takeover
        is_target_head = migration.target == node.position.chain_id and node.is_active_head
        if not is_target_head or migration.id != takeover.migration_id:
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

    def _is_next_chunk(self, takeover: SlotTakeover) -> bool:
        return takeover.chunk_number == self.count_received_chunks(takeover.migration_id) + 1

    def count_received_chunks(self, migration_id: int) -> int:
        """How many parts of a move are in the log."""
        entry = self.node.store.takeovers.get(migration_id)
        return (
            entry.migration.chunk_number
            if entry and isinstance(entry.migration, SlotTakeover)
            else 0
        )
