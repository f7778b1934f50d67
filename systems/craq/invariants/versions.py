"""The invariants of clean and dirty versions.

They fail when a replica could serve a wrong read, whether or not a client asks at that moment.
"""

from __future__ import annotations

from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain_replica import ChainReplica
from weaklink.systems.craq.invariants import cite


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
                    steps=[
                        cite.entry(node.node_id, entry.seq),
                        cite.commit(node.node_id, entry.seq),
                        cite.version(node.node_id, write.key, clean.version if clean else 0),
                    ],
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
                steps=[cite.version(node.node_id, key, version), cite.truncation(node.node_id)],
            )
