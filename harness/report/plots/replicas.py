"""Plot which acknowledged elements of a set each replica holds at the end of a run."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.values import value_key
from weaklink.harness.report import fault_bands
from weaklink.harness.report.palette import GRID_COLOR, MUTED_COLOR, OUTCOME_COLORS, RED
from weaklink.harness.report.plots.anomaly import WIDTH
from weaklink.harness.report.plots.descriptions import describe_faults
from weaklink.harness.report.plots.fault_strips import (
    STRIP_HEIGHT,
    draw_fault_shading,
    draw_fault_strips,
)
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.shapes import Area
from weaklink.harness.report.plots.sketch import Sketch
from weaklink.harness.report.plots.time_chart import choose_ticks, format_tick
from weaklink.nemesis.recorded.intervals import EPISODE_KIND, FaultInterval, select_faults

ELEMENTS_TITLE = "Acknowledged elements are missing at the end of the run (lost writes)"

_READ_OPERATIONS = ("elements", "read")

_MARGIN = 22.0  # All lengths are in points.
_LEFT = 170.0
_RIGHT = WIDTH - _MARGIN
_HEADER_HEIGHT = 72.0
_LANE_HEIGHT = 46.0
_LABEL_WIDTH = _LEFT - _MARGIN - 8
_MAX_LINES = 8  # Of a name.
_MAX_STRIPS_PER_KIND = 3
_TITLE_FONT = Font(15, weight="bold")
_DESCRIPTION_FONT = Font(11)
_NAME_FONT = Font(10, weight="bold")
_NOTE_FONT = Font(9, MUTED_COLOR)
_LOSS_FONT = Font(9, RED)


class ReplicaElements(NamedTuple):
    """When the elements that a replica has, and those that it lacks, were acknowledged."""

    present: list[Nanos]
    missing: list[Nanos]


def sort_elements_by_replica(history: History) -> dict[NodeId, ReplicaElements]:
    """Look up each acknowledged element in each replica's final read of its set.

    A final read begins after all additions. Elements that a client may have removed are left out.
    The result is empty if the history has other operations, which might remove any element.
    """
    if not {call.invoke.f for call in history.calls} <= {"add", "remove", *_READ_OPERATIONS}:
        return {}
    adds_end = max((call.end_time for call in history.calls if call.invoke.f == "add"), default=0)
    last_reads = {
        (call.served_by, value_key(call.invoke.key)): call
        for call in history.calls
        if call.invoke.f in _READ_OPERATIONS and call.is_ok and call.invoke.time > adds_end
    }
    removed = {
        (value_key(call.invoke.key), value_key(call.invoke.value))
        for call in history.calls
        if call.invoke.f == "remove" and not call.is_failed
    }
    adds: dict[Any, list[tuple[Any, Nanos]]] = {}
    for call in history.calls:
        if call.is_ok and call.invoke.f == "add":
            add = (value_key(call.invoke.value), call.end_time)
            adds.setdefault(value_key(call.invoke.key), []).append(add)

    replicas: dict[NodeId, ReplicaElements] = {}
    for (node, key), read in last_reads.items():
        elements = set(map(value_key, read.result or ()))
        replica = replicas.setdefault(node, ReplicaElements([], []))
        for element, time in adds.get(key, ()):
            if (key, element) in removed:
                continue
            times = replica.present if element in elements else replica.missing
            times.append(time)
    return dict(sorted(replicas.items()))


def plot_elements(
    path: Path,
    replicas: Mapping[NodeId, ReplicaElements],
    faults: Sequence[FaultInterval],
    *,
    png: bool,
) -> None:
    """Plot a lane for each replica, with a line for each element, as SVG and optionally PNG."""
    times = [time for replica in replicas.values() for time in replica.present + replica.missing]
    times += [fault.start for fault in select_faults(faults)]
    end = round(max(times) * 1.03) + 1
    faults = fault_bands.select_overlapping(faults, 0, end)
    fault_rows = _pack_by_kind(faults)
    names = [_wrap(node or "the system", _LABEL_WIDTH) for node in replicas]
    lane_height = _LANE_HEIGHT + _NAME_FONT.line_height * (max(map(len, names)) - 1)
    top = _HEADER_HEIGHT + STRIP_HEIGHT * len(fault_rows) + 4
    bottom = top + lane_height * len(replicas)

    def time_to_x(time: float) -> float:
        return _LEFT + min(time / end, 1) * (_RIGHT - _LEFT)

    def draw_elements(times: Iterable[Nanos], y: float, reach: float, color: str) -> None:
        xs = sorted({round(time_to_x(time)) for time in times})
        sketch.add_lines([((x, y - reach), (x, y + reach)) for x in xs], color, 1.5)

    sketch = Sketch(WIDTH, bottom + 46)
    note = (
        "Each line is an element whose addition was acknowledged. The replica's "
        "final read returned the blue ones, and lacked the taller red ones."
    )
    _draw_header(sketch, ELEMENTS_TITLE, note)
    for node, (present, missing) in replicas.items():
        sketch.description.append(
            f"{node or 'The system'} lacks {len(missing):,} of "
            f"{len(present) + len(missing):,} acknowledged elements."
        )
    sketch.description += describe_faults(faults)
    strips = Area(_LEFT, _HEADER_HEIGHT, _RIGHT, top)
    draw_fault_strips(sketch, fault_rows, time_to_x, strips, may_truncate=False)
    for index, row in enumerate(fault_rows):
        kind = fault_bands.name_row(row)
        if select_faults(row) and not _has_episodes(faults):
            kind = sanitize_line(row[0].kind)
        sketch.add_label((_MARGIN, strips.top + (index + 0.5) * STRIP_HEIGHT), kind, _NOTE_FONT)
    draw_fault_shading(sketch, faults, time_to_x, Area(_LEFT, top, _RIGHT, bottom))
    for lane, (present, missing) in enumerate(replicas.values()):
        y = top + (lane + 0.5) * lane_height
        name_top = y - _NAME_FONT.line_height * (len(names[lane]) + 1) / 2
        count_top = _draw_lines(sketch, _MARGIN, name_top, names[lane], _NAME_FONT)
        count = f"lacks {len(missing):,} of {len(present) + len(missing):,}"
        sketch.add_text(_MARGIN, count_top, count, _LOSS_FONT if missing else _NOTE_FONT)
        draw_elements(present, y, 10, OUTCOME_COLORS["ok"])
        draw_elements(missing, y, 17, RED)

    sketch.add_line([(_LEFT, bottom), (_RIGHT, bottom)], GRID_COLOR, 0.8)
    for seconds in choose_ticks(0, end / SECOND, 12):
        position = (time_to_x(seconds * SECOND), bottom + 11)
        sketch.add_label(position, format_tick(seconds), _NOTE_FONT, "middle")
    position = ((_LEFT + _RIGHT) / 2, bottom + 28)
    sketch.add_label(position, "time of the acknowledgment (s)", _NOTE_FONT, "middle")
    sketch.save(path, png=png)


def _has_episodes(bands: Sequence[FaultInterval]) -> bool:
    return any(band.kind == EPISODE_KIND for band in bands)


def _pack_by_kind(faults: Sequence[FaultInterval]) -> list[list[FaultInterval]]:
    """Put faults into rows of one kind each, so that a bar too short for a label has a name.

    The faults of episodes share their rows, because the episodes name them.
    """
    if _has_episodes(faults):
        return fault_bands.pack_into_rows(faults)
    rows = []
    for kind in dict.fromkeys(fault.kind for fault in faults):
        same_kind = [fault for fault in faults if fault.kind == kind]
        rows += fault_bands.pack_into_rows(same_kind)[:_MAX_STRIPS_PER_KIND]
    return rows


def _wrap(text: str, width: float) -> list[str]:
    return _NAME_FONT.wrap(sanitize_line(text), width, _MAX_LINES)


def _draw_lines(sketch: Sketch, left: float, top: float, lines: Sequence[str], font: Font) -> float:
    """Add lines of text, and return the y coordinate of their end."""
    for line in lines:
        sketch.add_text(left, top, line, font)
        top += font.line_height
    return top


def _draw_header(sketch: Sketch, title: str, note: str) -> None:
    sketch.add_label((_MARGIN, 27), title, _TITLE_FONT)
    sketch.add_label((_MARGIN, 51), note, _DESCRIPTION_FONT)
