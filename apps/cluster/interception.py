"""Record the steps of a cluster's nodes, and inject faults into single requests."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from weaklink.apps.cluster.config import ApplicationConfig, extend_config
from weaklink.apps.cluster.stubs import StubCluster
from weaklink.apps.intercept.actions import KillSender, MarkStepFault
from weaklink.apps.intercept.bypass_monitor import BypassMonitor
from weaklink.apps.intercept.interception import SupportsSenderKill
from weaklink.apps.intercept.relay_interception import InterceptingFabric
from weaklink.apps.intercept.request_faults import BrokenConnection, InterceptionReport
from weaklink.apps.intercept.steps import (
    DISK,
    RequestRule,
    StepEffect,
    StepEvent,
    StepFault,
    StepOrigin,
    StepReached,
)
from weaklink.apps.intercept.traffic import TrafficFlow, UndecodedTraffic
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.links.tcp_relay_fabric import TcpRelayFabric
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.plan.schema import LOCAL_HOST_KINDS
from weaklink.nemesis.actions import (
    CLIENTS,
    ActionResult,
    ConnectionFault,
    ExternalSystemAction,
    PowerFailure,
    ResetConnections,
)


class InterceptingCluster(StubCluster):
    """A cluster whose connections are parsed, if its run tracks steps or disrupts requests."""

    _config: ApplicationConfig

    def __init__(self, config: DriverConfig, directory: Path, options: LiveOptions) -> None:
        super().__init__(extend_config(config), directory, options)
        self._request_fault_tags: set[str] = set()  # A subset of `link_fault_tags`.
        self._step_faults = {fault.trigger: fault for fault in self._config.step_faults}
        self._step_callbacks: dict[str, Callable[[NodeId], None]] = {}
        self._step_origins: dict[str, StepOrigin] = {}
        self._is_child_by_origin: dict[StepOrigin, bool] = {}
        self._has_recorded_traffic = False
        self.broken_connections = 0  # Those that keep getting an injected error.
        self._killed_senders: dict[str, NodeId] = {}  # While their faults are active.
        self._step_reached = asyncio.Event()  # Set while a step fault waits for the nemesis.
        self._step_skip_reasons: dict[str, str] = {}  # By trigger.
        self._bypass_monitor: BypassMonitor | None = None

    async def open(self) -> None:
        config = self._config
        faults = config.step_faults
        if any(fault.step.receiver == DISK for fault in faults) and config.hosts != "simulated":
            raise InfrastructureError(
                "syncs and renames are observed only in simulation: use `driver: sim`",
                code=ErrorCode.DISK_FAULTS_UNAVAILABLE,
            )
        for fault in faults:
            self._check_step_effect(fault)
        await super().open()

    async def _create_fabric(self) -> NetworkFabric:
        """Use relays that can intercept, if the run needs that or would use relays anyway."""
        needs_relays = self._config.intercepts_requests and self.hosts.kind in LOCAL_HOST_KINDS
        if not needs_relays:
            fabric = await super()._create_fabric()
            if not isinstance(fabric, TcpRelayFabric):
                return fabric
        return InterceptingFabric(str(self._config.seed), self.hosts.controller_host.address)

    async def _open_network(self) -> None:
        await super()._open_network()
        if self._config.intercepts_requests:
            has_https = any(address.uses_https for address in self.network.addresses.values())
            if has_https and not self.stubs.certificate:
                self.stubs.certificate = self._issue_certificate(())
            await self._open_interception()

    async def _start_nodes(self) -> None:
        await super()._start_nodes()
        if self._bypass_monitor:
            await self._bypass_monitor.start()

    async def collect_final_states(self) -> dict[NodeId, NodeState]:
        await self._record_traffic()
        return await super().collect_final_states()

    async def close(self) -> None:
        try:
            if self._bypass_monitor:
                self._bypass_monitor.close()
        finally:
            await super().close()

    def watch_triggers(self) -> None:
        super().watch_triggers()
        if self._config.records_steps:
            rules = [fault.to_rule() for fault in self._config.step_faults]
            self.network.interception.start_recording(rules)

    async def _open_interception(self) -> None:
        config = self._config
        services = {node: name for name, nodes in self.system.services.items() for node in nodes}
        # With `disk_faults`, a test may add faults at syncs and renames.
        has_disk_steps = (
            config.has_unplanned_faults and PowerFailure in config.nemesis.required_actions
        )
        self.network.interception.open(
            services,
            self._on_interception_report,
            tracks_code=config.records_steps or has_disk_steps,
        )
        if self.stubs.certificate:
            self.network.interception.terminate_tls(self.stubs.certificate)

        if config.records_steps and config.monitors_bypasses and not config.step_faults:
            self._bypass_monitor = self.network.create_bypass_monitor(services)
        if self._bypass_monitor and not await self._bypass_monitor.install_counters():
            self._bypass_monitor.close()
            self._bypass_monitor = None

    async def _record_traffic(self) -> None:
        """Add the undecoded traffic to the history, if the run records steps without faults."""
        self._has_recorded_traffic = True
        monitor = self._bypass_monitor
        if self._config.records_steps and not self._step_faults:
            flows = self.network.interception.list_undecoded_flows()
            if monitor:
                flows += await monitor.list_flows()
            flows += await self._list_blocked_flows()
            is_complete = bool(monitor) or not self.network.can_be_bypassed
            self.roles.on_observation(UndecodedTraffic(tuple(flows), is_complete).to_op())

    async def _list_blocked_flows(self) -> list[TrafficFlow]:
        return []

    def add_step_fault(self, fault: StepFault, on_reached: Callable[[NodeId], None]) -> None:
        """Wait for a fault's step from now on, then call `on_reached` with the affected node."""
        self._check_step_effect(fault)
        self._step_faults[fault.trigger] = fault
        self._step_callbacks[fault.trigger] = on_reached
        self.network.interception.add_rule(fault.to_rule())

    def _check_step_effect(self, fault: StepFault) -> None:
        is_from_container = self.hosts.kind == "containers" and fault.step.sender != CLIENTS
        if fault.effect is StepEffect.SILENCE and sys.platform != "linux" and not is_from_container:
            raise InfrastructureError(
                "the effect `silence` needs a sender that runs on Linux or in a container",
                code=ErrorCode.NETWORK_FAULTS_UNAVAILABLE,
            )

    def _on_interception_report(self, report: InterceptionReport) -> None:
        if self._has_recorded_traffic:  # The shutdown of the nodes is not part of the test.
            return
        if isinstance(report, StepEvent) and (origin := report.origin):
            report = replace(report, origin=None, is_from_child=self._is_from_child(origin))
        if isinstance(report, BrokenConnection):
            self.broken_connections += -1 if report.is_closed else 1

        if isinstance(report, StepReached):
            self._step_reached.set()
            self._step_skip_reasons[report.tag] = report.skip_reason
            self._step_origins[report.tag] = report.origin
            self.roles.on_observation(report.to_op(self._step_faults[report.tag]))
            if callback := self._step_callbacks.pop(report.tag, None):
                callback(report.node)
        else:
            self.roles.on_observation(report.to_op())

    def _is_from_child(self, origin: StepOrigin) -> bool:
        # The lookup delays the request, and only a run without faults is used to derive cases.
        if origin not in self._is_child_by_origin and not self._step_faults:
            tree = self._get_sender_tree(origin.node)
            self._is_child_by_origin[origin] = tree is not None and tree.may_be_child(origin.handle)
        return self._is_child_by_origin.get(origin, False)

    def _get_sender_tree(self, node: NodeId) -> SupportsSenderKill | None:
        process = self._nodes[node].process if node in self._nodes else None
        return process if isinstance(process, SupportsSenderKill) else None

    async def _kill_sender(self, action: KillSender) -> ActionResult:
        tag = action.fault.trigger
        process = self._get_sender_tree(action.node)
        self._killed_senders[tag] = action.node
        if process and await process.kill_sender(self._step_origins[tag].handle):
            return ActionResult(True, "", {"killed": 1})
        del self._killed_senders[tag]
        return ActionResult(False, f"the sending process of {action.node} was not found")

    def _mark_step_fault(self, action: MarkStepFault) -> ActionResult:
        """Record the start or the end of a step fault. Return its evidence once that is final."""
        tag = action.fault.trigger
        evidence = {}
        self._step_reached.clear()
        if action.is_active and (reason := self._step_skip_reasons.get(tag)):
            return ActionResult(False, reason)
        if not action.is_active or action.fault.effect.is_crash:  # The node is already down.
            evidence = self.network.interception.remove_rule(tag)
        if action.is_active:
            self.link_fault_tags.add(tag)
        else:
            self.link_fault_tags.discard(tag)
            self._killed_senders.pop(tag, None)
        return ActionResult(True, "", dict(evidence))

    async def run_admin_action(self, action: ExternalSystemAction) -> ActionResult:
        if isinstance(action, MarkStepFault):
            return self._mark_step_fault(action)
        if isinstance(action, KillSender):
            return await self._kill_sender(action)
        return await super().run_admin_action(action)

    def _apply_connection_fault(self, action: ConnectionFault) -> None:
        if isinstance(action, ResetConnections):  # It must spare what another rule has silenced.
            action = RequestRule(action.tag, action.links, StepEffect.RESET, is_immediate=True)
        assert isinstance(action, RequestRule)
        self.network.interception.add_rule(action)
        self._request_fault_tags.add(action.tag)

    async def heal_link_fault(self, tag: str) -> ActionResult:
        """Heal a link fault or a request-level fault. The result counts what it affected."""
        if tag not in self._request_fault_tags:
            return await super().heal_link_fault(tag)
        self._request_fault_tags.remove(tag)
        self.link_fault_tags.discard(tag)
        return ActionResult(True, "", dict(self.network.interception.remove_rule(tag)))

    def _has_waiting_fault(self) -> bool:
        return self._step_reached.is_set()

    async def _wait_until_up(self, member: ClusterMember) -> bool:
        """Also return False when the step of a fault is reached.

        That fault may have to kill the node during a recovery that precedes opening its port.
        """
        wait = super()._wait_until_up(member)
        if not self._config.records_steps:
            return await wait
        up = asyncio.ensure_future(wait)
        reached = asyncio.ensure_future(self._step_reached.wait())
        try:
            await asyncio.wait((up, reached), return_when=asyncio.FIRST_COMPLETED)
            return up.done() and up.result()
        finally:
            up.cancel()
            reached.cancel()

    def _may_have_been_signaled(self, node: NodeId) -> bool:
        return super()._may_have_been_signaled(node) or node in self._killed_senders.values()

    async def _record_exit(self, node: NodeId, error: InfrastructureError) -> None:
        if self._nodes[node].process is None and node in self._killed_senders.values():
            return  # The end of that fault restarts it.
        await super()._record_exit(node, error)
