"""What disturbs links, and what becomes of the messages on them: one rule for the simulator, the
proxy and the controller, who each carry messages of their own.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.nemesis import DirectedLink, DropLinks, ShapeLinks
from weaklink.harness.history.node_state import NodeId

# a reordered message comes up to this much later, over and above its delay
MAX_REORDER_DELAY = 2 * MS


class LinkFault:
    """A Cut or Shape in force, and what it has done so far."""

    __slots__ = ("action", "delayed", "dropped", "duplicated", "lost", "reordered")

    def __init__(self, action: DropLinks | ShapeLinks) -> None:
        self.action = action
        self.dropped = self.delayed = self.lost = self.duplicated = self.reordered = 0

    def evidence(self) -> dict[str, int]:
        """The counts that are not zero."""
        names = ("dropped", "delayed", "lost", "duplicated", "reordered")
        return {name: getattr(self, name) for name in names if getattr(self, name)}


class LinkRules:
    """What is in force on a directed link; `is_healthy` while nothing is."""

    __slots__ = ("drop_faults", "is_healthy", "shaping_faults")

    def __init__(self) -> None:
        self.is_healthy = True
        self.drop_faults: list[LinkFault] = []
        self.shaping_faults: list[LinkFault] = []

    def count_dropped(self, count: int = 1) -> None:
        """Count messages that a cut swallowed, on every cut in force."""
        for fault in self.drop_faults:
            fault.dropped += count


class LinkFaults:
    """All Cuts and Shapes in force, by tag, and the rules that they make for each link."""

    def __init__(self) -> None:
        self.active: dict[str, LinkFault] = {}
        self._rules: dict[DirectedLink, LinkRules] = {}

    def rules_for(self, source: NodeId, target: NodeId) -> LinkRules:
        """The rules between two ends; CLIENTS for any client."""
        return self._rules.setdefault((source, target), LinkRules())

    def add(self, action: DropLinks | ShapeLinks) -> None:
        """Put a Cut or Shape in force."""
        fault = self.active[action.tag] = LinkFault(action)
        for link in dict.fromkeys(action.links):
            rules = self.rules_for(*link)
            (rules.drop_faults if isinstance(action, DropLinks) else rules.shaping_faults).append(
                fault
            )
            rules.is_healthy = False

    def heal(self, tag: str) -> dict[str, int]:
        """End what is in force under this tag; others stay, and what is late arrives when it was
        to. Returns the proof."""
        fault = self.active.pop(tag)
        for link in dict.fromkeys(fault.action.links):
            rules = self.rules_for(*link)
            rules.drop_faults = [f for f in rules.drop_faults if f is not fault]
            rules.shaping_faults = [f for f in rules.shaping_faults if f is not fault]
            rules.is_healthy = not rules.drop_faults and not rules.shaping_faults
        return fault.evidence()


def apply_link_faults(
    faults: Sequence[LinkFault], arrival: Nanos, random: Callable[[], float]
) -> tuple[Nanos, Sequence[Nanos], bool]:
    """What these Shapes make of a message that would arrive at `arrival`: when it arrives, how much
    later each of its copies does (the first is the message itself; none: it is lost), and whether
    it may be overtaken. They count what they do."""
    copy_delays, may_reorder = [0], False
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
