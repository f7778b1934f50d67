"""Generate the operations that start and stop one fault, for each kind of schedule."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.generator import FOREVER
from weaklink.harness.generator.base import IgnoresEvents
from weaklink.harness.history.op import INFO, NEMESIS, NODE_REPORT_FS, Op
from weaklink.nemesis.faults.options import FaultDefinition
from weaklink.nemesis.runtime.triggers import ScheduleOptions, describe_event, get_trigger_name
from weaklink.nemesis.schedule.target_wait import Injection
from weaklink.nemesis.targets import (
    NameKind,
    NodesByName,
    Target,
    TargetName,
    TargetNames,
    name_nodes,
    parse_name,
)


class FaultInjections:
    """The injections of one fault. Each public method yields them as the steps of a generator.

    Args:
        fault: The fault to inject.
        name: The name of this fault in the history.
        targets: The targets, of which each injection picks one.
        rng: The source of randomness, for the targets and the times.
        max_wait: For how long an injection waits for its target at most.

    Attributes:
        stop_op: The operation that heals the fault.
    """

    def __init__(
        self,
        fault: FaultDefinition,
        name: str,
        targets: Sequence[Target],
        rng: Random,
        max_wait: Nanos = FOREVER,
    ) -> None:
        self._max_wait = max_wait
        self.stop_op = _make_nemesis_op(fault.type.stop_op, {"package": name})
        self._name = name
        self._targets = cycle_targets(targets, rng)
        self._fault = fault
        self._rng = rng
        self._default_duration = (
            FOREVER if fault.default_duration is None else fault.default_duration
        )

    def at_fixed_times(
        self, at: Nanos, every: Nanos | None, duration: Nanos | None
    ) -> Iterator[Any]:
        """Inject the fault at the time `at`, and then repeatedly if `every` is given."""
        inject = partial(
            self._inject, duration=duration or self._default_duration, max_wait=every or FOREVER
        )
        first_injection = inject(self._make_start_op(next(self._targets)))
        yield gen.until(at)
        yield from first_injection
        while every is not None:
            at += every
            yield _RepeatedInjection(at, self._make_start_op(next(self._targets)), inject)

    def at_random_times(self, interval: Nanos) -> Iterator[Any]:
        """Alternate between a gap and an injection, each of which lasts about `interval`."""
        for target in self._targets:
            gap = self._add_jitter(interval)
            duration = min(self._add_jitter(interval), self._default_duration)
            yield gen.sleep(gap)
            start_op = self._make_start_op(target)
            yield from self._inject(start_op, duration, 2 * interval, has_due_time=False)

    def on_trigger(
        self, triggers: Sequence[str], schedule: ScheduleOptions, duration: Nanos
    ) -> Iterator[Any]:
        """Inject the fault after each event in `triggers`, or once with `not_before`.

        Events that occur while the fault is active are ignored.
        """
        not_before = schedule.not_before or 0

        def is_trigger(event: Op) -> bool:
            return get_trigger_name(event) in triggers and event.time >= not_before

        def inject_after(target: Target, event: Op) -> Iterable[Any]:
            trigger = get_trigger_name(event)
            delay = schedule.trigger_delay or self._fault.get_minimum_delay(trigger)
            return gen.sleep(delay), *self._inject(self._make_triggered_op(target, event), duration)

        for target in self._targets:
            if schedule.interval:
                yield gen.sleep(self._add_jitter(schedule.interval))
            yield gen.when(is_trigger, partial(inject_after, target))
            if schedule.not_before is not UNSET:
                return

    def after_fault(
        self, triggers: Sequence[str], schedule: ScheduleOptions, nodes: NodesByName
    ) -> Iterator[Any]:
        """Inject the fault once, on the next of `triggers` if there are any.

        The fault that this one follows has just started or ended. `nodes` has its targets, and
        those of the faults before it.
        """
        target = _bind_references(next(self._targets), nodes)
        duration = schedule.duration or self._default_duration

        def inject_after(event: Op | None) -> Iterable[Any]:
            if event is None:
                trigger = ""
                op = self._make_start_op(_bind_trigger_node(target, parse_name("one")))
            else:
                trigger = get_trigger_name(event)
                op = self._make_triggered_op(target, event)
            delay = schedule.trigger_delay or self._fault.get_minimum_delay(trigger)
            return gen.sleep(delay), *self._inject(op, duration)

        if triggers:
            timeout = gen.until(FOREVER)
            if schedule.trigger_timeout:
                timeout = gen.sleep(schedule.trigger_timeout)
            yield _TriggerOrTimeout(triggers, timeout, inject_after)
        else:
            yield from inject_after(None)

    @property
    def has_own_cycle(self) -> bool:
        """Whether an injection has steps of its own, which end with the healing."""
        return self._fault.cycle is not None

    def draw_target(self) -> Target:
        """Return the next of the fault's targets."""
        return next(self._targets)

    def begin(self, target: Target, duration: Nanos, **details: Any) -> Iterable[Any]:
        """Return the steps with which an episode starts the fault, or all if it has its own."""
        start_op = self._make_start_op(target, **details)
        if self.has_own_cycle:
            return self._inject(start_op, duration, has_due_time=False)
        return (Injection(start_op, self.stop_op, lambda op: (op,), self._max_wait).attempt(),)

    def _make_start_op(self, target: Target, **details: Any) -> Op:
        request = {"package": self._name, "targets": target.encode(), **details}
        return _make_nemesis_op(self._fault.type.start_op, request)

    def _make_triggered_op(self, target: Target, event: Op) -> Op:
        """Return a start op that records `event`, and has its node in place of `trigger-node`."""
        node = TargetName(NameKind.NODE, str(event.node))
        return self._make_start_op(
            _bind_trigger_node(target, node),
            trigger=f"{node} {describe_event(event)}",
            trigger_time=event.time,
        )

    def _inject(
        self, start_op: Op, duration: Nanos, max_wait: Nanos = FOREVER, *, has_due_time: bool = True
    ) -> Iterable[Any]:
        """Return the steps of one injection, which waits for its target for up to `max_wait`."""
        list_steps = partial(self._list_steps, duration=duration)
        max_wait = min(max_wait, self._max_wait)
        injection = Injection(start_op, self.stop_op, list_steps, max_wait, has_due_time)
        return (injection.attempt(),)

    def _list_steps(self, start_op: Op, duration: Nanos) -> Iterable[Any]:
        """Return the steps of one attempt. `duration` counts from the end of `start_op`."""
        if self._fault.cycle is not None:
            return self._fault.cycle(start_op, duration, self.stop_op)
        return start_op, gen.sleep(duration), self.stop_op

    def _add_jitter(self, mean: Nanos) -> Nanos:
        return round(mean * self._rng.uniform(0.5, 1.5))


class _RepeatedInjection(IgnoresEvents, frozen=True):
    """An injection that is due at the time `at`. It is polled once the previous one has ended."""

    at: Nanos
    start_op: Op
    make_cycle: Callable[[Op], Iterable[Any]]

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Wait until the injection is due, or record in its start op how late it is."""
        start_op = self.start_op
        if ctx.time > self.at:
            start_op = replace(start_op, value=start_op.value | {"delay": ctx.time - self.at})
        return gen.concat(gen.until(self.at), *self.make_cycle(start_op)).op(ctx)


class _TriggerOrTimeout(Struct, frozen=True):
    """Continues with `then(event)` on a trigger, or with `then(None)` once `timeout` has ended."""

    triggers: Sequence[str]
    timeout: gen.Generator
    then: Callable[[Op | None], Iterable[Any]]

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Wait until the timeout has ended."""
        step = self.timeout.op(ctx)
        if step is None:
            return gen.concat(*self.then(None)).op(ctx)
        pending, timeout = step
        return pending, replace(self, timeout=timeout)

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """End the wait if `event` is one of the triggers."""
        if event.f in NODE_REPORT_FS and get_trigger_name(event) in self.triggers:
            return gen.concat(*self.then(event))
        return self


def _make_nemesis_op(f: str, value: Mapping[str, Any]) -> Op:
    return Op(-1, -1, NEMESIS, INFO, f, value)


def cycle_targets(targets: Sequence[Target], rng: Random) -> Iterator[Target]:
    """Yield the targets forever, reshuffling them on each pass.

    Unlike independent sampling, this covers every alternative even in a short run.
    """
    while True:
        yield from rng.sample(targets, len(targets))


def _bind_trigger_node(target: Target, node: TargetName) -> Target:
    return target.substitute(lambda name: [node if name.kind is NameKind.TRIGGER_NODE else name])


def _bind_references(target: Target, nodes_by_label: NodesByName) -> Target:
    """Replace each `nodes(LABEL)`, unless that fault affected no node."""

    def bind(name: TargetName) -> TargetNames:
        if name.kind is NameKind.REFERENCE and nodes_by_label.get(name.word):
            return name_nodes(nodes_by_label[name.word])
        return (name,)

    return target.substitute(bind)
