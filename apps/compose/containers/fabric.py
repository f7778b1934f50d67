"""Inject link faults between containers."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.drivers.live.links.nfqueue_shaper import nfqueue_unavailable_reason
from weaklink.harness.drivers.live.links.nftables_fabric import NftablesFabric
from weaklink.harness.drivers.live.links.shaping_support import ShapingSupport
from weaklink.harness.drivers.live.links.tc_nft_commands import PacketMatch
from weaklink.harness.drivers.live.platforms.host import Host, HostGroup
from weaklink.nemesis.actions import CLIENTS, DirectedLink


class ContainerFabric(NftablesFabric):
    """Filters packets in the holders, which may also relay their nodes' connections."""

    @staticmethod
    async def probe_shaping_support(hosts: HostGroup) -> ShapingSupport:
        """Check only whether the hosts have NFQUEUE."""
        no_nfqueue_reason = await nfqueue_unavailable_reason(hosts)
        return ShapingSupport("containers do not use netem", no_nfqueue_reason)

    def _match_link(self, link: DirectedLink) -> tuple[Host, PacketMatch]:
        host, match = super()._match_link(link)
        # A holder's relay passes data on with the peer's address, so it would match twice.
        return host, replace(match, skips_loopback=CLIENTS not in link)
