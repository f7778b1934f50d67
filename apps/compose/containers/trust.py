"""Make the programs in containers trust the certificates of a run's stubs."""

from __future__ import annotations

from collections.abc import Iterable

from weaklink.apps.cluster.certificates import RunCertificates
from weaklink.apps.compose.containers.ca_bundles import extend_bundles
from weaklink.apps.compose.containers.engine import run_in_thread
from weaklink.apps.compose.containers.hosts import ContainerHosts
from weaklink.harness.history.node_state import NodeId


async def trust_run_authority(
    hosts: ContainerHosts, certificates: RunCertificates, nodes: Iterable[NodeId]
) -> None:
    """Add the run's authority to the CA bundles of new containers, if stubs have host names."""
    if hosts.model.stub_hosts:
        project = hosts.project
        containers = [project.containers[node] for node in nodes]
        await run_in_thread(extend_bundles, project.api, containers, certificates.authority.pem)
