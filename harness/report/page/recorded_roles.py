"""Give the nodes' periods the roles that their recorded states have.

A history has a role only once the node reports it, which may wait for a disk write, and a Raft
candidate reports that it is a follower. The page shows both sources, so one has to prevail.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from operator import itemgetter

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.recording.focus import is_in_windows
from weaklink.harness.recording.recording import Recording
from weaklink.nemesis.recorded.node_periods import STOPPING, NodePeriod

_RoleChange = tuple[Nanos, str]  # The role is "" while the recording does not tell.


def apply_recorded_roles(periods: Sequence[NodePeriod], recording: Recording) -> list[NodePeriod]:
    """Split the periods wherever a recorded state has another role than the last report."""
    changes = {node: _list_role_changes(node, recording) for node in recording.nodes}
    return [part for period in periods for part in _split(period, changes.get(period.node, []))]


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
        if role and (role != period.role or period.is_from_before_restart):
            part = replace(part, role=role, epoch=0, is_from_before_restart=False)
        yield part
