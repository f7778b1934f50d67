"""Select the hosts and the network fabric of a live run."""

from __future__ import annotations

import asyncio
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.nemesis import CUT, DEEDS, LOSS
from weaklink.harness.contracts.system import everyone
from weaklink.harness.drivers.live.hosts.host import Hosts
from weaklink.harness.drivers.live.hosts.local import LocalHosts, Reaper
from weaklink.harness.drivers.live.hosts.namespaces import Namespaces, why_not_as_local
from weaklink.harness.drivers.live.hosts.simulated import SimulatedFabric, SimulatedHosts
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.drivers.live.network.nftables_fabric import (
    Filtered,
    why_no_netem,
    why_not,
    without_netem,
)
from weaklink.harness.drivers.live.network.proxy_fabric import Proxied
from weaklink.harness.drivers.live.network.tcp_relay_fabric import Relayed
from weaklink.harness.drivers.live.options import LiveOptions, NetworkBackend


def select_hosts(
    setup: Setup, folder: Path, options: LiveOptions, reaper: Reaper, failed: asyncio.Future[None]
) -> Hosts:
    """Return a host for each node and manager, as the plan's `hosts` specifies.

    `hosts` is "local", "namespaces", or a list of ssh:// addresses that are assigned round-robin.
    Local external programs get their own network namespaces where possible, so that they can be
    partitioned like separate machines. State machines do not need them.

    `failed` completes when a host is lost.
    """
    requested, names = setup.hosts, everyone(setup.system)
    shares_network = (
        not isinstance(setup.system, ExternalSystem)
        or options.network_backend == NetworkBackend.PROXY
        or options.base_port
    )
    if requested == "local" and (shares_network or (reason := why_not_as_local())):
        return LocalHosts(names, folder, reaper, "" if shares_network else reason)
    if requested in ("local", "namespaces"):
        return Namespaces(names, folder, reaper, options.network)
    assert not isinstance(requested, str), f"unknown hosts {requested!r}"
    from weaklink.harness.drivers.live.hosts.ssh import SshHosts

    return SshHosts(requested, names, folder, reaper, setup.spec.name, options, failed)


async def select_fabric(
    setup: Setup, hosts: Hosts, options: LiveOptions, secret: bytes, failed: asyncio.Future[None]
) -> Fabric:
    """Return the network fabric for hosts that are already open.

    State machines on separate hosts connect directly if the kernels support all link faults of
    the plan, and through proxies otherwise. External programs cannot use proxies. On a single
    machine, they can use TCP relays if they learn their peers' addresses from the plan.

    `secret` authenticates the run's connections. `failed` completes when the fabric breaks.

    Raises:
        InfrastructureError: If the fabric that the plan needs is not available.
    """
    if hosts.kind == SimulatedHosts.kind:
        return SimulatedFabric()
    names, is_external = everyone(setup.system), isinstance(setup.system, ExternalSystem)
    kind = options.network_backend
    is_relayed = (
        is_external and setup.system.capabilities.supports_relays and kind != NetworkBackend.NFT
    )
    if is_relayed and hosts.kind == "local":
        return Relayed(str(setup.seed), hosts.own.address)
    if kind == NetworkBackend.AUTO:
        kind = (
            NetworkBackend.PROXY
            if hosts.kind == "local" and not is_external
            else NetworkBackend.NFT
        )
    if kind == NetworkBackend.NFT:
        effects: frozenset[str] = getattr(setup.nemesis, "disturbs", DEEDS)
        reason = await why_not(hosts) if effects else ""
        netem_effects = sorted(effects - {CUT, LOSS})
        no_netem = await why_no_netem(hosts) if netem_effects and not reason else ""
        if is_relayed and no_netem and hosts.kind == "namespaces":
            return Relayed(str(setup.seed), hosts.own.address)
        # If the nemesis does not declare its effects, an unsupported one is skipped when it occurs.
        if no_netem and (
            hasattr(setup.nemesis, "disturbs") or options.network_backend == NetworkBackend.AUTO
        ):
            alternative = "" if is_external else ", or `network_backend: proxy`"
            reason = without_netem(netem_effects, no_netem) + alternative
        if not reason:
            return Filtered(
                names, hosts, options.base_port, ours=not is_external, no_netem=no_netem
            )
        if options.network_backend == NetworkBackend.NFT or is_external:
            if isinstance(hosts, LocalHosts) and hosts.why:
                reason = f"nodes cannot have networks of their own: {hosts.why}"
            raise InfrastructureError(
                f"hosts: {hosts.kind}: links cannot be disturbed here: {reason}",
                code=ErrorCode.NETWORK_FAULTS_UNAVAILABLE,
            )
    return Proxied(names, hosts, options.base_port, str(setup.seed), secret, failed)
