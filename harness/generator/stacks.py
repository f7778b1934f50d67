"""Ask the driver for the stacks of nodes that do not serve."""

from __future__ import annotations

from collections.abc import Iterable

from weaklink.harness.generator.base import DUMP_STACKS, Context
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS, Op


def request_stacks(ctx: Context, nodes: Iterable[NodeId]) -> Op:
    """Return the op that becomes a `DumpStacksCommand`. It is neither recorded nor answered."""
    return Op(ctx.index, ctx.time, NEMESIS, DUMP_STACKS, DUMP_STACKS, tuple(nodes))
