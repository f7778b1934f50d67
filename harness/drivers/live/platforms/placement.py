"""Place the nodes of a live run on hosts, and connect them. This probes what `choice.py` asks."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.fabric import DirectFabric, NetworkFabric
from weaklink.harness.drivers.live.links.nftables_fabric import (
    NftablesFabric,
    nft_unavailable_reason,
)
from weaklink.harness.drivers.live.links.proxy_fabric import ProxyFabric
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.platforms.choice import (
    LOCAL,
    NAMESPACES,
    HostProbes,
    LinkBackend,
    PlatformNeeds,
    choose_platform,
    describe_needs,
    wants_isolation,
)
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHosts, RunReaper
from weaklink.harness.drivers.live.platforms.namespaces.hosts import (
    NamespaceHosts,
    loopback_nat_unavailable_reason,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.bandwidth import BandwidthOptions
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.system import all_node_ids


class RunSetup(Struct, frozen=True):
    """What the parts of one run's cluster are built from. Create it inside the event loop.

    Attributes:
        config: The run's configuration.
        directory: The run directory.
        secret: Authenticates the run's connections. It is sent only through control pipes.
        failed: Completes with an error when a host or the fabric is lost.
    """

    config: DriverConfig
    directory: Path
    secret: bytes = field(default_factory=lambda: secrets.token_bytes(32))
    failed: asyncio.Future[None] = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )

    @property
    def options(self) -> LiveOptions:
        """The plan's `driver_options`."""
        return self.config.driver_options(LiveOptions)

    @property
    def needs(self) -> PlatformNeeds:
        """What the run asks of its platform."""
        config = self.config
        effects = getattr(config.nemesis, "disturbs", None)
        return replace(
            describe_needs(config.system, config.hosts, config.options, effects),
            backend=self.options.network_backend,
            has_bandwidth_limit=config.driver_options(BandwidthOptions).is_limited,
            has_unplanned_faults=config.has_unplanned_faults,
        )


class Placement:
    """The hosts of a run, which are not open yet, and the node that each of them runs.

    Attributes:
        hosts: The hosts.
        nodes: The member for each node and manager.
        reaper: Kills the nodes' processes if the controller dies. None if the hosts do that.
        no_isolation: Why local programs did not get the network namespaces that they should have.
    """

    def __init__(
        self, setup: RunSetup, hosts: HostGroup, reaper: RunReaper | None, no_isolation: str = ""
    ) -> None:
        self.hosts = hosts
        self.nodes: Mapping[NodeId, ClusterMember] = {
            name: ClusterMember(name, hosts.by_node[name])
            for name in all_node_ids(setup.config.system)
        }
        self.reaper = reaper
        self.no_isolation = no_isolation

    async def close(self) -> None:
        """Stop all processes, and release the hosts."""
        await self.hosts.close()
        if self.reaper:
            self.reaper.close()


def place_nodes(setup: RunSetup) -> Placement:
    """Return the hosts that the plan's `hosts` asks for. SSH hosts are assigned round-robin."""
    config = setup.config
    needs = setup.needs
    names = all_node_ids(config.system)
    reaper = RunReaper()
    no_isolation = loopback_nat_unavailable_reason() if wants_isolation(needs) else ""
    kind = choose_platform(needs, HostProbes(no_isolation=no_isolation)).hosts
    hosts: HostGroup
    if kind == LOCAL:
        hosts = LocalHosts(names, setup.directory, reaper)
    elif kind == NAMESPACES:
        hosts = NamespaceHosts(names, setup.directory, reaper, setup.options.network)
    else:
        from weaklink.harness.drivers.live.platforms.ssh.hosts import SshHosts

        assert not isinstance(config.hosts, str), f"unknown hosts {config.hosts!r}"
        system = config.spec.name
        hosts = SshHosts(
            config.hosts, names, setup.directory, reaper, system, setup.options, setup.failed
        )
    return Placement(setup, hosts, reaper, no_isolation)


async def create_links(
    setup: RunSetup, placement: Placement, nft_fabric: type[NftablesFabric] = NftablesFabric
) -> NetworkFabric:
    """Return the fabric that connects the nodes and injects link faults. The hosts must be open.

    Args:
        setup: The run.
        placement: Its hosts.
        nft_fabric: The fabric that filters packets on this kind of hosts.

    Raises:
        InfrastructureError: If the hosts cannot inject the link faults that the plan needs.
    """
    hosts = placement.hosts
    needs = setup.needs
    if hosts.kind not in (LOCAL, NAMESPACES):
        needs = replace(needs, hosts=hosts.kind)
    probes = await _probe_links(needs, placement, nft_fabric)
    choice = choose_platform(needs, probes)

    names = tuple(placement.nodes)
    seed = str(setup.config.seed)
    base_port = setup.options.base_port
    match choice.links:
        case LinkBackend.RELAYS:
            from weaklink.harness.drivers.live.links.tcp_relay_fabric import TcpRelayFabric

            return TcpRelayFabric(seed, hosts.controller_host.address)
        case LinkBackend.FRAME_PROXY:
            limits = setup.config.driver_options(BandwidthOptions)
            return ProxyFabric(names, hosts, base_port, seed, setup.secret, setup.failed, limits)
        case LinkBackend.NFTABLES:
            return nft_fabric(
                names, hosts, base_port, match_ports=not needs.is_external, shaping=probes.shaping
            )
    if needs.has_unplanned_faults:
        return DirectFabric(choice.problem)
    raise InfrastructureError(
        f"hosts: {hosts.kind}: cannot inject network faults: {choice.problem}",
        code=ErrorCode.NETWORK_FAULTS_UNAVAILABLE,
    )


async def _probe_links(
    needs: PlatformNeeds, placement: Placement, nft_fabric: type[NftablesFabric]
) -> HostProbes:
    """Probe the hosts' kernels, but only for what the run would use."""
    probes = HostProbes(no_isolation=placement.no_isolation)
    uses_kernel = choose_platform(needs, probes).links is LinkBackend.NFTABLES
    if not (uses_kernel and needs.possible_effects):
        return probes
    if no_nft := await nft_unavailable_reason(placement.hosts):
        return replace(probes, no_nft=no_nft)
    if needs.shaping_effects:
        return replace(probes, shaping=await nft_fabric.probe_shaping_support(placement.hosts))
    return probes
