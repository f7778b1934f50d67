"""Draw an anomaly's dependency graph, which shows the cycle that rules out every order."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from itertools import combinations, pairwise, permutations, product
from math import ceil, dist, hypot
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from weaklink.harness.contracts.checker import Anomaly, DependencyEdge
from weaklink.harness.history.formatting import format_call_label, format_route, sanitize_line
from weaklink.harness.history.history import Call
from weaklink.harness.report.plots.canvas import measure_text, truncate_to_width, wrap_to_width
from weaklink.harness.report.plots.palette import MUTED_COLOR, RED, TEXT_COLOR
from weaklink.harness.report.plots.swimlanes import select_counterexample_ops

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MAX_NODES = 8
EDGE_STYLES: dict[str, tuple[str, str, str]] = {  # kind: (color, name, meaning)
    "rt": (MUTED_COLOR, "real time", "had returned before the other was called"),
    "process": ("#1F7A33", "process order", "was done earlier by the same process"),
    "wr": ("#0B63CE", "read from", "wrote the value that the other operation read"),
    "ww": ("#111111", "version order", "wrote an earlier version than the other operation"),
    "zxid": ("#111111", "zxid order", "has the lower zxid"),
    "rw": (RED, "overwritten", "read a value that the other operation replaced"),
    # The equivalents for queues, sets, lists, counters and locks.
    "taken": ("#0B63CE", "taken", "added the item that the other operation removed"),
    "seen": ("#0B63CE", "seen", "had an effect that the other operation saw"),
    "order": ("#111111", "order", "took effect before the other"),
    "unseen": (RED, "not seen", "did not see the effect of the other"),
}
VALUE_LABELED_KINDS = ("wr", "taken", "seen")  # Edge kinds whose labels are values.
DEFAULT_EDGE_STYLE = ("#6F42C1", "", "")
_NODE_HEIGHT = 34.0
_FONT_SIZE = 9.5
_SMALL_FONT_SIZE = 7.5
_EDGE_FONT_SIZE = 7.8
_POSITION_LABEL_WIDTH = 52.0  # For an operation's position in the system's own order.

Point = tuple[float, float]


class BoundingBox(Struct, frozen=True):
    """A rectangle, given by its center and its size in points."""

    x: float
    y: float
    w: float
    h: float

    def contains(self, point: Point, margin: float = 0.0) -> bool:
        """Return whether a point is inside the box, or within `margin` of it."""
        dx = abs(point[0] - self.x)
        dy = abs(point[1] - self.y)
        return dx <= self.w / 2 + margin and dy <= self.h / 2 + margin

    def count_inside(self, points: Sequence[Point]) -> int:
        """Count the points that the box contains."""
        left = self.x - self.w / 2
        right = self.x + self.w / 2
        top = self.y - self.h / 2
        bottom = self.y + self.h / 2
        return sum(1 for x, y in points if left <= x <= right and top <= y <= bottom)

    def overlap_area(self, other: BoundingBox) -> float:
        """Return the area of the intersection of two boxes."""
        dx = min(self.x + self.w / 2, other.x + other.w / 2) - max(
            self.x - self.w / 2, other.x - other.w / 2
        )
        dy = min(self.y + self.h / 2, other.y + other.h / 2) - max(
            self.y - self.h / 2, other.y - other.h / 2
        )
        return max(dx, 0.0) * max(dy, 0.0)


def find_shortest_cycle(anomaly: Anomaly) -> list[int]:
    """Return the operation indices of a shortest dependency cycle, or [] if there is none.

    A cycle through the violating operation is preferred. The earliest invocation comes first.
    """
    successors: dict[int, set[int]] = {}
    for edge in anomaly.edges:
        successors.setdefault(edge.source, set()).add(edge.target)
    starts = sorted({anomaly.violating_op, *anomaly.counterexample})
    cycles = [cycle for start in starts if (cycle := _find_cycle_through(start, successors))]
    if not cycles:
        return []
    shortest = min(cycles, key=lambda c: (anomaly.violating_op not in c, len(c)))
    rotation = shortest.index(min(shortest))
    return list(shortest[rotation:] + shortest[:rotation])


def _find_cycle_through(start: int, successors: Mapping[int, set[int]]) -> list[int]:
    """Search breadth-first for a cycle. Importing NetworkX would take as long as a whole plot."""
    paths = deque([[start]])
    visited = {start}
    while paths:
        path = paths.popleft()
        targets = successors.get(path[-1], set())
        if start in targets:
            return path
        paths.extend([*path, target] for target in sorted(targets - visited))
        visited |= targets
    return []


def select_graph_nodes(anomaly: Anomaly, calls: Mapping[int, Call]) -> list[int]:
    """Return the history indices of the operations to draw in an anomaly's dependency graph.

    The shortest cycle is always included. Other counterexample operations are added until there are
    MAX_NODES.
    """
    cycle = find_shortest_cycle(anomaly)
    capacity = MAX_NODES - len(cycle)
    others = {i: call for i, call in calls.items() if i not in cycle}
    rest = select_counterexample_ops(anomaly, others, capacity) if capacity > 0 else []
    return [i for i in cycle if i in calls] + rest


def draw_dependency_graph(
    axes: Axes,
    anomaly: Anomaly,
    calls: Mapping[int, Call],
    bounds: tuple[float, float, float, float],
) -> None:
    """Draw an anomaly's dependency graph within `bounds`: (left, top, right, bottom) in points."""
    left, top, right, bottom = bounds
    nodes = select_graph_nodes(anomaly, calls)
    cycle = find_shortest_cycle(anomaly)
    edges = _select_edges(anomaly, nodes)

    title = "Dependencies that form a contradiction" if cycle else "The operations involved"
    axes.text(left, top + 8, title, size=10.5, weight="bold", va="center")
    note = "arrows show the required order of operations"
    note += "; the thick ones form a cycle" if cycle else ""
    if len(nodes) < len({*anomaly.counterexample, anomaly.violating_op}):
        note += f"; {len(nodes)} of {len({*anomaly.counterexample, anomaly.violating_op})} drawn"
    axes.text(
        left,
        top + 23,
        truncate_to_width(note, right - left, 8),
        size=8,
        va="center",
        color=MUTED_COLOR,
    )

    legend_height = _draw_legend(axes, edges, left, right, bottom)
    area = (left, top + 68, right, bottom - legend_height - 42)
    boxes = lay_out_nodes(nodes, edges, calls, len(cycle), area)
    cycle_edges = set(zip(cycle, cycle[1:] + cycle[:1], strict=True))
    curves = _route_edges(edges, boxes, area)
    labels: list[BoundingBox] = []
    positions = dict(anomaly.position_labels)
    for edge, curve in zip(edges, curves, strict=True):
        _draw_arrow(axes, edge, curve, boxes, (edge.source, edge.target) in cycle_edges)
    labeled = [
        (edge, curve)
        for edge, curve in zip(edges, curves, strict=True)
        if edge.label or len(edges) <= 6
    ]
    for edge, curve in labeled:  # With many edges, the legend alone explains those without labels.
        visible_part = _clip_to_boxes(curve, boxes[edge.source], boxes[edge.target])
        occupied = [*boxes.values(), *labels]
        other_curves = [_subdivide(other, 4) for other in curves if other is not curve]
        labels.append(_draw_edge_label(axes, edge, visible_part, occupied, other_curves, area))

    for node, box in boxes.items():
        if node == anomaly.violating_op:
            style = VIOLATION_STYLE
        elif node in anomaly.optional_ops:
            style = IGNORED_RESPONSE_STYLE
        else:
            style = DEFAULT_NODE_STYLE
        _draw_node(axes, calls[node], box, style, positions.get(node, ""))


def lay_out_nodes(
    nodes: Sequence[int],
    edges: Sequence[DependencyEdge],
    calls: Mapping[int, Call],
    cycle_length: int,
    area: tuple[float, float, float, float],
) -> dict[int, BoundingBox]:
    """Position a box within `area` for each operation of a dependency graph, by history index.

    The first `cycle_length` nodes form the cycle, and are placed clockwise in two columns. The
    others are ordered to minimize edge crossings.
    """
    if not cycle_length:
        return _lay_out_by_invocation(sorted(nodes), calls, area)
    fixed = tuple(nodes[:cycle_length])
    rest = tuple(nodes[cycle_length:])
    orders = permutations(rest) if len(rest) <= 5 else iter([rest])
    candidates = [
        _lay_out_clockwise((*fixed, *order), cycle_length, calls, area) for order in orders
    ]
    return min(candidates, key=lambda boxes: _compute_layout_cost(edges, boxes))


def _lay_out_by_invocation(
    nodes: Sequence[int], calls: Mapping[int, Call], area: tuple[float, float, float, float]
) -> dict[int, BoundingBox]:
    """Position a box for each operation, from top to bottom in invocation order.

    More than five operations are split into two columns.
    """
    left, top, right, bottom = area
    count = len(nodes) if len(nodes) <= 5 else ceil(len(nodes) / 2)
    columns = [nodes[:count], nodes[count:]] if count < len(nodes) else [nodes]
    boxes: dict[int, BoundingBox] = {}
    middle = (top + bottom) / 2
    height = min(bottom - top, 95.0 * (count - 1))
    for i, column in enumerate(columns):
        x = left + (right - left) * (i + 0.5) / len(columns)
        for j, node in enumerate(column):
            fraction = j / (count - 1) if count > 1 else 0.5
            width = min(
                _measure_node(calls[node]), (right - left) * (0.46 if len(columns) > 1 else 0.7)
            )
            boxes[node] = BoundingBox(x, middle + height * (fraction - 0.5), width, _NODE_HEIGHT)
    return boxes


def _lay_out_clockwise(
    nodes: Sequence[int],
    cycle_length: int,
    calls: Mapping[int, Call],
    area: tuple[float, float, float, float],
) -> dict[int, BoundingBox]:
    """Place the boxes of a dependency graph's operations clockwise, in two columns.

    `nodes` are the history indices of the operations, and the first `cycle_length` of them form a
    cycle. `area` is `(left, top, right, bottom)`. Returns each operation's box by history index.
    """
    left, top, right, bottom = area
    widths = {node: min(_measure_node(calls[node]), (right - left) * 0.42) for node in nodes}
    right_count = ceil(len(nodes) / 2) if len(nodes) > 1 else 0
    boxes: dict[int, BoundingBox] = {}
    if len(nodes) == 3 and cycle_length == 2:  # The cycle on top, the third node below.
        right_count = 1
        last = nodes[2]
        boxes[last] = BoundingBox((left + right) / 2, bottom, widths[last], _NODE_HEIGHT)
        top += (bottom - top) * 0.2
        nodes = nodes[:2]
        bottom = top

    # The first node is at the top left. The others go down the right side, and up the left side.
    right_column = list(nodes[1 : 1 + right_count])
    left_column = [*nodes[:1], *reversed(nodes[1 + right_count :])]
    for column, is_right in ((left_column, False), (right_column, True)):
        for i, node in enumerate(column):
            width = widths[node]
            if len(nodes) == 1:
                x = (left + right) / 2
            elif is_right:
                x = right - width / 2 - 4
            else:
                x = left + width / 2 + 4
            fraction = i / (len(column) - 1) if len(column) > 1 else 0.5
            boxes[node] = BoundingBox(x, top + (bottom - top) * fraction, width, _NODE_HEIGHT)
    return boxes


def _compute_layout_cost(
    edges: Sequence[DependencyEdge], boxes: Mapping[int, BoundingBox]
) -> float:
    """Score a layout by its edges' crossings, overlaps with boxes and length. Lower is better."""
    lines = [(boxes[edge.source], boxes[edge.target]) for edge in edges]
    cost = 0.0
    for i, (source, target) in enumerate(lines):
        cost += abs(source.x - target.x) + abs(source.y - target.y)
        cost += 400.0 * sum(_segments_intersect(source, target, *line) for line in lines[i + 1 :])
        samples = _subdivide([(source.x, source.y), (target.x, target.y)], 8)[1:]
        others = [box for box in boxes.values() if box not in (source, target)]
        cost += 300.0 * sum(any(box.contains(point, 4) for point in samples) for box in others)
    return cost


def _segments_intersect(a: BoundingBox, b: BoundingBox, c: BoundingBox, d: BoundingBox) -> bool:
    """Return whether the line between the centers of `a` and `b` crosses that of `c` and `d`."""
    if a in (c, d) or b in (c, d):
        return False

    def is_left_turn(p: BoundingBox, q: BoundingBox, r: BoundingBox) -> bool:
        return (q.x - p.x) * (r.y - p.y) > (q.y - p.y) * (r.x - p.x)

    return is_left_turn(a, b, c) != is_left_turn(a, b, d) and is_left_turn(c, d, a) != is_left_turn(
        c, d, b
    )


def _measure_node(call: Call) -> float:
    """Return the width in points of an operation's box in the dependency graph."""
    title_width = measure_text(format_call_label(call), _FONT_SIZE, "bold")
    return (
        max(
            title_width,
            measure_text(format_route(call), _SMALL_FONT_SIZE) + _POSITION_LABEL_WIDTH,
            56.0,
        )
        + 18
    )


class GraphNodeStyle(Struct, frozen=True):
    """The style of an operation's box."""

    face_color: str
    edge_color: str
    line_width: float
    line_style: Any = "solid"


VIOLATION_STYLE = GraphNodeStyle("#FFF1F0", RED, 2.4)
# For operations that need not have taken effect.
IGNORED_RESPONSE_STYLE = GraphNodeStyle("white", MUTED_COLOR, 1.0, (0, (3, 2)))
DEFAULT_NODE_STYLE = GraphNodeStyle("white", TEXT_COLOR, 1.2)


def _draw_node(
    axes: Axes, call: Call, box: BoundingBox, node_style: GraphNodeStyle, position: str
) -> None:
    """Draw one operation of a dependency graph as a labeled box.

    `position` is extra text for the second line of the label, or "". It gives the sequence number
    that the system assigned to the operation, such as a zxid.
    """
    from matplotlib.patches import FancyBboxPatch

    axes.add_artist(
        FancyBboxPatch(
            (box.x - box.w / 2, box.y - box.h / 2),
            box.w,
            box.h,
            boxstyle="round,pad=0,rounding_size=6",
            facecolor=node_style.face_color,
            edgecolor=node_style.edge_color,
            lw=node_style.line_width,
            linestyle=node_style.line_style,
            zorder=5,
        )
    )
    text_style: dict[str, Any] = {"ha": "center", "va": "center", "zorder": 6}
    max_width = box.w - 10
    text = truncate_to_width(format_call_label(call), max_width, _FONT_SIZE, "bold")
    axes.text(box.x, box.y - 7, text, size=_FONT_SIZE, weight="bold", **text_style)
    subtitle = " · ".join(filter(None, (format_route(call), sanitize_line(position))))
    axes.text(
        box.x,
        box.y + 8,
        truncate_to_width(subtitle, max_width, _SMALL_FONT_SIZE),
        size=_SMALL_FONT_SIZE,
        color=MUTED_COLOR,
        **text_style,
    )


def _select_edges(anomaly: Anomaly, nodes: Sequence[int]) -> list[DependencyEdge]:
    """Return the edges between `nodes`, with one per source, target and kind.

    A real-time edge is omitted if another kind of edge connects the same operations.
    """
    unique: dict[tuple[int, int, str], DependencyEdge] = {}
    for edge in anomaly.edges:
        if edge.source in nodes and edge.target in nodes and edge.source != edge.target:
            unique.setdefault((edge.source, edge.target, edge.kind), edge)
    dependency_pairs = {(source, target) for source, target, kind in unique if kind != "rt"}
    return [
        edge
        for (source, target, kind), edge in unique.items()
        if kind != "rt" or (source, target) not in dependency_pairs
    ]


def _route_edges(
    edges: Sequence[DependencyEdge],
    boxes: Mapping[int, BoundingBox],
    area: tuple[float, float, float, float],
) -> list[list[Point]]:
    """Return a curve for each edge, from the center of its source's box to that of its target's.

    Each curve avoids all other boxes and, where possible, the curves of earlier edges.
    """
    curves: list[list[Point]] = []
    detours = 0
    for edge in edges:
        source = boxes[edge.source]
        target = boxes[edge.target]
        is_bidirectional = any(
            other.source == edge.target and other.target == edge.source for other in edges
        )
        bends = (
            (0.32, 0.45, 0.2) if is_bidirectional else (0.0, 0.18, -0.18, 0.32, -0.32, 0.5, -0.5)
        )
        candidates = [_make_bezier_curve(source, target, bend) for bend in bends]
        obstacles = [box for node, box in boxes.items() if node not in (edge.source, edge.target)]
        unobstructed = [curve for curve in candidates if not _intersects_boxes(curve, obstacles)]
        if not unobstructed:
            detours += 1
            unobstructed = [
                _route_around_boxes(source, target, obstacles, 7.0 + 4.0 * (detours % 3))
            ]
        curves.append(
            min(unobstructed, key=lambda curve: _compute_route_cost(curve, obstacles, curves, area))
        )
    return curves


def _intersects_boxes(line: Sequence[Point], boxes: Sequence[BoundingBox]) -> bool:
    """Return whether a polyline touches any of the boxes."""
    for p, q in pairwise(line):
        points = _subdivide((p, q), ceil(dist(p, q) / 3) + 1)
        if any(box.contains(point, 3) for box in boxes for point in points):
            return True
    return False


def _route_around_boxes(
    source: BoundingBox, target: BoundingBox, boxes: Sequence[BoundingBox], margin: float
) -> list[Point]:
    """Return the shortest polyline between two boxes that stays `margin` points from `boxes`.

    Falls back to a straight line if there is no such path.
    """
    import networkx as nx

    ends = [(source.x, source.y), (target.x, target.y)]
    corners = [
        (box.x + x_sign * (box.w / 2 + margin), box.y + y_sign * (box.h / 2 + margin))
        for box in boxes
        for x_sign, y_sign in product((-1, 1), repeat=2)
    ]
    graph: nx.Graph[Point] = nx.Graph()
    graph.add_nodes_from(ends)
    for start, end in combinations([*ends, *corners], 2):
        if not _intersects_boxes((start, end), boxes):
            graph.add_edge(start, end, weight=dist(start, end))
    path = nx.dijkstra_path(graph, ends[0], ends[1]) if nx.has_path(graph, *ends) else ends
    return [*_subdivide(path, 8), ends[1]]


def _compute_route_cost(
    curve: Sequence[Point],
    boxes: Sequence[BoundingBox],
    earlier_curves: Sequence[Sequence[Point]],
    area: tuple[float, float, float, float],
) -> float:
    """Score an edge's curve by how much it touches boxes and other curves, or leaves `area`.

    Lower is better.
    """
    left, top, right, bottom = area
    cost = 0.0
    for point in curve:
        cost += 10.0 * sum(box.contains(point, 6) for box in boxes)
        x, y = point
        if x < left or x > right or y < top - 8 or y > bottom + 8:
            cost += 5.0
    for other in earlier_curves:  # Overlapping curves are hard to tell apart.
        near = sum(
            abs(p[0] - q[0]) + abs(p[1] - q[1]) < 10 for p in curve[4:17] for q in other[4:17]
        )
        cost += 2.0 * near if near > 4 else 0.2 * near
    return cost


def _make_bezier_curve(a: BoundingBox, b: BoundingBox, curvature: float) -> list[Point]:
    """Return points on a quadratic Bézier curve from the center of `a` to the center of `b`.

    The control point is offset to the left by `curvature` times the distance between the centers.
    """
    dx = b.x - a.x
    dy = b.y - a.y
    cx = (a.x + b.x) / 2 + curvature * dy
    cy = (a.y + b.y) / 2 - curvature * dx
    curve = []
    for i in range(21):
        t = i / 20
        u = 1 - t
        curve.append(
            (u * u * a.x + 2 * u * t * cx + t * t * b.x, u * u * a.y + 2 * u * t * cy + t * t * b.y)
        )
    return curve


def _subdivide(curve: Sequence[Point], points_per_segment: int) -> list[Point]:
    """Resample a polyline with evenly spaced points on each segment."""
    return [
        (x0 + (x1 - x0) * step / points_per_segment, y0 + (y1 - y0) * step / points_per_segment)
        for (x0, y0), (x1, y1) in pairwise(curve)
        for step in range(points_per_segment)
    ]


def _clip_to_boxes(curve: Sequence[Point], a: BoundingBox, b: BoundingBox) -> list[Point]:
    """Return the part of a curve that lies outside the boxes at its two ends."""
    outside = [p for p in _subdivide(curve, 10) if not a.contains(p, 2) and not b.contains(p, 3)]
    return outside if len(outside) > 2 else list(curve)


def _draw_arrow(
    axes: Axes,
    edge: DependencyEdge,
    curve: Sequence[Point],
    boxes: Mapping[int, BoundingBox],
    bold: bool,
) -> None:
    """Draw a dependency edge as an arrow along `curve`, solid if `bold` and otherwise dashed.

    `boxes` maps history indices to the operations' boxes, at whose borders the arrow ends.
    """
    from matplotlib.patches import FancyArrowPatch
    from matplotlib.path import Path

    visible_part = _clip_to_boxes(curve, boxes[edge.source], boxes[edge.target])
    axes.add_artist(
        FancyArrowPatch(
            path=Path(visible_part),
            arrowstyle="-|>",
            mutation_scale=13 if bold else 10,
            color=EDGE_STYLES.get(edge.kind, DEFAULT_EDGE_STYLE)[0],
            lw=2.2 if bold else 1.0,
            linestyle="solid" if bold else (0, (4, 2)),
            alpha=1.0 if bold else 0.75,
            shrinkA=0,
            shrinkB=0,
            zorder=3,
        )
    )


def _draw_edge_label(
    axes: Axes,
    edge: DependencyEdge,
    curve: Sequence[Point],
    occupied: Sequence[BoundingBox],
    other_curves: Sequence[Sequence[Point]],
    area: tuple[float, float, float, float],
) -> BoundingBox:
    """Draw an edge's label where it covers the least, and return the label's bounding box.

    `curve` is the edge's path. The label avoids the `occupied` boxes and `other_curves`, and stays
    within `area` if possible.
    """
    color = EDGE_STYLES.get(edge.kind, DEFAULT_EDGE_STYLE)[0]
    lines = wrap_to_width(_format_edge_label(edge), 118, _EDGE_FONT_SIZE, max_lines=3)
    width = max(measure_text(line, _EDGE_FONT_SIZE) for line in lines) + 8
    height = 10.5 * len(lines) + 4
    left, top, right, bottom = area

    def cost(center: Point) -> float:
        x, y = center
        box = BoundingBox(x, y, width, height)
        hidden = sum(box.overlap_area(other) for other in occupied)
        crossed = sum(map(box.count_inside, other_curves))
        covered = box.count_inside(curve) / len(curve)
        outside = max(left - (x - width / 2), 0) + max(x + width / 2 - right, 0)
        outside += max(top - 36 - (y - height / 2), 0) + max(y + height / 2 - bottom - 32, 0)
        middle_x, middle_y = curve[len(curve) // 2]
        offset = abs(x - middle_x) + abs(y - middle_y)
        return hidden + 4 * crossed + 90 * max(covered - 0.35, 0) + 30 * outside + 0.1 * offset

    x, y = min(_list_label_positions(curve, width, height), key=cost)
    x = min(max(x, left + width / 2), right - width / 2)
    axes.text(
        x,
        y,
        "\n".join(lines),
        size=_EDGE_FONT_SIZE,
        color=color,
        ha="center",
        va="center",
        linespacing=1.15,
        zorder=4,
        bbox={"facecolor": "white", "edgecolor": "none", "pad": 1.6, "alpha": 0.94},
    )
    return BoundingBox(x, y, width, height)


def _list_label_positions(curve: Sequence[Point], width: float, height: float) -> list[Point]:
    """Return candidate centers for a label of the given size, on and to both sides of a curve."""
    positions = []
    for fraction in (0.5, 0.42, 0.58, 0.34, 0.66, 0.26, 0.74):
        i = round(fraction * (len(curve) - 1))
        x, y = curve[i]
        before_x, before_y = curve[max(i - 3, 0)]
        after_x, after_y = curve[min(i + 3, len(curve) - 1)]
        dx = after_x - before_x
        dy = after_y - before_y
        length = hypot(dx, dy) or 1.0
        normal_x = -dy / length
        normal_y = dx / length
        near_offset = abs(normal_x) * width / 2 + abs(normal_y) * height / 2 + 2
        far_offset = near_offset + _NODE_HEIGHT / 2
        positions += [
            (x + normal_x * offset, y + normal_y * offset)
            for offset in (0, near_offset, -near_offset, far_offset, -far_offset)
        ]
    return positions


def _format_edge_label(edge: DependencyEdge) -> str:
    """Return the text on an edge's arrow: its label, or else the name of its kind."""
    edge_name = EDGE_STYLES.get(edge.kind, DEFAULT_EDGE_STYLE)[1] or edge.kind
    label = sanitize_line(edge.label)
    if edge.kind in VALUE_LABELED_KINDS and label:
        return f"{edge_name}: {label}"
    return label or edge_name


def _draw_legend(
    axes: Axes, edges: Sequence[DependencyEdge], left: float, right: float, bottom: float
) -> float:
    """Draw the legend of edge colors upwards from `bottom`, and return its height in points."""
    kinds = [kind for kind in EDGE_STYLES if any(e.kind == kind for e in edges)]
    for i, kind in enumerate(reversed(kinds)):
        color, edge_name, meaning = EDGE_STYLES[kind]
        y = bottom - 6 - i * 13
        axes.plot([left, left + 18], [y, y], color=color, lw=2)
        axes.plot([left + 18], [y], marker=">", ms=4.5, color=color)
        text = truncate_to_width(f"{edge_name}: {meaning}", right - left - 28, 8)
        axes.text(left + 28, y, text, size=8, va="center", color=MUTED_COLOR)
    return 13.0 * len(kinds)
