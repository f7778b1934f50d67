"""Describe which cases a sweep has left out, and so what it could have found."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import Struct

from weaklink.apps.sweep.acceptance import SweepScope
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.result import CaseResult
from weaklink.apps.sweep.sweep_cases import SweepCase, SweepStatus
from weaklink.harness.base.text import pluralize

UNDECIDED_STATUSES = (SweepStatus.NOT_RUN, SweepStatus.UNKNOWN, SweepStatus.ERROR)


class SweepExtent(Struct, frozen=True, kw_only=True):
    """What the options of a sweep leave out.

    Attributes:
        deselected: The cases that the selection leaves out.
        deselected_requests: How many requests it leaves out. Their cases are not known.
        thorough_cases: How many cases only a thorough sweep has.
        unmatched_options: The options of the selection that match no case.
    """

    depth: int = 1
    deselected: Collection[SweepCase] = ()
    deselected_requests: int = 0
    thorough_cases: int = 0
    unmatched_options: tuple[str, ...] = ()
    has_other_shards: bool = False
    has_double_submits: bool = False

    @property
    def is_narrowed(self) -> bool:
        """Whether the user's selection leaves out anything."""
        return bool(self.deselected or self.deselected_requests)

    def describe(self) -> list[str]:
        """Return sentences that say which sweep ran, and what a larger one adds."""
        if self.thorough_cases:
            contents = "faults at commit points"
            if self.has_double_submits:
                contents += ", and double submits"
            notes = [
                f"This was the default sweep: {contents}",
                f"--thorough adds {pluralize(self.thorough_cases, 'case')}: the other steps, and "
                "faults such as outages, delays and error replies",
            ]
        else:
            part = "a part of " if self.is_narrowed else ""
            notes = [f"This was {part}the thorough sweep: each kind of fault at each step"]
            if self.depth == 1:
                notes.append("--depth 2 adds second faults, and races between a workload's clients")

        counts = {"request": self.deselected_requests, "case": len(self.deselected)}
        if omitted := [pluralize(count, noun) for noun, count in counts.items() if count]:
            notes.append(f"The selection leaves out {' and '.join(omitted)}")
        return notes

    def find_scope(
        self, model: ScenarioModel, results: Mapping[SweepCase, CaseResult], checks: Collection[str]
    ) -> SweepScope:
        """Return what the sweep would have found, given its results and the names of its checks."""
        incomplete = {_get_label(case) for case in self.deselected}
        for name in model.recorded:
            if name not in model.profiles or name in model.unswept:
                incomplete.add(name.label)
        for case, result in results.items():
            is_missed = result.status is SweepStatus.NOT_REACHED and case.is_required
            if is_missed or result.status in UNDECIDED_STATUSES:
                incomplete.add(_get_label(case))

        complete = {_get_label(case) for case in results} - incomplete
        return SweepScope(
            complete=() if self.has_other_shards else complete,
            has_all_requests=incomplete <= {""},  # Cases under the whole workload have no label.
            checks=checks,
            depth=self.depth,
            is_thorough=not self.thorough_cases,
        )


def _get_label(case: SweepCase) -> str:
    return case.request.label if case.request else ""
