"""Record the steps of a cluster's nodes, and inject faults into single requests."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable

from msgspec.structs import replace

from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.platform import ApplicationPlatform
from weaklink.apps.intercept.actions import KillSender, MarkStepFault
from weaklink.apps.intercept.bypass_monitor import BypassMonitor
from weaklink.apps.intercept.interception import SupportsSenderKill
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
from weaklink.apps.intercept.traffic import UndecodedTraffic
from weaklink.apps.services.stubs.calls import RunCertificate
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import (
    CLIENTS,
    ActionResult,
    ConnectionFault,
    PowerFailure,
    ResetConnections,
)
from weaklink.nemesis.runtime.actions import RoleTracker


class StepInterceptor:
    """Parses a cluster's connections, if its run tracks steps or disrupts requests.

    Args:
        config: The run's configuration.
        platform: The cluster's platform.
        roles: Receives the events for the history.
        link_fault_tags: The tags of the cluster's active link faults, to which it adds its own.
        step_reached: Is set while a step fault waits for the nemesis.

    Attributes:
        broken_connections: The number of connections that keep getting an injected error.
    """

    def __init__(
        self,
        config: ApplicationConfig,
        platform: ApplicationPlatform,
        roles: RoleTracker,
        link_fault_tags: set[str],
        step_reached: asyncio.Event,
    ) -> None:
        self._config = config
        self._tap = platform.tap
        self._monitor = platform.monitor
        self._placement = platform.core.placement
        self._roles = roles
        self._link_fault_tags = link_fault_tags
        self._step_reached = step_reached
        self._request_fault_tags: set[str] = set()  # A subset of the link faults' tags.
        self._step_faults = {fault.trigger: fault for fault in self._config.step_faults}
        self._step_callbacks: dict[str, Callable[[NodeId], None]] = {}
        self._step_origins: dict[str, StepOrigin] = {}
        self._is_child_by_origin: dict[StepOrigin, bool] = {}
        self._has_recorded_traffic = False
        self.broken_connections = 0
        self._killed_senders: dict[str, NodeId] = {}  # While their faults are active.
        self._step_skip_reasons: dict[str, str] = {}  # By trigger.
        self._bypass_monitor: BypassMonitor | None = None

    def check_planned_faults(self) -> None:
        """Raise InfrastructureError if the platform cannot inject a step fault of the plan."""
        config = self._config
        faults = config.step_faults
        if any(fault.step.receiver == DISK for fault in faults) and not config.is_sandboxed:
            raise InfrastructureError(
                "syncs and renames are observed only in simulation: use `driver: sim`",
                code=ErrorCode.DISK_FAULTS_UNAVAILABLE,
            )
        for fault in faults:
            self._check_step_effect(fault)

    async def watch_for_bypasses(self) -> None:
        """Start to look for unintercepted traffic, once the nodes have started."""
        if self._bypass_monitor:
            await self._bypass_monitor.start()

    def close(self) -> None:
        """Stop looking for unintercepted traffic."""
        if self._bypass_monitor:
            self._bypass_monitor.close()

    def start_recording(self) -> None:
        """Record steps from now on, and wait for those of the faults, if the run does that."""
        if self._config.records_steps:
            rules = [fault.to_rule() for fault in self._config.step_faults]
            self._tap.interception.start_recording(rules)

    async def open(self, certificate: RunCertificate | None) -> None:
        """Start to parse the connections of the open network. TLS needs a `certificate`."""
        config = self._config
        services = {node: name for name, nodes in config.system.services.items() for node in nodes}
        # With `disk_faults`, a test may add faults at syncs and renames.
        has_disk_steps = (
            config.has_unplanned_faults and PowerFailure in config.nemesis.required_actions
        )
        self._tap.interception.open(
            services,
            self._on_interception_report,
            tracks_code=config.records_steps or has_disk_steps,
        )
        if certificate:
            self._tap.interception.terminate_tls(certificate)

        if config.records_steps and config.monitors_bypasses and not config.step_faults:
            self._bypass_monitor = self._tap.create_bypass_monitor(services)
        if self._bypass_monitor and not await self._bypass_monitor.install_counters():
            self._bypass_monitor.close()
            self._bypass_monitor = None

    async def record_traffic(self) -> None:
        """Add the undecoded traffic to the history, if the run records steps without faults."""
        self._has_recorded_traffic = True
        monitor = self._bypass_monitor
        if self._config.records_steps and not self._step_faults:
            flows = self._tap.interception.list_undecoded_flows()
            if monitor:
                flows += await monitor.list_flows()
            flows += await self._monitor.list_blocked_flows()
            is_complete = bool(monitor) or not self._tap.can_be_bypassed
            self._roles.on_observation(UndecodedTraffic(tuple(flows), is_complete).to_op())

    def add_step_fault(self, fault: StepFault, on_reached: Callable[[NodeId], None]) -> None:
        """Wait for a fault's step from now on, then call `on_reached` with the affected node."""
        self._check_step_effect(fault)
        self._step_faults[fault.trigger] = fault
        self._step_callbacks[fault.trigger] = on_reached
        self._tap.interception.add_rule(fault.to_rule())

    def _check_step_effect(self, fault: StepFault) -> None:
        is_from_container = (
            self._placement.hosts.kind == "containers" and fault.step.sender != CLIENTS
        )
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
            self._roles.on_observation(report.to_op(self._step_faults[report.tag]))
            if callback := self._step_callbacks.pop(report.tag, None):
                callback(report.node)
        else:
            self._roles.on_observation(report.to_op())

    def _is_from_child(self, origin: StepOrigin) -> bool:
        # The lookup delays the request, and only a run without faults is used to derive cases.
        if origin not in self._is_child_by_origin and not self._step_faults:
            tree = self._get_sender_tree(origin.node)
            self._is_child_by_origin[origin] = tree is not None and tree.may_be_child(origin.handle)
        return self._is_child_by_origin.get(origin, False)

    def _get_sender_tree(self, node: NodeId) -> SupportsSenderKill | None:
        member = self._placement.nodes.get(node)
        process = member.process if member else None
        return process if isinstance(process, SupportsSenderKill) else None

    def has_killed_sender(self, node: NodeId) -> bool:
        """Return whether an active fault has killed a process of a node. Its end restarts it."""
        return node in self._killed_senders.values()

    async def kill_sender(self, action: KillSender) -> ActionResult:
        """Kill the process that has reached the step of a fault."""
        tag = action.fault.trigger
        process = self._get_sender_tree(action.node)
        self._killed_senders[tag] = action.node
        if process and await process.kill_sender(self._step_origins[tag].handle):
            return ActionResult(True, "", {"killed": 1})
        del self._killed_senders[tag]
        return ActionResult(False, f"the sending process of {action.node} was not found")

    def mark_step_fault(self, action: MarkStepFault) -> ActionResult:
        """Record the start or the end of a step fault. Return its evidence once that is final."""
        tag = action.fault.trigger
        evidence = {}
        self._step_reached.clear()
        if action.is_active and (reason := self._step_skip_reasons.get(tag)):
            return ActionResult(False, reason)
        if not action.is_active or action.fault.effect.is_crash:  # The node is already down.
            evidence = self._tap.interception.remove_rule(tag)
        if action.is_active:
            self._link_fault_tags.add(tag)
        else:
            self._link_fault_tags.discard(tag)
            self._killed_senders.pop(tag, None)
        return ActionResult(True, "", dict(evidence))

    def apply_request_fault(self, action: ConnectionFault) -> None:
        """Start to disrupt the requests or connections that an action selects."""
        if isinstance(action, ResetConnections):  # It must spare what another rule has silenced.
            action = RequestRule(action.tag, action.links, StepEffect.RESET, is_immediate=True)
        assert isinstance(action, RequestRule)
        self._tap.interception.add_rule(action)
        self._request_fault_tags.add(action.tag)

    def heal_request_fault(self, tag: str) -> ActionResult | None:
        """Heal such a fault, and count what it affected. Return None for any other tag."""
        if tag not in self._request_fault_tags:
            return None
        self._request_fault_tags.remove(tag)
        self._link_fault_tags.discard(tag)
        return ActionResult(True, "", dict(self._tap.interception.remove_rule(tag)))
