"""Start the stubs and the programs of an application."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from weaklink.apps.intercept.certificates import add_trust_variables
from weaklink.apps.services.stubs.calls import SupportsStubCalls
from weaklink.apps.services.stubs.server import StubServers
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.host import ProcessHandle
from weaklink.harness.drivers.live.programs.launcher import ExternalLauncher
from weaklink.harness.interfaces.external_system import LaunchSpec


class ApplicationLauncher(ExternalLauncher):
    """The launcher of an `ApplicationCluster`, which sets these attributes before any start.

    Attributes:
        stubs: Serves the nodes of stubs.
        trust_directory: Where programs find the certificate of the run's authority, or "".
        job_parent: Where the directories of jobs are, if not in the run's directory.
        is_restored: Whether the nodes' files come from a checkpoint, and must be kept.
    """

    stubs: StubServers
    trust_directory = ""
    job_parent: Path | None = None
    is_restored = False

    async def reset(self, member: ClusterMember) -> None:
        if not self.is_restored:
            await super().reset(member)

    async def launch(self, member: ClusterMember) -> ProcessHandle:
        service = self._system.service_of(member.name)
        if isinstance(service, SupportsStubCalls):
            server = await self.stubs.start(member, service)
            self._network.open_relays(member.name, for_clients=False)
            return server
        return await super().launch(member)

    async def launch_job(self, job: ClusterMember) -> ProcessHandle:
        if self.job_parent:
            job.directory = str(self.job_parent / job.name)
        return await super().launch_job(job)

    async def _execute(
        self, member: ClusterMember, spec: LaunchSpec, prefix: Sequence[str] = ()
    ) -> ProcessHandle:
        if self.trust_directory:
            environment = add_trust_variables(spec.environment, self.trust_directory)
            spec = replace(spec, environment=environment)
        return await super()._execute(member, spec, prefix)
