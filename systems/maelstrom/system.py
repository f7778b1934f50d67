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
from weaklink.harness.client.coroutine import Ask, Running, Script
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.contracts.stdio_node import Body, Service, StdioSystem, Topology
from weaklink.harness.contracts.system import node_names
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.systems.maelstrom.services import services

# Errors after which an operation certainly did not happen; after all others it may have.
DEFINITE = (1, 10, 11, 12, 14, 20, 21, 22, 30)  # no set: a program may answer anything
SLOW = 10  # latencies that a client waits at least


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


class Maelstrom(StdioSystem):
    """A cluster of programs that speak Maelstrom's protocol."""

    supports = frozenset({"rpc"})

    def __init__(self, nodes: int, options: MaelstromOptions) -> None:
        self.nodes = node_names(nodes, first=0)
        self.name = Path(options.bin).stem
        self.program = (options.bin, *map(str, options.args))
        self._mean, self._dist = options.latency, options.latency_dist
        self._timeout = max(options.timeout, SLOW * self._mean)
        self._topology = options.topology

    def greetings(self, me: NodeId) -> Sequence[Body]:
        """Who it is; and its neighbours, where the workload has such."""
        init = {"type": "init", "node_id": me, "node_ids": list(self.nodes)}
        if not self._topology:
            return [init]
        return [init, {"type": "topology", "topology": neighbours(self._topology, self.nodes)}]

    def latency(self, rng: Random) -> Nanos:
        """How long the next message takes."""
        if not self._mean or self._dist == "constant":
            return self._mean
        drawn = rng.uniform(0, 2) if self._dist == "uniform" else rng.expovariate(1)
        return round(drawn * self._mean)

    def new_services(self, rng: Random) -> Mapping[NodeId, Service]:
        """Maelstrom's four."""
        return services(rng)

    def client(self, me: NodeId, home: NodeId, rng: Random) -> ClientCore:
        """A client that asks its home, or the node that an operation names."""
        return Client(home, self._timeout).core


class Client:
    """One request at a time, never asked twice."""

    def __init__(self, home: NodeId, timeout: Nanos) -> None:
        self._home, self._timeout, self._ids = home, timeout, count(1)
        self.core = Script(self.run, timeout=timeout, matches=_is_reply)

    def run(self, op: Op, now: Nanos) -> Running:
        """Ok with the reply's body; an error as [code, text]. The `node` is the one that was asked:
        it may have had another answer."""
        to = op.node or self._home
        reply = yield Ask(to, {**op.value, "msg_id": next(self._ids)}, self._timeout)
        if reply is None:
            return info(op, "timeout", node=to)
        body: Body = reply.message
        if body.get("type") != "error":
            return ok(op, body, node=to)
        code = body.get("code")
        return (fail if code in DEFINITE else info)(op, [code, str(body.get("text", ""))], node=to)


def _is_reply(asked: Body, heard: Body) -> bool:
    return bool(heard.get("in_reply_to") == asked["msg_id"])


def _tree(branches: int) -> Any:
    return lambda i, n: [(i - 1) // branches, *range(i * branches + 1, (i + 1) * branches + 1)]


def _grid(i: int, n: int) -> list[int]:
    side = next(side for side in range(1, n + 1) if side * side >= n)
    row = [i - 1] * (i % side > 0) + [i + 1] * (i % side < side - 1)
    return [i - side, *row, i + side]


# By name: the numbers of a node's neighbours; those that there are not are left out.
TOPOLOGIES: Mapping[str, Any] = {
    "grid": _grid,
    "line": lambda i, n: [i - 1, i + 1],
    "total": lambda i, n: [j for j in range(n) if j != i],
    "tree": _tree(2),
    "tree2": _tree(2),
    "tree3": _tree(3),
    "tree4": _tree(4),
}


def neighbours(topology: str, nodes: Sequence[NodeId]) -> dict[NodeId, list[NodeId]]:
    """Each node's neighbours.

    >>> neighbours("line", ["n0", "n1", "n2"])
    {'n0': ['n1'], 'n1': ['n0', 'n2'], 'n2': ['n1']}
    >>> neighbours("grid", ["n0", "n1", "n2", "n3", "n4"])["n1"]
    ['n0', 'n2', 'n4']
    >>> neighbours("tree2", ["n0", "n1", "n2", "n3", "n4"])["n1"]
    ['n0', 'n3', 'n4']
    """
    n = len(nodes)
    return {
        node: [nodes[j] for j in TOPOLOGIES[topology](i, n) if 0 <= j < n]
        for i, node in enumerate(nodes)
    }
