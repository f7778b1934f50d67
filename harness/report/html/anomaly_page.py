"""The interactive page of an anomaly, as one self-contained HTML file that works offline."""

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
from weaklink.harness.history.values import value_key, values_equal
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
from weaklink.harness.report.plots.panels import find_activity_end
from weaklink.harness.report.plots.swimlanes import (
    distance_to_time,
    fill_to_limits,
    get_return_time,
    overlaps_window,
)
from weaklink.harness.store.run_directory import write_atomic

if TYPE_CHECKING:
    from markupsafe import Markup

MAX_OPS = 800  # Per page.
MAX_LANES = 64
MAX_FAULT_BANDS = 200
MAX_SCALE_KNOTS = 60
MAX_CYCLE_STEPS = 12
# Of the width. If any gap is narrower, the time scale starts out compressed.
MIN_VISIBLE_FRACTION = 0.002
HISTOGRAM_BINS = 240  # In the overview strip, which shows the whole history.

_ENCODER = msgspec.json.Encoder(enc_hook=str)


class AnomalyPageInfo(Struct, frozen=True):
    """The title and path of an anomaly page, and its `(text, href)` links to other pages."""

    title: str
    path: Path
    nav_links: tuple[tuple[str, str], ...] = ()


class AnomalyPageContext(Struct, frozen=True):
    """The data that all anomaly pages of a history share. `calls` is keyed by invocation index."""

    calls: Mapping[int, Call]
    faults: Sequence[FaultInterval]
    histogram: OutcomeHistogram
    timed: bool


def build_page_context(
    history: History, calls: Mapping[int, Call], faults: Sequence[FaultInterval]
) -> AnomalyPageContext:
    """Compute the data that all anomaly pages of a history share."""
    return AnomalyPageContext(
        calls, faults, build_histogram(calls.values(), find_activity_end(history)), history.is_timed
    )


def write_anomaly_page(
    page_info: AnomalyPageInfo, anomaly: Anomaly, context: AnomalyPageContext
) -> None:
    """Write an anomaly's interactive HTML page to `page_info.path`."""
    write_atomic(page_info.path, render_anomaly_page(page_info, anomaly, context))


def render_anomaly_page(
    page_info: AnomalyPageInfo, anomaly: Anomaly, context: AnomalyPageContext
) -> str:
    """Return the HTML of an anomaly's interactive page."""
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
        omitted_note=describe_omitted_ops(selection, len(context.calls)),
        linearizations=[
            _tabulate_linearization(i, linearization, context.calls)
            for i, linearization in enumerate(viewer_data.linearizations)
        ],
        cycle=cycle,
        kinds=list_edge_kinds(cycle),
        counterexample=[
            _summarize_call(context.calls[i]) for i in anomaly.counterexample if i in context.calls
        ],
        nav_links=[(sanitize_line(title), file) for title, file in page_info.nav_links],
    )


def encode_viewer_data(viewer_data: ViewerData) -> Markup:
    """Encode the data for an anomaly page's script as JSON that is safe in a script element."""
    from markupsafe import Markup

    text = _ENCODER.encode(viewer_data).decode()
    for char in "<>&\u2028\u2029":
        text = text.replace(char, f"\\u{ord(char):04x}")
    return Markup(text)


def describe_omitted_ops(selection: PageSelection, total_ops: int) -> str:
    """Return a note on which operations the page omits, or "" if it shows them all."""
    shown = len(selection.calls)
    if shown >= total_ops:
        return ""
    histogram_note = "The strip below the lanes shows the whole run."
    if shown >= selection.key_op_count:
        return (
            f"Showing all {shown:,} operations of this key (the run has {total_ops:,} in total). "
            f"{histogram_note}"
        )
    sentence = f"Showing {shown:,} of {selection.key_op_count:,} operations"
    if selection.key_op_count < total_ops:
        sentence = (
            f"Showing {shown:,} of the {selection.key_op_count:,} operations of this key (the run "
            f"has {total_ops:,} in total)"
        )
    sentence += (
        ": the counterexample, the partial linearizations, and the operations nearest to the "
        "first error"
    )
    if selection.window_op_count > shown:
        sentence += f"; {selection.window_op_count:,} operations overlap the counterexample"
    return f"{sentence}. {histogram_note}"


def _read_asset(name: str) -> str:
    return (TEMPLATES_DIR / name).read_text(encoding="utf-8")


def _list_anomaly_facts(
    anomaly: Anomaly, selection: PageSelection, context: AnomalyPageContext
) -> list[tuple[str, str]]:
    """Return the `(label, value)` pairs that are shown below an anomaly's description."""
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
        facts.append(("contradictory in isolation", "yes" if anomaly.verified else "undecided"))
    if anomaly.start_states:
        facts.append(
            (
                "state before these operations",
                " or ".join(sanitize_line(state) for state in anomaly.start_states),
            )
        )
    return facts


def _summarize_call(call: Call) -> dict[str, Any]:
    """Return an operation's history index, description and client, for an HTML template."""
    return {
        "op": call.invoke.index,
        "description": format_call_label(call),
        "client": format_route(call),
    }


def _tabulate_linearization(
    index: int, linearization: Any, calls: Mapping[int, Call]
) -> dict[str, Any]:
    """Return the template data for the static HTML table that shows a partial linearization.

    `linearization` is a `PartialLinearization`, and `index` is its position among those of the
    anomaly. `calls` maps history indices to operations.
    """
    end = len(linearization.steps)
    return {
        "number": index + 1,
        "start": linearization.start,
        "assumed": linearization.assumed,
        "covers_full_prefix": linearization.covers_full_prefix,
        "omitted_steps": linearization.omitted_steps,
        "steps": [
            {**_summarize_call(calls[s.op]), "before": s.before, "after": s.after}
            for s in linearization.steps
        ],
        "illegal_next_ops": [
            {**_summarize_call(calls[op]), "reason": reason}
            for op, reason, position in linearization.illegal_next_ops
            if position == end
        ],
        "before": [
            {**_summarize_call(calls[op]), "reason": reason, "position": position}
            for op, reason, position in linearization.illegal_next_ops
            if position != end
        ],
    }


class ViewerOperation(Struct, frozen=True):
    """An operation, as the page's script receives it.

    `end` is None if the outcome is indeterminate. `emphasis` is 2 for the counterexample, 1 for
    other operations of a partial linearization, and 0 for the rest.
    """

    index: int
    lane: int
    start: Nanos
    end: Nanos | None
    outcome: str
    text: str
    facts: tuple[tuple[str, str], ...]
    emphasis: int


class ViewerLane(Struct, frozen=True):
    """The lane of one process.

    `emphasis` is the highest of its operations. `near` is true if one of them overlaps the
    anomaly's time window.
    """

    label: str
    emphasis: int
    near: bool


class ViewerFaultBand(Struct, frozen=True):
    """The interval in which a fault was active, with its label and color."""

    label: str
    start: Nanos
    end: Nanos
    color: str


class ViewerStep(Struct, frozen=True):
    """A step of a partial linearization, with the states around it and its linearization point."""

    op: int
    before: str
    after: str
    point: float


class ViewerLinearization(Struct, frozen=True):
    """A partial linearization in which each step has a linearization point.

    Each illegal operation is `(operation index, reason, number of preceding steps)`.
    """

    start: str
    steps: tuple[ViewerStep, ...]
    illegal_next_ops: tuple[tuple[int, str, int], ...]
    omitted_steps: int
    assumed: bool
    covers_full_prefix: bool


class ViewerData(Struct, frozen=True):
    """The data for an anomaly page's script. Times are nanoseconds since the history's start.

    `knots` defines the compressed time scale, as times and their positions from 0 to 1.
    `compressed` is true if the counterexample would be hard to see on a linear scale.
    """

    violating_op: int
    span: tuple[Nanos, Nanos]
    window: tuple[Nanos, Nanos]
    timed: bool
    lanes: tuple[ViewerLane, ...]
    ops: tuple[ViewerOperation, ...]
    fault_bands: tuple[ViewerFaultBand, ...]
    linearizations: tuple[ViewerLinearization, ...]
    edges: tuple[tuple[int, int, str, str], ...]
    knots: tuple[tuple[Nanos, ...], tuple[float, ...]]
    compressed: bool
    histogram: OutcomeHistogram


def build_viewer_data(
    anomaly: Anomaly,
    selection: PageSelection,
    faults: Sequence[FaultInterval],
    histogram: OutcomeHistogram,
    timed: bool,
) -> ViewerData:
    """Build the data for an anomaly page's script from the selected operations.

    `histogram` counts the whole run's operations over time, for the overview strip. `timed` is
    false if the history has no real timestamps.
    """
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
        violating_op=anomaly.violating_op,
        span=span,
        window=window,
        timed=timed,
        lanes=lanes,
        ops=tuple(
            _build_operation(call, lane_indices, emphasis, positions) for call in selection.calls
        ),
        fault_bands=tuple(
            ViewerFaultBand(
                sanitize_line(band.label), band.start, band.end, get_fault_color(band.kind)
            )
            for band in exclude_epochs(faults)
            if band.start <= span[1] and band.end >= span[0]
        )[:MAX_FAULT_BANDS],
        linearizations=tuple(
            _build_linearization(linearization, involved, span[1])
            for linearization in anomaly.partial_linearizations
        ),
        edges=tuple((e.source, e.target, e.kind, _describe_edge(e)) for e in anomaly.edges),
        knots=knots,
        compressed=squeeze,
        histogram=histogram,
    )


def _describe_edge(edge: DependencyEdge) -> str:
    """Describe a dependency edge, as in "real time: returned before it was called"."""
    _, edge_name, _ = EDGE_STYLES.get(edge.kind, DEFAULT_EDGE_STYLE)
    return ": ".join(part for part in (edge_name or edge.kind, sanitize_line(edge.label)) if part)


def _collect_counterexample_ops(anomaly: Anomaly) -> set[int]:
    """Return the history indices of all operations in an anomaly's counterexample.

    This includes the compare-and-sets that are collapsed into a single edge.
    """
    return {
        anomaly.violating_op,
        *anomaly.counterexample,
        *(i for fold in anomaly.folded_chains for i in fold.ops),
    }


def _build_lanes(
    calls: Sequence[Call], emphasis: Mapping[int, int], window: tuple[Nanos, Nanos]
) -> tuple[tuple[ViewerLane, ...], dict[Any, int]]:
    """Build a timeline row (lane) for each client process, and a map from process to row index.

    `emphasis` maps history indices to highlight levels. Each lane records whether it has an
    operation in `window`, the anomaly's time range.
    """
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
    """Convert a call to the form in which an anomaly page's script draws it.

    `lane_indices` maps processes to timeline rows. `emphasis` and `positions` map history indices
    to highlight levels and to labels for positions in the system's own order.
    """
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
            *([("position", sanitize_line(position))] if position else ()),
        ),
        emphasis=emphasis.get(op.index, 0),
    )


def _list_call_facts(call: Call) -> list[tuple[str, str]]:
    """Return the `(label, value)` pairs for an operation's tooltip."""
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
        facts.append(("argument", format_unquoted(op.value, 120)))
    if completion is not None and completion.type == "ok" and completion.value != op.value:
        facts.append(("result", format_unquoted(completion.value, 120)))
    for name in ("observed", "position", "error"):
        value = getattr(completion, name, UNSET)
        if value is not UNSET and value is not None:
            format_fn = format_op_error if name == "error" else format_unquoted
            facts.append((name, format_fn(value, 120)))
    return facts


def _build_linearization(
    linearization: PartialLinearization, calls: Mapping[int, Call], end: Nanos
) -> ViewerLinearization:
    """Convert a partial linearization for the viewer, choosing a point in time for each step.

    Operations that never returned are treated as returning at `end`.
    """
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
        illegal_next_ops=tuple(
            (r.op, sanitize_line(r.reason), r.position)
            for r in linearization.illegal_next_ops
            if r.op in calls
        ),
        omitted_steps=linearization.omitted_steps,
        assumed=linearization.assumed,
        covers_full_prefix=linearization.covers_full_prefix,
    )


def _compute_scale_knots(
    anomaly: Anomaly, involved: Mapping[int, Call], span: tuple[Nanos, Nanos]
) -> tuple[tuple[tuple[Nanos, ...], tuple[float, ...]], bool]:
    """Compute a piecewise linear time axis that shrinks the long gaps in an anomaly's plot.

    `involved` holds the anomaly's operations by history index. `span` is the time range of the
    plot.

    Returns:
        `((times, positions), is_needed)`. Each time is drawn at the corresponding position, from 0
            to 1. `is_needed` is true if a linear axis would make the shortest interval too narrow
            to see.
    """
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
    """The operations that an anomaly page shows.

    Attributes:
        calls: The selected operations, in invocation order.
        involved: The indices of those that the anomaly refers to.
        key_op_count: The number of operations on the anomaly's key in the whole history.
        window_op_count: How many of these overlap the anomaly's time window.
    """

    calls: tuple[Call, ...]
    involved: frozenset[int]
    key_op_count: int
    window_op_count: int


def select_page_calls(anomaly: Anomaly, calls: Mapping[int, Call]) -> PageSelection:
    """Select the operations that an anomaly's page shows.

    The anomaly's own operations are always included. Others on the same key are added, nearest to
    the violation first, up to MAX_OPS operations of MAX_LANES processes.
    """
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
    """Return the indices of the operations in the counterexample and partial linearizations."""
    ops = _collect_counterexample_ops(anomaly)
    for linearization in anomaly.partial_linearizations:
        ops |= {step.op for step in linearization.steps}
        ops |= {illegal_op.op for illegal_op in linearization.illegal_next_ops}
    return frozenset(i for i in ops if i in calls)


def _select_same_key_calls(
    anomaly: Anomaly, calls: Mapping[int, Call], involved: Sequence[Call]
) -> list[Call]:
    """Return the operations on the anomaly's key, or all operations if it has no single key."""
    keys = {value_key(call.invoke.key) for call in involved}
    if anomaly.key is None or len(keys) != 1:
        return list(calls.values())
    key = involved[0].invoke.key
    return [call for call in calls.values() if values_equal(call.invoke.key, key)]


def _get_end_time(call: Call, default: Nanos) -> Nanos:
    """Return when a call completed, or `default` if its outcome is indeterminate."""
    end = get_return_time(call)
    return default if end is None else end


def compute_time_span(calls: Iterable[Call], window: tuple[Nanos, Nanos]) -> tuple[Nanos, Nanos]:
    """Return the smallest non-empty time range that covers `window` and all of `calls`."""
    start, end = window
    for call in calls:
        start = min(start, call.invoke.time)
        end = max(end, _get_end_time(call, call.invoke.time))
    return start, end if end > start else start + 1


def build_nav_links(stem: str, stems: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """Return a page's `(text, href)` links to the index, the previous page and the next page.

    `stem` is the page's file name without its suffix, and `stems` lists those of all anomaly pages
    in order. A single page gets no links.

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
    """Write the page that lists all anomalies of a run."""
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
    """Operation counts for each outcome, in equal bins of invocation time from `start` to `end`."""

    start: Nanos
    end: Nanos
    ok: tuple[int, ...]
    info: tuple[int, ...]
    fail: tuple[int, ...]


def build_histogram(calls: Iterable[Call], end: Nanos) -> OutcomeHistogram:
    """Count operations by outcome and invocation time, in equal bins from 0 to `end`."""
    end = max(end, 1)
    counts = {outcome: [0] * HISTOGRAM_BINS for outcome in ("ok", "info", "fail")}
    for call in calls:
        bin_index = min(max(call.invoke.time, 0) * HISTOGRAM_BINS // end, HISTOGRAM_BINS - 1)
        counts[call.outcome][bin_index] += 1
    return OutcomeHistogram(0, end, *(tuple(counts[outcome]) for outcome in ("ok", "info", "fail")))


def choose_linearization_points(spans: Sequence[tuple[Nanos, Nanos]]) -> list[float]:
    """Choose a linearization point within each step's `(invocation, return)` span.

    The points never decrease. The order of `spans` must respect real time.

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
        competing = 1  # Steps whose points must fit in the same interval.
        while i + competing < len(spans) and spans[i + competing][0] < latest[i] and competing < 20:
            competing += 1
        earliest += max(latest[i] - earliest, 0) / (competing + 1)
        points.append(earliest)
    return points


class DependencyCycleStep(Struct, frozen=True):
    """An operation of a dependency cycle, and the edge to the next operation."""

    op: int
    description: str
    client: str
    kind: str
    edge_name: str
    reason: str


def build_cycle_steps(anomaly: Anomaly, calls: Mapping[int, Call]) -> list[DependencyCycleStep]:
    """Return the steps of an anomaly's shortest dependency cycle, or [] if it has none.

    Each operation must precede the next, and the last must precede the first.
    """
    cycle = [i for i in find_shortest_cycle(anomaly) if i in calls][:MAX_CYCLE_STEPS]
    if len(cycle) < 2:
        return []
    edges = {(e.source, e.target): e for e in anomaly.edges}
    pairs = zip(cycle, [*cycle[1:], cycle[0]], strict=True)
    return [_build_cycle_step(calls[i], edges.get((i, j))) for i, j in pairs]


def _build_cycle_step(call: Call, edge: DependencyEdge | None) -> DependencyCycleStep:
    """Describe one operation of a dependency cycle, and its `edge` to the next operation."""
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
    """Return the distinct edge kinds of a cycle, sorted."""
    return sorted({step.kind for step in cycle if step.kind})
