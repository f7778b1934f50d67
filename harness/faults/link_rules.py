"""What disturbs links, and what becomes of the messages on them: one rule for the simulator, the
proxy and the controller, who each carry messages of their own.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.nemesis import Cut, Link, Shape
from weaklink.harness.history.node_state import NodeId

HELD_BACK = 2 * MS  # a reordered message comes up to this much later, over and above its delay


class Disturbance:
    """A Cut or Shape in force, and what it has done so far."""

    __slots__ = ("action", "delayed", "dropped", "duplicated", "lost", "reordered")

    def __init__(self, action: Cut | Shape) -> None:
        self.action = action
        self.dropped = self.delayed = self.lost = self.duplicated = self.reordered = 0

    def proof(self) -> dict[str, int]:
        """The counts that are not zero."""
        names = ("dropped", "delayed", "lost", "duplicated", "reordered")
        return {name: getattr(self, name) for name in names if getattr(self, name)}


class Rules:
    """What is in force on a directed link; `plain` while nothing is."""

    __slots__ = ("cuts", "plain", "shapes")

    def __init__(self) -> None:
        self.plain = True
        self.cuts: list[Disturbance] = []
        self.shapes: list[Disturbance] = []

    def drop(self, count: int = 1) -> None:
        """Count messages that a cut swallowed, on every cut in force."""
        for cut in self.cuts:
            cut.dropped += count


class Disturbances:
    """All Cuts and Shapes in force, by tag, and the rules that they make for each link."""

    def __init__(self) -> None:
        self.in_force: dict[str, Disturbance] = {}
        self._rules: dict[Link, Rules] = {}

    def rules(self, source: NodeId, target: NodeId) -> Rules:
        """The rules between two ends; CLIENTS for any client."""
        return self._rules.setdefault((source, target), Rules())

    def disturb(self, action: Cut | Shape) -> None:
        """Put a Cut or Shape in force."""
        disturbance = self.in_force[action.tag] = Disturbance(action)
        for link in dict.fromkeys(action.links):
            rules = self.rules(*link)
            (rules.cuts if isinstance(action, Cut) else rules.shapes).append(disturbance)
            rules.plain = False

    def mend(self, tag: str) -> dict[str, int]:
        """End what is in force under this tag; others stay, and what is late arrives when it was
        to. Returns the proof."""
        disturbance = self.in_force.pop(tag)
        for link in dict.fromkeys(disturbance.action.links):
            rules = self.rules(*link)
            rules.cuts = [d for d in rules.cuts if d is not disturbance]
            rules.shapes = [d for d in rules.shapes if d is not disturbance]
            rules.plain = not rules.cuts and not rules.shapes
        return disturbance.proof()


def bent(
    shapes: Sequence[Disturbance], at: Nanos, random: Callable[[], float]
) -> tuple[Nanos, Sequence[Nanos], bool]:
    """What these Shapes make of a message that would arrive at `at`: when it arrives, how much
    later each of its copies does (the first is the message itself; none: it is lost), and whether
    it may be overtaken. They count what they do."""
    copies, overtaken = [0], False
    for disturbance in shapes:
        shape = disturbance.action
        assert isinstance(shape, Shape)
        if shape.loss and random() < shape.loss:
            disturbance.lost += 1
            return at, [], False
        if shape.delay or shape.jitter:
            swing = (2 * random() - 1) * shape.jitter
            at += max(0, shape.delay + int(swing))
            disturbance.delayed += 1
        if shape.duplicate and random() < shape.duplicate:
            disturbance.duplicated += 1
            copies.append(int(random() * shape.late) if shape.late else 0)
        if shape.reorder and random() < shape.reorder:
            disturbance.reordered += 1
            at += int(random() * HELD_BACK) + 1
            overtaken = True
    return at, copies, overtaken
