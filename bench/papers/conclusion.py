"""Decide whether a claim holds, is violated, or is unknown.

The first of these rules that applies decides:

1. If a checker or an invariant found an unexpected violation in any run, the claim is violated.
2. If the experiment lacks evidence, the claim is unknown. For example, a check had no verdict, a
   fault was not applied, or an anomaly that the source calls possible did not occur. The numbers
   from such an experiment neither confirm nor refute the claim.
3. If the measured numbers differ from the source's by more than the tolerance, it is violated.
4. Otherwise it holds.

An experiment that crashes is an error, unless rule 1 or 2 applies to a run that it had finished.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum

from msgspec import Struct


class ClaimStatus(StrEnum):
    """The result of an experiment. `ERROR` means that the experiment itself crashed."""

    HOLDS = "holds"
    VIOLATED = "violated"
    UNKNOWN = "unknown"
    ERROR = "error"


class Conclusion(Struct, frozen=True):
    """The status of a claim or of one of its conditions, with the reason unless it holds."""

    status: ClaimStatus = ClaimStatus.HOLDS
    reason: str = ""

    def __str__(self) -> str:
        return f"{self.status}: {self.reason}" if self.reason else self.status.value


def require_evidence(is_present: bool, reason: str) -> Conclusion:
    """Return a condition that holds if the evidence is present, and is otherwise unknown."""
    return Conclusion() if is_present else Conclusion(ClaimStatus.UNKNOWN, reason)


def conclude(conditions: Sequence[Conclusion], *, numbers_agree: bool = True) -> Conclusion:
    """Combine an experiment's conditions and its numbers, by the rules of this module."""
    for status in (ClaimStatus.VIOLATED, ClaimStatus.UNKNOWN, ClaimStatus.ERROR):
        for condition in conditions:
            if condition.status == status:
                return condition
    if not numbers_agree:
        return Conclusion(ClaimStatus.VIOLATED, "the measurements differ from the source")
    return Conclusion()
