"""Choose the hosts of a live run and the back end of its links, without I/O.

A run asks with what it has probed on its hosts. `validate`, `fuzz` and the shell ask with the
probes of `weaklink doctor`, so all of them give the same reason if a fault is not possible.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.drivers.live.links.shaping_support import ShapingSupport
from weaklink.harness.drivers.live.options import NetworkBackend
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System
from weaklink.nemesis.actions import CONNECTIONS, CUT, LINK_EFFECTS, LOSS

LOCAL = "local"
NAMESPACES = "namespaces"
SSH = "ssh"


class PlatformNeeds(Struct, frozen=True, kw_only=True):
    """What a plan asks of its platform.

    Attributes:
        hosts: LOCAL, NAMESPACES, SSH, or the kind of hosts that an optional package supplies.
        backend: The option `network_backend`.
        has_base_port: Whether the plan chooses the nodes' ports.
        has_bandwidth_limit: Whether the plan limits the network's bandwidth.
        system_name: The name of the system, for messages.
        is_external: Whether the nodes are programs, which cannot use the proxy of state machines.
        supports_relays: Whether the programs learn their peers' addresses only from the plan.
        shares_addresses: Whether some replicas must agree on each other's addresses.
        effects: What the faults do to links, or None if the nemesis does not declare that.
        has_unplanned_faults: Whether faults are chosen during the run, and may be skipped.
    """

    hosts: str
    backend: str = NetworkBackend.AUTO
    has_base_port: bool = False
    has_bandwidth_limit: bool = False
    system_name: str = ""
    is_external: bool = False
    supports_relays: bool = False
    shares_addresses: bool = False
    effects: frozenset[str] | None = frozenset()
    has_unplanned_faults: bool = False

    @property
    def possible_effects(self) -> frozenset[str]:
        """What the faults may do to links."""
        return LINK_EFFECTS if self.effects is None else self.effects

    @property
    def shaping_effects(self) -> list[str]:
        """Those of them for which a packet filter does not suffice."""
        return sorted(self.possible_effects & LINK_EFFECTS - {CUT, LOSS})


class HostProbes(Struct, frozen=True, kw_only=True):
    """What the hosts lack. What has not been probed counts as present.

    Attributes:
        no_isolation: Why this machine cannot give local nodes network namespaces, or "".
        no_nft: Why nftables cannot filter the packets between the nodes, or "".
        shaping: What the hosts have for delaying, reordering and duplicating packets.
    """

    no_isolation: str = ""
    no_nft: str = ""
    shaping: ShapingSupport = ShapingSupport()


_NOTHING_WORKS = HostProbes(no_isolation="no namespaces", no_nft="no nftables")


class LinkBackend(Enum):
    """What injects the faults of links."""

    FRAME_PROXY = auto()
    NFTABLES = auto()
    RELAYS = auto()
    NONE = auto()


class PlatformChoice(Struct, frozen=True):
    """The kind of hosts, and the back end of links. `problem` says why that is NONE."""

    hosts: str
    links: LinkBackend
    problem: str = ""


def describe_needs(
    system: System,
    hosts: str | Sequence[str],
    options: Mapping[str, Any],
    effects: frozenset[str] | None = frozenset(),
) -> PlatformNeeds:
    """Return the needs of a system, given its plan's `hosts` and `driver_options`."""
    is_external = isinstance(system, ExternalSystem)
    return PlatformNeeds(
        hosts=hosts if isinstance(hosts, str) else SSH,
        backend=options.get("network_backend", NetworkBackend.AUTO),
        has_base_port=bool(options.get("base_port")),
        system_name=system.name,
        is_external=is_external,
        supports_relays=is_external and system.capabilities.supports_relays,
        shares_addresses=_replicas_share_addresses(system),
        effects=effects,
    )


def _replicas_share_addresses(system: System) -> bool:
    return isinstance(system, ExternalSystem) and any(
        len(nodes) > 1 and not system.service_of(nodes[0]).capabilities.supports_peer_aliases
        for nodes in system.services.values()
    )


def choose_platform(needs: PlatformNeeds, probes: HostProbes) -> PlatformChoice:
    """Return the hosts and the back end of links that meet the needs with what the hosts have.

    Local programs get network namespaces where possible, so that they can be partitioned like
    separate machines. They get TCP relays without those, and for faults of single connections.
    State machines connect directly if they have separate hosts whose kernels support all link
    faults of the plan, and through the proxy otherwise.
    """
    hosts = _choose_hosts(needs, probes)
    can_relay = not explain_no_relays(needs)
    wants_proxy = needs.backend == NetworkBackend.PROXY or needs.has_bandwidth_limit
    if can_relay and (hosts == LOCAL or wants_proxy or CONNECTIONS in (needs.effects or ())):
        return PlatformChoice(hosts, LinkBackend.RELAYS)

    may_use_proxy = not needs.is_external and needs.backend == NetworkBackend.AUTO
    if (wants_proxy and not needs.is_external) or (may_use_proxy and hosts == LOCAL):
        return PlatformChoice(hosts, LinkBackend.FRAME_PROXY)

    # Relays are the last resort for delays, because programs can bypass them. And reliable
    # partitions matter more than delays that may never be asked for.
    keeps_nft = needs.has_unplanned_faults and needs.shares_addresses
    if can_relay and needs.shaping_effects and probes.shaping.no_nfqueue_reason and not keeps_nft:
        return PlatformChoice(hosts, LinkBackend.RELAYS)

    problem = _explain_no_packet_faults(needs, probes, may_use_proxy=may_use_proxy)
    if not problem:
        return PlatformChoice(hosts, LinkBackend.NFTABLES)
    if may_use_proxy:
        return PlatformChoice(hosts, LinkBackend.FRAME_PROXY)
    if hosts == LOCAL and wants_isolation(needs):
        problem = f"cannot create network namespaces for the nodes: {probes.no_isolation}"
    return PlatformChoice(hosts, LinkBackend.NONE, problem)


def explain_no_partitions(needs: PlatformNeeds, probe: Callable[[], HostProbes]) -> str:
    """Return why a run could not cut links, or "". `probe` is called only if that depends on it."""
    needs = replace(needs, effects=frozenset({CUT}))
    if not choose_platform(needs, _NOTHING_WORKS).problem:
        return ""
    return choose_platform(needs, probe()).problem


def wants_isolation(needs: PlatformNeeds) -> bool:
    """Return whether local nodes get network namespaces, if this machine can create them."""
    shares_network = needs.backend == NetworkBackend.PROXY or needs.has_base_port
    return needs.hosts == LOCAL and needs.is_external and not shares_network


def _choose_hosts(needs: PlatformNeeds, probes: HostProbes) -> str:
    return NAMESPACES if wants_isolation(needs) and not probes.no_isolation else needs.hosts


def explain_no_relays(needs: PlatformNeeds) -> str:
    """Return why TCP relays cannot be used, or "". It follows the words "TCP relays, which"."""
    if not needs.supports_relays:
        return f"{needs.system_name!r} would bypass"
    if needs.hosts not in (LOCAL, NAMESPACES):
        return "work only on this machine: use `hosts: local`"
    if needs.backend == NetworkBackend.NFT:
        return "`network_backend: nft` disables"
    return ""


def _explain_no_packet_faults(
    needs: PlatformNeeds, probes: HostProbes, *, may_use_proxy: bool
) -> str:
    """Return why the hosts' kernels cannot inject the link faults of the plan, or ""."""
    if needs.possible_effects and probes.no_nft:
        return probes.no_nft
    # If the nemesis does not declare its effects, an unsupported one is skipped when it occurs.
    needs_all = not needs.has_unplanned_faults and (needs.effects is not None or may_use_proxy)
    if needs_all and (unsupported := probes.shaping.unsupported_reason(needs.shaping_effects)):
        return unsupported + ("" if needs.is_external else ", or `network_backend: proxy`")
    return ""
