"""A timeline of faults, in which each step may wait for another. Its unit is the failover.

A scenario adds steps, and `Timeline.to_faults` turns them into entries of a plan's `nemesis`. The
same scenario therefore suits a system that fails over in 100 ms, and one that takes 10 s.

>>> timeline = Timeline("loss")
>>> first = timeline.add(Moment(), Injection("partition", {"targets": "leader"}, duration=2))
>>> _ = timeline.add(timeline.after_end(0.5), Injection("kill", {"targets": NodesOf(first)}))
>>> partition, kill = timeline.to_faults(failover_ms=100)
>>> partition.options
{'label': 'loss-1', 'targets': 'leader', 'at': '0s', 'duration': '200ms'}
>>> kill.options
{'label': 'loss-2', 'targets': 'nodes(loss-1)', 'follows': 'loss-1.end', 'trigger_delay': '50ms'}
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, serialize_duration
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.runtime.triggers import END_SUFFIX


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
        options: Its options, without a schedule. They may contain `Failovers` and `NodesOf`.
        duration: With 0, the fault is instantaneous or lasts for good.
        election_time: About how long after its start a new leader takes over, or 0 if none does.
    """

    fault: str
    options: Mapping[str, Any]
    duration: float = 0
    election_time: float = 0


class Moment(Struct, frozen=True, kw_only=True):
    """When a step starts. The default is the start of its timeline.

    Attributes:
        follows: The step that it waits for.
        awaits_end: Whether it waits until that step is healed, or only until it is applied.
        trigger: The events of which it then awaits one.
        timeout: How long it waits for them.
        delay: How long it waits after all that.
        estimate: About when the wait ends, from the start of the timeline and without `delay`.
    """

    follows: Step | None = None
    awaits_end: bool = False
    trigger: Sequence[Any] = ()
    timeout: float = 0
    delay: float = 0
    estimate: float = 0

    @property
    def time(self) -> float:
        """The estimated time since the start of the timeline."""
        return self.estimate + self.delay

    def later_by(self, delay: float) -> Moment:
        """Return the moment that waits for the same things, and then for `delay` longer."""
        return replace(self, delay=self.delay + delay)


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


_START_OF_RUN = Moment()


class Timeline:
    """The steps of one scenario.

    Args:
        name: The prefix of the steps' labels. The timelines of one plan need distinct names.

    Attributes:
        steps: The steps, in the order in which they were added.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self.steps: list[Step] = []

    def add(self, moment: Moment, injection: Injection) -> Step:
        """Add a step, and return it."""
        step = Step(f"{self._name}-{len(self.steps) + 1}", moment, injection)
        self.steps.append(step)
        return step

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

    def to_faults(self, failover_ms: float, start: Moment = _START_OF_RUN) -> list[ComponentSpec]:
        """Return the steps as entries of a plan's `nemesis`.

        Args:
            failover_ms: The system's failover time.
            start: When the timeline starts. It may follow a step of another timeline.
        """
        faults = []
        for step in self.steps:
            injection = step.injection
            moment = step.moment if step.moment.follows else start.later_by(step.moment.delay)
            options = {"label": step.label, **injection.options}
            options |= _write_schedule(moment, failover_ms)
            if injection.duration:
                options["duration"] = Failovers(injection.duration)
            faults.append(ComponentSpec(injection.fault, _write_value(options, failover_ms)))
        return faults


def _write_schedule(moment: Moment, failover_ms: float) -> dict[str, Any]:
    delay = _format_ms(moment.delay * failover_ms)
    options: dict[str, Any] = {}
    if moment.follows:
        options["follows"] = moment.follows.label + (END_SUFFIX if moment.awaits_end else "")
        options["trigger_delay"] = delay
    else:
        options["at"] = delay
    if moment.trigger:
        options["trigger"] = list(moment.trigger)
        options["trigger_timeout"] = Failovers(moment.timeout)
    return options


def _write_value(value: Any, failover_ms: float) -> Any:
    """Replace each `Failovers` and `NodesOf` in `value` with what a plan says for it."""
    match value:
        case Failovers(count):
            return _format_ms(max(1, count * failover_ms))
        case NodesOf(step):
            return f"nodes({step.label})"
        case list():
            return [_write_value(item, failover_ms) for item in value]
        case dict():
            return {key: _write_value(item, failover_ms) for key, item in value.items()}
    return value


def _format_ms(time_ms: float) -> str:
    return serialize_duration(round(time_ms) * MS)
