"""Choose the least-tried combinations of event, role and fault, and what provokes their events.

There are far more combinations than a search can try. It therefore picks the least-tried event,
then that event's least-tried role, and then the least-used of the faults that are new there.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Mapping, Sequence
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.event_coverage import CRASHES, STARTING, AimedFault, NodeMoment
from weaklink.harness.base.durations import MS, parse_duration, serialize_duration
from weaklink.harness.contracts.nemesis import TRIGGER_NODE
from weaklink.harness.injection.triggers import HOLDING_VERBS, PROGRAM_VERBS, trigger_verb
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.store.learned_events import NO_CAUSE, EventCause, LearnedEvents

AIMS_PER_EPISODE = 3
# The exact moment matters most for a crash, and only a file event is exact. Each gets more turns.
CRASH_WEIGHT = 3
FILE_EVENT_WEIGHT = 3
MIN_SHARED_LIKELIHOOD = 0.3  # An episode also aims at events that its cause provokes this often.


class AimedEpisode(Struct, frozen=True):
    """A fault that provokes events in one service, or NO_CAUSE, and the faults that await them."""

    cause: EventCause
    aims: Sequence[AimedFault]


class AimChooser:
    """Makes the choices for one run. Each counts as tried for the choices that follow it.

    Args:
        learned: What earlier runs have shown.
        faults: The labels of the faults that the run may use, by service.
        rng: Breaks ties, so that parallel runs try different things.
        absent_roles: The roles that no node of this run can have.
    """

    def __init__(
        self,
        learned: LearnedEvents,
        faults: Mapping[str, Sequence[str]],
        rng: Random,
        absent_roles: Collection[str] = (),
    ) -> None:
        self._faults = faults
        self._rng = rng
        self._hits = _count_parts(learned.hits)
        self._misses = _count_parts(learned.misses)
        self._planned = Counter[Hashable]()

        # How likely each available cause is to provoke each moment. Few injections prove little.
        self._likelihoods: dict[NodeMoment, dict[EventCause, float]] = defaultdict(dict)
        for (moment, cause), count in learned.sightings.items():
            labels = faults.get(moment.service)
            if not labels or moment.role in absent_roles or cause.target in absent_roles:
                continue
            if cause == NO_CAUSE or cause.fault in labels:
                self._likelihoods[moment][cause] = min(1, count / (learned.causes[cause] + 1))
        self._moments = [moment for moment in learned.list_moments() if moment in self._likelihoods]

    def choose_episode(self) -> AimedEpisode | None:
        """Return faults at the least-tried event and at others with its cause, if any is known."""
        moments = self._moments
        if not moments:
            return None
        first = self._choose_aim(moments)
        cause = self._choose_cause(first.moment)
        aims = [first]
        while len(aims) < AIMS_PER_EPISODE:
            # A second fault on the same node would prevent the event of the first.
            taken_roles = {aim.moment.role for aim in aims}
            moments = [
                moment
                for moment in moments
                if moment.service == first.moment.service
                and moment.role not in taken_roles
                and self._likelihoods[moment].get(cause, 0) >= MIN_SHARED_LIKELIHOOD
            ]
            if not moments:
                break
            aims.append(self._choose_aim(moments))
        return AimedEpisode(cause, aims)

    def choose_catch_up_crash(self, service: str) -> AimedFault | None:
        """Return the least-tried crash at a file event of a node that recovers or follows."""
        crashes = [fault for fault in self._faults.get(service, ()) if fault in CRASHES]
        moments = [
            moment
            for moment in self._moments
            if moment.service == service
            and moment.role != "leader"
            and trigger_verb(moment.event) in HOLDING_VERBS
        ]
        return self._choose_aim(moments, crashes) if moments and crashes else None

    def _choose_aim(self, moments: Sequence[NodeMoment], faults: Sequence[str] = ()) -> AimedFault:
        rng = self._rng

        def rank_event(moment: NodeMoment) -> float:
            weight = FILE_EVENT_WEIGHT if trigger_verb(moment.event) in HOLDING_VERBS else 1
            return (self._count_turns(moment.event) + self._break_tie(moment)) / weight

        event = min(moments, key=rank_event).event
        chosen = min(
            (moment for moment in moments if moment.event == event),
            key=lambda moment: self._count_turns(moment) + self._break_tie(moment),
        )

        def rank_fault(aim: AimedFault) -> tuple[float, float]:
            weight = CRASH_WEIGHT if aim.fault in CRASHES else 1
            return self._count_turns(aim), (self._count_turns(aim.fault) + rng.random()) / weight

        candidates = [AimedFault(chosen, fault) for fault in faults or self._list_faults(chosen)]
        aim = min(candidates, key=rank_fault)
        self._planned.update(_list_parts(aim))
        return aim

    def _list_faults(self, moment: NodeMoment) -> Sequence[str]:
        faults = self._faults[moment.service]
        if moment.role == STARTING and trigger_verb(moment.event) not in HOLDING_VERBS:
            # Unless the node is held, all other faults wait until it has started.
            return [fault for fault in faults if fault in ("partition", "packet")] or faults
        return faults

    def _count_turns(self, part: Hashable) -> float:
        """Return the effort spent on `part`. If it has never fired, its turns get ever rarer."""
        hits = self._hits[part]
        misses = self._misses[part]
        wasted = misses if hits else misses**2
        return hits + self._planned[part] + wasted / 2

    def _break_tie(self, moment: NodeMoment) -> float:
        """Return less than one turn, and less for a moment that is easy to provoke."""
        return (self._rng.random() + 1 - self._get_best_likelihood(moment)) / 2

    def _get_best_likelihood(self, moment: NodeMoment) -> float:
        return max(self._likelihoods[moment].values(), default=0)

    def _choose_cause(self, moment: NodeMoment) -> EventCause:
        """Return one of the likeliest causes. The very likeliest may be a coincidence."""
        likelihoods = self._likelihoods[moment]
        return max(
            sorted(likelihoods), key=lambda cause: likelihoods[cause] * self._rng.uniform(1, 1.5)
        )


def _list_parts(aim: AimedFault) -> tuple[Hashable, ...]:
    return aim, aim.moment, aim.moment.event, aim.fault


def _count_parts(counts: Mapping[AimedFault, int]) -> Counter[Hashable]:
    totals = Counter[Hashable]()
    for aim, count in counts.items():
        for part in _list_parts(aim):
            totals[part] += count
    return totals


def is_aimed(fault: ComponentSpec) -> bool:
    """Return whether a plan's fault has the form of those that wait for a learned event."""
    trigger = fault.options.get("trigger")
    if not isinstance(trigger, dict) or not fault.options.keys() >= {"not_before", "until"}:
        return False
    return isinstance(trigger.get("targets"), str) and not trigger.keys().isdisjoint(PROGRAM_VERBS)


def randomize_timing(plan: Plan) -> Plan:
    """Return `plan` with each aimed fault at a random time instead, on the same kind of node.

    This is the control for measuring whether aiming finds bugs sooner.
    """
    rng = Random(plan.seed)
    faults = []
    for fault in plan.nemesis:
        options = dict(fault.options)
        if is_aimed(fault):
            selection = options.pop("trigger")["targets"]
            start = parse_duration(options.pop("not_before"))
            at = rng.randrange(start, parse_duration(options["until"]))
            options["at"] = serialize_duration(at // MS * MS)
            if options.get("targets", TRIGGER_NODE) == TRIGGER_NODE:
                options["targets"] = re.sub(r"\ball$", "one", selection)
        faults.append(replace(fault, options=options))
    return replace(plan, nemesis=tuple(faults))
