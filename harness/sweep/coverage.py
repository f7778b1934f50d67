"""Find what a sweep of a scenario could not test."""

from __future__ import annotations

from weaklink.checker.effects.checker import find_store_gaps
from weaklink.harness.contracts.gaps import Gap, GapCode
from weaklink.harness.sweep.commit_gaps import find_commit_gaps
from weaklink.harness.sweep.model import ScenarioModel


def find_scenario_gaps(model: ScenarioModel, *, has_checks: bool) -> list[Gap]:
    """Return what should have been compared, given whether written checks examine data."""
    gaps = list(find_store_gaps(model.recording.stores))
    for name, reason in model.unswept.items():
        message = f"{name.label} could not be repeated: {reason}"
        gaps.append(Gap(GapCode.REQUEST_NOT_SWEPT, message, "Make it work each time."))
    for name in model.targets:
        gaps += find_commit_gaps(model.samples[name], model.recording)
    return gaps
