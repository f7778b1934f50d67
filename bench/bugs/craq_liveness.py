"""Seeded bugs of CRAQ that return no wrong result, but stall a chain or lose a member."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from bench.bugs.craq import patch_manager
from bench.bugs.inject import liveness_bug, patch_node
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.craq.chain_replica import SuccessorLink
from weaklink.systems.craq.cluster_config import ChainConfig
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import Ack, ChainEntry, CraqAdminRequest


class ObeysLateRequests(ChainManager):
    """Ignores an admin request's layout version, so a late copy removes a node for good."""

    def _on_admin_request(
        self, source: NodeId, request: CraqAdminRequest, now: Nanos
    ) -> list[Effect]:
        request = replace(request, layout_version=self.layout.version)
        return super()._on_admin_request(source, request, now)


class RequiresMajority(ChainManager):
    """Evicts nodes only if a majority of the chain survives, as a quorum system would.

    The chain blocks until the failed nodes return, and then recovers at once.
    """

    def _select_survivors(self, config: ChainConfig, now: Nanos) -> tuple[NodeId, ...]:
        survivors = super()._select_survivors(config, now)
        staying = [node for node in config.nodes if node not in self.layout.removed]
        return survivors if 2 * len(survivors) > len(staying) else config.nodes


class OpensOnlyOnLogSync(SuccessorLink):
    """Waits for a LogSyncRequest, which the successor does not repeat within an epoch.

    A node that restarts before it is evicted never forwards an update again.
    """

    def on_ack(self, ack: Ack, log: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        return super().on_ack(ack, log, now) if self.next_seq else []


VARIANTS: dict[str, SeededVariant] = {
    "late-remove": liveness_bug(
        "a late copy of a finished remove-node request removes the node again",
        patch_manager(ObeysLateRequests),
        caught_by="liveness",
    ),
    "eviction-needs-majority": liveness_bug(
        "the manager evicts failed nodes only if a majority of their chain survives",
        patch_manager(RequiresMajority),
        caught_by="liveness",
    ),
    "link-stays-closed": liveness_bug(
        "a node that restarts within an epoch forwards no more updates",
        patch_node(link_type=OpensOnlyOnLogSync),
        caught_by="liveness",
    ),
}
