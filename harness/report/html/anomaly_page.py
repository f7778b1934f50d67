"""An anomaly's page: one HTML file to hover over, pin, zoom and step through, without anything
beside it, from disk, without a network."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import msgspec
from msgspec import UNSET, Struct

from weaklink.harness.analysis.fault_intervals import FaultInterval, faults_of
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.checker import Anomaly, Attempt, Edge
from weaklink.harness.history.formatting import bare, clean, describe, exact, route, show_error
from weaklink.harness.history.history import Call, History
from weaklink.harness.report.html.run_page import TEMPLATES, Drawn, environment, style
from weaklink.harness.report.plots.canvas import scale
from weaklink.harness.report.plots.dependency_graph import KINDS, OTHER, cycle_of
from weaklink.harness.report.plots.palette import band_colour
from weaklink.harness.report.plots.swimlanes import distance, end_of, is_within, with_room
from weaklink.harness.store.run_directory import write_whole

if TYPE_CHECKING:
    from markupsafe import Markup

MOST_OPS = 800  # on a page
MOST_LANES = 64
MOST_BANDS = 200
MOST_KNOTS = 60
MOST_RUNGS = 12
NARROWEST = 0.002  # of the width: the core is seen to scale where all of it is wider
BINS = 240  # of the strip that shows the whole history

_ENCODER = msgspec.json.Encoder(enc_hook=str)


class Place(Struct, frozen=True):
    """A page among others: its title, its file, and the pages beside it (title, file)."""

    title: str
    file: Path
    others: tuple[tuple[str, str], ...] = ()


class Source(Struct, frozen=True):
    """What all pages of a history are made from; calls by the index of their invocation."""

    calls: Mapping[int, Call]
    faults: Sequence[FaultInterval]
    whole: Overview
    timed: bool


def source(history: History, calls: Mapping[int, Call], faults: Sequence[FaultInterval]) -> Source:
    """What the pages of a history have in common."""
    return Source(calls, faults, overview(calls.values(), history.end), history.timed)


def write(place: Place, anomaly: Anomaly, source: Source) -> None:
    """Write the page of an anomaly."""
    write_whole(place.file, render(place, anomaly, source))


def render(place: Place, anomaly: Anomaly, source: Source) -> str:
    """The page of an anomaly as text."""
    from markupsafe import Markup

    chosen = choose(anomaly, source.calls)
    shown = scene(anomaly, chosen, source.faults, source.whole, source.timed)
    rungs = ring(anomaly, source.calls)
    page = environment().get_template("anomaly.html.j2")
    return page.render(
        title=clean(place.title),
        style=Markup(style() + _template("anomaly.css")),
        script=Markup(_template("anomaly.js")),
        data=embedded(shown),
        sentence=clean(anomaly.sentence),
        facts=_small_print(anomaly, chosen, source),
        notes=[clean(note) for note in anomaly.notes],
        left_out=left_out(chosen, len(source.calls)),
        orders=[_plain_order(i, order, source.calls) for i, order in enumerate(shown.orders)],
        rungs=rungs,
        kinds=kinds_of(rungs),
        core=[_short(source.calls[i]) for i in anomaly.core if i in source.calls],
        others=[(clean(title), file) for title, file in place.others],
    )


def embedded(scene: Scene) -> Markup:
    """The scene as JSON that no text in it can break out of."""
    from markupsafe import Markup

    text = _ENCODER.encode(scene).decode()
    for letter in "<>&\u2028\u2029":
        text = text.replace(letter, f"\\u{ord(letter):04x}")
    return Markup(text)


def left_out(chosen: Chosen, whole: int) -> str:
    """What is not on the page, in words; "" where all is."""
    here = len(chosen.calls)
    if here >= whole:
        return ""
    counted = "The strip below the lanes shows the whole run."
    if here >= chosen.of:
        return f"All {here:,} operations of this key are here, of {whole:,} in all. {counted}"
    sentence = f"{here:,} of {chosen.of:,} operations are here"
    if chosen.of < whole:
        sentence = (
            f"{here:,} of the {chosen.of:,} operations of this key are here, of {whole:,} in all"
        )
    sentence += ": those of the core and of the orders, and those nearest to the first error"
    if chosen.during > here:
        sentence += f"; {chosen.during:,} were open between the first and the last of the core"
    return f"{sentence}. {counted}"


def _template(name: str) -> str:
    return (TEMPLATES / name).read_text(encoding="utf-8")


def _small_print(anomaly: Anomaly, chosen: Chosen, source: Source) -> list[tuple[str, str]]:
    """The small print below an anomaly's sentence."""
    facts = []
    call = source.calls.get(anomaly.at)
    if call is not None and source.timed:
        done = call.last
        facts.append(("first error at", exact(done.time)))
    size = len(anomaly.core) + anomaly.more
    last = f", of which the last {len(anomaly.core)} are shown" if anomaly.more else ""
    facts.append(("involved", f"{size:,} of {chosen.of:,} operations{last}"))
    if anomaly.verified is not None:
        facts.append(("contradictory by themselves", "yes" if anomaly.verified else "not decided"))
    if anomaly.starts:
        facts.append(("state before them", " or ".join(clean(s) for s in anomaly.starts)))
    return facts


def _short(call: Call) -> dict[str, Any]:
    return {"op": call.invoke.index, "what": describe(call), "who": route(call)}


def _plain_order(number: int, order: Any, calls: Mapping[int, Call]) -> dict[str, Any]:
    """An order for a reader without scripts."""
    end = len(order.steps)
    return {
        "number": number + 1,
        "start": order.start,
        "assumed": order.assumed,
        "whole": order.whole,
        "earlier": order.earlier,
        "steps": [
            {**_short(calls[s.op]), "before": s.before, "after": s.after} for s in order.steps
        ],
        "refusals": [
            {**_short(calls[op]), "why": why} for op, why, place in order.refusals if place == end
        ],
        "before": [
            {**_short(calls[op]), "why": why, "place": place}
            for op, why, place in order.refusals
            if place != end
        ],
    }


class Item(Struct, frozen=True):
    """An operation: `end` is None where nobody knows it; `core` 2 for the core, 1 for what an order
    has, 0 for the others."""

    index: int
    lane: int
    start: Nanos
    end: Nanos | None
    outcome: str
    text: str
    facts: tuple[tuple[str, str], ...]
    core: int


class Lane(Struct, frozen=True):
    """A process; `core` as of its operations; `near` whether one was open during the story."""

    label: str
    core: int
    near: bool


class Shade(Struct, frozen=True):
    """A fault in force."""

    label: str
    start: Nanos
    end: Nanos
    colour: str


class Stage(Struct, frozen=True):
    """A step of an order: what the state was before and after, and when it can have been."""

    op: int
    before: str
    after: str
    point: float


class Order(Struct, frozen=True):
    """An attempt with a point in time for each step; `refusals` are (operation, why, place)."""

    start: str
    steps: tuple[Stage, ...]
    refusals: tuple[tuple[int, str, int], ...]
    earlier: int
    assumed: bool
    whole: bool


class Scene(Struct, frozen=True):
    """What a page's script is given. `knots` are the pieces of the scale that is squeezed: times,
    and where they are from 0 to 1; `squeeze` says that the core could hardly be seen without. Times
    are in ns from the start of the history."""

    at: int
    span: tuple[Nanos, Nanos]
    window: tuple[Nanos, Nanos]
    timed: bool
    lanes: tuple[Lane, ...]
    ops: tuple[Item, ...]
    shades: tuple[Shade, ...]
    orders: tuple[Order, ...]
    edges: tuple[tuple[int, int, str, str], ...]
    knots: tuple[tuple[Nanos, ...], tuple[float, ...]]
    squeeze: bool
    whole: Overview


def scene(
    anomaly: Anomaly, chosen: Chosen, faults: Sequence[FaultInterval], whole: Overview, timed: bool
) -> Scene:
    """What the page of an anomaly shows."""
    story = {c.invoke.index: c for c in chosen.calls if c.invoke.index in chosen.story}
    rank = dict.fromkeys(story, 1) | {i: 2 for i in _core(anomaly) if i in story}
    span = span_of(chosen.calls, anomaly.window)
    window = span_of([story[i] for i in rank], anomaly.window)
    lanes, place = _lanes(chosen.calls, rank, window)
    places = dict(anomaly.places)
    knots, squeeze = _knots(anomaly, story, span)
    return Scene(
        at=anomaly.at,
        span=span,
        window=window,
        timed=timed,
        lanes=lanes,
        ops=tuple(_item(call, place, rank, places) for call in chosen.calls),
        shades=tuple(
            Shade(clean(b.label), b.start, b.end, band_colour(b.kind))
            for b in faults_of(faults)
            if b.start <= span[1] and b.end >= span[0]
        )[:MOST_BANDS],
        orders=tuple(_order(attempt, story, span[1]) for attempt in anomaly.attempts),
        edges=tuple((e.source, e.target, e.kind, _edge_words(e)) for e in anomaly.edges),
        knots=knots,
        squeeze=squeeze,
        whole=whole,
    )


def _edge_words(edge: Edge) -> str:
    """Why one operation comes before another: "real time: returned before it was called"."""
    _, short, _ = KINDS.get(edge.kind, OTHER)
    return ": ".join(word for word in (short or edge.kind, clean(edge.label)) if word)


def _core(anomaly: Anomaly) -> set[int]:
    return {anomaly.at, *anomaly.core, *(i for fold in anomaly.folded for i in fold.ops)}


def _lanes(
    calls: Sequence[Call], rank: Mapping[int, int], window: tuple[Nanos, Nanos]
) -> tuple[tuple[Lane, ...], dict[Any, int]]:
    """A lane for each process, by number, and the place of each."""
    by_process: dict[Any, list[Call]] = {}
    for call in calls:
        by_process.setdefault(call.invoke.process, []).append(call)
    lanes = []
    for process in sorted(by_process):
        own = by_process[process]
        core = max(rank.get(c.invoke.index, 0) for c in own)
        lanes.append(Lane(clean(route(*own)), core, any(is_within(c, window) for c in own)))
    return tuple(lanes), {process: i for i, process in enumerate(sorted(by_process))}


def _item(
    call: Call, place: Mapping[Any, int], rank: Mapping[int, int], places: Mapping[int, str]
) -> Item:
    op = call.invoke
    where = places.get(op.index, "")
    return Item(
        index=op.index,
        lane=place[op.process],
        start=op.time,
        end=end_of(call),
        outcome=call.outcome,
        text=describe(call),
        facts=(*_facts(call), *([("place", clean(where))] if where else ())),
        core=rank.get(op.index, 0),
    )


def _facts(call: Call) -> list[tuple[str, str]]:
    """Names and values of what else is known of an operation."""
    op, done = call.invoke, call.completion
    facts = [("process", str(op.process))]
    node = call.served_by
    if node:
        facts.append(("node", clean(node)))
    for name in ("key", "session"):
        value = getattr(op, name)
        if value is not UNSET:
            facts.append((name, bare(value, 60)))
    if op.value is not None:
        facts.append(("asked", bare(op.value, 120)))
    if done is not None and done.type == "ok" and done.value != op.value:
        facts.append(("answer", bare(done.value, 120)))
    for name in ("observed", "position", "error"):
        value = getattr(done, name, UNSET)
        if value is not UNSET and value is not None:
            show = show_error if name == "error" else bare
            facts.append((name, show(value, 120)))
    return facts


def _order(attempt: Attempt, calls: Mapping[int, Call], end: Nanos) -> Order:
    """An attempt, with points where all its operations are at hand."""
    spans = []
    for step in attempt.steps:
        call = calls[step.op]
        last = end_of(call)
        spans.append((call.invoke.time, end if last is None else last))
    when = points(spans)
    return Order(
        start=clean(attempt.start),
        steps=tuple(
            Stage(s.op, clean(s.before), clean(s.after), at)
            for s, at in zip(attempt.steps, when, strict=True)
        ),
        refusals=tuple((r.op, clean(r.why), r.place) for r in attempt.refusals if r.op in calls),
        earlier=attempt.earlier,
        assumed=attempt.assumed,
        whole=attempt.whole,
    )


def _knots(
    anomaly: Anomaly, story: Mapping[int, Call], span: tuple[Nanos, Nanos]
) -> tuple[tuple[tuple[Nanos, ...], tuple[float, ...]], bool]:
    """A scale on which the story's operations can be seen however long the pauses between them, and
    whether they cannot be seen without: the least of them would be narrower than a line."""
    core = [call for i, call in story.items() if i in _core(anomaly)] or list(story.values())
    marks = {time for call in core for time in (call.invoke.time, end_of(call) or span[1])}
    few = sorted(marks)[:MOST_KNOTS]
    if scale(few, 0.0, 1.0).true:
        return (span, (0.0, 1.0)), False
    stretched = scale({*few, *span}, 0.0, 1.0)
    least = min((b - a for a, b in pairwise(few)), default=0)
    return (stretched.times, stretched.xs), least < (few[-1] - few[0]) * NARROWEST


class Chosen(Struct, frozen=True):
    """The operations of a page by invocation, `story` those that it is about (by index);
    `of` counts the operations of the same key in the whole history, `during` those of the stretch
    from the first to the last of the story."""

    calls: tuple[Call, ...]
    story: frozenset[int]
    of: int
    during: int


def choose(anomaly: Anomaly, calls: Mapping[int, Call]) -> Chosen:
    """The story's operations, then the others of its key nearest to the one that cannot be placed,
    in at most MOST_LANES lanes."""
    story = story_of(anomaly, calls)
    chosen = [calls[i] for i in sorted(story)]
    middle = calls[anomaly.at].invoke.time if anomaly.at in calls else anomaly.window[0]
    others = _of_key(anomaly, calls, chosen)
    start, end = anomaly.window
    during = sum(1 for call in others if call.invoke.time <= end and _end(call, end) >= start)
    rest = [call for call in others if call.invoke.index not in story]
    window = set(anomaly.ops)
    rest.sort(key=lambda c: (c.invoke.index not in window, distance(c, middle), c.invoke.index))
    shown = with_room(chosen, rest, MOST_OPS, MOST_LANES)
    return Chosen(tuple(shown), story, len(others), during)


def story_of(anomaly: Anomaly, calls: Mapping[int, Call]) -> frozenset[int]:
    """The operations that the story is about: of the core, its chains and the orders."""
    ops = _core(anomaly)
    for attempt in anomaly.attempts:
        ops |= {step.op for step in attempt.steps}
        ops |= {refusal.op for refusal in attempt.refusals}
    return frozenset(i for i in ops if i in calls)


def _of_key(anomaly: Anomaly, calls: Mapping[int, Call], story: Sequence[Call]) -> list[Call]:
    """All operations of the anomaly's key; all operations where it has none."""
    keys = {repr(call.invoke.key) for call in story}
    if anomaly.key is None or len(keys) != 1:
        return list(calls.values())
    key = story[0].invoke.key
    return [call for call in calls.values() if call.invoke.key == key]


def _end(call: Call, last: Nanos) -> Nanos:
    end = end_of(call)
    return last if end is None else end


def span_of(calls: Iterable[Call], window: tuple[Nanos, Nanos]) -> tuple[Nanos, Nanos]:
    """The time from the first call to the last return of these operations, including the window."""
    start, end = window
    for call in calls:
        start = min(start, call.invoke.time)
        end = max(end, _end(call, call.invoke.time))
    return start, end if end > start else start + 1


def neighbours(stem: str, stems: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """The links of a page to the list of all, the one before and the one after it.

    >>> neighbours("b", ["a", "b", "c d"])
    (('all 3 errors', 'index.html'), ('previous: a', 'a.html'), ('next: c d', 'c%20d.html'))
    """
    if len(stems) < 2:
        return ()
    place = stems.index(stem)
    links = [(f"all {len(stems)} errors", "index.html")]
    if place:
        links.append((f"previous: {stems[place - 1]}", quote(f"{stems[place - 1]}.html")))
    if place + 1 < len(stems):
        links.append((f"next: {stems[place + 1]}", quote(f"{stems[place + 1]}.html")))
    return tuple(links)


def write_index(path: Path, drawn: Sequence[Drawn]) -> None:
    """Write the list of all pages in a folder."""
    from markupsafe import Markup

    page = environment().get_template("anomalies.html.j2")
    rows = [
        {"title": d.title, "sentence": d.sentence, "page": quote(d.page.name) if d.page else ""}
        for d in drawn
    ]
    write_whole(path, page.render(style=Markup(style()), rows=rows))


class Overview(Struct, frozen=True):
    """Operations by when they were called, in equal stretches from `start` to `end`: for each
    outcome how many in each stretch."""

    start: Nanos
    end: Nanos
    ok: tuple[int, ...]
    info: tuple[int, ...]
    fail: tuple[int, ...]


def overview(calls: Iterable[Call], end: Nanos) -> Overview:
    """The operations of a history that ends at `end`."""
    end = max(end, 1)
    counts = {name: [0] * BINS for name in ("ok", "info", "fail")}
    for call in calls:
        place = min(max(call.invoke.time, 0) * BINS // end, BINS - 1)
        counts[call.outcome][place] += 1
    return Overview(0, end, *(tuple(counts[name]) for name in ("ok", "info", "fail")))


def points(spans: Sequence[tuple[Nanos, Nanos]]) -> list[float]:
    """When each step of an order can be taken to have happened: a point within each span, from call
    to return, none before the one in front of it. The order respects real time.

    >>> points([(0, 9), (0, 9), (20, 30)])
    [3.0, 6.0, 25.0]
    """
    latest: list[float] = []
    for _, end in reversed(spans):
        latest.append(min(end, latest[-1]) if latest else end)
    latest.reverse()
    places: list[float] = []
    earliest = float("-inf")
    for i, (start, _) in enumerate(spans):
        earliest = max(start, earliest)
        crowd = 1  # steps that want a place in the same stretch
        while i + crowd < len(spans) and spans[i + crowd][0] < latest[i] and crowd < 20:
            crowd += 1
        earliest += max(latest[i] - earliest, 0) / (crowd + 1)
        places.append(earliest)
    return places


class Rung(Struct, frozen=True):
    """An operation of the circle and the edge to the next one: its kind, short and long words."""

    op: int
    what: str
    who: str
    kind: str
    short: str
    why: str


def ring(anomaly: Anomaly, calls: Mapping[int, Call]) -> list[Rung]:
    """An anomaly's circle as a ladder: each operation must come before the one below, and the last
    one before the first. Empty where no circle is known."""
    circle = [i for i in cycle_of(anomaly) if i in calls][:MOST_RUNGS]
    if len(circle) < 2:
        return []
    edges = {(e.source, e.target): e for e in anomaly.edges}
    pairs = zip(circle, [*circle[1:], circle[0]], strict=True)
    return [_rung(calls[i], edges.get((i, j))) for i, j in pairs]


def _rung(call: Call, edge: Edge | None) -> Rung:
    kind = edge.kind if edge is not None else ""
    _, short, long = KINDS.get(kind, OTHER)
    why = clean(edge.label) if edge is not None and edge.label else long
    return Rung(call.invoke.index, describe(call), route(call), kind, short or kind, why)


def kinds_of(rungs: Sequence[Rung]) -> list[str]:
    """The kinds of edges in a circle."""
    return sorted({rung.kind for rung in rungs if rung.kind})
