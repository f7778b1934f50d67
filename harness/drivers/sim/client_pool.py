"""The clients of a simulated run."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from weaklink.harness.base.durations import US
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import ClientFactory, Setup
from weaklink.harness.drivers.sim.cluster import Client, Node
from weaklink.harness.drivers.sim.simulator import Simulator
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, Op

MIN_LATENCY = 1 * US  # If operations could complete in zero time, simulated time might not advance.


class ClientPool:
    """Creates clients on demand, runs operations on them, and retires them.

    The pool also holds the administrator: a client through which the nemesis sends operations,
    such as membership changes. Those are not part of the history.

    Args:
        on_completed: Receives the completion of each workload operation.
        on_observed: Receives what workload clients observe besides completions.
        on_administered: Receives the completion of each administrative operation.
    """

    def __init__(
        self,
        setup: Setup,
        sim: Simulator,
        nodes: Collection[Node],
        on_completed: Callable[[Op], None],
        on_observed: Callable[[Op], None],
        on_administered: Callable[[Op], None],
    ) -> None:
        self._setup = setup
        self._sim = sim
        self._nodes = nodes
        self._on_completed = on_completed
        self._on_observed = on_observed
        self._on_administered = on_administered
        self._by_process: dict[Any, Client] = {}
        self._by_group: dict[int, Client] = {}  # Pipelined threads, by the first of each group.
        self._administrator: Client | None = None
        self._administrator_count = 0
        self._endpoint_count = len(nodes)

    def invoke(self, thread: int, op: Op) -> None:
        """Start a workload operation."""
        client = self._by_process.get(op.process)
        if client is None:
            client = self._by_process[op.process] = self._assign(thread, op.process)
        assert op.process not in client.open, f"{client.name} has {client.open[op.process]!r} open"
        assert client.core is not None
        sim = self._sim
        client.open[op.process] = (op, sim.now)
        sim.carry_out(client, client.core.invoke(op, sim.local(client)))

    def administer(self, op: Op, home: NodeId) -> None:
        """Start an administrative operation. A new administrator connects to `home` first."""
        client = self._administrator
        if client is None:
            self._administrator_count += 1
            name = f"admin{self._administrator_count}"
            client = self._administrator = self._create(name, home, name, self._setup.system.client)
        assert client.core is not None
        client.open[op.process] = (op, self._sim.now)
        self._sim.carry_out(client, client.core.invoke(op, self._sim.local(client)))

    def on_complete(self, client: Client, op: Op) -> None:
        """Handle a client's Complete effect."""
        assert op.process in client.open, f"{client.name} completes what is not open: {op!r}"
        sim = self._sim
        if client is self._administrator:
            sim.at(sim.now + MIN_LATENCY, self._finish_administration, client, op)
        elif client.open[op.process][1] == sim.now:
            sim.at(sim.now + MIN_LATENCY, self._finish, client, op)
        else:
            self._finish(client, op)

    def on_observe(self, client: Client, op: Op) -> None:
        """Handle a client's Observe effect."""
        if client is not self._administrator:
            self._on_observed(op)

    def _assign(self, thread: int, process: Any) -> Client:
        """Return the client of a new process: the one that its threads share, or a new one."""
        pipeline, system = self._setup.pipeline, self._setup.system
        group = thread - thread % pipeline
        client = self._by_group.get(group)
        if client is None:
            home = system.nodes[group // pipeline % len(system.nodes)]
            client = self._create(
                f"c{process}", home, f"client/{process}", self._setup.create_client
            )
            if pipeline > 1:
                self._by_group[group] = client
        return client

    def _create(
        self, name: NodeId, home: NodeId, stream_name: str, create: ClientFactory
    ) -> Client:
        self._endpoint_count += 1
        client = Client(name, self._endpoint_count & 0x7FFF)
        client.core = create(name, home, stream(self._setup.seed, stream_name))
        self._sim.endpoints[name] = client
        return client

    def _finish(self, client: Client, op: Op) -> None:
        assert op.process in client.open, f"{client.name} completes what is not open: {op!r}"
        del client.open[op.process]
        if op.type == INFO:
            self._retire(client, op.process)
        self._on_completed(op)

    def _finish_administration(self, client: Client, op: Op) -> None:
        del client.open[op.process]
        if op.type == INFO:
            self._administrator = None
            self._disconnect(client)
        self._on_administered(op)

    def _retire(self, client: Client, process: Any) -> None:
        """Retire a process after an indeterminate result, and its client unless that is shared."""
        del self._by_process[process]
        if self._setup.pipeline == 1:
            self._disconnect(client)

    def _disconnect(self, client: Client) -> None:
        client.core = None
        client.forget_timers()
        del self._sim.endpoints[client.name]
        for node in self._nodes:
            node.links.pop(client.name, None)
