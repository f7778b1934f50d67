"""What live runs have shown about a system's events, and where it is kept between campaigns."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from msgspec import Struct, field

from weaklink.harness.analysis.event_coverage import AimedFault, NodeMoment

# Within the results directory. It has a directory for each system, with a file for each campaign.
EVENTS_DIRECTORY = Path("sessions", "events")


class EventCause(Struct, frozen=True, order=True):
    """A fault that may provoke events, and its target: a role, "one" or "all"."""

    fault: str = ""
    target: str = ""


NO_CAUSE = EventCause()


class LearnedEvents(Struct, frozen=True):
    """Counts from any number of runs. They are never changed once they are shared.

    Attributes:
        causes: How often each fault was injected. NO_CAUSE counts the runs.
        sightings: How many of those injections were followed by each moment. With NO_CAUSE, the
            runs in which it needed no fault.
        distinct: For each log event, the runs in which it marked a moment of its own.
        redundant: The runs in which it only ever accompanied an earlier line.
        hits: The runs in which each fault was injected at each moment.
        misses: The runs that planned to, but did not.
    """

    causes: Counter[EventCause] = field(default_factory=Counter)
    sightings: Counter[tuple[NodeMoment, EventCause]] = field(default_factory=Counter)
    distinct: Counter[str] = field(default_factory=Counter)
    redundant: Counter[str] = field(default_factory=Counter)
    hits: Counter[AimedFault] = field(default_factory=Counter)
    misses: Counter[AimedFault] = field(default_factory=Counter)

    def list_moments(self) -> list[NodeMoment]:
        """Return the moments that are worth aiming at, sorted."""
        moments = {moment for moment, _ in self.sightings}
        return sorted(
            moment
            for moment in moments
            if self.distinct[moment.event] >= self.redundant[moment.event]
        )
