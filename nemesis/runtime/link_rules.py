"""Link faults and their effect on messages.

The simulator, the proxy and the controller each deliver messages, and share these rules.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import DirectedLink, DropLinks, ShapeLinks

# The maximum extra delay of a reordered message.
MAX_REORDER_DELAY = 2 * MS


class LinkFault:
    """An active DropLinks or ShapeLinks action, with counts of the messages that it affected."""

    __slots__ = ("action", "delayed", "dropped", "duplicated", "lost", "reordered")

    def __init__(self, action: DropLinks | ShapeLinks) -> None:
        self.action = action
        self.dropped = self.delayed = self.lost = self.duplicated = self.reordered = 0

    def evidence(self) -> dict[str, int]:
        """Return how many messages this fault affected, such as `{"dropped": 3}`.

        Effects with a count of zero are omitted.
        """
        names = ("dropped", "delayed", "lost", "duplicated", "reordered")
        return {name: getattr(self, name) for name in names if getattr(self, name)}


class LinkRules:
    """The active faults on one directed link.

    `is_healthy` says that a message can simply be passed on: it meets no fault and no limit.
    """

    __slots__ = ("drop_faults", "is_healthy", "shaping_faults")

    def __init__(self, is_healthy: bool = True) -> None:
        self.is_healthy = is_healthy
        self.drop_faults: list[LinkFault] = []
        self.shaping_faults: list[LinkFault] = []

    def count_dropped(self, count: int = 1) -> None:
        """Record that `count` messages were dropped on this link.

        The count is added to the counter of every active fault that blocks the link.
        """
        for fault in self.drop_faults:
            fault.dropped += count


class LinkFaults:
    """All active link faults, indexed by tag and by link."""

    def __init__(self, *, has_limited_bandwidth: bool = False) -> None:
        self._has_limited_bandwidth = has_limited_bandwidth
        self.active: dict[str, LinkFault] = {}
        self._rules: defaultdict[DirectedLink, LinkRules] = defaultdict(
            lambda: LinkRules(not has_limited_bandwidth)
        )

    def rules_for(self, source: NodeId, target: NodeId) -> LinkRules:
        """Return the rules of the link from `source` to `target`. CLIENTS stands for any client."""
        return self._rules[source, target]

    def add(self, action: DropLinks | ShapeLinks) -> None:
        """Activate a link fault."""
        fault = self.active[action.tag] = LinkFault(action)
        for link in dict.fromkeys(action.links):
            rules = self.rules_for(*link)
            (rules.drop_faults if isinstance(action, DropLinks) else rules.shaping_faults).append(
                fault
            )
            rules.is_healthy = False

    def heal(self, tag: str) -> dict[str, int]:
        """Remove the link fault with this tag, and return its message counts as evidence.

        Other faults stay active, and messages that are already delayed keep their arrival times.
        """
        fault = self.active.pop(tag)
        for link in dict.fromkeys(fault.action.links):
            rules = self.rules_for(*link)
            rules.drop_faults = [f for f in rules.drop_faults if f is not fault]
            rules.shaping_faults = [f for f in rules.shaping_faults if f is not fault]
            rules.is_healthy = not (
                rules.drop_faults or rules.shaping_faults or self._has_limited_bandwidth
            )
        return fault.evidence()


def apply_link_faults(
    faults: Sequence[LinkFault], arrival: Nanos, random: Callable[[], float]
) -> tuple[Nanos, Sequence[Nanos], bool]:
    """Apply loss, delay, duplication and reordering to one message.

    Updates the counters of each fault that affects the message.

    Args:
        faults: The active ShapeLinks faults on the message's link.
        arrival: The arrival time without faults.
        random: Returns a uniform value in [0, 1).

    Returns:
        `(arrival, copy_delays, may_reorder)`. `copy_delays` has one offset from the new arrival
            time for each copy, starting with the original, and is empty if the message is lost.
            `may_reorder` is true if later messages may overtake this one.
    """
    copy_delays = [0]
    may_reorder = False
    for fault in faults:
        shape = fault.action
        assert isinstance(shape, ShapeLinks)
        if shape.loss and random() < shape.loss:
            fault.lost += 1
            return arrival, [], False
        if shape.delay or shape.jitter:
            jitter = (2 * random() - 1) * shape.jitter
            arrival += max(0, shape.delay + int(jitter))
            fault.delayed += 1
        if shape.duplicate and random() < shape.duplicate:
            fault.duplicated += 1
            copy_delays.append(int(random() * shape.late) if shape.late else 0)
        if shape.reorder and random() < shape.reorder:
            fault.reordered += 1
            arrival += int(random() * MAX_REORDER_DELAY) + 1
            may_reorder = True
    return arrival, copy_delays, may_reorder
