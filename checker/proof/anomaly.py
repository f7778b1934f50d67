"""The anomaly: one violation as a checker publishes it."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.proof import Proof
from weaklink.harness.base.durations import Nanos


class Anomaly(Struct, frozen=True):
    """A violation: what happened, when, and its proof.

    Attributes:
        description: What the clients saw, in one sentence.
        proof: Why that is wrong.
        window: The start and end of the proof's operations and events, in nanoseconds.
        key: The affected key, or None.
        headline: A short statement of what happened to the user's data.
        finding: The machine-readable form of the violation.
        kind: The kind of violation, as named by the algorithm that found it.
        fault_context: A clause about the faults and elections of that time, to follow
            `description`. It is no part of the proof.
        next_fault_time: For a lost write, the start of the first fault after its acknowledgement.
        minimal_proof: If the checker was asked for it, and `proof` is another: operations that are
            invalid whatever all others returned, and whenever those took effect after their calls.
        is_labeled: Whether `message` starts with the proof's label, as it does for checkers that
            count their violations by label.
    """

    description: str
    proof: Proof
    window: tuple[Nanos, Nanos]
    key: Any = None
    headline: str = ""
    finding: Finding | None = None
    kind: str = ""
    fault_context: str = ""
    next_fault_time: Nanos | None = None
    minimal_proof: Proof | None = None
    is_labeled: bool = False

    @property
    def message(self) -> str:
        """The whole text, for a report that draws neither the label nor the faults."""
        label = f"{self.proof.label}: " if self.is_labeled else ""
        return label + self.description + self.fault_context
