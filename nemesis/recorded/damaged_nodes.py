"""Find which nodes had damaged files, and when.

docs/faults.md defines what this excuses, under "File corruption".
"""

from __future__ import annotations

import sys
from typing import NamedTuple

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.catalog import DataEffect
from weaklink.nemesis.recorded.intervals import NemesisEvent, nemesis_events


class DamagePeriod(NamedTuple):
    """The time from the corruption of a node's file until the node was wiped, if it ever was."""

    node: NodeId
    start: Nanos
    end: Nanos


class DamagedNodes:
    """The `periods` of damage that the `corrupt-file` faults of a history caused."""

    def __init__(self, history: History) -> None:
        events = [
            (event.completed_at, event) for event in nemesis_events(history) if event.completed_at
        ]

        def find_end(node: NodeId, start: Nanos) -> Nanos:
            ends = (time for time, event in events if time > start and _wipes(event, node))
            return min(ends, default=sys.maxsize)

        self.periods = [
            DamagePeriod(node, time, find_end(node, time))
            for time, event in events
            for node in event.nodes
            if event.is_start
            and event.type.data_effect is DataEffect.DAMAGES
            and node in event.evidence
        ]

    def list_at(self, time: Nanos = sys.maxsize) -> set[NodeId]:
        """Return the nodes that were damaged at `time`, by default at the end of the run."""
        return {period.node for period in self.periods if period.start < time <= period.end}


def _wipes(event: NemesisEvent, node: NodeId) -> bool:
    return node in event.nodes and event.evidence.get("wiped", 0) >= len(event.nodes)
