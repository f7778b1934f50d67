"""Draw what each node was, and which requests it served, from the faults to an incident."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from statistics import median_low

from msgspec.structs import replace

from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.base.durations import Nanos, format_time
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.report import fault_bands
from weaklink.harness.report.incidents.incident import Incident, IncidentMark
from weaklink.harness.report.incidents.node_facts import describe_periods, get_request_node
from weaklink.harness.report.incidents.records import RunRecords
from weaklink.harness.report.palette import (
    GRID_COLOR,
    MUTED_COLOR,
    OUTCOME_COLORS,
    RED,
    TEXT_COLOR,
    get_fault_color,
)
from weaklink.harness.report.plots.anomaly_timeline import LANES_LEFT, MARGIN, LegendEntry
from weaklink.harness.report.plots.fault_strips import compute_x_range
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.lanes import IntervalShape, Lane, LaneInterval, draw_lanes
from weaklink.harness.report.plots.shapes import Area, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.report.plots.time_scale import build_time_scale
from weaklink.nemesis.catalog import DataEffect
from weaklink.nemesis.recorded.intervals import (
    EPISODE_KIND,
    LEADING_ROLES,
    FaultInterval,
    select_faults,
)
from weaklink.nemesis.recorded.node_periods import (
    CRASHED,
    DOWN,
    ISOLATED,
    PAUSED,
    STARTING,
    NodePeriod,
)

MAX_NODES = 12
_MAX_FAULTS = 4
_MAX_LEAD_RATIO = 8  # A fault that began this many times earlier than the others is cut off.
_MAX_EPISODES = 3
_BAR_HEIGHT = 17.0  # All lengths are in points.
_TICK_HEIGHT = 5.0
_STRIPE_HEIGHT = 3.0
_LANE_PADDING = 6.0
_END_PADDING = 50.0  # After the last mark.
_BAND_FONT = Font(8.5)
_TICK_FONT = Font(8, MUTED_COLOR)
_MARK_FONT = Font(9, "white", "bold")
_NAME_FONTS = {False: Font(9.5, weight="bold"), True: Font(9.5, RED, "bold")}  # By being wrong.
_LEADING_STYLE = ShapeStyle("#BFE3C0", "white", 0.5)
_RUNNING_STYLE = ShapeStyle("#E9ECEF", "white", 0.5)
_DISTURBED_STYLE = ShapeStyle("#E09B00")
_DEAD_STYLE = ShapeStyle("#4A525C")
_REQUEST_COLORS = {True: OUTCOME_COLORS["ok"], False: RED}  # By being served.
_DISTURBANCES = {ISOLATED, PAUSED}
_SHOWN_CONDITIONS = {*_DISTURBANCES, DOWN, CRASHED, STARTING}  # The faults' lane has the others.
_MEANINGS = {
    _LEADING_STYLE: "leader, head or tail",
    _DISTURBED_STYLE: "isolated or paused",
    _DEAD_STYLE: "not running",
    ShapeStyle(_REQUEST_COLORS[True]): "a served request through the node",
    ShapeStyle(_REQUEST_COLORS[False]): "a request that failed or got no answer",
}


class NodeTimeline:
    """The lanes of an incident's plot, which end at the x coordinate `right`.

    Attributes:
        notes: Sentences about how to read the lanes, and what they leave out.
    """

    def __init__(
        self, incident: Incident, records: RunRecords, bands: Sequence[FaultInterval], right: float
    ) -> None:
        self._incident = incident
        self._records = records
        self._right = right
        self._styles: set[ShapeStyle] = set()
        moments = [time for mark in incident.marks for time in (mark.start, mark.end)]
        self._faults = _select_faults(bands, incident)
        first = _choose_first_time(self._faults, min(moments))
        last = self._end = max(moments)
        self._start = min(first, 0)
        if self._faults:  # Show a little of the time before them.
            lead = max(min(moments), min(self._faults[0].end, last)) - first
            self._start = max(first - lead // 10, self._start)
        bounds = [time for fault in self._faults for time in (fault.start, fault.end)]
        self._times = [*moments, *(time for time in bounds if first <= time < last)]
        self._scale = build_time_scale(
            [self._start, *self._times], LANES_LEFT, right - _END_PADDING
        )

        episodes = [band for band in bands if band.kind == EPISODE_KIND]
        self._episodes = fault_bands.select_overlapping(episodes, first, last)[-_MAX_EPISODES:]
        named = {*incident.nodes, *(mark.node for mark in incident.marks)}
        kept = sorted(records.periods, key=lambda node: node not in named)[:MAX_NODES]
        self._nodes = [node for node in records.periods if node in kept]

        self.notes = [] if self._scale.is_linear else ["Time is in order, but not to scale."]
        all_faults = fault_bands.select_overlapping(select_faults(bands), self._start, last)
        omitted = {
            "more fault": len([fault for fault in all_faults if fault not in self._faults]),
            "more node": len(records.periods) - len(self._nodes),
        }
        self.notes += [
            f"The report lists {pluralize(count, noun)}."
            for noun, count in omitted.items()
            if count
        ]

    def draw(self, sketch: Sketch, top: float) -> float:
        """Add the lanes and the time axis to a sketch, and return where they end."""
        lanes = [
            Lane(name, "", [self._build_band_interval(band) for band in bands])
            for name, bands in (("episodes", self._episodes), ("faults", self._faults))
            if bands
        ]
        y = draw_lanes(sketch, lanes, MARGIN, Area(LANES_LEFT, top, self._right, top))
        sketch.add_line([(MARGIN, y), (self._right, y)], GRID_COLOR, 0.5)
        marks = self._incident.marks
        for node in self._nodes:
            y = self._draw_node(sketch, node, y + _LANE_PADDING)
            y = self._draw_marks(sketch, [mark for mark in marks if mark.node == node], y)
        if others := [mark for mark in marks if mark.node not in self._nodes]:
            y += _LANE_PADDING
            sketch.add_line([(MARGIN, y), (self._right, y)], GRID_COLOR, 0.5)
            sketch.add_text(MARGIN, y + 8, "cluster", _NAME_FONTS[False])
            y = self._draw_marks(sketch, others, y + 1)
        return self._draw_axis(sketch, y + _LANE_PADDING)

    def list_legend_entries(self) -> list[LegendEntry]:
        """Return an entry for each color that `draw` has used."""
        return [
            LegendEntry(meaning, style, IntervalShape.BAR)
            for style, meaning in _MEANINGS.items()
            if style in self._styles
        ]

    def _build_band_interval(self, band: FaultInterval) -> LaneInterval:
        left, right = compute_x_range(band, self._scale, LANES_LEFT, self._right)
        label = f"{band.label}, when {sanitize_line(band.trigger)}" if band.trigger else band.label
        if band.start < self._start and band.kind != EPISODE_KIND:
            label += f", since {format_time(band.start)}"
        if band.end > self._end:
            right = self._right
        style = ShapeStyle(get_fault_color(band.kind), "white", 0.8)
        return LaneInterval(left, right, label, _BAND_FONT, style)

    def _draw_node(self, sketch: Sketch, node: str, top: float) -> float:
        """Add a node's periods with its requests below them, and return where they end."""
        font = _NAME_FONTS[node in self._incident.nodes]
        name_width = LANES_LEFT - MARGIN - 8
        name_end = sketch.add_paragraph(MARGIN, top + 2, name_width, sanitize_line(node), font)
        visible = [
            replace(period, faults=tuple(sorted(_SHOWN_CONDITIONS.intersection(period.faults))))
            for period in self._records.periods[node]
            if period.start <= self._end
        ]
        visible = [period for period in visible[:-1] if period.end > self._start] + visible[-1:]
        for _, group in groupby(visible, key=_get_appearance):
            same = list(group)
            right = self._right if same[-1] is visible[-1] else self._scale(same[-1].end)
            area = Area(self._scale(same[0].start), top, right, top + _BAR_HEIGHT)
            self._draw_periods(sketch, same, area)
        bottom = top + _BAR_HEIGHT

        requests = get_ledger(self._records.history).requests
        for is_served, color in _REQUEST_COLORS.items():
            xs = {
                round(self._scale(request.start))
                for request in requests
                if get_request_node(request) == node and request.is_served is is_served
                if self._start <= request.start <= self._end
            }
            if xs:
                self._styles.add(ShapeStyle(color))
                ticks = [((x, bottom + 1), (x, bottom + 1 + _TICK_HEIGHT)) for x in sorted(xs)]
                sketch.add_lines(ticks, color, 1.2)
                bottom += _TICK_HEIGHT + 1
        return max(bottom, name_end)

    def _draw_periods(self, sketch: Sketch, periods: Sequence[NodePeriod], area: Area) -> None:
        first = periods[0]
        style = _choose_style(first)
        self._styles.add(style)
        sketch.add_background(area, style)
        if _DISTURBANCES.intersection(first.faults):
            self._styles.add(_DISTURBED_STYLE)
            stripe = replace(area, top=area.top - _STRIPE_HEIGHT, bottom=area.top)
            sketch.add_background(stripe, _DISTURBED_STYLE)
        font = Font(8.5, "white" if first.is_dead else TEXT_COLOR)
        labels = (describe_periods(periods), ", ".join(first.faults) or first.role)
        label = next((text for text in labels if font.measure(text) <= area.width - 6), "")
        sketch.add_label((area.left + 3, area.top + _BAR_HEIGHT / 2), label, font)

    def _draw_marks(self, sketch: Sketch, marks: Iterable[IncidentMark], top: float) -> float:
        """Add each mark in a row of its own, and return where they end."""
        for mark in marks:
            color = RED if mark.is_wrong else TEXT_COLOR
            left = self._scale(mark.start)
            right = self._scale(mark.end)
            label = _MARK_FONT.truncate(sanitize_line(mark.label), self._right - LANES_LEFT - 12)
            width = _MARK_FONT.measure(label) + 12
            label_left = min(max((left + right - width) / 2, LANES_LEFT), self._right - width)
            y = top + 7
            if right - left > 8:
                bracket = [(left, top + 1), (left, y - 2), (right, y - 2), (right, top + 1)]
                sketch.add_line(bracket, color, 2)
            else:
                sketch.add_polygon([(left, top), (left - 5, y), (left + 5, y)], ShapeStyle(color))
            top = y + _MARK_FONT.line_height + 3
            sketch.add_box(Area(label_left, y - 1, label_left + width, top), ShapeStyle(color))
            sketch.add_text(label_left + 6, y + 1, label, _MARK_FONT)
            top += 2
        return top

    def _draw_axis(self, sketch: Sketch, y: float) -> float:
        """Add the axis, with as many of its times as there is space for. The marks' come first."""
        sketch.add_line([(LANES_LEFT, y), (self._right, y)], MUTED_COLOR, 0.9)
        taken: list[tuple[float, float]] = []
        for time in self._times:
            x = self._scale(time)
            text = format_time(time)
            width = _TICK_FONT.measure(text)
            left = min(x - width / 2, self._right + 10 - width)
            if all(left > end + 8 or left + width < start - 8 for start, end in taken):
                taken.append((left, left + width))
                sketch.add_line([(x, y), (x, y + 3)], MUTED_COLOR, 0.9)
                sketch.add_text(left, y + 5, text, _TICK_FONT)
        return y + 5 + _TICK_FONT.line_height


def _select_faults(bands: Sequence[FaultInterval], incident: Incident) -> list[FaultInterval]:
    """Return the faults nearest to the incident's marks.

    They include the last one that took out a node of the incident, and the last that cost it data.
    The checks after an episode show that it left no damage, so earlier episodes are left out.
    """
    moments = [mark.start for mark in incident.marks]
    last = max(mark.end for mark in incident.marks)
    episode_starts = (band.start for band in bands if band.kind == EPISODE_KIND)
    since = max((start for start in episode_starts if start <= min(moments)), default=0)
    faults = [
        fault
        for fault in select_faults(bands)
        if fault.onset <= last and (fault.end >= since or not fault.ended)
    ]

    def measure_distance(fault: FaultInterval) -> tuple[Nanos, Nanos]:
        end = fault.end if fault.ended else last
        return min(max(fault.start - time, time - end, 0) for time in moments), -fault.start

    own = [fault for fault in faults if not set(fault.nodes).isdisjoint(incident.nodes)]
    outages = [fault for fault in own if fault.node_status]
    losses = [fault for fault in own if fault.type.data_effect is not DataEffect.NONE]
    required = [*outages[-1:], *losses[-1:]]
    ranked = sorted(faults, key=lambda fault: (fault not in required, measure_distance(fault)))
    return [fault for fault in faults if fault in ranked[:_MAX_FAULTS]]


def _choose_first_time(faults: Sequence[FaultInterval], moment: Nanos) -> Nanos:
    """Return the start of the earliest fault before `moment`, unless that would crowd the rest."""
    leads = [moment - fault.start for fault in faults if fault.start < moment]
    if not leads:
        return moment
    ends = [moment - fault.end for fault in faults if fault.ended]  # Each must remain visible.
    limit = _MAX_LEAD_RATIO * max([median_low(leads), *ends])
    return moment - max(lead for lead in (*leads, *ends) if lead <= limit)


def _get_appearance(period: NodePeriod) -> tuple[object, ...]:
    return period.role, period.is_from_before_restart, period.faults


def _choose_style(period: NodePeriod) -> ShapeStyle:
    if period.is_dead:
        return _DEAD_STYLE
    return _LEADING_STYLE if period.role in LEADING_ROLES else _RUNNING_STYLE
