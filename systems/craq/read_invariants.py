"""The invariants on which local reads depend: those of leases, and of clean and dirty versions.

They fail when a replica could serve a wrong read, whether or not a client asks at that moment.
"""

from __future__ import annotations

from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain_replica import ChainReplica
from weaklink.systems.craq.cluster_config import ClusterLayout


class ChainLeaseInvariant:
    """Checks that a replica has stopped serving by the time that it is evicted.

    Clocks cannot be compared, so this uses the time at which the replica received a message after
    its eviction was observed.
    """

    def __init__(self) -> None:
        self._time_at_eviction: dict[tuple[ChainReplica, int], Nanos] = {}  # By node and epoch.

    def check(self, node: ChainReplica, layout: ClusterLayout) -> None:
        """Check a replica against the newest layout.

        Raises:
            InvariantViolationError: If the replica is evicted, but would serve a read.
        """
        if not node.is_synced or node.node_id in layout.chains[node.position.chain_id].nodes:
            return
        now = node.last_message_at
        if now == self._time_at_eviction.setdefault((node, node.epoch), now):
            return
        # A clock that reads earlier than the start of the lease breaks the protocol's assumptions.
        was_set_back = now < node.lease_expiry - node.timeouts.lease
        if node.is_serving(now) and not was_set_back:
            remaining = format_duration(max(0, node.lease_expiry - now))
            raise InvariantViolationError(
                f"{node.node_id} still serves reads although it is not in layout "
                f"{layout.version}; its lease has {remaining} left",
                code="craq-serving-after-eviction",
                node=node.node_id,
            )


class KeyVersionInvariant:
    """Checks that a replica's clean and dirty versions agree with its log."""

    def __init__(self) -> None:
        self._checked_epochs: dict[NodeId, int] = {}

    def check_clean(self, node: ChainReplica) -> None:
        """Check that the last committed entry's writes are clean. There must be such an entry.

        Raises:
            InvariantViolationError: If a key has another clean version.
        """
        store = node.store
        entry = store.log[store.committed_seq - 1]
        if entry.txn_phase is not None and entry.txn_phase.is_open:
            return
        for write in entry.writes:
            clean = store.versions_by_key.get(write.key)
            if clean is None or clean.version != write.version or clean.value != write.value:
                raise InvariantViolationError(
                    f"{node.node_id} has last committed {write.key}={format_value(write.value)} "
                    f"as version {write.version}, but that is not the key's clean version",
                    code="craq-clean-version-mismatch",
                    node=node.node_id,
                )

    def check_dirty(self, node: ChainReplica) -> None:
        """Check that each dirty version of a synced replica is in its log.

        Once per epoch is enough, because only a node that is not synced truncates its log.

        Raises:
            InvariantViolationError: If no log entry wrote a dirty version.
        """
        if self._checked_epochs.get(node.node_id) == node.epoch:
            return
        self._checked_epochs[node.node_id] = node.epoch
        unexplained = {
            (key, version)
            for key, versions in node.store.versions_by_key.items()
            for version in versions.dirty
        }
        for entry in reversed(node.store.log):
            if not unexplained:
                break
            unexplained.difference_update((write.key, write.version) for write in entry.writes)
        if unexplained:
            key, version = min(unexplained, key=repr)
            raise InvariantViolationError(
                f"{node.node_id} has version {version} of key {key}, which is not in its log",
                code="craq-dirty-version-not-in-log",
                node=node.node_id,
            )
