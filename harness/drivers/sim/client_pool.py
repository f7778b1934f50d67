"""The clients of a simulated run."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from weaklink.harness.base.durations import US
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.drivers.sim.state import SimClient, SimNode
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, Op
from weaklink.harness.interfaces.driver import ClientFactory, DriverConfig
from weaklink.harness.interfaces.system import StepChecker

MIN_LATENCY = 1 * US  # If operations could complete in zero time, simulated time might not advance.


class SimClientPool:
    """Creates clients on demand, runs operations on them, and retires them.

    The pool also holds the admin clients, through which the nemesis sends operations such as
    membership changes. Those are not part of the history.

    Args:
        config: The run's configuration.
        sim: The simulator in which the clients run.
        nodes: The nodes that clients connect to.
        on_completed: Receives the completion of each workload operation.
        on_observed: Receives the observations of workload clients, such as watch events.
        step_checker: Creates the monitors of the clients.
    """

    def __init__(
        self,
        config: DriverConfig,
        sim: StateMachineSimulator,
        nodes: Collection[SimNode],
        on_completed: Callable[[Op], None],
        on_observed: Callable[[Op], None],
        step_checker: StepChecker,
    ) -> None:
        self._config = config
        self._sim = sim
        self._nodes = nodes
        self._on_completed = on_completed
        self._on_observed = on_observed
        self._step_checker = step_checker
        self._by_process: dict[Any, SimClient] = {}
        self._by_group: dict[int, SimClient] = {}  # Pipelined threads, by the first of each group.
        self._idle_admins: list[SimClient] = []
        # For every admin client so far, the receiver of its latest operation's completion.
        self._admin_callbacks: dict[NodeId, Callable[[Op], None]] = {}
        self._endpoint_count = len(nodes)

    def invoke(self, thread: int, op: Op) -> None:
        """Start a workload operation on the client of `op.process`, creating one if necessary.

        `thread` is the index of the logical thread that runs the process.
        """
        client = self._by_process.get(op.process)
        if client is None:
            client = self._by_process[op.process] = self._assign_client(thread, op.process)
        assert op.process not in client.pending_ops, (
            f"{client.name} already has a pending operation: {client.pending_ops[op.process]!r}"
        )
        assert client.state_machine is not None
        sim = self._sim
        client.pending_ops[op.process] = (op, sim.now)
        effects = client.state_machine.invoke(op, sim.local_time(client))
        sim.apply_effects(client, sim.check_step(client, effects))

    def get_home(self, thread: int) -> NodeId:
        """Return the node that the clients of a logical thread contact first."""
        nodes = self._config.system.nodes
        return nodes[thread // self._config.pipeline % len(nodes)]

    def invoke_admin(self, op: Op, home: NodeId, on_completed: Callable[[Op], None]) -> None:
        """Start an administrative operation on an idle admin client, or a new one at `home`."""
        if self._idle_admins:
            client = self._idle_admins.pop()
        else:
            name = f"admin{len(self._admin_callbacks) + 1}"
            client = self._create_client(name, home, name, self._config.system.client)
        self._admin_callbacks[client.name] = on_completed
        assert client.state_machine is not None
        client.pending_ops[op.process] = (op, self._sim.now)
        self._sim.apply_effects(
            client, client.state_machine.invoke(op, self._sim.local_time(client))
        )

    def on_complete(self, client: SimClient, op: Op) -> None:
        """Handle a client's report that `op` has completed.

        If no simulated time has passed since the invocation, the completion is delayed by
        MIN_LATENCY. The completion of an admin operation is always delayed in this way.
        """
        assert op.process in client.pending_ops, (
            f"{client.name} completed an operation that is not pending: {op!r}"
        )
        sim = self._sim
        if client.name in self._admin_callbacks:
            sim.schedule(sim.now + MIN_LATENCY, self._finish_admin_op, client, op)
        elif client.pending_ops[op.process][1] == sim.now:
            sim.schedule(sim.now + MIN_LATENCY, self._finish, client, op)
        else:
            self._finish(client, op)

    def on_observe(self, client: SimClient, op: Op) -> None:
        """Record an event that a client observed, such as a watch. Ignore admin clients."""
        if client.name not in self._admin_callbacks:
            self._on_observed(op)

    def _assign_client(self, thread: int, process: Any) -> SimClient:
        """Return the simulated client that will run the operations of a new `process`.

        `process` is a Jepsen-style logical process, and `thread` is the index of its thread.
        Normally each process gets a new client. If the `pipeline` setting is above 1, that many
        consecutive threads share one client.
        """
        pipeline = self._config.pipeline
        group = thread - thread % pipeline
        client = self._by_group.get(group)
        if client is None:
            home = self.get_home(thread)
            client = self._create_client(
                f"c{process}", home, f"client/{process}", self._config.create_client
            )
            if pipeline > 1:
                self._by_group[group] = client
        return client

    def _create_client(
        self, name: NodeId, home: NodeId, stream_name: str, create: ClientFactory
    ) -> SimClient:
        """Create a client that prefers the node `home`, and add it to the simulator.

        `stream_name` selects its stream of random numbers.
        """
        self._endpoint_count += 1
        client = SimClient(name, self._endpoint_count & 0x7FFF)
        client.state_machine = create(name, home, random_stream(self._config.seed, stream_name))
        if not self._config.has_composite_ops:  # A recipe may hold messages back from its client.
            client.monitor = self._step_checker.monitor_client(name)
        self._sim.endpoints[name] = client
        return client

    def _finish(self, client: SimClient, op: Op) -> None:
        """Report a completed operation, and retire its process if the outcome is indeterminate."""
        assert op.process in client.pending_ops, (
            f"{client.name} completed an operation that is not pending: {op!r}"
        )
        del client.pending_ops[op.process]
        if op.type == INFO:
            self._retire(client, op.process)
        self._on_completed(op)

    def _finish_admin_op(self, client: SimClient, op: Op) -> None:
        """Report a completed admin operation. Discard the client if the outcome is unknown."""
        del client.pending_ops[op.process]
        if op.type == INFO:
            self._disconnect(client)
        else:
            self._idle_admins.append(client)
        self._admin_callbacks[client.name](op)

    def _retire(self, client: SimClient, process: Any) -> None:
        """Stop using the logical process `process`, whose last outcome is unknown.

        As in Jepsen, such a process runs no more operations. Its `client` is disconnected too,
        unless several processes share each client.
        """
        del self._by_process[process]
        if self._config.pipeline == 1:
            self._disconnect(client)

    def _disconnect(self, client: SimClient) -> None:
        """Stop a client, and remove it from the simulated network."""
        client.state_machine = None
        client.cancel_timers()
        del self._sim.endpoints[client.name]
        for node in self._nodes:
            node.links.pop(client.name, None)
