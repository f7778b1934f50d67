"""A package: a fault with its schedule and its end; and several as one."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import OptionCode, OptionError, convert_options, options_type
from weaklink.harness.contracts.nemesis import (
    TRIGGER_NODE,
    Action,
    Actions,
    Administer,
    Cut,
    Link,
    Mend,
    Nemesis,
    Outcome,
    Start,
    View,
)
from weaklink.harness.faults.triggers import OF_PROGRAMS, ScheduleOptions, verb_of
from weaklink.harness.generator import FOREVER
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, NEMESIS, Op
from weaklink.nemesis import target
from weaklink.nemesis.options import Fault, FaultOptions


class Package(Struct, frozen=True):
    """What a plan's entry under `nemesis` becomes.

    `generator` says when the fault begins and ends, `final_generator` ends it for good.
    """

    name: str
    nemesis: Nemesis
    generator: Any
    final_generator: Any


Round = Callable[[Op, Nanos, Op], Iterable[Any]]  # a start op, how long it lasts, its stop op


def at_once(begin: Op, span: Nanos, end: Op) -> Iterable[Any]:
    """Start, and stop `span` after the start was done."""
    return begin, gen.sleep(span), end


def build_package(
    factory: Callable[[Any], Fault],
    entry: Mapping[str, Any],
    rng: Random,
    interval: Nanos,
    name: str,
) -> Package:
    """Build and schedule a built-in fault.

    Args:
        factory: The fault's entry in `nemesis.REGISTRY`.
        entry: The fault's options, as the plan has them.
        rng: The source of the schedule's randomness.
        interval: The plan's `nemesis_interval`.
        name: The name of this fault in the history.

    Raises:
        OptionErrors: If options are invalid.
        OptionError: If the schedule does not suit the fault.
    """
    declared = options_type(factory)
    assert declared is not None and issubclass(declared, FaultOptions)
    options = convert_options(declared, entry)
    return schedule_fault(
        factory(options), options, options.effective_targets(), rng, interval, name
    )


def schedule_fault(
    fault: Fault, schedule: ScheduleOptions, targets: Any, rng: Random, interval: Nanos, name: str
) -> Package:
    """Return a package whose start and stop operations follow `schedule`.

    Each start operation carries one of `targets`. A nemesis may define `round_`, its own sequence
    of operations for one injection, and `lasts`, its default duration.

    Raises:
        OptionError: If the schedule lacks an option that this fault needs.
    """
    round_: Round = getattr(fault.nemesis, "round_", at_once)
    lasts: Nanos | None = getattr(fault.nemesis, "lasts", None)
    begins = (_op(fault.start, {"package": name, "targets": t}) for t in target.draws(targets, rng))
    end = _op(fault.stop, {"package": name})
    if schedule.trigger is UNSET and target.has_trigger_node(targets):
        raise OptionError(
            ("targets",), f"{TRIGGER_NODE} requires a `trigger`", OptionCode.MISSING_KEY
        )
    if schedule.trigger is not UNSET:
        span = _duration(schedule, lasts, "trigger")
        ops = _at_moments(begins, end, schedule, span, rng, round_)
    elif schedule.at is not UNSET:
        span = _duration(schedule, lasts, "at")
        if schedule.every is not UNSET and schedule.every <= span:
            raise OptionError(("every",), "must be longer than `duration`", OptionCode.OUT_OF_RANGE)
        ops = _by_the_clock(begins, end, schedule.at, span, schedule.every or None, round_)
    else:
        gap = schedule.interval or interval
        ops = _at_random(begins, end, gap, rng, FOREVER if lasts is None else lasts, round_)
    return Package(name, fault.nemesis, gen.lift(ops), end)


def _op(f: str, value: Mapping[str, Any]) -> Op:
    return Op(-1, -1, NEMESIS, INFO, f, value)


def _duration(schedule: ScheduleOptions, default: Nanos | None, needed_by: str) -> Nanos:
    duration = schedule.duration or default
    if duration is None:
        message = "requires `duration`, how long the fault lasts"
        raise OptionError((needed_by,), message, OptionCode.MISSING_KEY)
    return duration


def _at_moments(
    begins: Iterator[Op],
    end: Op,
    schedule: ScheduleOptions,
    span: Nanos,
    rng: Random,
    round_: Round,
) -> Iterator[Any]:
    """Start after one of the moments has come, stop `span` after the start was done. Moments that
    come meanwhile are not waited for. The start op says which one it was, and when."""

    awaited, not_before = schedule.trigger_names(), schedule.not_before

    def moment_of(line: Op) -> str:
        return str(line.value[0] if line.f == "role" else line.value)

    def fits(line: Op) -> bool:
        return moment_of(line) in awaited and line.time >= (not_before or 0)

    def strike(begin: Op, line: Op) -> Iterable[Any]:
        moment, node = moment_of(line), str(line.node)
        words = line.observed or (f"becomes {moment}" if line.f == "role" else f"says {moment}")
        targets = target.at_node(begin.value["targets"], node)
        said = {"targets": targets, "moment": f"{node} {words}", "moment_at": line.time}
        # A nanosecond later, so that the same fault at a fixed time also comes after the moment.
        # A simulated program stands still for its fault, and must not wait for a timer.
        pause = schedule.trigger_delay or int(verb_of(moment) not in OF_PROGRAMS)
        begin = replace(begin, value=begin.value | said)
        return gen.sleep(pause), *round_(begin, span, end)

    for begin in begins:
        if schedule.interval:
            yield gen.sleep(round(schedule.interval * rng.uniform(0.5, 1.5)))
        yield gen.when(fits, partial(strike, begin))
        if not_before is not UNSET:
            return


def _by_the_clock(
    begins: Iterator[Op], end: Op, at: Nanos, span: Nanos, every: Nanos | None, round_: Round
) -> Iterator[Any]:
    """Start at fixed times after the run's start, stop `span` after the start was done."""
    for begin in begins:
        yield from (gen.until(at), *round_(begin, span, end))
        if every is None:
            return
        at += every


def _at_random(
    begins: Iterator[Op], end: Op, gap: Nanos, rng: Random, most: Nanos, round_: Round
) -> Iterator[Any]:
    """Start and stop in turn, without end, with a gap before each, before a stop of `most` ns."""
    for begin in begins:
        rests, lasts = (round(gap * rng.uniform(0.5, 1.5)) for _ in range(2))
        yield from (gen.sleep(rests), *round_(begin, min(lasts, most), end))


def cut_off(nodes: Sequence[NodeId], cut: Collection[Link]) -> frozenset[NodeId]:
    """The nodes that talk with fewer than a majority, themselves included, without these links.

    >>> cut_off(["n1", "n2", "n3"], [("n1", "n2"), ("n1", "n3")])
    frozenset({'n1'})
    """

    def talks(a: NodeId, b: NodeId) -> bool:
        return (a, b) not in cut and (b, a) not in cut

    return frozenset(a for a in nodes if sum(talks(a, b) for b in nodes) <= len(nodes) // 2)


class Composed:
    """Several nemeses as one: each op goes to the package that it names. It remembers which links
    are cut, so that each package sees whom the others have cut off."""

    def __init__(self, parts: Mapping[str, Nemesis]) -> None:
        self._parts = parts
        self.needs = frozenset(need for part in parts.values() for need in part.needs)
        self.asks = frozenset(f for part in parts.values() for f in part.asks)
        deeds: list[frozenset[str]] = [
            getattr(part, "disturbs", frozenset()) for part in parts.values()
        ]
        self.disturbs: frozenset[str] = frozenset().union(*deeds)
        self._cuts: dict[str, Sequence[Link]] = {}  # in force, by tag

    def plan(self, op: Op, view: View, rng: Random) -> Actions:
        """The actions that the op's own package plans."""
        service, word = target.in_service(op.value.get("targets"))
        if service:
            view, op = view.of(service), replace(op, value={**op.value, "targets": word})
        links = {link for links in self._cuts.values() for link in links}
        view = replace(view, cut_off=cut_off(view.nodes, links))
        return self._parts[op.value["package"]].plan(op, view, rng)

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """The completion that the op's own package makes."""
        for action, outcome in zip(actions, outcomes, strict=True):
            if isinstance(action, Cut) and outcome.done:
                self._cuts[action.tag] = action.links
            elif isinstance(action, Mend) and outcome.done:
                self._cuts.pop(action.tag, None)
        return self._parts[op.value["package"]].done(op, actions, outcomes)


def _heals_late(part: Package) -> tuple[bool, bool]:
    needs = part.nemesis.needs
    return Administer in needs, Start not in needs


def compose(packages: Sequence[Package]) -> Package:
    """Several packages as one, whose faults may overlap. Their names must differ. What takes the
    system's help to heal is healed last, when nothing else hinders it, and nodes that are down
    before members."""
    ends = sorted(packages, key=_heals_late)
    parts = {part.name: part.nemesis for part in packages}
    assert len(parts) == len(packages), "two packages of one name"
    return Package(
        "+".join(parts),
        Composed(parts),
        gen.any(*[part.generator for part in packages]),
        [part.final_generator for part in ends],
    )
