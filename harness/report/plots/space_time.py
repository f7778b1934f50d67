"""Draw the steps that violated a rule as a space-time diagram.

Each node has a vertical lane, and time runs downwards. Each step or fault has a row, with its words
to the right of the lanes. Rows are as tall as their text, so time is not to scale.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Sequence

from weaklink.checker.proof.exhibits import DiagramMessage, DiagramStep, SpaceTimeDiagram
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.report.palette import (
    GRID_COLOR,
    MUTED_COLOR,
    RED,
    TEXT_COLOR,
    get_fault_color,
)
from weaklink.harness.report.plots.anomaly_timeline import HEADING_FONT, MARGIN, NOTE_FONT
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import DASHES, Area, Point, ShapeStyle
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.nemesis.recorded.intervals import FaultInterval, select_faults

_MAX_FAULT_ROWS = 3
_MAX_OTHER_FAULTS = 4
_LANES_LEFT = 104.0
_MAX_LANE_WIDTH = 76.0
_MAX_LANES_WIDTH = 330.0
_ROW_GAP = 16.0
_DOT = 11.0
_MESSAGE_COLOR = "#1F5FA8"
_LANE_FONT = Font(14, weight="bold")
_TIME_FONT = Font(10, MUTED_COLOR)
_CLAIM_FONT = Font(13.5, weight="bold")
_CULPRIT_FONT = Font(13.5, RED, "bold")
_ACTION_FONT = Font(10.5, MUTED_COLOR)
_WRONG_ACTION_FONT = Font(10.5, RED)
_CHANGE_FONT = Font(10.5, "#7A4B00", "bold")
_FAULT_FONT = Font(11.5)
_STATE_FONT = Font(10.5)
_CULPRIT_STYLE = ShapeStyle("#FDECEC")
_FAULT_STYLE = ShapeStyle("#FAF3DC")
_LEGEND = (
    "A dot is a step, and an arrow a message. A dashed arrow had not arrived, and a cross means "
    "that it was lost. Time runs downwards, and is not to scale. Other steps are omitted."
)


def draw_space_time(
    sketch: Sketch, diagram: SpaceTimeDiagram, faults: Sequence[FaultInterval], top: float
) -> float:
    """Draw a diagram with the faults of its period, and return the y coordinate of its end."""
    return _SpaceTimePlot(sketch, diagram, faults).draw(top)


class _SpaceTimePlot:
    def __init__(
        self, sketch: Sketch, diagram: SpaceTimeDiagram, faults: Sequence[FaultInterval]
    ) -> None:
        self._sketch = sketch
        self._diagram = diagram
        self._right = sketch.width - MARGIN
        nodes = {step.node for step in diagram.steps}
        nodes.update(end for m in diagram.messages for end in (m.source, m.target))
        self._lane_width = min(_MAX_LANE_WIDTH, _MAX_LANES_WIDTH / len(nodes))
        self._lanes = {
            node: _LANES_LEFT + (number + 0.5) * self._lane_width
            for number, node in enumerate(sorted(nodes, key=_split_numbers))
        }
        self._text_left = _LANES_LEFT + len(nodes) * self._lane_width + 12
        self._fault_rows, self._other_faults = _select_faults(diagram, faults)
        self._step_ys: list[float] = []
        self._row_times: list[Nanos] = []  # Of steps and faults, like the next.
        self._row_ys: list[float] = []

    def draw(self, top: float) -> float:
        """Draw everything below `top`, and return where it ends."""
        for node, x in self._lanes.items():
            name = sanitize_line(node)
            scale = min(1.0, (self._lane_width - 4) / _LANE_FONT.measure(name))
            font = Font(_LANE_FONT.size * scale, weight="bold")
            self._sketch.add_label((x, top + 6), name, font, "middle")
        lanes_top = top + 20
        bottom = self._add_rows(lanes_top + _ROW_GAP)
        lanes = [[(x, lanes_top), (x, bottom)] for x in self._lanes.values()]
        self._sketch.add_lines(lanes, GRID_COLOR, 2.0)
        self._shade_faults(bottom)
        for message in reversed(self._diagram.messages):
            self._add_arrow(message)
        for step, y in zip(self._diagram.steps, self._step_ys, strict=True):
            color = RED if step.is_culprit else TEXT_COLOR
            self._sketch.add_dots([(self._lanes[step.node], y)], color, _DOT)
        return self._add_footer(bottom + 10)

    # The rows

    def _add_rows(self, y: float) -> float:
        faults = list(self._fault_rows)
        for number, step in enumerate(self._diagram.steps):
            while faults and faults[0].onset <= step.time:
                y = self._add_fault(faults.pop(0), y) + _ROW_GAP
            y = self._add_step(number, step, y) + _ROW_GAP
        return y

    def _begin_row(self, time: Nanos, y: float) -> None:
        self._row_times.append(time)
        self._row_ys.append(y)
        self._sketch.add_label((_LANES_LEFT - 6, y), f"{time / SECOND:.4f} s", _TIME_FONT, "end")

    def _add_text(self, text: str, font: Font, top: float, indent: float = 0.0) -> float:
        left = self._text_left + indent
        return self._sketch.add_paragraph(left, top, self._right - left, sanitize_line(text), font)

    def _add_step(self, number: int, step: DiagramStep, top: float) -> float:
        center = top + _CLAIM_FONT.line_height / 2
        self._begin_row(step.time, center)
        self._step_ys.append(center)
        claim = f"{number + 1}. {step.node} {step.claim}"
        if step.is_culprit:
            y = self._add_text(f"✗ {claim}", _CULPRIT_FONT, top)
        else:
            y = self._add_text(claim, _CLAIM_FONT, top)
        for position, action in enumerate(step.actions):
            font = _WRONG_ACTION_FONT if position == step.wrong_action else _ACTION_FONT
            y = self._add_text(f"then {action}" if position else action, font, y, 20)
        if step.changes:
            y = self._add_text(" · ".join(step.changes), _CHANGE_FONT, y, 20)
        if step.is_culprit:
            if difference := self._diagram.difference:
                y = self._add_text(f"The difference: {difference}", _WRONG_ACTION_FONT, y, 20)
            area = Area(MARGIN, top - 5, self._right + 6, y + 5)
            self._sketch.add_background(area, _CULPRIT_STYLE)
        return y

    def _add_fault(self, fault: FaultInterval, top: float) -> float:
        self._begin_row(fault.onset, top + _FAULT_FONT.line_height / 2)
        text = ", ".join(filter(None, (f"Fault: {fault.label}", fault.trigger)))
        if fault.ended and fault.start < fault.end <= self._diagram.steps[-1].time:
            text += f", for {format_duration(fault.end - fault.start)}"
        bottom = self._add_text(text, _FAULT_FONT, top)
        area = Area(MARGIN, top - 2, self._right + 6, bottom + 2)
        self._sketch.add_background(area, _FAULT_STYLE)
        return bottom

    def _shade_faults(self, bottom: float) -> None:
        """Shade a node's lane while it is down, paused or isolated."""
        for fault in self._fault_rows:
            if not fault.node_status:
                continue
            top = self._row_ys[self._row_times.index(fault.onset)]
            is_over = fault.ended and fault.end <= self._row_times[-1]
            end = max(top + 4, self._locate(fault.end)) if is_over else bottom
            for node, x in self._lanes.items():
                if node not in fault.nodes:
                    continue
                area = Area(x - 7, top, x + 7, min(end, self._find_return(node, fault, end)))
                self._sketch.add_background(area, ShapeStyle(get_fault_color(fault.kind)))

    def _find_return(self, node: str, fault: FaultInterval, default: float) -> float:
        """Return the y coordinate of the first step of a node that `fault` had stopped."""
        for step, y in zip(self._diagram.steps, self._step_ys, strict=True):
            if step.node == node and step.time > fault.onset and fault.node_status != "isolated":
                return y
        return default

    # The messages

    def _locate(self, time: Nanos) -> float:
        """Return a y coordinate between the rows that precede and follow `time`."""
        count = bisect_right(self._row_times, time)
        if count == len(self._row_ys):
            return self._row_ys[-1] + _ROW_GAP + 2
        return self._row_ys[count] - _ROW_GAP - 2

    def _add_arrow(self, message: DiagramMessage) -> None:
        if message.source == message.target:
            return  # The step's text has it.
        has_arrived = message.received is not None
        if message.sending_step is not None:
            start_y = self._step_ys[message.sending_step]
            end_y = start_y + _ROW_GAP
        else:
            start_y = end_y = self._locate(message.sent)
        if message.receiving_step is not None:
            end_y = self._step_ys[message.receiving_step]
            start_y = min(start_y, end_y - _ROW_GAP)
        elif message.received is not None:
            count = bisect_right(self._row_times, message.received)
            end_y = max(end_y, self._row_ys[count - 1] + _ROW_GAP)
        start = (self._lanes[message.source], start_y)
        end = (self._lanes[message.target], end_y)
        color = RED if message.is_culprit else _MESSAGE_COLOR
        if message.is_lost:
            self._add_cross(_interpolate(start, end, 0.75), color)
            self._sketch.add_arrow([start, _interpolate(start, end, 0.65)], color, 1.8, DASHES)
            return
        length = max(abs(end[0] - start[0]), end_y - start_y)
        tip = _interpolate(start, end, 1 - _DOT / 2 / length)
        self._sketch.add_arrow([start, tip], color, 1.8, () if has_arrived else DASHES)

    def _add_cross(self, center: Point, color: str) -> None:
        x, y = center
        strokes = [[(x - 4, y - 4), (x + 4, y + 4)], [(x - 4, y + 4), (x + 4, y - 4)]]
        self._sketch.add_lines(strokes, color, 2.0)

    # The footer

    def _add_footer(self, y: float) -> float:
        lines = [
            (f"{node} afterwards:", " · ".join(f"{name} {value}" for name, value in state.items()))
            for node, state in self._diagram.states.items()
        ]
        if self._other_faults:
            labels = list(dict.fromkeys(fault.label for fault in self._other_faults))
            if len(labels) > _MAX_OTHER_FAULTS:
                labels[_MAX_OTHER_FAULTS:] = [f"{len(labels) - _MAX_OTHER_FAULTS} more"]
            lines.append(("Other faults:", "; ".join(labels)))
        if self._diagram.harm:
            lines.append(("The harm:", self._diagram.harm))
        left = MARGIN + max((HEADING_FONT.measure(name) for name, _ in lines), default=0) + 8
        for name, text in lines:
            self._sketch.add_text(MARGIN, y, sanitize_line(name), HEADING_FONT)
            width = self._right - left
            y = self._sketch.add_paragraph(left, y, width, sanitize_line(text), _STATE_FONT) + 3
        return self._sketch.add_paragraph(MARGIN, y + 4, self._right - MARGIN, _LEGEND, NOTE_FONT)


def _select_faults(
    diagram: SpaceTimeDiagram, faults: Sequence[FaultInterval]
) -> tuple[list[FaultInterval], list[FaultInterval]]:
    """Return the faults that get a row, in order, and the others of the diagram's period.

    A row goes to the latest faults that hit a node after its first step, except background ones.
    Those that hit the node that broke the rule come first.
    """
    start = min(diagram.steps[0].time, *(message.sent for message in diagram.messages), 1 << 62)
    end = diagram.steps[-1].time
    active = [f for f in select_faults(faults) if f.onset <= end and f.delays_end >= start]
    direct = []
    for fault in active:
        nodes = {step.node for step in diagram.steps if step.time <= fault.end}
        if not fault.type.is_background and (nodes.intersection(fault.nodes) or fault.groups):
            direct.append(fault)
    culprits = {step.node for step in diagram.steps if step.is_culprit}
    direct.sort(key=lambda fault: (not culprits.isdisjoint(fault.nodes), fault.onset))
    rows = sorted(direct[-_MAX_FAULT_ROWS:], key=lambda fault: fault.onset)
    return rows, [fault for fault in active if fault not in rows]


def _interpolate(start: Point, end: Point, fraction: float) -> Point:
    return start[0] + (end[0] - start[0]) * fraction, start[1] + (end[1] - start[1]) * fraction


def _split_numbers(name: str) -> list[str]:
    """Return a key that sorts n2 before n10."""
    return [part.zfill(9) if part.isdecimal() else part for part in re.split(r"(\d+)", name)]
