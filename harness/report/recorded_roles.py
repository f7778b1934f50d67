"""Give the nodes' periods the roles that their recorded states have.

A history has a role only once the node reports it, which may wait for a disk write, and a Raft
candidate reports that it is a follower. The page, the failure report and the pictures show
both sources, so one has to prevail in all of them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby, pairwise
from operator import itemgetter

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History
from weaklink.harness.recording.focus import is_in_windows
from weaklink.harness.recording.recording import Recording
from weaklink.nemesis.recorded.node_periods import STOPPING, NodePeriod, find_node_periods

_RoleChange = tuple[Nanos, str]  # The role is "" while the recording does not tell.


def find_shown_periods(
    history: History, recording: Recording, nodes: Iterable[str] = (), end: Nanos = 0
) -> dict[str, list[NodePeriod]]:
    """Return `find_node_periods`, split wherever a recorded state has another role."""
    end = max([end, *(step.time + 1 for step in recording.steps[-1:])])
    shown = {}
    for node, periods in find_node_periods(history, [*recording.nodes, *nodes], end).items():
        changes = _list_role_changes(node, recording) if node in recording.nodes else []
        shown[node] = [part for period in periods for part in _split(period, changes)]
    return shown


def _list_role_changes(node: str, recording: Recording) -> list[_RoleChange]:
    roles = [(end + 1, "") for _, end in recording.windows]
    roles += [(time, "") for time, name in recording.stops if name == node]
    roles += [
        (state.time, state.fields.get("role", ""))
        for state in recording.states
        if state.node == node and is_in_windows(state.time, recording.windows)
    ]
    roles.sort(key=itemgetter(0))
    return [next(group) for _, group in groupby(roles, key=itemgetter(1))]


def _split(period: NodePeriod, changes: Sequence[_RoleChange]) -> Iterator[NodePeriod]:
    if period.is_dead or STOPPING in period.faults:
        yield period
        return
    times = {time for time, _ in changes if period.start < time < period.end}
    for start, end in pairwise([period.start, *sorted(times), period.end]):
        count = bisect_right(changes, start, key=itemgetter(0))
        role = changes[count - 1][1] if count else ""
        part = replace(period, start=start, end=end)
        if role:
            epoch = period.epoch if role == period.role else 0
            part = replace(part, role=role, epoch=epoch, is_from_before_restart=False)
        yield part
