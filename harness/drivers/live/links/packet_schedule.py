"""Decide when each queued packet of a link is released. This module performs no I/O."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable

from weaklink.harness.base.durations import Nanos
from weaklink.nemesis.runtime.link_rules import LinkRules, apply_link_faults


class PacketSchedule:
    """The packets that are waiting on one directed link, ordered by their release times.

    Args:
        rules: The link's active faults. They must not duplicate packets.
        random: Returns a uniform value in [0, 1).
    """

    def __init__(self, rules: LinkRules, random: Callable[[], float]) -> None:
        self._rules = rules
        self._random = random
        # Packet IDs wrap around, so a separate sequence number breaks ties.
        self._sequence = itertools.count()
        self._waiting: list[tuple[Nanos, int, int]] = []
        self._last_ordered_release = 0

    @property
    def next_release(self) -> Nanos | None:
        """The time at which the next packet is due, or None if no packet is waiting."""
        return self._waiting[0][0] if self._waiting else None

    def admit(self, packet_id: int, now: Nanos) -> bool:
        """Schedule a packet's release and return True, or return False if the packet is lost.

        A packet never overtakes an earlier one, unless a fault selected that one for reordering.
        """
        release, copies, may_reorder = apply_link_faults(
            self._rules.shaping_faults, now, self._random
        )
        if not copies:
            return False
        release = max(release, self._last_ordered_release)
        if not may_reorder:
            self._last_ordered_release = release
        heapq.heappush(self._waiting, (release, next(self._sequence), packet_id))
        return True

    def pop_due(self, now: Nanos) -> list[int]:
        """Remove the packets that are due, and return their IDs in the order of release."""
        due = []
        while self._waiting and self._waiting[0][0] <= now:
            _, _, packet_id = heapq.heappop(self._waiting)
            due.append(packet_id)
        return due
