"""Keep faults from combining to destroy the data of a quorum.

A cluster recovers from any number of kills and partitions. It cannot recover once half of its
members have lost their data, so the rest of such a run would test nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO
from weaklink.nemesis.actions import (
    ADD_NODE,
    REMOVE_NODE,
    Action,
    ActionResult,
    ClusterView,
    CorruptRecord,
    RunAdminOp,
    WipeNode,
)


class QuorumGuard:
    """Tracks which members have lost their data, and which may have been removed.

    Args:
        intact_reports: How often each node has reported that it is a member with its data. The
            caller keeps it up to date.
        demotes_wiped_members: The system's capability of that name. Without it, the recovery of a
            wiped member cannot be observed, and is assumed to be immediate.
    """

    def __init__(
        self, intact_reports: Mapping[NodeId, int], *, demotes_wiped_members: bool
    ) -> None:
        self._intact_reports = intact_reports
        self._demotes_wiped_members = demotes_wiped_members
        self._reports_at_wipe: dict[NodeId, int] = {}
        self._corrupted: set[NodeId] = set()
        self._removed: set[NodeId] = set()
        self.possibly_removed: frozenset[NodeId] = frozenset()  # Includes `_removed`.
        self._in_progress: list[Action] = []

    def skip_reason(self, action: Action, planned: Iterable[Action], view: ClusterView) -> str:
        """Return why `action` must not be applied now, or "" if it may be.

        `planned` has the known actions of the same operation. An operation that erases half of all
        nodes at once does so on purpose, and is not restricted.
        """
        erases = find_erased([action])
        removes = _find_subjects(REMOVE_NODE, [action])
        affected = (erases | removes).intersection(view.nodes) - self._removed
        if not affected or 2 * len(find_erased(planned)) >= len(view.nodes):
            return ""

        lost = self._find_members_without_data(view).intersection(view.nodes)
        leaving = self.possibly_removed | _find_subjects(REMOVE_NODE, self._in_progress)
        if affected <= self._corrupted:
            return ""
        # A removal is harmless if no data is lost, or if its node does not count as intact anyway.
        if removes and (not lost or removes <= leaving | lost):
            return ""

        # In the worst case, only the removals of the members that have their data take effect.
        intact = set(view.members or view.nodes) - lost - leaving - affected
        if len(intact) > len(lost | erases):
            return ""
        verb = "removing" if removes else "erasing"
        return f"{verb} {min(affected)} could leave no majority of members that have their data"

    def record_start(self, action: Action) -> None:
        """Note that the driver has begun to apply `action`."""
        self._in_progress.append(action)
        self._removed -= _find_subjects(ADD_NODE, [action])

    def record_result(self, action: Action, result: ActionResult, view: ClusterView) -> None:
        """Note the result of an action that was passed to `record_start`."""
        self._in_progress.remove(action)
        removes = _find_subjects(REMOVE_NODE, [action])
        if result.applied or result.evidence.get("type") == INFO:
            self.possibly_removed |= removes
        if not result.applied:
            return
        self._removed |= removes
        self.possibly_removed -= _find_subjects(ADD_NODE, [action])
        if isinstance(action, WipeNode):
            self._corrupted.discard(action.node)
            if self._demotes_wiped_members:
                self._reports_at_wipe[action.node] = self._intact_reports.get(action.node, 0)
        else:
            self._corrupted |= find_erased([action])

    def _find_members_without_data(self, view: ClusterView) -> set[NodeId]:
        lost = self._corrupted | find_erased(self._in_progress)
        for node, count in self._reports_at_wipe.items():
            if self._intact_reports.get(node, 0) == count:
                lost.add(node)
        # Once the cluster may have begun without it, a member that has never reported may be
        # unable to prove that its empty disk is its first.
        if self._intact_reports:
            lost |= set(view.members or view.nodes).difference(self._intact_reports)
        return lost - self._removed


def find_erased(actions: Iterable[Action]) -> set[NodeId]:
    """Return the nodes that lose all their data through `actions`."""
    return {
        action.node
        for action in actions
        if isinstance(action, WipeNode) or (isinstance(action, CorruptRecord) and not action.last)
    }


def _find_subjects(f: str, actions: Iterable[Action]) -> set[NodeId]:
    """Return the nodes for which `actions` request the membership change `f`."""
    return {
        str(action.op.value)
        for action in actions
        if isinstance(action, RunAdminOp) and action.op.f == f
    }
