"""Measure for how long links or nodes work without a break, which bounds the wait in a queue."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Generic, TypeVar

from weaklink.harness.base.durations import SECOND, Nanos

R = TypeVar("R", bound=Hashable)
RECENT = 1 * SECOND


class BusyPeriods(Generic[R]):
    """The periods in which some resources have work to do. Times must not decrease."""

    def __init__(self) -> None:
        self._busy_since: dict[R, Nanos] = {}
        self._longest: dict[R, Nanos] = {}
        self._recent: dict[R, tuple[Nanos, Nanos]] = {}  # The duration and the end of a period.

    def begin(self, resource: R, now: Nanos) -> None:
        """Note that a resource has work. If it is busy already, its period continues."""
        self._busy_since.setdefault(resource, now)

    def end(self, resource: R, now: Nanos) -> None:
        """Note that a resource has no more work."""
        duration = now - self._busy_since.pop(resource, now)
        if duration > self._longest.get(resource, 0):
            self._longest[resource] = duration
        recent_duration, ended_at = self._recent.get(resource, (0, 0))
        if duration >= recent_duration or now - ended_at > RECENT:
            self._recent[resource] = duration, now

    def find_recent(self, now: Nanos) -> dict[R, Nanos]:
        """Return a long period of each resource that continues, or ended within `RECENT`.

        It is the longest, unless a still longer one has hidden it and then expired.
        """
        periods = {
            resource: duration
            for resource, (duration, ended_at) in self._recent.items()
            if now - ended_at <= RECENT
        }
        for resource, start in self._busy_since.items():
            periods[resource] = max(periods.get(resource, 0), now - start)
        return periods

    def pop_longest(self, now: Nanos) -> dict[R, Nanos]:
        """Return each resource's longest period that continues, or ended since the last call."""
        longest = self._longest
        self._longest = {}
        for resource, start in self._busy_since.items():
            longest[resource] = max(longest.get(resource, 0), now - start)
        return longest
