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

from weaklink.harness.analysis.fault_intervals import FaultInterval, exclude_epochs
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.checker import Anomaly, DependencyEdge, PartialLinearization
from weaklink.harness.history.formatting import (
    format_call_label,
    format_op_error,
    format_precise_time,
    format_route,
    format_unquoted,
    sanitize_line,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.report.html.run_page import (
    TEMPLATES_DIR,
    RenderedAnomaly,
    create_jinja_env,
    read_stylesheet,
)
from weaklink.harness.report.plots.canvas import build_time_scale
from weaklink.harness.report.plots.dependency_graph import (
    DEFAULT_EDGE_STYLE,
    EDGE_STYLES,
    find_shortest_cycle,
)
from weaklink.harness.report.plots.palette import get_fault_color
from weaklink.harness.report.plots.swimlanes import (
    distance_to_time,
    fill_to_limits,
    get_return_time,
    overlaps_window,
)
from weaklink.harness.store.run_directory import write_atomic

if TYPE_CHECKING:
    from markupsafe import Markup

MAX_OPS = 800  # on a page
MAX_LANES = 64
MAX_FAULT_BANDS = 200
MAX_SCALE_KNOTS = 60
MAX_CYCLE_STEPS = 12
MIN_VISIBLE_FRACTION = 0.002  # of the width: the core is seen to scale where all of it is wider
HISTOGRAM_BINS = 240  # of the strip that shows the whole history

_ENCODER = msgspec.json.Encoder(enc_hook=str)


class AnomalyPageInfo(Struct, frozen=True):
    """A page among others: its title, its file, and the pages beside it (title, file)."""

    title: str
    path: Path
    nav_links: tuple[tuple[str, str], ...] = ()


class AnomalyPageContext(Struct, frozen=True):
    """What all pages of a history are made from; calls by the index of their invocation."""

    calls: Mapping[int, Call]
    faults: Sequence[FaultInterval]
    histogram: OutcomeHistogram
    timed: bool


def build_page_context(
    history: History, calls: Mapping[int, Call], faults: Sequence[FaultInterval]
) -> AnomalyPageContext:
    """What the pages of a history have in common."""
    return AnomalyPageContext(
        calls, faults, build_histogram(calls.values(), history.end_time), history.is_timed
    )


def write_anomaly_page(
    page_info: AnomalyPageInfo, anomaly: Anomaly, context: AnomalyPageContext
) -> None:
    """Write the page of an anomaly."""
    write_atomic(page_info.path, render_anomaly_page(page_info, anomaly, context))


def render_anomaly_page(
    page_info: AnomalyPageInfo, anomaly: Anomaly, context: AnomalyPageContext
) -> str:
    """The page of an anomaly as text."""
    from markupsafe import Markup

    selection = select_page_calls(anomaly, context.calls)
    viewer_data = build_viewer_data(
        anomaly, selection, context.faults, context.histogram, context.timed
    )
    cycle = build_cycle_steps(anomaly, context.calls)
    template = create_jinja_env().get_template("anomaly.html.j2")
    return template.render(
        title=sanitize_line(page_info.title),
        style=Markup(read_stylesheet() + _read_asset("anomaly.css")),
        script=Markup(_read_asset("anomaly.js")),
        data=encode_viewer_data(viewer_data),
        sentence=sanitize_line(anomaly.description),
        facts=_list_anomaly_facts(anomaly, selection, context),
        notes=[sanitize_line(note) for note in anomaly.notes],
        left_out=describe_omitted_ops(selection, len(context.calls)),
        orders=[
            _tabulate_linearization(i, linearization, context.calls)
            for i, linearization in enumerate(viewer_data.orders)
        ],
        rungs=cycle,
        kinds=list_edge_kinds(cycle),
        core=[
            _summarize_call(context.calls[i]) for i in anomaly.counterexample if i in context.calls
        ],
        others=[(sanitize_line(title), file) for title, file in page_info.nav_links],
    )


def encode_viewer_data(viewer_data: ViewerData) -> Markup:
    """The scene as JSON that no text in it can break out of."""
    from markupsafe import Markup

    text = _ENCODER.encode(viewer_data).decode()
    for char in "<>&\u2028\u2029":
        text = text.replace(char, f"\\u{ord(char):04x}")
    return Markup(text)


def describe_omitted_ops(selection: PageSelection, total_ops: int) -> str:
    """What is not on the page, in words; "" where all is."""
    shown = len(selection.calls)
    if shown >= total_ops:
        return ""
    histogram_note = "The strip below the lanes shows the whole run."
    if shown >= selection.key_op_count:
        return f"All {shown:,} operations of this key are here, of {total_ops:,} in all. {histogram_note}"
    sentence = f"{shown:,} of {selection.key_op_count:,} operations are here"
    if selection.key_op_count < total_ops:
        sentence = f"{shown:,} of the {selection.key_op_count:,} operations of this key are here, of {total_ops:,} in all"
    sentence += ": those of the core and of the orders, and those nearest to the first error"
    if selection.window_op_count > shown:
        sentence += (
            f"; {selection.window_op_count:,} were open between the first and the last of the core"
        )
    return f"{sentence}. {histogram_note}"


def _read_asset(name: str) -> str:
    return (TEMPLATES_DIR / name).read_text(encoding="utf-8")


def _list_anomaly_facts(
    anomaly: Anomaly, selection: PageSelection, context: AnomalyPageContext
) -> list[tuple[str, str]]:
    """The small print below an anomaly's sentence."""
    facts = []
    call = context.calls.get(anomaly.violating_op)
    if call is not None and context.timed:
        last_op = call.last_op
        facts.append(("first error at", format_precise_time(last_op.time)))
    size = len(anomaly.counterexample) + anomaly.omitted_op_count
    suffix = (
        f", of which the last {len(anomaly.counterexample)} are shown"
        if anomaly.omitted_op_count
        else ""
    )
    facts.append(("involved", f"{size:,} of {selection.key_op_count:,} operations{suffix}"))
    if anomaly.verified is not None:
        facts.append(("contradictory by themselves", "yes" if anomaly.verified else "not decided"))
    if anomaly.start_states:
        facts.append(
            (
                "state before them",
                " or ".join(sanitize_line(state) for state in anomaly.start_states),
            )
        )
    return facts


def _summarize_call(call: Call) -> dict[str, Any]:
    return {"op": call.invoke.index, "what": format_call_label(call), "who": format_route(call)}


def _tabulate_linearization(
    index: int, linearization: Any, calls: Mapping[int, Call]
) -> dict[str, Any]:
    """An order for a reader without scripts."""
    end = len(linearization.steps)
    return {
        "number": index + 1,
        "start": linearization.start,
        "assumed": linearization.assumed,
        "whole": linearization.whole,
        "earlier": linearization.earlier,
        "steps": [
            {**_summarize_call(calls[s.op]), "before": s.before, "after": s.after}
            for s in linearization.steps
        ],
        "refusals": [
            {**_summarize_call(calls[op]), "why": reason}
            for op, reason, position in linearization.refusals
            if position == end
        ],
        "before": [
            {**_summarize_call(calls[op]), "why": reason, "place": position}
            for op, reason, position in linearization.refusals
            if position != end
        ],
    }


class ViewerOperation(Struct, frozen=True):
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


class ViewerLane(Struct, frozen=True):
    """A process; `core` as of its operations; `near` whether one was open during the story."""

    label: str
    core: int
    near: bool


class ViewerFaultBand(Struct, frozen=True):
    """A fault in force."""

    label: str
    start: Nanos
    end: Nanos
    colour: str


class ViewerStep(Struct, frozen=True):
    """A step of an order: what the state was before and after, and when it can have been."""

    op: int
    before: str
    after: str
    point: float


class ViewerLinearization(Struct, frozen=True):
    """An attempt with a point in time for each step; `refusals` are (operation, why, place)."""

    start: str
    steps: tuple[ViewerStep, ...]
    refusals: tuple[tuple[int, str, int], ...]
    earlier: int
    assumed: bool
    whole: bool


class ViewerData(Struct, frozen=True):
    """What a page's script is given. `knots` are the pieces of the scale that is squeezed: times,
    and where they are from 0 to 1; `squeeze` says that the core could hardly be seen without. Times
    are in ns from the start of the history."""

    at: int
    span: tuple[Nanos, Nanos]
    window: tuple[Nanos, Nanos]
    timed: bool
    lanes: tuple[ViewerLane, ...]
    ops: tuple[ViewerOperation, ...]
    shades: tuple[ViewerFaultBand, ...]
    orders: tuple[ViewerLinearization, ...]
    edges: tuple[tuple[int, int, str, str], ...]
    knots: tuple[tuple[Nanos, ...], tuple[float, ...]]
    squeeze: bool
    whole: OutcomeHistogram


def build_viewer_data(
    anomaly: Anomaly,
    selection: PageSelection,
    faults: Sequence[FaultInterval],
    histogram: OutcomeHistogram,
    timed: bool,
) -> ViewerData:
    """What the page of an anomaly shows."""
    involved = {c.invoke.index: c for c in selection.calls if c.invoke.index in selection.involved}
    emphasis = dict.fromkeys(involved, 1) | {
        i: 2 for i in _collect_counterexample_ops(anomaly) if i in involved
    }
    span = compute_time_span(selection.calls, anomaly.window)
    window = compute_time_span([involved[i] for i in emphasis], anomaly.window)
    lanes, lane_indices = _build_lanes(selection.calls, emphasis, window)
    positions = dict(anomaly.position_labels)
    knots, squeeze = _compute_scale_knots(anomaly, involved, span)
    return ViewerData(
        at=anomaly.violating_op,
        span=span,
        window=window,
        timed=timed,
        lanes=lanes,
        ops=tuple(
            _build_operation(call, lane_indices, emphasis, positions) for call in selection.calls
        ),
        shades=tuple(
            ViewerFaultBand(
                sanitize_line(band.label), band.start, band.end, get_fault_color(band.kind)
            )
            for band in exclude_epochs(faults)
            if band.start <= span[1] and band.end >= span[0]
        )[:MAX_FAULT_BANDS],
        orders=tuple(
            _build_linearization(linearization, involved, span[1])
            for linearization in anomaly.partial_linearizations
        ),
        edges=tuple((e.source, e.target, e.kind, _describe_edge(e)) for e in anomaly.edges),
        knots=knots,
        squeeze=squeeze,
        whole=histogram,
    )


def _describe_edge(edge: DependencyEdge) -> str:
    """Why one operation comes before another: "real time: returned before it was called"."""
    _, edge_name, _ = EDGE_STYLES.get(edge.kind, DEFAULT_EDGE_STYLE)
    return ": ".join(part for part in (edge_name or edge.kind, sanitize_line(edge.label)) if part)


def _collect_counterexample_ops(anomaly: Anomaly) -> set[int]:
    return {
        anomaly.violating_op,
        *anomaly.counterexample,
        *(i for fold in anomaly.folded_chains for i in fold.ops),
    }


def _build_lanes(
    calls: Sequence[Call], emphasis: Mapping[int, int], window: tuple[Nanos, Nanos]
) -> tuple[tuple[ViewerLane, ...], dict[Any, int]]:
    """A lane for each process, by number, and the place of each."""
    by_process: dict[Any, list[Call]] = {}
    for call in calls:
        by_process.setdefault(call.invoke.process, []).append(call)
    lanes = []
    for process in sorted(by_process):
        process_calls = by_process[process]
        max_emphasis = max(emphasis.get(c.invoke.index, 0) for c in process_calls)
        lanes.append(
            ViewerLane(
                sanitize_line(format_route(*process_calls)),
                max_emphasis,
                any(overlaps_window(c, window) for c in process_calls),
            )
        )
    return tuple(lanes), {process: i for i, process in enumerate(sorted(by_process))}


def _build_operation(
    call: Call,
    lane_indices: Mapping[Any, int],
    emphasis: Mapping[int, int],
    positions: Mapping[int, str],
) -> ViewerOperation:
    op = call.invoke
    position = positions.get(op.index, "")
    return ViewerOperation(
        index=op.index,
        lane=lane_indices[op.process],
        start=op.time,
        end=get_return_time(call),
        outcome=call.outcome,
        text=format_call_label(call),
        facts=(
            *_list_call_facts(call),
            *([("place", sanitize_line(position))] if position else ()),
        ),
        core=emphasis.get(op.index, 0),
    )


def _list_call_facts(call: Call) -> list[tuple[str, str]]:
    """Names and values of what else is known of an operation."""
    op, completion = call.invoke, call.completion
    facts = [("process", str(op.process))]
    node = call.served_by
    if node:
        facts.append(("node", sanitize_line(node)))
    for name in ("key", "session"):
        value = getattr(op, name)
        if value is not UNSET:
            facts.append((name, format_unquoted(value, 60)))
    if op.value is not None:
        facts.append(("asked", format_unquoted(op.value, 120)))
    if completion is not None and completion.type == "ok" and completion.value != op.value:
        facts.append(("answer", format_unquoted(completion.value, 120)))
    for name in ("observed", "position", "error"):
        value = getattr(completion, name, UNSET)
        if value is not UNSET and value is not None:
            format_fn = format_op_error if name == "error" else format_unquoted
            facts.append((name, format_fn(value, 120)))
    return facts


def _build_linearization(
    linearization: PartialLinearization, calls: Mapping[int, Call], end: Nanos
) -> ViewerLinearization:
    """An attempt, with points where all its operations are at hand."""
    spans = []
    for step in linearization.steps:
        call = calls[step.op]
        return_time = get_return_time(call)
        spans.append((call.invoke.time, end if return_time is None else return_time))
    point_times = choose_linearization_points(spans)
    return ViewerLinearization(
        start=sanitize_line(linearization.start),
        steps=tuple(
            ViewerStep(s.op, sanitize_line(s.before), sanitize_line(s.after), point)
            for s, point in zip(linearization.steps, point_times, strict=True)
        ),
        refusals=tuple(
            (r.op, sanitize_line(r.why), r.place) for r in linearization.refusals if r.op in calls
        ),
        earlier=linearization.earlier,
        assumed=linearization.assumed,
        whole=linearization.whole,
    )


def _compute_scale_knots(
    anomaly: Anomaly, involved: Mapping[int, Call], span: tuple[Nanos, Nanos]
) -> tuple[tuple[tuple[Nanos, ...], tuple[float, ...]], bool]:
    """A scale on which the story's operations can be seen however long the pauses between them, and
    whether they cannot be seen without: the least of them would be narrower than a line."""
    key_calls = [
        call for i, call in involved.items() if i in _collect_counterexample_ops(anomaly)
    ] or list(involved.values())
    times = {
        time for call in key_calls for time in (call.invoke.time, get_return_time(call) or span[1])
    }
    knots = sorted(times)[:MAX_SCALE_KNOTS]
    if build_time_scale(knots, 0.0, 1.0).is_linear:
        return (span, (0.0, 1.0)), False
    stretched = build_time_scale({*knots, *span}, 0.0, 1.0)
    min_gap = min((b - a for a, b in pairwise(knots)), default=0)
    return (stretched.times, stretched.xs), min_gap < (knots[-1] - knots[0]) * MIN_VISIBLE_FRACTION


class PageSelection(Struct, frozen=True):
    """The operations of a page by invocation, `involved` those that it is about (by index);
    `key_op_count` counts the operations of the same key in the whole history, `window_op_count` those of the stretch
    from the first to the last of the story."""

    calls: tuple[Call, ...]
    involved: frozenset[int]
    key_op_count: int
    window_op_count: int


def select_page_calls(anomaly: Anomaly, calls: Mapping[int, Call]) -> PageSelection:
    """The story's operations, then the others of its key nearest to the one that cannot be placed,
    in at most MOST_LANES lanes."""
    involved = collect_involved_ops(anomaly, calls)
    involved_calls = [calls[i] for i in sorted(involved)]
    error_time = (
        calls[anomaly.violating_op].invoke.time
        if anomaly.violating_op in calls
        else anomaly.window[0]
    )
    key_calls = _select_same_key_calls(anomaly, calls, involved_calls)
    start, end = anomaly.window
    window_op_count = sum(
        1 for call in key_calls if call.invoke.time <= end and _get_end_time(call, end) >= start
    )
    candidates = [call for call in key_calls if call.invoke.index not in involved]
    window_ops = set(anomaly.window_ops)
    candidates.sort(
        key=lambda c: (
            c.invoke.index not in window_ops,
            distance_to_time(c, error_time),
            c.invoke.index,
        )
    )
    shown = fill_to_limits(involved_calls, candidates, MAX_OPS, MAX_LANES)
    return PageSelection(tuple(shown), involved, len(key_calls), window_op_count)


def collect_involved_ops(anomaly: Anomaly, calls: Mapping[int, Call]) -> frozenset[int]:
    """The operations that the story is about: of the core, its chains and the orders."""
    ops = _collect_counterexample_ops(anomaly)
    for linearization in anomaly.partial_linearizations:
        ops |= {step.op for step in linearization.steps}
        ops |= {illegal_op.op for illegal_op in linearization.refusals}
    return frozenset(i for i in ops if i in calls)


def _select_same_key_calls(
    anomaly: Anomaly, calls: Mapping[int, Call], involved: Sequence[Call]
) -> list[Call]:
    """All operations of the anomaly's key; all operations where it has none."""
    keys = {repr(call.invoke.key) for call in involved}
    if anomaly.key is None or len(keys) != 1:
        return list(calls.values())
    key = involved[0].invoke.key
    return [call for call in calls.values() if call.invoke.key == key]


def _get_end_time(call: Call, default: Nanos) -> Nanos:
    end = get_return_time(call)
    return default if end is None else end


def compute_time_span(calls: Iterable[Call], window: tuple[Nanos, Nanos]) -> tuple[Nanos, Nanos]:
    """The time from the first call to the last return of these operations, including the window."""
    start, end = window
    for call in calls:
        start = min(start, call.invoke.time)
        end = max(end, _get_end_time(call, call.invoke.time))
    return start, end if end > start else start + 1


def build_nav_links(stem: str, stems: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """The links of a page to the list of all, the one before and the one after it.

    >>> build_nav_links("b", ["a", "b", "c d"])
    (('all 3 errors', 'index.html'), ('previous: a', 'a.html'), ('next: c d', 'c%20d.html'))
    """
    if len(stems) < 2:
        return ()
    index = stems.index(stem)
    links = [(f"all {len(stems)} errors", "index.html")]
    if index:
        links.append((f"previous: {stems[index - 1]}", quote(f"{stems[index - 1]}.html")))
    if index + 1 < len(stems):
        links.append((f"next: {stems[index + 1]}", quote(f"{stems[index + 1]}.html")))
    return tuple(links)


def write_anomaly_index(path: Path, anomalies: Sequence[RenderedAnomaly]) -> None:
    """Write the list of all pages in a folder."""
    from markupsafe import Markup

    template = create_jinja_env().get_template("anomalies.html.j2")
    rows = [
        {
            "title": anomaly.title,
            "sentence": anomaly.sentence,
            "page": quote(anomaly.page_path.name) if anomaly.page_path else "",
        }
        for anomaly in anomalies
    ]
    write_atomic(path, template.render(style=Markup(read_stylesheet()), rows=rows))


class OutcomeHistogram(Struct, frozen=True):
    """Operations by when they were called, in equal stretches from `start` to `end`: for each
    outcome how many in each stretch."""

    start: Nanos
    end: Nanos
    ok: tuple[int, ...]
    info: tuple[int, ...]
    fail: tuple[int, ...]


def build_histogram(calls: Iterable[Call], end: Nanos) -> OutcomeHistogram:
    """The operations of a history that ends at `end`."""
    end = max(end, 1)
    counts = {outcome: [0] * HISTOGRAM_BINS for outcome in ("ok", "info", "fail")}
    for call in calls:
        bin_index = min(max(call.invoke.time, 0) * HISTOGRAM_BINS // end, HISTOGRAM_BINS - 1)
        counts[call.outcome][bin_index] += 1
    return OutcomeHistogram(0, end, *(tuple(counts[outcome]) for outcome in ("ok", "info", "fail")))


def choose_linearization_points(spans: Sequence[tuple[Nanos, Nanos]]) -> list[float]:
    """When each step of an order can be taken to have happened: a point within each span, from call
    to return, none before the one in front of it. The order respects real time.

    >>> choose_linearization_points([(0, 9), (0, 9), (20, 30)])
    [3.0, 6.0, 25.0]
    """
    latest: list[float] = []
    for _, end in reversed(spans):
        latest.append(min(end, latest[-1]) if latest else end)
    latest.reverse()
    points: list[float] = []
    earliest = float("-inf")
    for i, (start, _) in enumerate(spans):
        earliest = max(start, earliest)
        competing = 1  # steps that want a place in the same stretch
        while i + competing < len(spans) and spans[i + competing][0] < latest[i] and competing < 20:
            competing += 1
        earliest += max(latest[i] - earliest, 0) / (competing + 1)
        points.append(earliest)
    return points


class DependencyCycleStep(Struct, frozen=True):
    """An operation of the circle and the edge to the next one: its kind, short and long words."""

    op: int
    description: str
    client: str
    kind: str
    edge_name: str
    reason: str


def build_cycle_steps(anomaly: Anomaly, calls: Mapping[int, Call]) -> list[DependencyCycleStep]:
    """An anomaly's circle as a ladder: each operation must come before the one below, and the last
    one before the first. Empty where no circle is known."""
    cycle = [i for i in find_shortest_cycle(anomaly) if i in calls][:MAX_CYCLE_STEPS]
    if len(cycle) < 2:
        return []
    edges = {(e.source, e.target): e for e in anomaly.edges}
    pairs = zip(cycle, [*cycle[1:], cycle[0]], strict=True)
    return [_build_cycle_step(calls[i], edges.get((i, j))) for i, j in pairs]


def _build_cycle_step(call: Call, edge: DependencyEdge | None) -> DependencyCycleStep:
    kind = edge.kind if edge is not None else ""
    _, edge_name, meaning = EDGE_STYLES.get(kind, DEFAULT_EDGE_STYLE)
    reason = sanitize_line(edge.label) if edge is not None and edge.label else meaning
    return DependencyCycleStep(
        call.invoke.index,
        format_call_label(call),
        format_route(call),
        kind,
        edge_name or kind,
        reason,
    )


def list_edge_kinds(cycle: Sequence[DependencyCycleStep]) -> list[str]:
    """The kinds of edges in a circle."""
    return sorted({step.kind for step in cycle if step.kind})
