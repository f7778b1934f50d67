"""A system that runs unmodified Maelstrom programs (github.com/jepsen-io/maelstrom).

Maelstrom's doc/protocol.md defines the protocol. Each program receives `init`, and `topology` if
the workload has one. It then serves clients, and may send messages to other nodes and to the
built-in services.

The only operation is `rpc`, which sends a request body and returns the reply's body.
weaklink.workloads.maelstrom translates workload operations into it.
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
from weaklink.harness.clients.coroutine import ClientCoroutine, CoroutineClient, SendAndWait
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.stdio_node import (
    BuiltinService,
    MessageBody,
    StdioSystem,
    Topology,
)
from weaklink.harness.interfaces.system import node_names
from weaklink.systems.maelstrom.services import create_services

# The errors that Maelstrom's resources/errors.edn calls definite. All others are indeterminate.
# Not a set, because a program may return an unhashable code.
DEFINITE_ERROR_CODES = (1, 10, 11, 12, 14, 20, 21, 22, 30)
MIN_TIMEOUT_LATENCIES = 10  # The minimum client timeout, as a multiple of the mean latency.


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
        self._mean_latency = options.latency
        self._latency_dist = options.latency_dist
        self._timeout = max(options.timeout, MIN_TIMEOUT_LATENCIES * self._mean_latency)
        self._topology = options.topology

    def init_messages(self, node_id: NodeId) -> Sequence[MessageBody]:
        """Return the `init` message for a node, followed by `topology` if one is configured."""
        init = {"type": "init", "node_id": node_id, "node_ids": list(self.nodes)}
        if not self._topology:
            return [init]
        return [init, {"type": "topology", "topology": build_topology(self._topology, self.nodes)}]

    def sample_latency(self, rng: Random) -> Nanos:
        """Return a random latency for one message, in nanoseconds."""
        if not self._mean_latency or self._latency_dist == "constant":
            return self._mean_latency
        factor = rng.uniform(0, 2) if self._latency_dist == "uniform" else rng.expovariate(1)
        return round(factor * self._mean_latency)

    def create_services(self, rng: Random) -> Mapping[NodeId, BuiltinService]:
        """Create Maelstrom's lin-kv, seq-kv, lww-kv and lin-tso services, keyed by name."""
        return create_services(rng)

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create a client that sends requests to `home`, or to `op.node` if it is set."""
        return MaelstromRpcClient(home, self._timeout).state_machine


class MaelstromRpcClient:
    """A client that sends one request at a time and never retries."""

    def __init__(self, home_node: NodeId, timeout: Nanos) -> None:
        self._home_node = home_node
        self._timeout = timeout
        self._message_ids = count(1)
        self.state_machine = CoroutineClient(self.run, timeout=timeout, matches=_is_reply)

    def run(self, op: Op, now: Nanos) -> ClientCoroutine:
        """Send `op.value` as a request body, and complete with the reply's body.

        An error is recorded as `[code, text]`. The completion's `node` is the recipient of the
        request, even if another node replied.
        """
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
    """Return a function that lists a node's parent and children in a `fanout`-ary tree.

    The function takes `(node index, node count)`. The indexes that it returns may be out of range.
    """

    def list_neighbors(index: int, node_count: int) -> list[int]:
        parent = (index - 1) // fanout
        first_child = index * fanout + 1
        return [parent, *range(first_child, first_child + fanout)]

    return list_neighbors


def _list_grid_neighbors(index: int, node_count: int) -> list[int]:
    """Return the indexes of a node's neighbors in a square grid; some may be out of range."""
    side = next(side for side in range(1, node_count + 1) if side * side >= node_count)
    column = index % side
    neighbors = [index - side]
    if column > 0:
        neighbors.append(index - 1)
    if column < side - 1:
        neighbors.append(index + 1)
    neighbors.append(index + side)
    return neighbors


# Each function maps (node index, node count) to neighbor indexes, some of which may be out of
# range.
TOPOLOGIES: Mapping[str, Any] = {
    "grid": _list_grid_neighbors,
    "line": lambda index, node_count: [index - 1, index + 1],
    "total": lambda index, node_count: [other for other in range(node_count) if other != index],
    "tree": _make_tree_topology(2),
    "tree2": _make_tree_topology(2),
    "tree3": _make_tree_topology(3),
    "tree4": _make_tree_topology(4),
}


def build_topology(topology: str, nodes: Sequence[NodeId]) -> dict[NodeId, list[NodeId]]:
    """Return each node's neighbors in the named topology.

    >>> build_topology("line", ["n0", "n1", "n2"])
    {'n0': ['n1'], 'n1': ['n0', 'n2'], 'n2': ['n1']}
    >>> build_topology("grid", ["n0", "n1", "n2", "n3", "n4"])["n1"]
    ['n0', 'n2', 'n4']
    >>> build_topology("tree2", ["n0", "n1", "n2", "n3", "n4"])["n1"]
    ['n0', 'n3', 'n4']
    """
    node_count = len(nodes)
    return {
        node: [
            nodes[neighbor]
            for neighbor in TOPOLOGIES[topology](index, node_count)
            if 0 <= neighbor < node_count
        ]
        for index, node in enumerate(nodes)
    }
