"""Select the hosts and the network fabric of a live run."""

from __future__ import annotations

import asyncio
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.fabric import DirectFabric, NetworkFabric
from weaklink.harness.drivers.live.links.nftables_fabric import (
    NftablesFabric,
    ShapingSupport,
    nft_unavailable_reason,
)
from weaklink.harness.drivers.live.links.proxy_fabric import ProxyFabric
from weaklink.harness.drivers.live.options import LiveOptions, NetworkBackend
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHosts, RunReaper
from weaklink.harness.drivers.live.platforms.namespaces.hosts import (
    NamespaceHosts,
    loopback_nat_unavailable_reason,
)
from weaklink.harness.interfaces.bandwidth import BandwidthOptions
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.nemesis.actions import CUT, LINK_EFFECTS, LOSS, has_connection_faults


def select_hosts(
    config: DriverConfig,
    directory: Path,
    options: LiveOptions,
    reaper: RunReaper,
    failed: asyncio.Future[None],
) -> HostGroup:
    """Return a host for each node and manager, as the plan's `hosts` specifies.

    `hosts` is "local", "namespaces", or a list of ssh:// addresses that are assigned round-robin.
    Local external programs get their own network namespaces where possible, so that they can be
    partitioned like separate machines. State machines do not need them.

    `failed` completes when a host is lost. `directory` is the run directory. `reaper` kills the
    nodes' processes if the controller dies.
    """
    requested = config.hosts
    names = all_node_ids(config.system)
    shares_network = (
        not isinstance(config.system, ExternalSystem)
        or options.network_backend == NetworkBackend.PROXY
        or options.base_port
    )
    if requested == "local":
        if shares_network:
            return LocalHosts(names, directory, reaper, "")
        if reason := loopback_nat_unavailable_reason():
            return LocalHosts(names, directory, reaper, reason)
    if requested in ("local", "namespaces"):
        return NamespaceHosts(names, directory, reaper, options.network)
    assert not isinstance(requested, str), f"unknown hosts {requested!r}"
    from weaklink.harness.drivers.live.platforms.ssh.hosts import SshHosts

    return SshHosts(requested, names, directory, reaper, config.spec.name, options, failed)


def replicas_share_addresses(system: System) -> bool:
    """Return whether the replicas of some service must agree on each other's addresses."""
    return isinstance(system, ExternalSystem) and any(
        len(nodes) > 1 and not system.service_of(nodes[0]).capabilities.supports_peer_aliases
        for nodes in system.services.values()
    )


async def select_fabric(
    config: DriverConfig,
    hosts: HostGroup,
    options: LiveOptions,
    secret: bytes,
    failed: asyncio.Future[None],
) -> NetworkFabric:
    """Choose and create the network layer that connects the nodes and injects link faults.

    State machines on separate hosts connect directly if the kernels support all link faults of the
    plan, and through proxies otherwise. External programs cannot use proxies. On a single machine,
    they can use TCP relays if they learn their peers' addresses from the plan. Connection faults
    always need the relays, and a limited bandwidth always needs the proxy.

    `hosts` must already be open. `secret` authenticates the run's connections. `failed` receives an
    exception if the network layer breaks during the run.

    Raises:
        InfrastructureError: If the hosts cannot inject the link faults that the plan needs.
    """
    needs_relays = (
        hosts.kind == "local"
        or options.network_backend == NetworkBackend.PROXY
        or has_connection_faults(config.nemesis)
    )
    if needs_relays and _can_relay(config.system, options):
        return _create_relay_fabric(config, hosts)
    return await select_link_fabric(config, hosts, options, secret, failed, NftablesFabric)


async def select_link_fabric(
    config: DriverConfig,
    hosts: HostGroup,
    options: LiveOptions,
    secret: bytes,
    failed: asyncio.Future[None],
    nft_class: type[NftablesFabric],
) -> NetworkFabric:
    """Choose a fabric for faults of whole links: `nft_class` if possible, or else a fallback.

    The other arguments and the errors are those of `select_fabric`.
    """
    names = all_node_ids(config.system)
    is_external = isinstance(config.system, ExternalSystem)
    can_relay = _can_relay(config.system, options)
    backend = options.network_backend
    limits = config.driver_options(BandwidthOptions)
    if limits.is_limited:
        backend = NetworkBackend.PROXY
    elif backend == NetworkBackend.AUTO:
        backend = (
            NetworkBackend.PROXY
            if hosts.kind == "local" and not is_external
            else NetworkBackend.NFT
        )

    if backend == NetworkBackend.NFT:
        effects: frozenset[str] = getattr(config.nemesis, "disturbs", LINK_EFFECTS)
        reason = await nft_unavailable_reason(hosts) if effects else ""
        shaping_effects = sorted(effects & LINK_EFFECTS - {CUT, LOSS})
        shaping = (
            await nft_class.probe_shaping_support(hosts)
            if shaping_effects and not reason
            else ShapingSupport()
        )

        # Reliable partitions matter more than delays that may never be asked for.
        keeps_nft = config.has_unplanned_faults and replicas_share_addresses(config.system)
        # Relays are the last resort for delays, because programs can bypass them.
        if can_relay and shaping.no_nfqueue_reason and hosts.kind == "namespaces" and not keeps_nft:
            return _create_relay_fabric(config, hosts)

        # If the nemesis does not declare its effects, an unsupported one is skipped when it occurs.
        can_use_proxy = not is_external and options.network_backend == NetworkBackend.AUTO
        needs_all_effects = not config.has_unplanned_faults and (
            hasattr(config.nemesis, "disturbs") or can_use_proxy
        )
        if needs_all_effects and (unsupported := shaping.unsupported_reason(shaping_effects)):
            reason = unsupported + ("" if is_external else ", or `network_backend: proxy`")
        if not reason:
            return nft_class(
                names, hosts, options.base_port, match_ports=not is_external, shaping=shaping
            )

        if options.network_backend == NetworkBackend.NFT or is_external:
            if isinstance(hosts, LocalHosts) and hosts.fallback_reason:
                reason = f"cannot create network namespaces for the nodes: {hosts.fallback_reason}"
            if config.has_unplanned_faults:
                return DirectFabric(reason)
            raise InfrastructureError(
                f"hosts: {hosts.kind}: cannot inject network faults: {reason}",
                code=ErrorCode.NETWORK_FAULTS_UNAVAILABLE,
            )
    assert not is_external, "only state machines connect through proxies"
    return ProxyFabric(names, hosts, options.base_port, str(config.seed), secret, failed, limits)


def _can_relay(system: System, options: LiveOptions) -> bool:
    return (
        isinstance(system, ExternalSystem)
        and system.capabilities.supports_relays
        and options.network_backend != NetworkBackend.NFT
    )


def _create_relay_fabric(config: DriverConfig, hosts: HostGroup) -> NetworkFabric:
    from weaklink.harness.drivers.live.links.tcp_relay_fabric import TcpRelayFabric

    return TcpRelayFabric(str(config.seed), hosts.controller_host.address)
