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
from weaklink.harness.interfaces.workload import key_node_pairs
from weaklink.workloads.keys import KeyPool

OVERWRITE_RATIO = 0.25  # The fraction of cold writes that are the second update of their key.
CHECKPOINT_READS = 48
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


def list_checkpoint_reads(
    pool: KeyPool, cold: ColdKeys, nodes: Sequence[NodeId], rng: Random
) -> gen.Generator:
    """Return reads of a sample of the keys through each node.

    An episode most often damages what was written during it, so those cold keys get up to two
    thirds of the reads. Deleted ones are rare, and get up to half of those. The other reads go to
    keys of any age.
    """
    room = max(3, CHECKPOINT_READS // len(nodes))
    updates = cold.take_recent_updates()
    deleted = [key for key, f in updates.items() if f == "delete"]
    keys = rng.sample(deleted, min(len(deleted), room // 3))
    recent = [key for key in updates if key not in keys]
    keys += rng.sample(recent, min(len(recent), room * 2 // 3 - len(keys)))
    others = [key for key in (*pool.active, *pool.retired) if key not in keys]
    keys += rng.sample(others, min(len(others), room - len(keys)))
    reads = [invoke("read", key=key, node=node) for key, node in key_node_pairs(keys, nodes)]
    return gen.retry(reads, CHECKPOINT_ATTEMPTS, CHECKPOINT_RETRY_DELAY)
