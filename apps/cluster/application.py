"""The cluster of an application, with stubs, interception and checkpoints."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from functools import cached_property
from typing import Any

from msgspec.structs import replace

from weaklink.apps.cluster.checkpoints import ClusterCheckpoints
from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.interception import StepInterceptor
from weaklink.apps.cluster.launcher import ApplicationLauncher
from weaklink.apps.cluster.platform import ApplicationPlatform
from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.actions import KillSender, MarkStepFault
from weaklink.apps.services.stubs.calls import RunCertificate, SupportsStubCalls
from weaklink.apps.services.stubs.server import StubServers
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.placement import RunSetup
from weaklink.harness.drivers.live.programs.cluster import ExternalCluster
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.node_exits import NodeExit
from weaklink.nemesis.actions import (
    ActionResult,
    ClockAction,
    ConnectionFault,
    DiskAction,
    ExternalSystemAction,
)


class ApplicationCluster(ExternalCluster):
    """A cluster in which the controller serves the stubs, and may parse the connections.

    Attributes:
        tap: Gives access to the network's requests.
        certificates: The run's authority and certificate.
        steps: Records the nodes' steps, and injects faults into single requests.
        checkpoints: Saves and restores the cluster.
    """

    _config: ApplicationConfig
    _launcher: ApplicationLauncher

    def __init__(self, setup: RunSetup, platform: ApplicationPlatform) -> None:
        assert isinstance(setup.config, ApplicationConfig)
        self._parts = platform
        self.tap = platform.tap
        self.certificates = platform.certificates
        super().__init__(setup, platform.core)
        self.starter.yields_to_waiting_fault = self._config.records_steps
        self.steps = StepInterceptor(
            self._config, platform, self.roles, self.link_fault_tags, self.starter.waiting_fault
        )
        self.checkpoints = ClusterCheckpoints(
            self._config, self, platform, self._launcher, self.stubs
        )

    @cached_property
    def stubs(self) -> StubServers:
        """The servers of the stubs, and their calls."""
        return StubServers(self.tap, self.triggers)

    def _create_launcher(self) -> ApplicationLauncher:
        return ApplicationLauncher(self._config, self._parts, self.stubs, self._adapter_failures)

    def is_stub(self, node: NodeId) -> bool:
        """Return whether a node belongs to a stub service."""
        return isinstance(self.system.service_of(node), SupportsStubCalls)

    def get_node_directory(self, node: NodeId) -> str:
        """Return the directory that has a node's files, on its host."""
        return self._nodes[node].directory

    async def open(self) -> None:
        monitor = self._parts.monitor
        try:
            self.checkpoints.open()
            self.steps.check_planned_faults()
            if self._list_tls_stubs():
                authority = self.certificates.authority
                self._launcher.trust_directory = self._parts.install_authority(authority)
            await super().open()
        except InfrastructureError as error:
            explained = await monitor.explain_failed_start(error, list(self.stubs.find_gaps()))
            raise explained from error.__cause__
        await monitor.finish_start()

    def _list_working_directories(self) -> set[str]:
        return {*super()._list_working_directories(), self._config.command_directory} - {""}

    async def _open_network(self) -> None:
        await super()._open_network()
        intercepts = self._config.intercepts_requests
        has_https = any(address.uses_https for address in self.network.addresses.values())
        if (tls_stubs := self._list_tls_stubs()) or (intercepts and has_https):
            hosts = (host for node in tls_stubs for host in self.tap.list_host_names(node))
            self.stubs.certificate = RunCertificate(
                self.certificates.issue(hosts),
                frozenset(tls_stubs),
                self.stubs.record_failed_handshake,
            )
        if intercepts:
            await self.steps.open(self.stubs.certificate)

    def _list_tls_stubs(self) -> list[NodeId]:
        services = {node: self.system.service_of(node) for node in self._nodes}
        return [
            node
            for node, service in services.items()
            if isinstance(service, SupportsStubCalls) and any(service.port_tls.values())
        ]

    async def _start_nodes(self) -> None:
        await super()._start_nodes()
        await self.steps.watch_for_bypasses()

    async def close(self) -> None:
        async with AsyncExitStack() as cleanup:  # In reverse order, even after an error.
            cleanup.callback(self.checkpoints.close)
            cleanup.push_async_callback(super().close)
            cleanup.push_async_callback(self.stubs.close)
            self._supervisor.close()  # A stub that stops now has not crashed.
            self.steps.close()

    # Observation

    def watch_triggers(self) -> None:
        super().watch_triggers()
        self.steps.start_recording()

    def _watch_node(self, member: ClusterMember) -> None:
        watch = self._parts.watch_triggers
        if self.is_stub(member.name):  # It reports each line of its log itself.
            return
        if watch is None:
            super()._watch_node(member)
        elif polling := watch(member, self.triggers, self.roles):
            self._supervisor.run_in_background(polling)

    def start_recording(
        self, on_observation: Callable[[Op], None], now: Callable[[], Nanos]
    ) -> None:
        self.stubs.start_recording(on_observation, now)

    def _add_circumstances(self, exit: NodeExit) -> NodeExit:
        exit = super()._add_circumstances(exit)
        if self.steps.has_killed_sender(exit.node):
            return replace(exit, may_be_signaled=True, is_fault_target=True)
        return exit

    async def collect_final_states(self) -> dict[NodeId, NodeState]:
        await self.steps.record_traffic()
        return await super().collect_final_states()

    async def collect_metrics(self) -> dict[str, Any]:
        return await super().collect_metrics() | self._parts.monitor.collect_metrics()

    async def collect_notes(self) -> Sequence[RunNote]:
        return [*await super().collect_notes(), *await self._parts.monitor.collect_notes()]

    def find_gaps(self) -> Sequence[Gap]:
        gaps = [*self.stubs.find_gaps(), *super().find_gaps()]
        if self._config.session:  # A sweep lists an unused stub in its coverage table.
            return [gap for gap in gaps if gap.code != AppGapCode.STUB_NOT_CALLED]
        return gaps

    # Faults

    async def kill(self, node: NodeId) -> ActionResult:
        """Kill a node. The simulator may first wait for a send or a file change, and says so."""
        if not self._config.is_sandboxed:
            return await super().kill(node)
        due = time.monotonic_ns()
        result = await super().kill(node)
        return replace(result, delay=(time.monotonic_ns() - due) // MS * MS)

    async def crash(self, node: NodeId, *, torn: bool) -> ActionResult:
        if self.is_stub(node) and not self.platform.disks.no_power_failure_reason:
            return await self.kill(node)
        return await super().crash(node, torn=torn)

    async def set_clock(self, action: ClockAction) -> ActionResult:
        if self.is_stub(action.node):
            return ActionResult(False, f"{action.node} is a stub, which has no clock")
        return await super().set_clock(action)

    async def apply_disk_fault(self, action: DiskAction) -> ActionResult:
        if self.is_stub(action.node):
            return ActionResult(False, f"{action.node} is a stub, which has no disk")
        return await super().apply_disk_fault(action)

    async def run_admin_action(self, action: ExternalSystemAction) -> ActionResult:
        if isinstance(action, MarkStepFault):
            return self.steps.mark_step_fault(action)
        if isinstance(action, KillSender):
            return await self.steps.kill_sender(action)
        return await super().run_admin_action(action)

    def _apply_connection_fault(self, action: ConnectionFault) -> None:
        self.steps.apply_request_fault(action)

    async def heal_link_fault(self, tag: str) -> ActionResult:
        """Heal a link fault or a request-level fault. The result counts what it affected."""
        return self.steps.heal_request_fault(tag) or await super().heal_link_fault(tag)
