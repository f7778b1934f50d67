"""A timeline of faults, in which each step may wait for another. Its unit is the failover.

A scenario adds faults, and `Timeline.to_faults` turns them into entries of a plan's `nemesis`. The
same scenario therefore suits a system that fails over in 100 ms, and one that takes 10 s:

    def kill_deposed_leader(timeline: Timeline, rng: Random) -> None:
        first = timeline.add(Moment(), Injection("partition", {"targets": "leader"}, duration=2))
        kill = Injection("kill", {"targets": NodesOf(first)}, duration=1)
        timeline.add(timeline.after_end(rng.uniform(0, 0.5)), kill)
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import US, format_ms, serialize_duration
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.catalog import get_declared_name
from weaklink.nemesis.runtime.triggers import END_SUFFIX, SCHEDULE_KEYS
from weaklink.nemesis.scenarios.traits import RunTraits
from weaklink.nemesis.targets import to_explicit_form

DOWNTIME = 0.02  # Of a restart that the other nodes do not notice.


class Failovers(Struct, frozen=True):
    """A duration among the options of an injection."""

    count: float


class NodesOf(Struct, frozen=True):
    """A target among the options of an injection: the nodes that an earlier step has hit."""

    step: Step


class Injection(Struct, frozen=True):
    """What a step does.

    Attributes:
        fault: The name of the fault.
        options: Its options, without a schedule. They may contain `Failovers` and `NodesOf`. Of a
            list of `targets`, each injection picks one.
        duration: With 0, the fault is instantaneous or lasts for good.
        election_time: About how long after its start a new leader takes over, or 0 if none does.
    """

    fault: str
    options: Mapping[str, Any]
    duration: float = 0
    election_time: float = 0

    @classmethod
    def from_fault(cls, fault: ComponentSpec, duration: float = 0) -> Injection:
        """Return what an entry of a plan does, without its schedule."""
        options = {key: value for key, value in fault.options.items() if key not in SCHEDULE_KEYS}
        return cls(fault.name, options, duration)


class Moment(Struct, frozen=True, kw_only=True):
    """When a step starts. The default is the start of its timeline.

    Attributes:
        follows: The step that it waits for.
        awaits_end: Whether it waits until that step is healed, or only until it is applied.
        trigger: The events of which it then awaits one.
        timeout: How long it waits for them after the step that it follows.
        not_before: From when it waits for them, if it follows no step.
        delay: How long it waits after all that.
        estimate: About when the wait ends, from the start of the timeline and without `delay`.
    """

    follows: Step | None = None
    awaits_end: bool = False
    trigger: Sequence[Any] = ()
    timeout: float = 0
    not_before: float = 0
    delay: float = 0
    estimate: float = 0

    @property
    def time(self) -> float:
        """The estimated time since the start of the timeline."""
        return self.estimate + self.delay

    def later_by(self, delay: float) -> Moment:
        """Return the moment that waits for the same things, and then for `delay` longer."""
        return replace(self, delay=self.delay + delay)


class Recurrence(Struct, frozen=True, kw_only=True):
    """When a fault is injected again and again. The default leaves that to its own options.

    Attributes:
        start: When it is first injected, if it has a `period`.
        period: The time between the starts of two injections.
        trigger: The event that starts each injection.
        delay: How long it waits after that event.
        interval: The mean of the random rests between injections. Without a trigger, it is also
            their mean duration.
    """

    start: float = 0
    period: float = 0
    trigger: Any = None
    delay: float = 0
    interval: float = 0


class Step(Struct, frozen=True):
    """An injection at a moment. Its times are estimates, from the start of its timeline."""

    label: str
    moment: Moment
    injection: Injection

    @property
    def start(self) -> float:
        """When the fault is applied."""
        return self.moment.time

    @property
    def end(self) -> float:
        """When the fault is healed."""
        return self.start + self.injection.duration

    @property
    def settled(self) -> float:
        """When the fault is healed, and any election that it caused is over."""
        return max(self.end, self.start + self.injection.election_time)


class Timeline:
    """The faults of one scenario.

    Attributes:
        traits: What the scenario knows of the run.
        name: The prefix of the steps' labels. Steps can refer to each other only if it has one,
            which differs from those of the plan's other timelines.
        steps: The faults that are injected once, in the order in which they were added.
        recurring: The other faults, in that order too.
    """

    def __init__(self, traits: RunTraits, name: str = "") -> None:
        self.traits = traits
        self.name = name
        self.steps: list[Step] = []
        self.recurring: list[tuple[Recurrence, Injection]] = []

    def add(self, moment: Moment, injection: Injection) -> Step:
        """Add a step, and return it."""
        label = f"{self.name}-{len(self.steps) + 1}" if self.name else ""
        step = Step(label, moment, injection)
        self.steps.append(step)
        return step

    def repeat(self, recurrence: Recurrence, injection: Injection) -> None:
        """Add a fault that recurs until the end of the run."""
        self.recurring.append((recurrence, injection))

    def include(self, other: Timeline, start: Moment) -> None:
        """Add the steps of another timeline, which begins at `start`."""
        for step in other.steps:
            moment = step.moment
            if moment.follows:
                moment = replace(moment, estimate=start.time + moment.estimate)
            elif moment.trigger:
                moment = replace(moment, not_before=start.time + moment.not_before)
            else:
                moment = start.later_by(moment.delay)
            self.steps.append(replace(step, moment=moment))

    def find_last_to_end(self) -> Step:
        """Return the step that is expected to be healed last."""
        return max(self.steps, key=lambda step: step.end)

    def after_end(self, delay: float = 0) -> Moment:
        """Return the moment at `delay` after all steps are healed."""
        last = self.find_last_to_end()
        return Moment(follows=last, awaits_end=True, delay=delay, estimate=last.end)

    def after_settling(self, delay: float = 0) -> Moment:
        """Return the moment at `delay` after all steps are healed, and their elections are over."""
        election = max(step.settled for step in self.steps) - self.find_last_to_end().end
        return self.after_end(election + delay)

    def to_faults(self) -> list[ComponentSpec]:
        """Return the entries of a plan's `nemesis`, for the faults that the run may use."""
        failover_ms = self.traits.failover_ms
        faults = []
        for recurrence, injection in self.recurring:
            schedule = _write_recurrence(recurrence, failover_ms)
            faults.append(_write_fault(injection, schedule, failover_ms))
        for step in self.steps:
            schedule = _write_moment(step.moment, failover_ms)
            faults.append(_write_fault(step.injection, schedule, failover_ms, step.label))
        kinds = self.traits.kinds
        return [fault for fault in faults if get_declared_name(fault.name, fault.options) in kinds]


Scenario = Callable[[Timeline, Random], None]


def _write_fault(
    injection: Injection, schedule: Mapping[str, Any], failover_ms: float, label: str = ""
) -> ComponentSpec:
    options: dict[str, Any] = {"label": label} if label else {}
    options |= {**injection.options, **schedule}
    if injection.duration:
        options["duration"] = Failovers(injection.duration)
    options = _write_value(options, failover_ms)
    if isinstance(options.get("targets"), list):
        options["targets"] = to_explicit_form(options["targets"])
    return ComponentSpec(injection.fault, options)


def _write_moment(moment: Moment, failover_ms: float) -> dict[str, Any]:
    delay = format_ms(max(0, moment.delay) * failover_ms)
    if not moment.follows and not moment.trigger:
        return {"at": delay}
    options: dict[str, Any] = {}
    if moment.follows:
        options["follows"] = moment.follows.label + (END_SUFFIX if moment.awaits_end else "")
    else:
        options["not_before"] = format_ms(moment.not_before * failover_ms)
    if moment.trigger:
        options["trigger"] = list(moment.trigger) if len(moment.trigger) > 1 else moment.trigger[0]
    if moment.timeout:
        options["trigger_timeout"] = Failovers(moment.timeout)
    return {**options, "trigger_delay": delay}


def _write_recurrence(recurrence: Recurrence, failover_ms: float) -> dict[str, Any]:
    options: dict[str, Any] = {}
    if recurrence.period:
        options["at"] = format_ms(recurrence.start * failover_ms)
        options["every"] = Failovers(recurrence.period)
    if recurrence.trigger:
        options["trigger"] = recurrence.trigger
    if recurrence.delay:  # It may be as short as one sync of a disk.
        delay_us = round(recurrence.delay * failover_ms * 1000)
        options["trigger_delay"] = serialize_duration(delay_us * US)
    if recurrence.interval:
        options["interval"] = Failovers(recurrence.interval)
    return options


def _write_value(value: Any, failover_ms: float) -> Any:
    """Replace each `Failovers` and `NodesOf` in `value` with what a plan says for it."""
    match value:
        case Failovers(count):
            return format_ms(max(1, count * failover_ms))
        case NodesOf(step):
            return f"nodes({step.label})"
        case list():
            return [_write_value(item, failover_ms) for item in value]
        case dict():
            return {key: _write_value(item, failover_ms) for key, item in value.items()}
    return value
