"""Cold registers, which keep the evidence of a fault, and the reads that follow each episode.

A hot register is overwritten many times a second, which repairs a lost write or a deleted value
that has returned. A cold one gets a write, and perhaps one later write or delete.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.workloads.keys import KeyPool

OVERWRITE_RATIO = 0.25  # The fraction of cold writes that are the second update of their key.
# A fast store serves these in 100 to 200 ms. An episode updates about 25 keys at the default rate.
CHECKPOINT_READS = 96
DELETED_KEY_READS = CHECKPOINT_READS // 4
OLD_KEY_READS = CHECKPOINT_READS // 4
CHECKPOINT_ATTEMPTS = 3  # The final reads cover what a checkpoint misses.
CHECKPOINT_RETRY_DELAY = 10 * MS  # The system serves, so a failure is mostly a closed connection.


class ColdKeys:
    """Redirects the fraction `ratio` of writes and deletes from a pool's active keys to cold ones.

    The pool retires each cold key at once, so the reads of retired keys cover it.
    """

    def __init__(self, pool: KeyPool, ratio: float, rng: Random) -> None:
        self._pool = pool
        self._ratio = ratio
        self._rng = rng
        self._has_second_update: dict[Any, bool] = {}  # For each cold key.
        self._written_once: list[int] = []
        self._recent_updates: dict[int, str] = {}

    def redirect(self, op: Op) -> Op:
        """Return `op`, or the same operation on a cold key."""
        if op.f not in ("write", "delete") or self._rng.random() >= self._ratio:
            return op
        if self._written_once and (op.f == "delete" or self._rng.random() < OVERWRITE_RATIO):
            key = self._written_once.pop(self._rng.randrange(len(self._written_once)))
            self._has_second_update[key] = True
        elif op.f == "write":
            key = self._pool.create_key()
            self._has_second_update[key] = False
        else:
            return op
        return replace(op, key=key)

    def on_event(self, event: Op) -> None:
        """Record an acknowledged update of a cold key."""
        is_update = event.type == OK and event.f in ("write", "delete")
        if not is_update or event.key not in self._has_second_update:
            return
        self._recent_updates[event.key] = event.f
        if not self._has_second_update[event.key]:
            self._written_once.append(event.key)

    def take_recent_updates(self) -> dict[int, str]:
        """Return the last acknowledged update of each cold key since the previous call."""
        updates, self._recent_updates = self._recent_updates, {}
        return updates


class KeyCheckpoint:
    """Creates the reads that follow each episode, of which there are at most `CHECKPOINT_READS`."""

    def __init__(self, pool: KeyPool, cold: ColdKeys, nodes: Sequence[NodeId], rng: Random) -> None:
        self._pool = pool
        self._cold = cold
        self._nodes = nodes
        self._rng = rng
        self._old_key_count = 0  # How many keys were retired at the previous checkpoint.

    def list_reads(self) -> gen.Generator:
        """Return reads of the keys that the episode updated, and of a sample of older ones.

        An episode most often damages what was written during it. A deleted value tends to return
        on a single node, so some deleted keys are read through each node first.
        """
        pool = self._pool
        updates = self._cold.take_recent_updates()
        deleted = [key for key, f in updates.items() if f == "delete"]
        deleted = deleted[: max(1, DELETED_KEY_READS // len(self._nodes))]
        recent = dict.fromkeys((*pool.active, *updates, *pool.retired[self._old_key_count :]))
        older = [key for key in pool.retired[: self._old_key_count] if key not in recent]
        self._old_key_count = len(pool.retired)

        recent_limit = CHECKPOINT_READS - min(OLD_KEY_READS, len(older) * len(self._nodes))
        pairs = self._spread(deleted, recent_limit)
        others = [key for key in recent if key not in deleted]
        pairs += self._spread(others, recent_limit - len(pairs))
        pairs += self._spread(older, min(OLD_KEY_READS, CHECKPOINT_READS - len(pairs)))
        reads = [invoke("read", key=key, node=node) for key, node in pairs]
        return gen.retry(reads, CHECKPOINT_ATTEMPTS, CHECKPOINT_RETRY_DELAY)

    def _spread(self, keys: Sequence[int], limit: int) -> list[tuple[int, NodeId]]:
        """Return up to `limit` pairs of a key and a node. Every key gets one before any gets two.

        Any node shows that a write is lost. The final reads then ask the others.
        """
        chosen = self._rng.sample(keys, min(len(keys), limit))
        nodes = self._rng.sample(self._nodes, len(self._nodes))
        pairs = [
            (key, nodes[(position + turn) % len(nodes)])
            for turn in range(len(nodes))
            for position, key in enumerate(chosen)
        ]
        return pairs[:limit]
