"""Report at which events of a protocol the runs of `fuzz` have injected faults."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from weaklink.harness.analysis.event_coverage import AimedFault, EventCoverage
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.system import StateMachineSystem
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunObservations
from weaklink.nemesis.runtime.file_operations import RARE
from weaklink.nemesis.runtime.triggers import candidate_triggers, parse_triggers


class EventTracker:
    """Tracks the events of those systems among some base plans whose events are all known."""

    def __init__(self, plans: Sequence[Plan]) -> None:
        self._events: dict[str, set[str]] = {}
        self._hits: dict[str, set[AimedFault]] = {plan.system.name: set() for plan in plans}
        for plan in plans:
            system = ResolvedPlan(plan).system
            if plan.system.name not in self._events and isinstance(system, StateMachineSystem):
                triggers = parse_triggers({"trigger": candidate_triggers(system)})
                self._events[plan.system.name] = {
                    trigger for trigger in triggers if trigger.partition(" ")[2] != RARE
                }

    def add_run(self, base: Plan, observations: RunObservations) -> None:
        """Record a run that was generated from `base`."""
        self._hits[base.system.name] |= observations.trigger_hits

    def summarize(self) -> dict[str, EventCoverage]:
        """Return the coverage of each tracked system, by name."""
        return {
            name: _measure_coverage(events, self._hits[name])
            for name, events in self._events.items()
        }


def _measure_coverage(events: set[str], hits: Collection[AimedFault]) -> EventCoverage:
    known_hits = {hit for hit in hits if hit.event in events}
    hit_events = {hit.event for hit in known_hits}
    return EventCoverage(
        hit_events=sorted(hit_events),
        missed_events=sorted(events - hit_events),
        combinations=len(known_hits),
    )
