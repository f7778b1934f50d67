"""Jepsen's `build_sequential_workload` and `build_causal_workload`: what one client wrote is seen in the order of its writes."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.workloads.isolation_anomalies import CausalChecker, SequentialChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.client.composite_ops import RecipeCoroutine, SubOp
from weaklink.harness.contracts.state_machine import ClientStateMachine
from weaklink.harness.contracts.workload import Workload, WorkloadOptions
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, fail, info, invoke
from weaklink.workloads.zookeeper_recipes.critical_section import (
    OpAdapter,
    RecipeClientWrapper,
    complete_ok,
    propagate_failure,
)

RECENT_KEYS = 3  # keys that are read while others write there


class SequentialWorkloadClient(OpAdapter):
    """A client of `build_sequential_workload`: it writes the parts of a key (`rules`: how many) one after the
    other, and reads them the other way round."""

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Write or read all parts. Where one cannot be written the others are left out."""
        subkeys = [f"{op.value}-{i}" for i in range(self.settings)]
        is_write = op.f == "write"
        responses: list[Op] = []
        for subkey in subkeys if is_write else reversed(subkeys):
            response: Op = yield SubOp(op.f, subkey if is_write else None, key=subkey)
            if response.type != OK:
                return info(op, response.error) if is_write else propagate_failure(op, response)
            responses.append(response)
        if is_write:
            return complete_ok(op, op.value, response)
        if len({response.session for response in responses}) > 1:  # ZooKeeper has an order for each
            return fail(op, ["unavailable", "the session ended while it read"])
        return complete_ok(op, [op.value, [response.value for response in responses]], response)


class SequentialOptions(WorkloadOptions):
    """Write the parts of a key in order and read them in reverse, to check sequential consistency.

    Attributes:
        parts: The number of parts of each key.
        read_ratio: The fraction of operations that are reads.
    """

    parts: Count = 3
    read_ratio: Probability = 0.6


def build_sequential_workload(
    options: SequentialOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build the workload. Its first reads visit every node, since clients may all avoid one."""
    subkey_count, read_ratio = options.parts, options.read_ratio
    last_key, unvisited_nodes = 0, iter(nodes)

    def next_op(ctx: gen.Context) -> Op:
        nonlocal last_key
        if last_key and rng.random() < read_ratio:
            return invoke(
                "read",
                max(1, last_key - rng.randrange(RECENT_KEYS)),
                node=next(unvisited_nodes, UNSET),
            )
        last_key += 1
        return invoke("write", last_key)

    return Workload(
        name="sequential",
        required_operations=frozenset({"read", "write"}),
        generator=gen.to_generator(next_op),
        final_generator=None,
        checkers={"sequential": SequentialChecker()},
        wrap_client=RecipeClientWrapper(SequentialWorkloadClient, subkey_count),
        workload_operations=frozenset({"read", "write"}),
    )


class CausalWorkloadClient(OpAdapter):
    """A client of `build_causal_workload`, which says with each answer what it was told of the key before."""

    def __init__(
        self, inner: ClientStateMachine, client_id: NodeId, rng: Random, settings: Any = None
    ) -> None:
        super().__init__(inner, client_id, rng, settings)
        self._last_positions: dict[Any, Any] = {}  # by key: the position of the last answer

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Read or write a register."""
        response: Op = yield SubOp("write" if op.f == "write" else "read", op.value, key=op.key)
        if response.type != OK:
            return propagate_failure(op, response)
        link = self._last_positions.get(op.key, "init")
        self._last_positions[op.key] = response.position
        return replace(complete_ok(op, response.value, response), observed=link)


class CausalOptions(WorkloadOptions):
    """Alternate reads and writes of a key from one client, to check causal consistency."""


def build_causal_workload(
    options: CausalOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build the workload. Its first keys visit every node, since clients may all avoid one."""
    steps = ("read-init", None), ("write", 1), ("read", None), ("write", 2), ("read", None)

    def ops_for_key(key: int) -> list[Op]:
        node = nodes[key - 1] if key <= len(nodes) else UNSET
        return [invoke(f, value, node=node) for f, value in steps]

    return Workload(
        name="causal",
        required_operations=frozenset({"read", "write"}),
        generator=gen.concurrent(1, count(1), ops_for_key),
        final_generator=None,
        checkers={"causal": CausalChecker()},
        wrap_client=CausalWorkloadClient,
        workload_operations=frozenset({"read", "write"}),
    )
