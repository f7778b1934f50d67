"""Draw when the operations and events of a proof happened, and the faults of that time."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.proof.exhibits import ClientPeriod
from weaklink.harness.base.durations import Nanos, format_precise_time
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.history.formatting import format_client, format_unquoted
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import FAIL, INFO, OK, Op, ProcessId
from weaklink.harness.report import fault_bands
from weaklink.harness.report.palette import (
    GRID_COLOR,
    MUTED_COLOR,
    OUTCOME_COLORS,
    RED,
    TEXT_COLOR,
    get_fault_color,
)
from weaklink.harness.report.plots.dependency_graph import ARROW_WIDTH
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
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.swimlanes import (
    MARK_COLORS,
    WATCH_EVENT_MARK,
    build_marks,
    get_return_time,
)
from weaklink.nemesis.catalog import PAUSE
from weaklink.nemesis.recorded.intervals import (
    EPISODE_KIND,
    TENURE_KIND,
    FaultInterval,
    select_faults,
)

MARGIN = 22.0
LANES_LEFT = 118.0
HEADING_FONT = Font(11, weight="bold")
NOTE_FONT = Font(9, MUTED_COLOR)
OP_FONT = Font(9.5, "black", "bold")
_MAX_FAULTS = 6
_MAX_EPISODES = 3
_MAX_TENURES = 4
_TICK_FONT = Font(8, MUTED_COLOR)
_CONTEXT_FONT = Font(8.5)
_EVENT_COLOR = MARK_COLORS[WATCH_EVENT_MARK]
_FAULT_SHADING = ShapeStyle("#FAF3DC", opacity=0.8)
_PERIOD_STYLE = ShapeStyle(PAUSE.color)
_OUTCOME_MEANINGS = {
    OK: "succeeded (✓), or returned a value (→)",
    INFO: "no answer (?): may take effect at any later time",
    FAIL: "refused or failed (✗): must have changed nothing",
}


class LegendEntry(Struct, frozen=True):
    """A symbol and its meaning. The symbol is an arrow if `shape` is None."""

    meaning: str
    style: ShapeStyle
    shape: IntervalShape | None


def draw_legend(sketch: Sketch, entries: Sequence[LegendEntry], top: float, right: float) -> float:
    """Add the entries in as many lines as they need, and return where they end."""
    symbol_width = 24.0
    line_height = NOTE_FONT.line_height + 3
    x = MARGIN
    for entry in entries:
        if x > MARGIN and x + symbol_width + NOTE_FONT.measure(entry.meaning) > right:
            x = MARGIN
            top += line_height
        y = top + NOTE_FONT.line_height / 2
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
        x = sketch.add_text(x + symbol_width, top, entry.meaning, NOTE_FONT) + 16
    return top + line_height


class AnomalyTimeline:
    """The lanes of an anomaly's plot, which end at the x coordinate `right`."""

    def __init__(self, view: ProofView, bands: Sequence[FaultInterval], right: float) -> None:
        self._view = view
        self._right = right
        self._calls = view.plotted_calls
        self._events = [event for event in view.events if event.session is not UNSET]
        self._start, self._end = view.window
        self._scale = build_time_scale([self._start, *view.times, self._end], LANES_LEFT, right)

        visible = fault_bands.select_overlapping(bands, self._start, self._end)
        faults = select_faults(visible)
        self._faults = view.select_nearest(faults, _MAX_FAULTS)
        self._omitted_fault_count = len(faults) - len(self._faults)
        tenures = [band for band in visible if band.kind == TENURE_KIND]
        self._tenures = view.select_nearest(tenures, _MAX_TENURES)
        episodes = [band for band in visible if band.kind == EPISODE_KIND]
        self._episodes = view.select_nearest(episodes, _MAX_EPISODES)

    @property
    def is_empty(self) -> bool:
        """Whether there is no operation or event to draw."""
        return not self._calls and not self._events

    def draw(self, sketch: Sketch, top: float) -> float:
        """Add the lanes and the time axis to a sketch, and return where they end."""
        width = self._right - MARGIN
        top = sketch.add_paragraph(MARGIN, top, width, "What happened", HEADING_FONT)
        explanation = "Each bar runs from a request to its answer."
        if not self._calls:
            explanation = "No request is involved."
        if self._view.is_timed and not self._scale.is_linear:
            explanation += " Time is in order, but not to scale."
        top = sketch.add_paragraph(MARGIN, top, width, explanation, NOTE_FONT) + 8

        context = [
            Lane(name, "", [self._build_band_interval(band) for band in bands])
            for name, bands in (
                ("episodes", self._episodes),
                ("roles", self._tenures),
                ("faults", self._faults),
            )
            if bands
        ]
        area = Area(LANES_LEFT, top, self._right, top)
        clients_top = draw_lanes(sketch, context, MARGIN, area)
        area = Area(LANES_LEFT, clients_top, self._right, clients_top)
        bottom = draw_lanes(sketch, self._build_client_lanes(), MARGIN, area)
        for band in fault_bands.merge_bands([replace(band, kind="fault") for band in self._faults]):
            left, right = compute_x_range(band, self._scale, LANES_LEFT, self._right)
            sketch.add_background(Area(left, clients_top, right, bottom), _FAULT_SHADING)
        for time in self._view.times:
            sketch.add_guide(self._scale(time), clients_top, bottom + 4, GRID_COLOR)
        return self._add_axis(sketch, bottom)

    def _add_axis(self, sketch: Sketch, y: float) -> float:
        """Add the axis, with as many of its times as there is space for."""
        sketch.add_line([(LANES_LEFT, y), (self._right, y)], MUTED_COLOR, 0.9)
        free_x = MARGIN
        previous = ""
        for time in self._view.times:
            text = self._format_time(time)
            width = _TICK_FONT.measure(text)
            left = min(self._scale(time) - width / 2, self._right + 10 - width)
            if text != previous and left >= free_x:
                free_x = sketch.add_text(left, y + 6, text, _TICK_FONT) + 8
                previous = text
        return y + 6 + _TICK_FONT.line_height

    def _format_time(self, time: Nanos) -> str:
        return format_precise_time(time) if self._view.is_timed else f"entry {time}"

    def _build_band_interval(self, band: FaultInterval) -> LaneInterval:
        label = band.label
        if band.start < self._start:
            label += f", since {self._format_time(band.start) if band.start else 'the start'}"
        left, right = compute_x_range(band, self._scale, LANES_LEFT, self._right)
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
            for period in self._view.proof.list_exhibits(ClientPeriod):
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
        view = self._view
        index = call.invoke.index
        fill = OUTCOME_COLORS[call.outcome]
        if index in view.proof.blamed:
            style = ShapeStyle(fill, RED, 2.2)
        else:
            style = ShapeStyle(fill, TEXT_COLOR, 1.0, is_dashed=index in view.proof.optional_ops)
        tag = self._format_tag(index)

        item = self._view.items[index]
        label = item.name if view.is_about_transactions else item.label
        if names_node and call.served_by:
            label += f" · {sanitize_line(call.served_by)}"
        if call.last_op.session is not UNSET and self._has_several_sessions(call.invoke.process):
            label += f" · session {format_unquoted(call.last_op.session)}"
        position = view.proof.positions.get(index)
        if position:
            label += f" · {sanitize_line(position)}"
        start = self._scale(call.invoke.time)
        return_time = get_return_time(call)
        if return_time is None:
            return LaneInterval(
                start, self._right, label, OP_FONT, style, IntervalShape.OPEN_BAR, tag
            )
        return LaneInterval(start, self._scale(return_time), label, OP_FONT, style, tag=tag)

    def _build_event_interval(self, event: Op) -> LaneInterval:
        x = self._scale(event.time)
        font = Font(9, _EVENT_COLOR, "bold")
        item = self._view.items[event.index]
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
        if index not in self._view.proof.blamed[:1]:
            return ""
        return self._view.label or "fits no valid order"

    def list_legend_entries(self) -> list[LegendEntry]:
        """Return an entry for each kind of operation and event that is drawn."""
        entries = []
        outcomes = {call.outcome for call in self._calls}
        for outcome, meaning in _OUTCOME_MEANINGS.items():
            if outcome in outcomes:
                shape = IntervalShape.OPEN_BAR if outcome == INFO else IntervalShape.BAR
                entries.append(LegendEntry(meaning, ShapeStyle(OUTCOME_COLORS[outcome]), shape))
        view = self._view
        if set(view.proof.optional_ops) - set(view.proof.blamed):
            style = ShapeStyle("white", TEXT_COLOR, 1.0, is_dashed=True)
            entries.append(LegendEntry(view.optional_note, style, IntervalShape.BAR))
        if self._faults and not self.is_empty:
            meaning = "a fault was active, or was being healed"
            entries.append(LegendEntry(meaning, _FAULT_SHADING, IntervalShape.BAR))
        if self._events:
            meaning = "an event that the client received"
            entries.append(LegendEntry(meaning, ShapeStyle(_EVENT_COLOR), IntervalShape.POINT))
        return entries

    def list_footnotes(self) -> list[str]:
        """Return sentences that say what the plot proves, and what it leaves out."""
        view = self._view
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
        if len(self._calls) < view.op_count:
            notes.append(
                f"Only {len(self._calls)} of the {view.op_count:,} operations involved are drawn."
            )
        elif view.proof.verified and (view.proof.start_states or not view.proof.cycle):
            notes.append(f"These operations have no valid order{view.start_clause}.")
        if self._omitted_fault_count:
            omitted = pluralize(self._omitted_fault_count, "more fault")
            notes.append(f"The report shows {omitted} in this period.")
        return notes
