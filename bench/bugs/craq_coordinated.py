"""Seeded bugs of chain replication and CRAQ that need two coordinated events.

No bundled plan targets them. They measure the effectiveness of `weaklink fuzz`.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from bench.bugs.craq import patch_manager
from bench.bugs.inject import patch_node, rare_bug
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.craq.catch_up import ReplicaCatchUp
from weaklink.systems.craq.cluster_config import ChainConfig, ClusterLayout
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import LeaseRequest
from weaklink.systems.craq.node import CraqNode


class WaitsForFirstLease(ChainManager):
    """Removes all failed nodes of a chain as soon as the first of their leases has expired.

    A second node must be isolated while the manager waits for the first, and must have readers.
    """

    def _next_layout(
        self, chain_id: int, survivors: tuple[NodeId, ...], now: Nanos
    ) -> ClusterLayout | None:
        if failed := [node for node in self.layout.chains[chain_id].nodes if node not in survivors]:
            earliest = min(self.last_granted_at[node] for node in failed)
            self.last_granted_at |= dict.fromkeys(failed, earliest)
        return super()._next_layout(chain_id, survivors, now)


class AcceptsOldCatchUpReport(ChainManager):
    """Finishes a join on a report that the node sent as a spare, in the previous epoch.

    The report must be held across the reconfiguration, and another node must fail before the
    joining node has caught up.
    """

    def _maybe_finish_join(self, node: NodeId, request: LeaseRequest, now: Nanos) -> list[Effect]:
        for config in self.layout.chains:
            if node == config.joining:
                request = replace(request, epoch=config.epoch)
        return super()._maybe_finish_join(node, request, now)


class ResumesAsMember(CraqNode):
    """Assumes after a restart that its log is complete if the layout lists it in a chain.

    The node must restart while it is joining, and must have readers before it catches up.
    """

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        has_restarted = not self.epoch
        effects = super()._enter_epoch(config, now)
        self.is_synced |= has_restarted and self.position.is_member
        return effects


class KeepsTruncatedVersions(ReplicaCatchUp):
    """Truncates the log, but still builds updates on the versions of the discarded entries.

    An isolated head must accept a burst of writes, return, and become the head again.
    """

    node: CachesNewestVersions

    def _truncate_log(self, common_seq: int) -> list[Effect]:
        discarded = self.node.store.log[common_seq:]
        self.node.discarded |= {w.key: (w.version, w.value) for e in discarded for w in e.writes}
        return super()._truncate_log(common_seq)


class CachesNewestVersions(CraqNode):
    """Has a cache of newest versions, which `KeepsTruncatedVersions` fails to invalidate."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.discarded: dict[Any, tuple[int, Any]] = {}

    def latest_version(self, key: Any) -> tuple[int, Any]:
        version, value = super().latest_version(key)
        cached_version, cached_value = self.discarded.pop(key, (0, None))
        return version, cached_value if cached_version >= version else value


VARIANTS: dict[str, SeededVariant] = {
    "first-lease-evicts-all": rare_bug(
        "the manager removes two failed nodes when the first of their leases has expired",
        patch_manager(WaitsForFirstLease),
    ),
    "old-report-ends-join": rare_bug(
        "a late report from a spare finishes its join before it has caught up",
        patch_manager(AcceptsOldCatchUpReport),
    ),
    "restart-ends-join": rare_bug(
        "a node that restarts while it is joining treats its log as complete",
        patch_node(ResumesAsMember),
    ),
    "truncation-keeps-versions": rare_bug(
        "a node that becomes the head again builds updates on versions that it had truncated",
        patch_node(CachesNewestVersions, catch_up_type=KeepsTruncatedVersions),
    ),
}
