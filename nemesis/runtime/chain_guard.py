"""Keep faults from combining to destroy the last copy of a chain's data.

Unlike a quorum, a chain survives as long as one of its full members has its disk. However, other
faults can shrink it to that one member.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.system import SystemCapabilities
from weaklink.nemesis.actions import Action, ActionResult, ClusterView
from weaklink.nemesis.runtime.actions import MembershipTracker
from weaklink.nemesis.runtime.quorum_guard import QuorumGuard, find_erased

CHAIN_ROLES = frozenset({"head", "middle", "tail"})


class ChainGuard(QuorumGuard):
    """Tracks which members of the chains have lost their data.

    Args:
        members: Has the chains that the system reported. The caller keeps it up to date.
        initial_chains: The chains until the first report.
    """

    def __init__(
        self, members: MembershipTracker, initial_chains: Collection[tuple[NodeId, ...]]
    ) -> None:
        super().__init__(members.intact_reports, demotes_wiped_members=False)
        self._members = members
        self._initial_chains = initial_chains
        self._erased: set[NodeId] = set()

    def skip_reason(self, action: Action, planned: Iterable[Action], view: ClusterView) -> str:
        """Return why `action` must not be applied now, or "" if it may be.

        `planned` has the known actions of the same operation. An operation that erases all of
        several members at once does so on purpose, and is not restricted.
        """
        # An erased node reports a position only after it has left its chain and entered one again.
        self._erased -= {node for node, role in view.roles.items() if role.name in CHAIN_ROLES}
        lost = self._erased | find_erased(self._in_progress)
        erases = find_erased([action])
        if not erases:
            return ""

        erased_together = find_erased(planned)
        for chain in self._members.chains or self._initial_chains:
            is_deliberate = len(chain) > 1 and erased_together.issuperset(chain)
            if set(chain) - lost == erases and not is_deliberate:
                return f"{min(erases)} has the only copy of its chain's data"
        return ""

    def record_result(self, action: Action, result: ActionResult, view: ClusterView) -> None:
        """Note the result of an action that was passed to `record_start`."""
        super().record_result(action, result, view)
        if result.applied:
            self._erased |= find_erased([action])


def make_data_guard(capabilities: SystemCapabilities, members: MembershipTracker) -> QuorumGuard:
    """Create the guard for a system's kind of replication.

    Args:
        capabilities: The system's capabilities.
        members: Has the membership that the system reported. The caller keeps it up to date.

    Returns:
        A guard for one run.
    """
    if capabilities.chains:
        return ChainGuard(members, capabilities.chains)
    return QuorumGuard(
        members.intact_reports, demotes_wiped_members=capabilities.demotes_wiped_members
    )
