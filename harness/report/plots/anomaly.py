"""Plot an anomaly: the operations of its proof in time, and the cycle that rules out every order.

The plot has only the counterexample, and the faults, events and pauses that may explain it. The
other operations are on the run's page. Its height follows from its content, so no text is cut off.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.exhibits import ClientPeriod, QuotedLogEntry
from weaklink.harness.base.durations import Nanos, format_precise_time
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.history.formatting import format_client, format_unquoted
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import FAIL, INFO, OK, Op, ProcessId
from weaklink.harness.report import fault_bands
from weaklink.harness.report.edge_kinds import get_edge_kind
from weaklink.harness.report.glossary import define_terms
from weaklink.harness.report.palette import (
    GRID_COLOR,
    MUTED_COLOR,
    OUTCOME_COLORS,
    RED,
    TEXT_COLOR,
    get_fault_color,
)
from weaklink.harness.report.plots.dependency_graph import ARROW_WIDTH, CYCLE_HEADING, draw_cycle
from weaklink.harness.report.plots.fault_strips import compute_x_range
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.lanes import (
    IntervalShape,
    Lane,
    LaneInterval,
    draw_lanes,
    outline_diamond,
    outline_open_bar,
)
from weaklink.harness.report.plots.shapes import Area, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.report.plots.time_scale import build_time_scale
from weaklink.harness.report.plots.transaction_graph import draw_transaction_proof
from weaklink.harness.report.proof_steps import describe_proof_items
from weaklink.harness.report.proof_text import format_violated_level, get_broken_rule
from weaklink.harness.report.swimlanes import (
    MARK_COLORS,
    WATCH_EVENT_MARK,
    build_marks,
    get_return_time,
    select_counterexample_ops,
)
from weaklink.harness.report.text.ascii_timeline import EARLY_EFFECT_NOTE, describe_start_states
from weaklink.harness.results.headlines import capitalize_sentence
from weaklink.nemesis.catalog import PAUSE
from weaklink.nemesis.recorded.intervals import (
    EPISODE_KIND,
    EPOCH_KIND,
    FaultInterval,
    select_faults,
)

WIDTH = 1008.0  # In points; 1400 pixels.
MAX_OPS_WITHOUT_CYCLE = 26  # A cycle is always drawn with all its operations.
NO_CYCLE_NOTE = "No cycle of arrows is drawn, because the reasoning above does not need one."
_MARGIN = 22.0
_LANES_LEFT = 118.0
_LANES_RIGHT = 590.0  # If a cycle is drawn next to them.
_CYCLE_LEFT = 624.0
_MAX_FAULTS = 6
_MAX_EPISODES = 3
_MAX_EPOCHS = 3
_LOG_ENTRY_WIDTH = 280.0
_TITLE_FONT = Font(15, weight="bold")
_DESCRIPTION_FONT = Font(11)
_HEADING_FONT = Font(11, weight="bold")
_EXPLANATION_FONT = Font(10)
_NOTE_FONT = Font(9, MUTED_COLOR)
_TICK_FONT = Font(8, MUTED_COLOR)
_OP_FONT = Font(9.5, "black", "bold")
_CONTEXT_FONT = Font(8.5)
_EVENT_COLOR = MARK_COLORS[WATCH_EVENT_MARK]
_FAULT_SHADING = ShapeStyle("#FAF3DC", opacity=0.8)
_PERIOD_STYLE = ShapeStyle(PAUSE.color)
_LOG_ENTRY_STYLE = ShapeStyle("#F1F3F5", MUTED_COLOR, 0.8)
_OUTCOME_MEANINGS = {
    OK: "succeeded (✓), or returned a value (→)",
    INFO: "no answer (?): may take effect at any later time",
    FAIL: "refused or failed (✗): must have changed nothing",
}


def plot_anomaly(
    path: Path,
    anomaly: Anomaly,
    calls: Mapping[int, Call],
    faults: Sequence[FaultInterval],
    observations: Sequence[Op] = (),
    *,
    title: str,
    png: bool = True,
    timed: bool = True,
) -> None:
    """Plot an anomaly as an SVG file at `path`, and also as a PNG file if `png` is true.

    `calls` is keyed by invocation index. `observations` are the events that clients observed, such
    as watch events. If `timed` is false, times are indices in the history.
    """
    sketch = Sketch(WIDTH)
    top = _add_header(sketch, title, anomaly)
    if anomaly.proof.cites_micro_ops:
        top = (
            draw_transaction_proof(sketch, anomaly, calls, (_MARGIN, top), WIDTH - _MARGIN)
            + _MARGIN
        )

    cycle = () if anomaly.proof.cites_micro_ops else anomaly.proof.cycle
    right = _LANES_RIGHT if cycle else WIDTH - _MARGIN
    timeline = _AnomalyTimeline(anomaly, calls, faults, observations, right, timed)
    bottom = timeline.draw(sketch, top) if timeline.items else top - _MARGIN
    legend = timeline.list_legend_entries()
    for kind in dict.fromkeys(get_edge_kind(edge.kind) for edge in cycle):
        legend.append(_LegendEntry(kind.title, ShapeStyle(kind.color), None))
    bottom = _add_legend(sketch, legend, bottom + 10, right) + 4
    if anomaly.proof.list_exhibits(QuotedLogEntry):
        bottom = _add_logs(sketch, anomaly.proof.list_exhibits(QuotedLogEntry), bottom + 6, right)
    notes_font = _NOTE_FONT
    if (
        anomaly.proof.notes and not cycle and not anomaly.proof.cites_micro_ops
    ):  # The notes explain the violation.
        notes_font = _EXPLANATION_FONT
        bottom = sketch.add_paragraph(
            _MARGIN, bottom + 6, right - _MARGIN, CYCLE_HEADING, _HEADING_FONT
        )
    own_notes = (
        () if anomaly.proof.cites_micro_ops else anomaly.proof.notes
    )  # The proof's panel has them.
    for notes, font in ((own_notes, notes_font), (timeline.list_footnotes(), _NOTE_FONT)):
        for note in map(sanitize_line, notes):
            bottom = sketch.add_paragraph(_MARGIN, bottom + 2, right - _MARGIN, note, font)
    if cycle:
        marked = anomaly.proof.blamed
        corner = (_CYCLE_LEFT, top)
        cycle_bottom = draw_cycle(sketch, cycle, timeline.items, marked, corner, WIDTH - _MARGIN)
        bottom = max(bottom, cycle_bottom)

    sketch.height = bottom + _MARGIN
    sketch.save(path, png=png)


def _add_header(sketch: Sketch, title: str, anomaly: Anomaly) -> float:
    """Add the title, the description and the broken rule, and return the y coordinate below."""
    width = WIDTH - 2 * _MARGIN
    bottom = sketch.add_paragraph(_MARGIN + 13, 17, width - 13, sanitize_line(title), _TITLE_FONT)
    sketch.add_box(Area(_MARGIN, 18, _MARGIN + 5, bottom - 1), ShapeStyle(RED))
    # A description may begin with the label of the wrong operation, which is drawn below that.
    description = anomaly.description.removeprefix(f"{anomaly.proof.label}: ")
    description = capitalize_sentence(sanitize_line(description))
    if anomaly.proof.cites_micro_ops:  # Its panel has the sentences of the description.
        description = format_violated_level(anomaly)
    bottom = sketch.add_paragraph(_MARGIN, bottom + 7, width, description, _DESCRIPTION_FONT)
    if rule := get_broken_rule(anomaly):
        left = sketch.add_text(_MARGIN, bottom + 4, "The rule:", _HEADING_FONT) + 6
        bottom = sketch.add_paragraph(
            left, bottom + 4, WIDTH - _MARGIN - left, rule, _DESCRIPTION_FONT
        )
    if definitions := define_terms(anomaly):
        bottom = sketch.add_paragraph(_MARGIN, bottom + 4, width, definitions, _EXPLANATION_FONT)
    return bottom + 16


def _add_logs(sketch: Sketch, entries: Sequence[QuotedLogEntry], top: float, right: float) -> float:
    """Add a row of boxes for the entries of each log, and return where they end."""
    heading = "What the servers had logged (excerpt)"
    top = sketch.add_paragraph(_MARGIN, top, right - _MARGIN, heading, _HEADING_FONT) + 6
    padding = 6.0
    text_width = _LOG_ENTRY_WIDTH - 2 * padding
    per_row = int((right - _LANES_LEFT) // (_LOG_ENTRY_WIDTH + padding))
    for name in dict.fromkeys(entry.log_name for entry in entries):
        name_width = _LANES_LEFT - _MARGIN - 8
        bottom = sketch.add_paragraph(
            _MARGIN, top + padding, name_width, sanitize_line(name), _OP_FONT
        )
        log = [entry for entry in entries if entry.log_name == name]
        for position, entry in enumerate(log):
            column = position % per_row
            if position and not column:
                top = bottom + padding
            left = _LANES_LEFT + column * (_LOG_ENTRY_WIDTH + padding)
            y = top + padding
            for text, font in ((entry.place, _OP_FONT), (entry.text, _EXPLANATION_FONT)):
                y = sketch.add_paragraph(left + padding, y, text_width, sanitize_line(text), font)
            sketch.add_box(Area(left, top, left + _LOG_ENTRY_WIDTH, y + padding), _LOG_ENTRY_STYLE)
            bottom = max(bottom, y + padding)
        top = bottom + padding
    return top


class _LegendEntry(Struct, frozen=True):
    """A symbol and its meaning. The symbol is an arrow if `shape` is None."""

    meaning: str
    style: ShapeStyle
    shape: IntervalShape | None


def _add_legend(sketch: Sketch, entries: Sequence[_LegendEntry], top: float, right: float) -> float:
    """Add the entries in as many lines as they need, and return where they end."""
    symbol_width = 24.0
    line_height = _NOTE_FONT.line_height + 3
    x = _MARGIN
    for entry in entries:
        if x > _MARGIN and x + symbol_width + _NOTE_FONT.measure(entry.meaning) > right:
            x = _MARGIN
            top += line_height
        y = top + _NOTE_FONT.line_height / 2
        area = Area(x, y - 4.5, x + symbol_width - 6, y + 4.5)
        match entry.shape:
            case IntervalShape.BAR:
                sketch.add_box(area, entry.style)
            case IntervalShape.OPEN_BAR:
                sketch.add_polygon(outline_open_bar(area), entry.style)
            case IntervalShape.POINT:
                sketch.add_polygon(outline_diamond(x + 9, y), entry.style)
            case None:
                sketch.add_arrow([(x, y), (area.right, y)], entry.style.fill, ARROW_WIDTH)
        x = sketch.add_text(x + symbol_width, top, entry.meaning, _NOTE_FONT) + 16
    return top + line_height


class _AnomalyTimeline:
    """The part of the plot that shows when things happened. It ends at the x coordinate `right`.

    Attributes:
        items: The descriptions of the anomaly's operations and events, by index in the history.
    """

    def __init__(
        self,
        anomaly: Anomaly,
        calls: Mapping[int, Call],
        bands: Sequence[FaultInterval],
        observations: Sequence[Op],
        right: float,
        timed: bool,
    ) -> None:
        self._anomaly = anomaly
        self._right = right
        self._timed = timed
        self._calls = [calls[index] for index in _select_drawn_ops(anomaly, calls)]
        self._events = [event for event in observations if event.index in anomaly.proof.events]
        self.items = describe_proof_items(anomaly, calls, self._events)
        event_times = [event.time for event in self._events]
        self._start, self._end = compute_time_window(anomaly, calls, event_times)
        self._ticks = sorted(set(_list_times(anomaly, self._calls, event_times)))
        self._scale = build_time_scale([self._start, *self._ticks, self._end], _LANES_LEFT, right)

        visible = fault_bands.select_overlapping(bands, self._start, self._end)
        faults = select_faults(visible)
        self._faults = _select_nearest(faults, self._ticks, _MAX_FAULTS)
        self._omitted_fault_count = len(faults) - len(self._faults)
        epochs = [band for band in visible if band.kind == EPOCH_KIND]
        self._epochs = _select_nearest(epochs, self._ticks, _MAX_EPOCHS)
        episodes = [band for band in visible if band.kind == EPISODE_KIND]
        self._episodes = _select_nearest(episodes, self._ticks, _MAX_EPISODES)

    def draw(self, sketch: Sketch, top: float) -> float:
        """Add the lanes and the time axis to a sketch, and return where they end."""
        width = self._right - _MARGIN
        top = sketch.add_paragraph(_MARGIN, top, width, "What happened", _HEADING_FONT)
        explanation = "Each bar runs from a request to its answer."
        if not self._calls:
            explanation = "No request is involved."
        if self._timed and not self._scale.is_linear:
            explanation += " Time is in order, but not to scale."
        top = sketch.add_paragraph(_MARGIN, top, width, explanation, _NOTE_FONT) + 8

        context = [
            Lane(name, "", [self._build_band_interval(band) for band in bands])
            for name, bands in (
                ("episodes", self._episodes),
                ("roles", self._epochs),
                ("faults", self._faults),
            )
            if bands
        ]
        area = Area(_LANES_LEFT, top, self._right, top)
        clients_top = draw_lanes(sketch, context, _MARGIN, area)
        area = Area(_LANES_LEFT, clients_top, self._right, clients_top)
        bottom = draw_lanes(sketch, self._build_client_lanes(), _MARGIN, area)
        for band in fault_bands.merge_bands([replace(band, kind="fault") for band in self._faults]):
            left, right = compute_x_range(band, self._scale, _LANES_LEFT, self._right)
            sketch.add_background(Area(left, clients_top, right, bottom), _FAULT_SHADING)
        for time in self._ticks:
            sketch.add_guide(self._scale(time), clients_top, bottom + 4, GRID_COLOR)
        return self._add_axis(sketch, bottom)

    def _add_axis(self, sketch: Sketch, y: float) -> float:
        """Add the axis, with as many of its times as there is space for."""
        sketch.add_line([(_LANES_LEFT, y), (self._right, y)], MUTED_COLOR, 0.9)
        free_x = _MARGIN
        previous = ""
        for time in self._ticks:
            text = self._format_time(time)
            width = _TICK_FONT.measure(text)
            left = min(self._scale(time) - width / 2, self._right + 10 - width)
            if text != previous and left >= free_x:
                free_x = sketch.add_text(left, y + 6, text, _TICK_FONT) + 8
                previous = text
        return y + 6 + _TICK_FONT.line_height

    def _format_time(self, time: Nanos) -> str:
        return format_precise_time(time) if self._timed else f"entry {time}"

    def _build_band_interval(self, band: FaultInterval) -> LaneInterval:
        label = band.label
        if band.start < self._start:
            label += f", since {self._format_time(band.start) if band.start else 'the start'}"
        left, right = compute_x_range(band, self._scale, _LANES_LEFT, self._right)
        style = ShapeStyle(get_fault_color(band.kind), "white", 0.8)
        return LaneInterval(left, right, label, _CONTEXT_FONT, style)

    def _build_client_lanes(self) -> list[Lane]:
        """Return a lane for each client, in the order of their first operations."""
        process_by_event = {
            mark.index: mark.process for mark in build_marks(self._events, self._calls)
        }
        lanes = []
        for process in dict.fromkeys(call.invoke.process for call in self._calls):
            calls = [call for call in self._calls if call.invoke.process == process]
            nodes = list(dict.fromkeys(call.served_by for call in calls if call.served_by))
            intervals = [self._build_op_interval(call, names_node=len(nodes) > 1) for call in calls]
            for period in self._anomaly.proof.list_exhibits(ClientPeriod):
                if period.process == process:
                    span = (self._scale(period.start), self._scale(period.end))
                    label = sanitize_line(period.label)
                    intervals.append(LaneInterval(*span, label, _CONTEXT_FONT, _PERIOD_STYLE))
            events = [
                event for event in self._events if process_by_event.get(event.index) == process
            ]
            intervals += map(self._build_event_interval, events)
            details = [f"through {', '.join(nodes)}"] if nodes else []
            details += [
                f"session {format_unquoted(session)}"
                for session, processes in self._find_shared_sessions().items()
                if process in processes
            ]
            detail = sanitize_line(", ".join(details))
            lanes.append(Lane(format_client(calls[0].invoke), detail, intervals))

        other_events = [event for event in self._events if event.index not in process_by_event]
        for session in dict.fromkeys(event.session for event in other_events):
            events = [event for event in other_events if event.session == session]
            intervals = [self._build_event_interval(event) for event in events]
            lanes.append(Lane(f"session {format_unquoted(session)}", "", intervals))
        return lanes

    def _find_shared_sessions(self) -> dict[int | str, set[ProcessId]]:
        """Return the processes of each session in which several of the drawn ones took part."""
        sessions: dict[int | str, set[ProcessId]] = {}
        for call in self._calls:
            if call.last_op.session is not UNSET:
                sessions.setdefault(call.last_op.session, set()).add(call.invoke.process)
        return {session: processes for session, processes in sessions.items() if len(processes) > 1}

    def _has_several_sessions(self, process: ProcessId) -> bool:
        sessions = {call.last_op.session for call in self._calls if call.invoke.process == process}
        return len(sessions - {UNSET}) > 1

    def _build_op_interval(self, call: Call, *, names_node: bool) -> LaneInterval:
        anomaly = self._anomaly
        index = call.invoke.index
        fill = OUTCOME_COLORS[call.outcome]
        if index in anomaly.proof.blamed:
            style = ShapeStyle(fill, RED, 2.2)
        else:
            style = ShapeStyle(fill, TEXT_COLOR, 1.0, is_dashed=index in anomaly.proof.optional_ops)
        tag = self._format_tag(index)

        item = self.items[index]
        label = item.name if anomaly.proof.cites_micro_ops and item.name else item.label
        if names_node and call.served_by:
            label += f" · {sanitize_line(call.served_by)}"
        if call.last_op.session is not UNSET and self._has_several_sessions(call.invoke.process):
            label += f" · session {format_unquoted(call.last_op.session)}"
        position = anomaly.proof.positions.get(index)
        if position:
            label += f" · {sanitize_line(position)}"
        start = self._scale(call.invoke.time)
        return_time = get_return_time(call)
        if return_time is None:
            return LaneInterval(
                start, self._right, label, _OP_FONT, style, IntervalShape.OPEN_BAR, tag
            )
        return LaneInterval(start, self._scale(return_time), label, _OP_FONT, style, tag=tag)

    def _build_event_interval(self, event: Op) -> LaneInterval:
        x = self._scale(event.time)
        font = Font(9, _EVENT_COLOR, "bold")
        item = self.items[event.index]
        label = " · ".join(filter(None, (item.label, item.origin)))
        return LaneInterval(
            x,
            x,
            label,
            font,
            ShapeStyle(_EVENT_COLOR),
            IntervalShape.POINT,
            self._format_tag(event.index),
        )

    def _format_tag(self, index: int) -> str:
        if index not in self._anomaly.proof.blamed[:1]:
            return ""
        return sanitize_line(self._anomaly.proof.label) or "fits no valid order"

    def list_legend_entries(self) -> list[_LegendEntry]:
        """Return an entry for each kind of operation and event that is drawn."""
        entries = []
        outcomes = {call.outcome for call in self._calls}
        for outcome, meaning in _OUTCOME_MEANINGS.items():
            if outcome in outcomes:
                shape = IntervalShape.OPEN_BAR if outcome == INFO else IntervalShape.BAR
                entries.append(_LegendEntry(meaning, ShapeStyle(OUTCOME_COLORS[outcome]), shape))
        anomaly = self._anomaly
        if set(anomaly.proof.optional_ops) - set(anomaly.proof.blamed):
            meaning = (
                EARLY_EFFECT_NOTE if anomaly.proof.start_states else "its result does not matter"
            )
            style = ShapeStyle("white", TEXT_COLOR, 1.0, is_dashed=True)
            entries.append(_LegendEntry(meaning, style, IntervalShape.BAR))
        if self._faults and self.items:
            meaning = "a fault was active, or was being healed"
            entries.append(_LegendEntry(meaning, _FAULT_SHADING, IntervalShape.BAR))
        if self._events:
            meaning = "an event that the client received"
            entries.append(_LegendEntry(meaning, ShapeStyle(_EVENT_COLOR), IntervalShape.POINT))
        return entries

    def list_footnotes(self) -> list[str]:
        """Return sentences that say what the plot proves, and what it leaves out."""
        anomaly = self._anomaly
        notes = []
        if self._find_shared_sessions():
            notes.append(
                "Processes with the same session are one client. It may send a request before the "
                "previous one is answered, and they must take effect in the order of sending."
            )
        if any(self._has_several_sessions(call.invoke.process) for call in self._calls):
            notes.append(
                "One process used several sessions. Linearizability applies across sessions, but "
                "weaker guarantees, such as reading one's own writes, apply only within each."
            )
        if not anomaly.proof.cites_micro_ops and not anomaly.proof.cycle:
            notes.append(NO_CYCLE_NOTE)
        op_count = len(anomaly.proof.ops) + anomaly.proof.omitted_op_count
        if len(self._calls) < op_count:
            notes.append(
                f"Only {len(self._calls)} of the {op_count:,} operations involved are drawn."
            )
        elif anomaly.proof.verified and (anomaly.proof.start_states or not anomaly.proof.cycle):
            start = describe_start_states(anomaly.proof.start_states)
            notes.append(f"These operations have no valid order{start}.")
        if self._omitted_fault_count:
            omitted = pluralize(self._omitted_fault_count, "more fault")
            notes.append(f"The run's page shows {omitted} in this period.")
        return notes


def _select_drawn_ops(anomaly: Anomaly, calls: Mapping[int, Call]) -> list[int]:
    if anomaly.proof.edges:
        return select_counterexample_ops(anomaly, calls, len(anomaly.proof.ops) + 1)
    return select_counterexample_ops(anomaly, calls, MAX_OPS_WITHOUT_CYCLE)


def _select_nearest(
    bands: Sequence[FaultInterval], times: Sequence[Nanos], count: int
) -> list[FaultInterval]:
    """Return the `count` intervals that are nearest to any of `times`, in their original order.

    The fault that lost a write follows that write, and may be long before the read that shows it.
    """

    def measure_distance(band: FaultInterval) -> Nanos:
        return min((max(band.start - time, time - band.end, 0) for time in times), default=0)

    nearest = sorted(bands, key=measure_distance)[:count]
    return [band for band in bands if band in nearest]


def _list_times(
    anomaly: Anomaly, calls: Sequence[Call], observation_times: Sequence[Nanos]
) -> list[Nanos]:
    """Return the times at which an operation, an event or a client's period begins or ends."""
    times = list(observation_times)
    for call in calls:
        times.append(call.invoke.time)
        return_time = get_return_time(call)
        if return_time is not None:
            times.append(return_time)
    for period in anomaly.proof.list_exhibits(ClientPeriod):
        times += [period.start, period.end]
    return times


def compute_time_window(
    anomaly: Anomaly, calls: Mapping[int, Call], observation_times: Sequence[Nanos] = ()
) -> tuple[Nanos, Nanos]:
    """Return the time range to plot for an anomaly, with 10% padding on each side.

    The range covers the operations in the counterexample and all `observation_times`, which are the
    times of events such as watch events. It extends to `anomaly.next_fault_time` if that is set.
    """
    drawn = [calls[index] for index in _select_drawn_ops(anomaly, calls)]
    times = _list_times(anomaly, drawn, observation_times)
    if anomaly.next_fault_time is not None:
        times.append(anomaly.next_fault_time)

    first = min(times, default=anomaly.window[0])
    last = max(times, default=anomaly.window[1])
    padding = max((last - first) // 10, 1)
    return first - padding, max(last, first) + padding
