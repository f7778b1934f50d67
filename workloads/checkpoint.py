"""The reads that follow an episode, for workloads with a few fixed keys."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from weaklink.harness import generator as gen
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op

MAX_READS_PER_NODE = 16


def read_through_each_node(
    reads: Sequence[Op], nodes: Sequence[NodeId]
) -> Callable[[], gen.Generator]:
    """Return a workload's `checkpoint_reads`, in which one client of each node sends `reads`.

    The reads name no node, because a database would then answer from a standby that may lag.
    """
    chosen = list(reads[:MAX_READS_PER_NODE])
    return lambda: gen.on_threads(range(len(nodes)), gen.each_thread(chosen))
