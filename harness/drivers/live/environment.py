"""The stage of a live run: its cluster and its clients, opened together, disturbed, and closed."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.driver import DriverConfig
from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    SupportsQueries,
)
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    Action,
    ActionResult,
    ClockAction,
    DropLinks,
    RunAdminOp,
    ShapeLinks,
    StartNode,
)
from weaklink.harness.contracts.stdio_node import StdioSystem
from weaklink.harness.contracts.system import all_node_ids
from weaklink.harness.drivers.live.child_runtime import await_shielded
from weaklink.harness.drivers.live.client_pool import LiveClientPool
from weaklink.harness.drivers.live.clocks import ControllerClock
from weaklink.harness.drivers.live.cluster import LiveCluster
from weaklink.harness.drivers.live.external_cluster import ExternalCluster
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.property_queries import PropertyPoller
from weaklink.harness.drivers.live.state_machine_cluster import StateMachineCluster
from weaklink.harness.drivers.live.stdio_cluster import StdioCluster
from weaklink.harness.faults.injection import (
    admin_op_result,
    apply_action,
    choose_admin_node,
    skip_reason,
)
from weaklink.harness.history.op import Op


def _create_cluster(config: DriverConfig, directory: Path, options: LiveOptions) -> LiveCluster:
    match config.system:
        case ExternalSystem():
            return ExternalCluster(config, directory, options)
        case StdioSystem():
            return StdioCluster(config, directory, options)
        case _:
            return StateMachineCluster(config, directory, options)


class LiveEnvironment:
    """Whoever creates one, inside the loop, must `close` it. `completed` and `observed` take what
    clients answer and observe."""

    def __init__(
        self,
        config: DriverConfig,
        directory: Path,
        on_completion: Callable[[Op], None],
        on_observation: Callable[[Op], None],
    ) -> None:
        self.options = config.driver_options(LiveOptions)
        self.options.check_port_range(len(all_node_ids(config.system)))
        self.clock = ControllerClock()
        self.cluster = _create_cluster(config, directory, self.options)
        self.clients = LiveClientPool(config, self.clock, on_completion, on_observation)
        self.property_poller: PropertyPoller | None = None
        self._properties, self._on_observation = config.properties, on_observation
        self._supports = config.system.supports

    async def open(self) -> None:
        """Start everything; returns when every core has started and can be reached. Raises
        InfrastructureError."""
        try:
            await self.cluster.open()
        except InfrastructureError:
            if self.cluster.failed.done():  # what went wrong is a consequence of that
                self.cluster.failed.result()
            raise
        if isinstance(self.cluster, ExternalCluster):
            await self.clients.connect_external(
                self.cluster.system, self.cluster.network.routes[CLIENTS]
            )
            self.cluster.origin = time.monotonic_ns()  # clients may have taken long to begin
            if self._properties:
                system, direct_addresses = (
                    self.cluster.system,
                    self.cluster.network.direct_addresses,
                )
                assert isinstance(system, SupportsQueries)  # Checked with the plan.
                self.property_poller = PropertyPoller(
                    self._properties, system, direct_addresses, self.clock, self._on_observation
                )
        elif isinstance(self.cluster, StdioCluster):
            self.clients.connect_stdio(self.cluster)
        else:
            await self.clients.connect_state_machines(
                self.cluster.fabric.client_addresses(), self.cluster.secret
            )

    async def close(self) -> None:
        """End every process, in whatever state it is; cancelling does not interrupt this."""
        self.clients.close()
        await await_shielded(self.clients.wait_closed())
        await await_shielded(self.cluster.close())

    async def apply_actions(self, *actions: Action) -> list[ActionResult]:
        """Carry out actions at the same time; one that makes no sense now is skipped. Returns their
        outcomes."""
        return await asyncio.gather(*map(self._try_action, actions))

    async def _try_action(self, action: Action) -> ActionResult:
        cluster = self.cluster
        view = cluster.view()
        reason = skip_reason(action, view, cluster.link_fault_tags, self._supports)
        if not reason and isinstance(action, DropLinks | ShapeLinks):
            reason = cluster.fabric.unsupported_reason(action)
        if reason:
            return ActionResult(False, reason)
        if isinstance(action, RunAdminOp):
            home_node = choose_admin_node(view)
            return admin_op_result(await self.clients.invoke_admin_op(action.op, home_node))
        try:
            result = await self._apply_action(action)
        except TimeoutError:
            return ActionResult(False, "the machine did not say that it was done")
        except InfrastructureError as error:
            if isinstance(action, StartNode) and cluster.has_disabling_disk_fault(action.node):
                return ActionResult(False, str(error), {"refused": 1})
            if isinstance(action, StartNode):
                await cluster.record_node_failure(action.node, error)
            elif isinstance(action, ClockAction):  # the node was asked, and did not answer
                cluster.node_failures.append(error.info)
            else:
                cluster.infrastructure_errors.append(
                    error.info.with_context("a fault could not be carried out")
                )
            return ActionResult(False, str(error))
        if result.applied:
            cluster.node_faults.record(action)
        return result

    async def _apply_action(self, action: Action) -> ActionResult:
        """Carry out an action that makes sense. Clients connect to a node that has started."""
        result = await apply_action(action, self.cluster)
        if isinstance(action, StartNode):
            await self.clients.wait_for_reconnect(action.node)
            if action.wait_until_ready and action.node not in self.cluster.view().up:
                return ActionResult(False, f"{action.node} has ended again", result.evidence)
        return result
