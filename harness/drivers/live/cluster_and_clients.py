"""The cluster and the clients of a live run, with a common lifecycle."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, cast

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.client_pool import LiveClientPool
from weaklink.harness.drivers.live.clocks.clocks_and_timers import ControllerClock
from weaklink.harness.drivers.live.cluster_factory import create_cluster
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.platforms.placement import RunSetup
from weaklink.harness.drivers.live.processes.child_runtime import await_shielded
from weaklink.harness.drivers.live.programs.stdio_cluster import StdioCluster
from weaklink.harness.drivers.live.state_machines.cluster import StateMachineCluster
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_exits import ExitResult
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.nemesis.actions import (
    CLIENTS,
    CLUSTER_OPERATIONS,
    Action,
    ActionResult,
    Backup,
    ClockAction,
    DropLinks,
    KillNode,
    PowerFailure,
    RunAdminOp,
    ShapeLinks,
    StartNode,
)
from weaklink.nemesis.runtime.actions import (
    admin_op_result,
    apply_action,
    choose_admin_node,
    skip_reason,
)

if TYPE_CHECKING:
    from weaklink.harness.drivers.live.programs.cluster import ExternalCluster


class LiveEnvironment:
    """Owns the cluster and the clients of a live run, and applies nemesis actions to them.

    It must be created inside the event loop, and the creator must call `close`.

    Args:
        on_completion: Called with each operation that a client completes.
        on_observation: Called with each history entry that is not a completion.
    """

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
        self.cluster = create_cluster(RunSetup(config, directory))
        self._external_cluster: ExternalCluster | None = None
        if isinstance(config.system, ExternalSystem):
            self._external_cluster = cast("ExternalCluster", self.cluster)
        self.clients = LiveClientPool(config, self.clock, on_completion, on_observation)
        self._traces_requests = config.traces_requests
        self.trace: list[str] = []  # The traced requests that are not recorded yet.
        self._on_observation = on_observation
        self._supports = config.system.admin_operations

    async def open(self) -> None:
        """Start the cluster and connect the clients, or raise InfrastructureError."""
        try:
            await self.cluster.open()
        except InfrastructureError:
            if self.cluster.failed.done():  # Report the root cause instead.
                self.cluster.failed.result()
            raise
        if self._external_cluster:
            with self.trace_requests() if self._traces_requests else nullcontext():
                await self._connect_external(self._external_cluster)
            self.cluster.origin = time.monotonic_ns()  # Starting the clients may have been slow.
        elif isinstance(self.cluster, StdioCluster):
            self.clients.connect_stdio(self.cluster)
        else:
            assert isinstance(self.cluster, StateMachineCluster)
            await self.clients.connect_state_machines(
                self.cluster.routing.client_addresses(),
                self.cluster.secret,
                self.cluster.open_client_capture(),
            )

    async def _connect_external(self, cluster: ExternalCluster) -> None:
        """Connect the clients to external programs."""
        await self.clients.connect_external(cluster.system, cluster.network.routes[CLIENTS])

    def trace_requests(self) -> AbstractContextManager[None]:
        """Return a context in which the clients describe their requests in `trace`."""
        from weaklink.harness.base.request_trace import collect_trace

        return collect_trace(self.trace)

    def start_clock(self, origin: Nanos) -> None:
        """Start the run's clock at the monotonic time `origin`."""
        self.clock.start(origin)
        self.cluster.start_recording(self._on_observation, self.clock.now)

    async def close(self) -> None:
        """Close the clients and stop all processes. Cancellation does not interrupt this."""
        if isinstance(self.cluster, StateMachineCluster):
            self.cluster.save_capture_manifest(self.clock)
        self._close_clients()
        await await_shielded(self.clients.wait_closed())
        await await_shielded(self.cluster.close())

    def _close_clients(self) -> None:
        self.clients.close()

    async def apply_actions(self, *actions: Action) -> list[ActionResult]:
        """Apply actions concurrently, skipping inapplicable ones, and return their results.

        Nodes that are to be killed are all frozen first. None of them then sees another one die,
        or acknowledges a write while another one's data is being discarded.
        """
        victims = [action.node for action in actions if isinstance(action, KillNode | PowerFailure)]
        frozen = await self.cluster.freeze(victims) if len(victims) > 1 else []
        frozen_at = self.clock.now()
        results = await asyncio.gather(*map(self.try_action, actions))
        for index, action in enumerate(actions):
            if isinstance(action, KillNode | PowerFailure) and action.node in frozen:
                results[index] = replace(results[index], stopped_at=frozen_at)
        return results

    async def try_action(self, action: Action) -> ActionResult:
        """Apply a nemesis action if possible. Otherwise, return a result that says why not.

        Failures of nodes and hosts are also recorded on the cluster.
        """
        cluster = self.cluster
        view = cluster.view()
        reason = skip_reason(action, view, cluster.link_fault_tags, self._supports)
        if not reason and isinstance(action, DropLinks | ShapeLinks):
            reason = cluster.fabric.unsupported_reason(action)
        if reason:
            return ActionResult(False, reason)
        if isinstance(action, RunAdminOp):
            if self._external_cluster and action.op.f in CLUSTER_OPERATIONS:
                administrator = self._external_cluster.administrator
                return admin_op_result(await administrator.perform(action.op))
            home_node = choose_admin_node(view)
            return admin_op_result(await self.clients.invoke_admin_op(action.op, home_node))
        try:
            result = await self._apply_action(action)
        except TimeoutError:
            return ActionResult(False, "the host did not confirm the action in time")
        except InfrastructureError as error:
            if isinstance(action, StartNode):
                verdict = await cluster.report_failed_start(action.node, error)
                if verdict.result is ExitResult.REFUSED:
                    return ActionResult(False, str(error), {"refused": 1})
            elif isinstance(action, ClockAction):  # The node did not report its clock.
                cluster.failures.add_node_failure(error.info)
            elif not isinstance(action, Backup):  # A failed backup has changed nothing.
                cluster.failures.add_infrastructure_error(
                    error.info.with_context("a fault could not be applied")
                )
            return ActionResult(False, str(error))
        if result.applied:
            cluster.record_action(action)
        return result

    async def finish_start(self, action: StartNode) -> None:
        """Wait for a program whose start returned with `is_starting`."""
        assert self._external_cluster
        await self._external_cluster.starter.finish_start(action)

    async def _apply_action(self, action: Action) -> ActionResult:
        """Apply a nemesis action. If it starts a node, also wait for the clients to reconnect."""
        result = await apply_action(action, self.cluster)
        if isinstance(action, StartNode) and result.applied:
            await self.clients.wait_for_reconnect(action.node)
            if action.wait_until_ready and action.node not in self.cluster.view().up:
                return ActionResult(False, f"{action.node} exited again", result.evidence)
        return result
