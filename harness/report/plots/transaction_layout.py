"""Lay out the proof of a transaction anomaly, for both the plot and the page.

Each transaction is a row of cells, which wraps into several *lines*. It has a cell for each
micro-operation on a key that the proof cites, and a last one that counts the others.
Edges never cross a cell. They run in the *channels* between lines, where each has its own
horizontal track, and pass other lines in a *gutter* at the side. Channel n is above line n. An
edge's label is above its first track, in the nearest space that no edge crosses.

The unit is the CSS pixel, and y grows downwards. All text is monospaced, so that its width is known
without a font.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise
from math import inf

from msgspec import Struct

from weaklink.checker.proof.proof import CONFLICT, ProofEdge
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.formatting import format_route
from weaklink.harness.history.history import Call
from weaklink.harness.history.micro_op_text import MarkedText, format_micro_op, list_micro_ops
from weaklink.harness.history.op import FAIL, INFO
from weaklink.harness.history.values import value_key
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Point
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.transaction_text import find_cited_micro_ops, format_arrow_label

LAYOUT_FONT = Font(12, is_monospaced=True)
_WRAP_WIDTH = 800
_PADDING = 5  # Between a box and its text.
_GAP = 3  # Around a cell.
_CELL_HEIGHT = 20
_TRACK_HEIGHT = 8
_LABEL_HEIGHT = 16
_LABEL_CLEARANCE = 6  # Between a label and a vertical segment.
_CHANNEL_MARGIN = 10  # Above and below the tracks. An arrowhead fits in it.
_GUTTER_SPACING = 10
_PORT_SPACING = 30  # The preferred distance between the vertical segments in a channel.
_ARROW_LENGTH = 8
_OUTCOME_SUFFIXES = {FAIL: ", aborted", INFO: ", outcome unknown"}


class LayoutBox(Struct):
    """A rectangle, with a line of text in its center."""

    x: float
    y: float
    width: float
    height: float
    text: str = ""

    @property
    def right(self) -> float:
        return self.x + self.width

    @property
    def bottom(self) -> float:
        return self.y + self.height

    @property
    def center(self) -> float:
        return self.x + self.width / 2


class MicroOpCell(Struct, frozen=True):
    """A micro-operation, or the count of those that are omitted, whose `position` is None.

    `marks` lie behind the list elements that the proof cites.
    """

    box: LayoutBox
    position: int | None
    is_cited: bool
    marks: list[LayoutBox]


class TransactionRow(Struct, frozen=True):
    """A transaction. `op` is its invocation index, and `caption` has its process and outcome."""

    op: int
    frame: LayoutBox
    name: LayoutBox
    caption: LayoutBox
    cells: list[MicroOpCell]


class ProofArrow(Struct, frozen=True):
    """The line of an edge.

    Attributes:
        edge: The edge of the proof.
        points: The corners of the line.
        head: A triangle, or nothing if the edge has no direction.
        label: The edge's number and meaning.
        leader: The ends of a line from the edge to a label that is not next to it, or nothing.
    """

    edge: ProofEdge
    points: list[Point]
    head: list[Point]
    label: LayoutBox
    leader: list[Point]


class TransactionLayout(Struct, frozen=True):
    """A graph that extends from `left` to `left + width`, and from 0 to `height`."""

    left: float
    width: float
    height: float
    rows: list[TransactionRow]
    arrows: list[ProofArrow]

    @property
    def cell_texts(self) -> list[str]:
        return [cell.box.text for row in self.rows for cell in row.cells]


class _Anchor(Struct, frozen=True):
    """A cell or a row's frame. Edges attach to `box`, between its left side and `right`."""

    box: LayoutBox
    right: float
    first_line: int
    last_line: int


class _Port(Struct, frozen=True):
    """The point at which an edge leaves an anchor for the channel above or below it."""

    anchor: _Anchor
    channel: int
    x: float

    @property
    def is_below(self) -> bool:
        return self.channel > self.anchor.last_line

    @property
    def point(self) -> Point:
        return self.x, self.anchor.box.bottom if self.is_below else self.anchor.box.y


class _Route(Struct):
    """The course of the edge at `index`. `track_y` has its height in each channel."""

    index: int
    edge: ProofEdge
    source: _Port
    target: _Port
    gutter_x: float | None = None
    track_y: dict[int, float] = {}

    @property
    def channels(self) -> range:
        first, last = sorted((self.source.channel, self.target.channel))
        return range(first, last + 1)

    @property
    def points(self) -> list[Point]:
        start_y = self.track_y[self.source.channel]
        end_y = self.track_y[self.target.channel]
        points = [self.source.point, (self.source.x, start_y)]
        if self.gutter_x is not None:
            points += [(self.gutter_x, start_y), (self.gutter_x, end_y)]
        return [*points, (self.target.x, end_y), self.target.point]


def lay_out_transactions(view: ProofView) -> TransactionLayout:
    """Lay out a row for each transaction of a proof, and an arrow for each edge with a `kind`."""
    return _LayoutBuilder(view).build()


class _LayoutBuilder:
    """Chooses all x coordinates first, because the routes decide how high each channel is."""

    def __init__(self, view: ProofView) -> None:
        self._proof = view.proof
        self._calls = view.calls
        self._lines: list[list[LayoutBox]] = []
        self._anchors: dict[tuple[int, int | None], _Anchor] = {}
        self._verticals: dict[int, list[float]] = defaultdict(list)  # Their x, by channel.
        self._cited_keys = {
            value_key(list_micro_ops(view.calls[op])[position][1])
            for op in view.proof.ops
            for position in find_cited_micro_ops(view.proof, op)
        }
        self._appends = {
            (value_key(key), value_key(value))
            for op in view.proof.ops
            for f, key, value in list_micro_ops(view.calls[op])
            if f == "append"
        }

    def build(self) -> TransactionLayout:
        names = self._proof.names
        captions = {op: _format_caption(self._calls[op]) for op in names}
        indent = max(LAYOUT_FONT.measure(names[op] + captions[op]) for op in names) + 4 * _PADDING
        rows = [self._add_row(op, names[op], captions[op], indent) for op in names]
        right = max(box.right for line in self._lines for box in line) + _GAP
        routes = [
            self._choose_ports(index, edge)
            for index, edge in enumerate(self._proof.edges)
            if edge.kind
        ]
        self._assign_gutters(routes, right)
        height = self._stack_lines(rows, routes)
        for row in rows:
            last_line = self._lines[self._anchors[row.op, None].last_line]
            row.frame.y = row.name.y - _GAP
            row.frame.width = right
            row.frame.height = last_line[0].bottom + _GAP - row.frame.y
        segments = [segment for route in routes for segment in pairwise(route.points)]
        arrows = [_make_arrow(route, segments) for route in routes]
        xs = [0, right]
        for arrow in arrows:
            xs += [arrow.label.x, arrow.label.right, *(x for x, _ in arrow.points)]
        return TransactionLayout(min(xs) - _GAP, max(xs) - min(xs) + 2 * _GAP, height, rows, arrows)

    def _add_row(self, op: int, name: str, caption: str, indent: float) -> TransactionRow:
        call = self._calls[op]
        cited = find_cited_micro_ops(self._proof, op)
        name_box = _make_text_box(name, 0)
        caption_box = _make_text_box(caption, name_box.right)
        first_line = len(self._lines)
        self._lines.append([name_box, caption_box])
        cells = []
        x = indent
        for position, content in self._format_cells(call, cited).items():
            box = _make_text_box(content.text, x)
            if box.right > _WRAP_WIDTH and x > indent:
                self._lines.append([])
                box.x = indent
            marks = _make_marks(content, box.x + _PADDING)
            cells.append(MicroOpCell(box, position, position in cited, marks))
            line = len(self._lines) - 1
            self._lines[line] += [box, *marks]
            self._anchors[op, position] = _Anchor(box, box.right, line, line)
            x = box.right + _GAP
        frame = LayoutBox(0, 0, 0, 0)
        self._anchors[op, None] = _Anchor(frame, indent, first_line, len(self._lines) - 1)
        return TransactionRow(op, frame, name_box, caption_box, cells)

    def _format_cells(
        self, call: Call, cited: Mapping[int, Collection[int]]
    ) -> dict[int | None, MarkedText]:
        """Return the content of a row's cells, by their `position`."""
        micro_ops = list_micro_ops(call)
        contents: dict[int | None, MarkedText] = {}
        for position, (_, key, _) in enumerate(micro_ops):
            if value_key(key) in self._cited_keys:
                elements = cited.get(position, ())
                shown = self._select_elements(call, position, elements)
                contents[position] = format_micro_op(call, position, elements, shown)
        if omitted := len(micro_ops) - len(contents):
            contents[None] = MarkedText(f"+ {omitted} on other keys")
        return contents

    def _select_elements(self, call: Call, position: int, cited: Collection[int]) -> list[int]:
        """Return the further positions of a list that show what it lacks, and where it differs.

        These are the appends of the drawn transactions, and the predecessors of `cited` elements.
        """
        f, key, elements = list_micro_ops(call)[position]
        if f != "r" or not isinstance(elements, (list, tuple)):
            return []
        return [
            index
            for index, element in enumerate(elements)
            if index + 1 in cited or (value_key(key), value_key(element)) in self._appends
        ]

    def _choose_ports(self, index: int, edge: ProofEdge) -> _Route:
        """Attach an edge to the sides of its anchors that face each other, or else below both."""
        source = self._anchors[edge.source.op, edge.source.position]
        target = self._anchors[edge.target.op, edge.target.position]
        start_channel = source.last_line + 1
        end_channel = target.last_line + 1
        if source.last_line < target.first_line:
            end_channel = target.first_line
        elif target.last_line < source.first_line:
            start_channel = source.first_line
        shared_left = max(source.box.x, target.box.x)
        shared_right = min(source.right, target.right)
        if start_channel == end_channel and shared_right - shared_left >= _PORT_SPACING:
            start_x = self._reserve_vertical(start_channel, shared_left, shared_right)
            end_x = start_x
        else:
            start_x = self._reserve_vertical(start_channel, source.box.x, source.right)
            end_x = self._reserve_vertical(end_channel, target.box.x, target.right)
        start = _Port(source, start_channel, start_x)
        return _Route(index, edge, start, _Port(target, end_channel, end_x))

    def _reserve_vertical(self, channel: int, left: float, right: float) -> float:
        taken = self._verticals[channel]
        x = _find_free_x(left + _PADDING, right - _PADDING, taken, _PORT_SPACING)
        taken.append(x)
        return x

    def _assign_gutters(self, routes: Sequence[_Route], right: float) -> None:
        """Lead edges between whole transactions along the left, and others along the right."""
        for route in sorted(routes, key=lambda route: len(route.channels)):
            if len(route.channels) == 1:
                continue
            x = right
            step = _GUTTER_SPACING
            if route.edge.source.position is None:
                x = 0
                step = -_GUTTER_SPACING
            x += step
            while any(x in self._verticals[channel] for channel in route.channels):
                x += step
            route.gutter_x = x
            for channel in route.channels:
                self._verticals[channel].append(x)

    def _stack_lines(self, rows: Sequence[TransactionRow], routes: Sequence[_Route]) -> float:
        """Set the y coordinate of each line and track, and return the total height."""
        first_lines = {self._anchors[row.op, None].first_line for row in rows}
        routes_by_channel = defaultdict(list)
        for route in routes:
            for channel in {route.source.channel, route.target.channel}:
                routes_by_channel[channel].append(route)
        y = 0.0
        for channel in range(len(self._lines) + 1):
            if tracks := routes_by_channel[channel]:
                y += _CHANNEL_MARGIN
                for route in _order_tracks(tracks, channel):
                    if channel == route.source.channel:
                        y += _LABEL_HEIGHT
                    route.track_y[channel] = y + _GAP
                    y += _TRACK_HEIGHT
                y += _CHANNEL_MARGIN
            elif channel in first_lines and channel > 0:
                y += 4 * _GAP
            elif channel in (0, len(self._lines)):
                y += 2 * _GAP
            else:
                y += _GAP
            if channel < len(self._lines):
                for box in self._lines[channel]:
                    box.y += y
                y += _CELL_HEIGHT
        return y


def _make_arrow(route: _Route, segments: Sequence[tuple[Point, Point]]) -> ProofArrow:
    """Add the head and the label to an edge. `segments` are those of all edges."""
    points = route.points
    head = []
    if route.edge.kind != CONFLICT:
        x, y = points[-1]
        base = y + _ARROW_LENGTH if route.target.is_below else y - _ARROW_LENGTH
        head = [(x, y), (x - _ARROW_LENGTH / 2, base), (x + _ARROW_LENGTH / 2, base)]

    (start_x, y), (end_x, _) = points[1:3]
    text = format_arrow_label(route.index, route.edge)
    label = LayoutBox(0, y - _LABEL_HEIGHT - 1, LAYOUT_FONT.measure(text), _LABEL_HEIGHT, text)
    obstacles = [
        x0
        for (x0, y0), (_, y1) in segments
        if min(y0, y1) < label.bottom + _GAP and max(y0, y1) > label.y
    ]
    left, right = sorted((start_x, end_x))
    label.x = _place_label(label.width, left, right, [*obstacles, left, right])
    leader = []
    if label.x > right + _LABEL_CLEARANCE:
        leader = [(right, y), (label.right, y)]
    elif label.right < left - _LABEL_CLEARANCE:
        leader = [(left, y), (label.x, y)]
    return ProofArrow(route.edge, points, head, label, leader)


def _place_label(width: float, left: float, right: float, obstacles: Sequence[float]) -> float:
    """Return the x at which a label is nearest to the range from `left` to `right`."""
    centered = (left + right - width) / 2
    candidates = []
    for before, after in pairwise([-inf, *sorted(obstacles), inf]):
        first = before + _LABEL_CLEARANCE
        last = after - _LABEL_CLEARANCE - width
        if first <= last:
            candidates.append(min(max(centered, first), last))
    # Among equals, the right side has more space.
    return min(candidates, key=lambda x: (round(abs(x - centered)), -x))


def _order_tracks(routes: Sequence[_Route], channel: int) -> list[_Route]:
    """Put the edges that attach only to the upper line first, so that fewer edges cross."""

    def rank(route: _Route) -> int:
        ports = [port for port in (route.source, route.target) if port.channel == channel]
        return sum(-1 if port.is_below else 1 for port in ports)

    return sorted(routes, key=rank)


def _find_free_x(left: float, right: float, taken: Sequence[float], clearance: float) -> float:
    """Return the most central x that keeps `clearance` from all of `taken`, or else the freest."""
    center = (left + right) / 2

    def score(x: float) -> tuple[float, float]:
        return min([clearance, *(abs(x - other) for other in taken)]), -abs(x - center)

    return max((left + offset for offset in range(0, int(right - left) + 1, 2)), key=score)


def _make_text_box(text: str, x: float) -> LayoutBox:
    return LayoutBox(x, 0, LAYOUT_FONT.measure(text) + 2 * _PADDING, _CELL_HEIGHT, text)


def _make_marks(content: MarkedText, text_x: float) -> list[LayoutBox]:
    marks = []
    for start, end in content.marks:
        x = text_x + LAYOUT_FONT.measure(content.text[:start])
        marks.append(
            LayoutBox(x - 1, 2, LAYOUT_FONT.measure(content.text[start:end]) + 2, _CELL_HEIGHT - 4)
        )
    return marks


def _format_caption(call: Call) -> str:
    return sanitize_line(format_route(call)) + _OUTCOME_SUFFIXES.get(call.outcome, "")
