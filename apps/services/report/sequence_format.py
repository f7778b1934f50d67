"""The `sequence` of a failure report, as failure.json stores it."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from weaklink.harness.base.durations import Nanos


class SequenceStepKind(StrEnum):
    """What a step of an item's sequence shows."""

    INVOCATION = "invocation"
    COMPLETION = "completion"
    STUB_CALL = "stub-call"
    LOG = "log"
    FAULT = "fault"
    HEAL = "heal"
    VIOLATION = "violation"


class SequenceStep(Struct, frozen=True):
    """One event in the life of an item. The reference documentation describes the fields."""

    time: Nanos
    kind: SequenceStepKind
    nodes: tuple[str, ...]
    text: str
    response: str = ""


class ItemSequence(Struct, frozen=True):
    """What happened to one item, such as "order 7". `omitted` counts the steps that did not fit."""

    item: str
    steps: tuple[SequenceStep, ...]
    omitted: int = 0

    @property
    def has_logs(self) -> bool:
        """Whether any log line mentions the item."""
        return any(step.kind is SequenceStepKind.LOG for step in self.steps)
