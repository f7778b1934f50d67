"""Tell a replica that is only behind from one that has settled on other data.

docs/verdicts.md defines the rule, under "Replicas that lag". The dumps of a database or a program
are awaited before the final reads, so that those do not report a lag as a loss.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.recorded.intervals import find_fault_intervals

QUIET_PERIOD = 10 * SECOND  # A replica that makes no progress for this long has settled.
MAX_CATCH_UP_TIME = 60 * SECOND  # The longest wait for a replica that keeps making progress.
LAG_REMEDY = (
    "Check why this replica stopped receiving or applying updates. If replicas may lag for "
    "this long by design, set the plan's `recovery_time` to the longest lag, as in "
    "`recovery_time: 60s`."
)


class SetProgress(Struct, frozen=True):
    """What successive reads of one set from one replica have shown.

    Attributes:
        elements: The elements in the latest read.
        ever_seen: The elements in any read.
        read_at: When the latest read completed.
        grew_at: When a read, other than the first, last had an element that was new.
    """

    elements: frozenset[Any] = frozenset()
    ever_seen: frozenset[Any] = frozenset()
    read_at: Nanos | None = None
    grew_at: Nanos | None = None

    def record(self, elements: frozenset[Any], time: Nanos) -> SetProgress:
        """Return the progress after one more read."""
        progress = SetProgress(elements, self.ever_seen | elements, time, self.grew_at)
        if self.read_at is not None and not elements <= self.ever_seen:
            return replace(progress, grew_at=time)
        return progress

    def is_quiet_since(self, start: Nanos) -> bool:
        """Return whether the set was seen not to grow for the quiet period, after `start`."""
        assert self.read_at is not None
        return self.read_at >= max(start, self.grew_at or 0) + QUIET_PERIOD

    @property
    def is_catching_up(self) -> bool:
        """Whether the set grew recently, and still has every element that it ever had."""
        if self.grew_at is None or self.elements != self.ever_seen:
            return False
        return not self.is_quiet_since(self.grew_at)


def list_late_set_reads(history: History) -> list[Call]:
    """Return the successful reads of sets that began after every update had completed."""
    updates = [call for call in history.calls if call.invoke.f in ("add", "remove")]
    updates_end = max((call.end_time for call in updates), default=0)
    return [
        call
        for call in history.calls
        if call.invoke.f == "elements" and call.is_ok and call.invoke.time > updates_end
    ]


def is_delayed(history: History, node: NodeId, time: Nanos) -> bool:
    """Return whether a healed fault may still have been holding a node's messages at `time`."""
    return any(
        fault.delays_end > time and (node in fault.nodes or not fault.nodes)
        for fault in find_fault_intervals(history)
        if fault.holds_for
    )
