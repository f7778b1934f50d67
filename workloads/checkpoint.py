"""The parts of a checkpoint, the reads that follow an episode, that several workloads share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from weaklink.checker.run.checkpoints import INCOMPLETE_CHECKPOINT_F
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS
from weaklink.harness.generator.base import IgnoresEvents
from weaklink.harness.generator.script import record_event
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.workload import numbered_keys
from weaklink.workloads.cold_keys import CHECKPOINT_ATTEMPTS, CHECKPOINT_RETRY_DELAY
from weaklink.workloads.keys import KeyPool

MAX_READS_PER_NODE = 16
# A checkpoint must stay quick however long the run is. The final reads cover the other keys.
RECENT_KEYS = 6
SAMPLED_KEYS = 2
MIN_PAUSE = 10 * MS  # Before the first repetition of a request that found something missing.


def read_through_each_node(reads: Sequence[Op], nodes: Sequence[NodeId]) -> gen.Generator:
    """Return a generator in which one client of each node sends the first of `reads`.

    The reads name no node, because a database would then answer from a standby that may lag.
    """
    return gen.on_threads(range(len(nodes)), gen.each_thread(list(reads[:MAX_READS_PER_NODE])))


def retry_briefly(requests: Sequence[Op]) -> gen.Generator:
    """Return a generator that sends each request, and repeats it a few times if it fails."""
    return gen.retry(list(requests), CHECKPOINT_ATTEMPTS, CHECKPOINT_RETRY_DELAY)


def mark_incomplete() -> gen.Generator:
    """Record that a checkpoint has given up waiting, so that its verdict stays."""
    return record_event(INCOMPLETE_CHECKPOINT_F, None)


def sample_keys(pool: KeyPool | RenewableKeys, rng: Random) -> list[int]:
    """Return the keys that a checkpoint looks at: the active, the newest retired and a few more."""
    recent = pool.retired[-RECENT_KEYS:]
    older = pool.retired[:-RECENT_KEYS]
    return [*pool.active, *reversed(recent), *rng.sample(older, min(len(older), SAMPLED_KEYS))]


class Deferred(IgnoresEvents, frozen=True):
    """Continues as the generator that `make` returns when the first operation is needed."""

    make: Callable[[], gen.Generator]

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the first op of a new generator."""
        return self.make().op(ctx)


class RenewableKeys:
    """Numbered keys, each of which a checkpoint may replace with a new one.

    A request of unknown outcome may take effect at any later time, so it excuses damage to its key
    for the rest of the run. A new key has no such past.

    Attributes:
        active: The keys that the workload uses now.
        retired: The keys that have been replaced, oldest first.
    """

    def __init__(self, count: int) -> None:
        self.active = numbered_keys(count)
        self.retired: list[int] = []

    def renew(self, key: int) -> None:
        """Retire an active key, and put an unused one in its place."""
        self.active[self.active.index(key)] = len(self.active) + len(self.retired) + 1
        self.retired.append(key)

    def list_all(self) -> list[int]:
        """Return the active keys, and then the retired ones."""
        return [*self.active, *self.retired]
