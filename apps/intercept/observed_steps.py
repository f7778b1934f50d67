"""The steps that a run observed between its services, as a section of its result."""

from __future__ import annotations

from weaklink.apps.intercept.steps import StepEvent
from weaklink.apps.intercept.traffic import UndecodedTraffic
from weaklink.harness.results.run_result import ResultSection, RunResult


class ObservedSteps(ResultSection, frozen=True):
    """The steps that a history records, and the traffic that was not decoded into steps."""

    steps: tuple[StepEvent, ...]
    traffic: UndecodedTraffic


def get_steps(result: RunResult) -> tuple[StepEvent, ...]:
    """Return the steps of a run, if its plan tracks them."""
    section = result.find_section(ObservedSteps)
    return section.steps if section else ()


def get_traffic(result: RunResult) -> UndecodedTraffic | None:
    """Return the undecoded traffic of a run, or None if its plan tracks no steps."""
    section = result.find_section(ObservedSteps)
    return section.traffic if section else None
