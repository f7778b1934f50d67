"""Start the stubs and the programs of an application."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.apps.cluster.platform import ApplicationPlatform
from weaklink.apps.intercept.certificates import add_trust_variables
from weaklink.apps.services.stubs.calls import SupportsStubCalls
from weaklink.apps.services.stubs.server import StubServers
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.host import ProcessHandle, ProcessSpec
from weaklink.harness.drivers.live.programs.adapter_calls import AdapterFailures
from weaklink.harness.drivers.live.programs.launcher import ExternalLauncher
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_system import LaunchSpec


class ApplicationLauncher(ExternalLauncher):
    """The launcher of an `ApplicationCluster`.

    Attributes:
        trust_directory: Where programs find the certificate of the run's authority, or "".
    """

    def __init__(
        self,
        config: DriverConfig,
        platform: ApplicationPlatform,
        stubs: StubServers,
        adapter_failures: AdapterFailures,
    ) -> None:
        core = platform.core
        super().__init__(config, core.addresses, core.disks, core.clocks, adapter_failures)
        self._platform = platform
        self._stubs = stubs
        self.trust_directory = ""

    async def reset(self, member: ClusterMember) -> None:
        if not self._platform.core.is_restored:
            await super().reset(member)

    async def launch(self, member: ClusterMember) -> ProcessHandle:
        service = self._system.service_of(member.name)
        if isinstance(service, SupportsStubCalls):
            server = await self._stubs.start(member, service)
            self._network.open_relays(member.name, for_clients=False)
            return server
        return await super().launch(member)

    async def launch_job(self, job: ClusterMember) -> ProcessHandle:
        if parent := self._platform.job_parent:
            job.directory = str(parent / job.name)
        return await super().launch_job(job)

    async def _execute(
        self, member: ClusterMember, spec: LaunchSpec, prefix: Sequence[str] = ()
    ) -> ProcessHandle:
        if self.trust_directory:
            environment = add_trust_variables(spec.environment, self.trust_directory)
            spec = replace(spec, environment=environment)
        return await super()._execute(member, spec, prefix)

    def _describe_process(
        self, member: ClusterMember, spec: LaunchSpec, prefix: Sequence[str], directory: str
    ) -> ProcessSpec:
        process = super()._describe_process(member, spec, prefix, directory)
        adapt = self._platform.adapt_process
        return adapt(process, self._system.service_of(member.name), spec) if adapt else process
