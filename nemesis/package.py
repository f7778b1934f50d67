"""A package: a fault with its schedule and its end; and several as one."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.nemesis import (
    THAT_NODE,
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
from weaklink.harness.faults.triggers import OF_PROGRAMS, moments, verb_of
from weaklink.harness.generator import FOREVER
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, NEMESIS, Op
from weaklink.harness.plan import option_parsers
from weaklink.nemesis import target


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


def package(
    name: str,
    nemesis: Nemesis,
    start: str,
    stop: str,
    options: Mapping[str, Any],
    rng: Random,
    interval: Nanos,
    targets: Any,
) -> Package:
    """A package whose start and stop ops follow the schedule that its options ask for. A nemesis
    may have a `round_` of its own, and say how long it `lasts` where the options do not.

    `at`, `for` and `every` fix the times: begin at `at`, end when it has lasted for `for` (the time
    that it takes to install it does not count), again every `every`. With `when` in place of `at`
    the fault begins `after` (0s) one of these moments (harness/faults/triggers.py): each time, with
    rests of about `interval` if that is given, or only at the first one `from` a time on. Otherwise
    the gaps between start, stop, start, ... are uniform in half to one and a half `interval`. One
    of `targets` is drawn for each start, and is in the op's value. Raises ValueError.
    """
    round_: Round = getattr(nemesis, "round_", at_once)
    lasts: Nanos | None = getattr(nemesis, "lasts", None)
    begins = (_op(start, {"package": name, "targets": t}) for t in target.draws(targets, rng))
    end = _op(stop, {"package": name})
    if "when" not in options and (alone := sorted(options.keys() & {"after", "from"})):
        raise ValueError(f"`{alone[0]}` goes with `when`")
    if "when" not in options and target.has_that_node(targets):
        raise ValueError(f"targets: {THAT_NODE} goes with `when`: it is where the moment comes")
    if "when" in options:
        schedule = _at_moments(begins, end, _awaited(options, lasts), rng, round_)
    elif "at" in options:
        at, span, every = _fixed(options, lasts)
        schedule = _by_the_clock(begins, end, at, span, every, round_)
    elif "for" in options or "every" in options:
        raise ValueError("`for` and `every` go with `at`, the time of the first start")
    else:
        gap = (
            option_parsers.positive_time(options, "interval") if "interval" in options else interval
        )
        schedule = _at_random(begins, end, gap, rng, FOREVER if lasts is None else lasts, round_)
    return Package(name, nemesis, gen.lift(schedule), end)


def _op(f: str, value: Mapping[str, Any]) -> Op:
    return Op(-1, -1, NEMESIS, INFO, f, value)


def _fixed(options: Mapping[str, Any], lasts: Nanos | None) -> tuple[Nanos, Nanos, Nanos | None]:
    if "interval" in options:
        raise ValueError("either `interval` or `at`, not both")
    if "for" not in options and lasts is None:
        raise ValueError("`at` needs `for`, how long the fault lasts")
    at, span = option_parsers.time(options, "at"), _span(options, lasts)
    every = option_parsers.positive_time(options, "every") if "every" in options else None
    if every is not None and every <= span:
        raise ValueError("`every` must be longer than `for`")
    return at, span, every


def _span(options: Mapping[str, Any], lasts: Nanos | None) -> Nanos:
    if lasts is None or "for" in options:
        return option_parsers.positive_time(options, "for")
    return lasts


class _Awaited(Struct, frozen=True):
    """A schedule by `when`: `since` is its `from`, and `gap` its `interval` or 0."""

    moments: Sequence[str]
    after: Nanos
    span: Nanos
    since: Nanos | None
    gap: Nanos


def _awaited(options: Mapping[str, Any], lasts: Nanos | None) -> _Awaited:
    if "for" not in options and lasts is None:
        raise ValueError("`when` needs `for`, how long the fault lasts")
    if options.keys() & {"at", "every"} or options.keys() >= {"from", "interval"}:
        raise ValueError("`when` goes with `from` or with `interval`, never with `at` or `every`")
    return _Awaited(
        moments(options),
        option_parsers.time(options, "after") if "after" in options else 0,
        _span(options, lasts),
        option_parsers.time(options, "from") if "from" in options else None,
        option_parsers.positive_time(options, "interval") if "interval" in options else 0,
    )


def _at_moments(
    begins: Iterator[Op], end: Op, awaited: _Awaited, rng: Random, round_: Round
) -> Iterator[Any]:
    """Start after one of the moments has come, stop `span` after the start was done. Moments that
    come meanwhile are not waited for. The start op says which one it was, and when."""

    def moment_of(line: Op) -> str:
        return str(line.value[0] if line.f == "role" else line.value)

    def fits(line: Op) -> bool:
        return moment_of(line) in awaited.moments and line.time >= (awaited.since or 0)

    def strike(begin: Op, line: Op) -> Iterable[Any]:
        moment, node = moment_of(line), str(line.node)
        words = line.observed or (f"becomes {moment}" if line.f == "role" else f"says {moment}")
        targets = target.at_node(begin.value["targets"], node)
        said = {"targets": targets, "moment": f"{node} {words}", "moment_at": line.time}
        # A nanosecond later, so that the same fault at a fixed time also comes after the moment.
        # A simulated program stands still for its fault, and must not wait for a timer.
        pause = awaited.after or int(verb_of(moment) not in OF_PROGRAMS)
        begin = replace(begin, value=begin.value | said)
        return gen.sleep(pause), *round_(begin, awaited.span, end)

    for begin in begins:
        if awaited.gap:
            yield gen.sleep(round(awaited.gap * rng.uniform(0.5, 1.5)))
        yield gen.when(fits, partial(strike, begin))
        if awaited.since is not None:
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
