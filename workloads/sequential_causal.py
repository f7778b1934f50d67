"""Jepsen's `sequential` and `causal` workloads, which check that writes are seen in order."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.properties.isolation_anomalies import CausalChecker, SequentialChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.clients.composite_ops import RecipeCoroutine, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, fail, info, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions
from weaklink.workloads.zookeeper_recipes.critical_section import (
    OpAdapter,
    RecipeClientWrapper,
    complete_ok,
    propagate_failure,
)

RECENT_KEYS = 3  # Reads choose from this many most recently written keys.


class SequentialWorkloadClient(OpAdapter):
    """A client that writes the subkeys of a key in order, and reads them in reverse order.

    `settings` is the number of subkeys.
    """

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Write or read all subkeys of a key, stopping at the first failure."""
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
        # ZooKeeper guarantees ordering only within a session.
        if len({response.session for response in responses}) > 1:
            return fail(op, ["unavailable", "the session ended during the read"])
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
    """Build a workload that writes keys in order and reads them in reverse order.

    It checks sequential consistency. The first reads go to each node in turn, so that every node is
    used.
    """
    subkey_count = options.parts
    read_ratio = options.read_ratio
    last_key = 0
    unvisited_nodes = iter(nodes)

    def next_op(ctx: gen.Context) -> Op:
        if last_key and rng.random() < read_ratio:
            return invoke(
                "read",
                max(1, last_key - rng.randrange(RECENT_KEYS)),
                node=next(unvisited_nodes, UNSET),
            )
        return make_write()

    def make_write() -> Op:
        nonlocal last_key
        last_key += 1
        return invoke("write", last_key)

    def check_service(_key: Any) -> ServiceSteps:
        write = yield ServiceStep(make_write)
        yield ServiceStep(invoke("read", write.invoke.value), lambda result: None not in result[1])

    return Workload(
        name="sequential",
        required_operations=frozenset({"read", "write"}),
        generator=gen.to_generator(next_op),
        final_generator=None,
        checkers={"sequential": SequentialChecker()},
        judges_checkpoints=True,
        service_sequence=ServiceSequence(check_service),
        wrap_client=RecipeClientWrapper(SequentialWorkloadClient, subkey_count),
        workload_operations=frozenset({"read", "write"}),
    )


class CausalWorkloadClient(OpAdapter):
    """A client that links each completion to the position of its previous response for the key."""

    def __init__(
        self, inner: ClientStateMachine, client_id: NodeId, rng: Random, settings: Any = None
    ) -> None:
        super().__init__(inner, client_id, rng, settings)
        self._last_positions: dict[Any, Any] = {}  # The position of the last response, by key.

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Read or write the register `op.key`, and return the completion.

        The completion also records causal order. Its `observed` field holds the log position of
        this client's previous successful operation on the key, or "init" if there was none.
        """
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
    """Build a workload that alternates reads and writes of each key, to check causal order.

    The first keys go to each node in turn, so that every node is used.
    """
    steps = ("read-init", None), ("write", 1), ("read", None), ("write", 2), ("read", None)

    keys = count(1)
    unvisited_nodes = iter(nodes)

    def check_service(_key: Any) -> ServiceSteps:
        write = yield ServiceStep(lambda: invoke("write", 1, key=next(keys)))
        yield ServiceStep(invoke("read", key=write.invoke.key), client=write.invoke.process)

    def ops_for_key(key: int) -> list[Op]:
        node = next(unvisited_nodes, UNSET)
        return [invoke(f, value, node=node) for f, value in steps]

    return Workload(
        name="causal",
        required_operations=frozenset({"read", "write"}),
        generator=gen.concurrent(1, keys, ops_for_key),
        final_generator=None,
        checkers={"causal": CausalChecker()},
        judges_checkpoints=True,
        service_sequence=ServiceSequence(check_service),
        wrap_client=CausalWorkloadClient,
        workload_operations=frozenset({"read", "write"}),
    )
