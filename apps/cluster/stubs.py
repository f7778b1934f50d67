"""Serve a cluster's stubs, and issue the certificates that its nodes trust."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from weaklink.apps.cluster.launcher import ApplicationLauncher
from weaklink.apps.cluster.network import APPLICATION_NETWORKS, ApplicationNetwork
from weaklink.apps.intercept.certificates import TRUST_DIRECTORY, RunAuthority
from weaklink.apps.services.stubs.calls import CA_FILE, RunCertificate, SupportsStubCalls
from weaklink.apps.services.stubs.options import CA_FILE_PLACEHOLDER
from weaklink.apps.services.stubs.server import StubServers
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.platforms.network_selection import select_network_class
from weaklink.harness.drivers.live.programs.cluster import ExternalCluster
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.nemesis.actions import ActionResult, ClockAction, DiskAction


class StubCluster(ExternalCluster):
    """A cluster in which the controller itself serves the nodes of stubs."""

    network: ApplicationNetwork
    _launcher: ApplicationLauncher
    _launcher_class = ApplicationLauncher

    def __init__(self, config: DriverConfig, directory: Path, options: LiveOptions) -> None:
        super().__init__(config, directory, options)
        self.stubs = StubServers(self.network, self.triggers)
        self._launcher.stubs = self.stubs
        self._trust_directory = directory.absolute() / TRUST_DIRECTORY
        self._authority: RunAuthority | None = None
        self._certificate_pem = b""

    def _create_network(self) -> ApplicationNetwork:
        network_class = APPLICATION_NETWORKS[select_network_class(self.hosts)]
        return network_class(self._config, self.hosts, self._nodes)

    async def open(self) -> None:
        if self._list_tls_stubs():
            self._install_authority(self.authority)
        await super().open()

    async def _open_network(self) -> None:
        await super()._open_network()
        if tls_stubs := self._list_tls_stubs():
            self.stubs.certificate = self._issue_certificate(tls_stubs)

    async def close(self) -> None:
        self._supervisor.close()  # A stub that stops now has not crashed.
        try:
            await self.stubs.close()
        finally:
            await super().close()

    def _list_tls_stubs(self) -> list[NodeId]:
        services = {node: self.system.service_of(node) for node in self._nodes}
        return [
            node
            for node, service in services.items()
            if isinstance(service, SupportsStubCalls) and any(service.port_tls.values())
        ]

    def is_stub(self, node: NodeId) -> bool:
        """Return whether a node belongs to a stub service."""
        return isinstance(self.system.service_of(node), SupportsStubCalls)

    @property
    def authority(self) -> RunAuthority:
        if self._authority is None:
            self._authority = RunAuthority()
        return self._authority

    def _install_authority(self, authority: RunAuthority) -> None:
        """Make all nodes and jobs trust a certificate authority."""
        assert isinstance(self.system, MultiServiceSystem)
        authority.export(self._trust_directory)
        self._launcher.trust_directory = str(self._trust_directory)
        ca_file = str(self._trust_directory / CA_FILE)
        self.system.auxiliary_placeholders = {CA_FILE_PLACEHOLDER: ca_file}

    def _issue_certificate(self, stubs: Sequence[NodeId]) -> RunCertificate:
        hosts = (host for node in stubs for host in self.network.list_host_names(node))
        if not self._certificate_pem:
            self._certificate_pem = self.authority.issue(["localhost", *hosts])
        return RunCertificate(
            self._certificate_pem, frozenset(stubs), self.stubs.record_failed_handshake
        )

    def _list_watched_nodes(self) -> list[ClusterMember]:
        """Leave out the stubs, which report each line of their logs themselves."""
        return [member for member in super()._list_watched_nodes() if not self.is_stub(member.name)]

    def start_recording(
        self, on_observation: Callable[[Op], None], now: Callable[[], Nanos]
    ) -> None:
        self.stubs.start_recording(on_observation, now)

    def find_gaps(self) -> Sequence[Gap]:
        return (*self.stubs.find_gaps(), *super().find_gaps())

    async def crash(self, node: NodeId, *, torn: bool) -> ActionResult:
        if self.is_stub(node):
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
