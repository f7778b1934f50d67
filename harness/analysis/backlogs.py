"""The backlogs that the simulator records: periods in which a node or a link had no rest.

With service times or a limited bandwidth, a correct system can fall behind for as long as the run
lasts. A check that would blame the system for being late must first rule that out.
"""

from __future__ import annotations

from msgspec import Struct, ValidationError, convert

from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.history.history import History

BACKLOG_F = "backlog"  # The `f` of the events whose value is a `Backlog`.
BACKLOG_INTERVAL = 1 * SECOND  # The least time between two such events.
AFTERMATH = 5 * SECOND  # For how long a backlog can explain that a system is late.


class Backlog(Struct, frozen=True):
    """A node or a link that was busy without a break for `duration` nanoseconds."""

    resource: str
    duration: Nanos

    def __str__(self) -> str:
        return f"{self.resource} was busy for {format_duration(self.duration)} without a break"


def find_backlog(history: History, start: Nanos, end: Nanos) -> Backlog | None:
    """Return the longest backlog that may have delayed the system between two times."""
    backlogs = []
    for event in history.observations(BACKLOG_F):
        if start - AFTERMATH <= event.time <= end:
            try:
                backlogs.append(convert(event.value, Backlog))
            except ValidationError:  # Another tool's history may use the name for something else.
                continue
    return max(backlogs, key=lambda backlog: backlog.duration, default=None)
