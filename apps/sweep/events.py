"""The events that only a sweep has."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.apps.sweep.report.sweep_report import CaseReport
from weaklink.apps.sweep.session_spec import SweepFinding
from weaklink.harness.search.events import SearchEvent


class StepsRecorded(SearchEvent, frozen=True):
    """A sweep's run without faults found `step_count` steps, which give `case_count` cases."""

    step_count: int
    case_count: int


class CaseFinished(SearchEvent, frozen=True):
    """A sweep has the result of a `case`, and so of `done` of the `total` cases known so far."""

    case: CaseReport
    done: int
    total: int


class FindingsConfirmed(SearchEvent, frozen=True):
    """A case has shown `findings` that are not accepted, and that no earlier case has shown."""

    findings: Sequence[SweepFinding]


class SweepProgress(SearchEvent, frozen=True):
    """A report at regular intervals.

    Attributes:
        phase: "recording", "learning" or "trying".
        done: How many requests have been learned, or cases decided, of `total`.
        elapsed_s: The time since the start of the sweep.
        remaining_s: An estimate for the rest of the phase, or None during the recording.
    """

    phase: str
    done: int
    total: int
    elapsed_s: float
    remaining_s: float | None
