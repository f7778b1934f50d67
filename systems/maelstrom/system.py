"""Programs written for Maelstrom (github.com/jepsen-io/maelstrom), unchanged, as a system.

Its protocol: doc/protocol.md there. A program is told `init`, and `topology` where the workload has
one; then it answers clients and talks to other nodes and to services (services.py).

The system has one operation, `rpc`: a request's body, answered by the reply's. Workloads make it of
their own operations (weaklink.workloads.maelstrom).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from pathlib import Path
from random import Random
from typing import Annotated, Any, Literal

from msgspec import Meta

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import Duration, Options, OsString
from weaklink.harness.client.coroutine import ClientCoroutine, CoroutineClient, SendAndWait
from weaklink.harness.contracts.state_machine import ClientStateMachine
from weaklink.harness.contracts.stdio_node import BuiltinService, MessageBody, StdioSystem, Topology
from weaklink.harness.contracts.system import node_names
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.systems.maelstrom.services import create_services

# Errors after which an operation certainly did not happen; after all others it may have.
DEFINITE_ERROR_CODES = (1, 10, 11, 12, 14, 20, 21, 22, 30)  # no set: a program may answer anything
MIN_TIMEOUT_LATENCIES = 10  # latencies that a client waits at least


class MaelstromOptions(Options):
    """A program that speaks Maelstrom's protocol on standard input and output.

    Attributes:
        bin: The program that each node runs, such as `./node`.
        args: The program's arguments.
        latency: The mean latency of messages between nodes.
        latency_dist: The distribution of latencies.
        timeout: How long a client waits for a response. It waits at least ten times `latency`.
        topology: The neighbors that are suggested to each node. The broadcast workload sets it.
    """

    bin: Annotated[OsString, Meta(min_length=1)]
    args: tuple[OsString | int | float, ...] = ()
    latency: Duration = 0
    latency_dist: Literal["constant", "uniform", "exponential"] = "constant"
    timeout: Duration = 5 * SECOND
    topology: Topology | None = None


class MaelstromSystem(StdioSystem):
    """A cluster of programs that speak Maelstrom's protocol."""

    supports = frozenset({"rpc"})

    def __init__(self, nodes: int, options: MaelstromOptions) -> None:
        self.nodes = node_names(nodes, first=0)
        self.name = Path(options.bin).stem
        self.program = (options.bin, *map(str, options.args))
        self._mean_latency, self._latency_dist = options.latency, options.latency_dist
        self._timeout = max(options.timeout, MIN_TIMEOUT_LATENCIES * self._mean_latency)
        self._topology = options.topology

    def init_messages(self, node_id: NodeId) -> Sequence[MessageBody]:
        """Who it is; and its neighbours, where the workload has such."""
        init = {"type": "init", "node_id": node_id, "node_ids": list(self.nodes)}
        if not self._topology:
            return [init]
        return [init, {"type": "topology", "topology": build_topology(self._topology, self.nodes)}]

    def sample_latency(self, rng: Random) -> Nanos:
        """How long the next message takes."""
        if not self._mean_latency or self._latency_dist == "constant":
            return self._mean_latency
        factor = rng.uniform(0, 2) if self._latency_dist == "uniform" else rng.expovariate(1)
        return round(factor * self._mean_latency)

    def create_services(self, rng: Random) -> Mapping[NodeId, BuiltinService]:
        """Maelstrom's four."""
        return create_services(rng)

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """A client that asks its home, or the node that an operation names."""
        return MaelstromRpcClient(home, self._timeout).state_machine


class MaelstromRpcClient:
    """One request at a time, never asked twice."""

    def __init__(self, home_node: NodeId, timeout: Nanos) -> None:
        self._home_node, self._timeout, self._message_ids = home_node, timeout, count(1)
        self.state_machine = CoroutineClient(self.run, timeout=timeout, matches=_is_reply)

    def run(self, op: Op, now: Nanos) -> ClientCoroutine:
        """Ok with the reply's body; an error as [code, text]. The `node` is the one that was asked:
        it may have had another answer."""
        node = op.node or self._home_node
        reply = yield SendAndWait(
            node, {**op.value, "msg_id": next(self._message_ids)}, self._timeout
        )
        if reply is None:
            return info(op, "timeout", node=node)
        body: MessageBody = reply.message
        if body.get("type") != "error":
            return ok(op, body, node=node)
        code = body.get("code")
        return (fail if code in DEFINITE_ERROR_CODES else info)(
            op, [code, str(body.get("text", ""))], node=node
        )


def _is_reply(request: MessageBody, response: MessageBody) -> bool:
    return bool(response.get("in_reply_to") == request["msg_id"])


def _make_tree_topology(fanout: int) -> Any:
    return lambda i, n: [(i - 1) // fanout, *range(i * fanout + 1, (i + 1) * fanout + 1)]


def _list_grid_neighbors(index: int, node_count: int) -> list[int]:
    side = next(side for side in range(1, node_count + 1) if side * side >= node_count)
    row = [index - 1] * (index % side > 0) + [index + 1] * (index % side < side - 1)
    return [index - side, *row, index + side]


# By name: the numbers of a node's neighbours; those that there are not are left out.
TOPOLOGIES: Mapping[str, Any] = {
    "grid": _list_grid_neighbors,
    "line": lambda i, n: [i - 1, i + 1],
    "total": lambda i, n: [j for j in range(n) if j != i],
    "tree": _make_tree_topology(2),
    "tree2": _make_tree_topology(2),
    "tree3": _make_tree_topology(3),
    "tree4": _make_tree_topology(4),
}


def build_topology(topology: str, nodes: Sequence[NodeId]) -> dict[NodeId, list[NodeId]]:
    """Each node's neighbours.

    >>> build_topology("line", ["n0", "n1", "n2"])
    {'n0': ['n1'], 'n1': ['n0', 'n2'], 'n2': ['n1']}
    >>> build_topology("grid", ["n0", "n1", "n2", "n3", "n4"])["n1"]
    ['n0', 'n2', 'n4']
    >>> build_topology("tree2", ["n0", "n1", "n2", "n3", "n4"])["n1"]
    ['n0', 'n3', 'n4']
    """
    n = len(nodes)
    return {
        node: [nodes[j] for j in TOPOLOGIES[topology](i, n) if 0 <= j < n]
        for i, node in enumerate(nodes)
    }
