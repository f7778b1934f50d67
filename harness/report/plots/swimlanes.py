"""Select the operations to plot for an anomaly, and lay out their bars and labels in lanes."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.checker import Anomaly
from weaklink.harness.history.formatting import (
    READ_OPS,
    format_call_label,
    format_route,
    format_unquoted,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INVOKE, OK, WATCH, Op
from weaklink.harness.report.plots.canvas import measure_text

MAX_LANES = 11
MAX_OPS = 70
MAX_COUNTEREXAMPLE_OPS = 12
BAR_FONT_SIZE = 9.0  # In points.
_MIN_BAR_WIDTH = 4.0  # In points.
MARK_LABEL_GAP = 6.0  # Points from the center of a mark to its label.
WATCH_EVENT_MARK = "event"
SESSION_MARK = "session"
MARK_COLORS = {WATCH_EVENT_MARK: "#7B3FB5", SESSION_MARK: "#1B2430"}
MARKERS = {WATCH_EVENT_MARK: "D", SESSION_MARK: "|"}
MARK_LABELS = {WATCH_EVENT_MARK: "watch event", SESSION_MARK: "session event"}


class OperationBar(Struct, frozen=True):
    """An operation's bar from `x0` to `x1`, in points, and its label.

    Attributes:
        is_open: True if the operation has no known end.
        text: The label, or "" if it does not fit.
        text_x: The center of the label.
        text_row: The label's row above the bar, or -1 if the label is inside the bar.
    """

    call: Call
    x0: float
    x1: float
    is_open: bool
    text: str
    text_x: float
    text_row: int


class Swimlane(Struct, frozen=True):
    """The bars of one process. `text_rows` is the number of label rows above them."""

    process: int
    label: str
    bars: tuple[OperationBar, ...]
    text_rows: int
    is_highlighted: bool


def index_calls(history: History, indices: Collection[int] | None = None) -> dict[int, Call]:
    """Map invocation indices, by which anomalies refer to operations, to client calls.

    If `indices` is given, only those calls are included. An operation without an index gets its
    position in the history.
    """
    events: Iterable[tuple[int, Op]]
    if indices is not None and all(
        0 <= i < len(history) and history.op_index(i) == i for i in indices
    ):
        events = ((i, history.ops[i]) for i in sorted(indices))  # Decode no other events.
    else:
        events = enumerate(history.ops)
    calls = {}
    for i, op in events:
        if indices is not None and (op.index if op.index >= 0 else i) not in indices:
            continue
        if op.type == INVOKE and op.is_client:
            partner = history.partner[i]
            invocation = op if op.index >= 0 else replace(op, index=i)
            calls[invocation.index] = Call(
                invocation, history.ops[partner] if partner >= 0 else None
            )
    return calls


def find_related_observations(anomaly: Anomaly, history: History) -> list[Op]:
    """Return the last few observations, such as watch events, that an anomaly refers to."""
    indices = set(anomaly.observations)
    return (
        [op for op in history.ops if op.index in indices][-MAX_COUNTEREXAMPLE_OPS:]
        if indices
        else []
    )


def select_counterexample_ops(
    anomaly: Anomaly, calls: Mapping[int, Call], max_ops: int = MAX_COUNTEREXAMPLE_OPS
) -> list[int]:
    """Return the sorted indices of the counterexample's operations.

    If there are more than `max_ops`, those nearest to the violating operation are kept.
    """
    indices = [i for i in sorted({*anomaly.counterexample, anomaly.violating_op}) if i in calls]
    if len(indices) <= max_ops or anomaly.violating_op not in calls:
        return indices[-max_ops:]
    error_time = calls[anomaly.violating_op].invoke.time
    indices.sort(
        key=lambda i: (i != anomaly.violating_op, distance_to_time(calls[i], error_time), -i)
    )
    return sorted(indices[:max_ops])


def select_plot_calls(
    anomaly: Anomaly, calls: Mapping[int, Call], window: tuple[Nanos, Nanos]
) -> list[Call]:
    """Select the counterexample and the operations in `window` nearest to the violation.

    The result has at most MAX_OPS operations in MAX_LANES lanes, in invocation order. Reads without
    a result are omitted, since they neither observed nor changed anything.
    """
    indices = select_counterexample_ops(anomaly, calls)
    counterexample = [calls[i] for i in indices]
    others = [
        calls[i]
        for i in {*anomaly.window_ops, *anomaly.counterexample}
        if i in calls and i not in indices
    ]
    others = [
        call for call in others if overlaps_window(call, window) and not is_unanswered_read(call)
    ]
    error_time = (
        calls[anomaly.violating_op].invoke.time if anomaly.violating_op in calls else window[0]
    )
    others.sort(key=lambda call: (distance_to_time(call, error_time), call.invoke.index))
    return fill_to_limits(counterexample, others, MAX_OPS, MAX_LANES)


def fill_to_limits(
    required: Sequence[Call], candidates: Iterable[Call], max_ops: int, max_lanes: int
) -> list[Call]:
    """Add `candidates` to `required` in order, until a limit is reached.

    The limits are `max_ops` calls and `max_lanes` distinct processes. The result is sorted by
    invocation.
    """
    selected = list(required)
    processes = {call.invoke.process for call in required}
    for call in candidates:
        if len(selected) >= max_ops:
            break
        if call.invoke.process in processes or len(processes) < max_lanes:
            processes.add(call.invoke.process)
            selected.append(call)
    return sorted(selected, key=lambda call: call.invoke.index)


def is_unanswered_read(call: Call) -> bool:
    """Return whether a call is a read that failed or has an indeterminate outcome."""
    is_custom = isinstance(call.invoke.value, dict)
    return not is_custom and call.invoke.f in (*READ_OPS, "elements") and call.outcome != OK


def overlaps_window(call: Call, window: tuple[Nanos, Nanos]) -> bool:
    """Return whether a call was pending at any time in `window`."""
    end = get_return_time(call)
    return call.invoke.time <= window[1] and (end is None or end >= window[0])


def distance_to_time(call: Call, time: Nanos) -> Nanos:
    """Return the distance from `time` to a call's interval, or 0 if the interval contains it."""
    end = get_return_time(call)
    return max(call.invoke.time - time, (time - end) if end is not None else 0, 0)


def get_return_time(call: Call) -> Nanos | None:
    """Return when a call completed, or None if it is indeterminate and may still take effect."""
    return call.completion.time if call.completion and call.outcome != "info" else None


def lay_out_lanes(
    shown_calls: Sequence[Call],
    counterexample: frozenset[int],
    time_to_x: Callable[[Nanos], float],
    left: float,
    right: float,
    op_names: Iterable[tuple[int, str]] = (),
) -> list[Swimlane]:
    """Lay out a timeline row for each client process, with a bar for each of its operations.

    The counterexample's operations are always labeled, and others only if their labels fit.

    `counterexample` holds history indices. `left` and `right` are the x limits of the rows. An
    operation in `op_names` is labeled with its name.
    """
    names = dict(op_names)
    by_process: dict[int, list[Call]] = {}
    for call in shown_calls:
        if isinstance(call.invoke.process, int):
            by_process.setdefault(call.invoke.process, []).append(call)
    result = []
    for process in sorted(by_process):
        calls = by_process[process]
        is_highlighted = any(call.invoke.index in counterexample for call in calls)
        bars = _lay_out_bars(calls, counterexample, time_to_x, left, right, names)
        rows = max((bar.text_row for bar in bars if bar.text), default=-1) + 1
        result.append(Swimlane(process, format_route(*calls), tuple(bars), rows, is_highlighted))
    return result


def _lay_out_bars(
    calls: Sequence[Call],
    counterexample: frozenset[int],
    time_to_x: Callable[[Nanos], float],
    left: float,
    right: float,
    names: Mapping[int, str],
) -> list[OperationBar]:
    """Position a bar and a label for each call of one process, so that labels do not overlap."""
    spans = [_compute_x_range(call, time_to_x, right) for call in calls]
    occupied: list[tuple[int, float, float]] = []  # (row, x0, x1)
    labels: dict[int, tuple[str, float, int]] = {}  # (text, x, row). Row -1 is inside the bar.
    order = sorted(
        range(len(calls)), key=lambda i: (calls[i].invoke.index not in counterexample, i)
    )

    for i in order:
        is_bold = calls[i].invoke.index in counterexample
        text = names.get(calls[i].invoke.index) or format_call_label(calls[i])
        label_width = measure_text(text, BAR_FONT_SIZE, "bold" if is_bold else "normal") + 9
        x0, x1 = spans[i]
        if label_width <= x1 - x0 - 4 and not _overlaps_other_bar(spans, i):
            labels[i] = (text, (x0 + x1) / 2, -1)
            continue
        if names and not is_bold:  # A long label above the bars would seem to describe a named one.
            labels[i] = ("", x0, 0)
            continue
        for row in range(4 if is_bold else 1):
            label_x = _find_label_x(
                label_width, (x0, x1), [span for span in occupied if span[0] == row], left, right
            )
            if label_x is not None:
                occupied.append((row, label_x, label_x + label_width))
                labels[i] = (text, label_x + label_width / 2, row)
                break
        else:
            # No row has space. Labels of the counterexample use an extra row, and others are
            # dropped.
            labels[i] = (text, max(left + label_width / 2, x0), 4) if is_bold else ("", x0, 0)

    bars = []
    for i, call in enumerate(calls):
        text, text_x, row = labels[i]
        is_open = get_return_time(call) is None
        bars.append(
            OperationBar(call, *spans[i], is_open=is_open, text=text, text_x=text_x, text_row=row)
        )
    return bars


def _compute_x_range(
    call: Call, time_to_x: Callable[[Nanos], float], right: float
) -> tuple[float, float]:
    """Return the left and right x of an operation's bar. With no known end, it ends at `right`."""
    end = get_return_time(call)
    x0 = time_to_x(call.invoke.time)
    x1 = right if end is None else time_to_x(end)
    if x1 - x0 < _MIN_BAR_WIDTH:
        x0 = (x0 + x1 - _MIN_BAR_WIDTH) / 2
        x1 = x0 + _MIN_BAR_WIDTH
    return x0, x1


def _overlaps_other_bar(spans: Sequence[tuple[float, float]], index: int) -> bool:
    """Return whether a bar overlaps another, which happens when short bars are widened."""
    x0, x1 = spans[index]
    return any(
        other != index and left < x1 and right > x0 for other, (left, right) in enumerate(spans)
    )


def _find_label_x(
    label_width: float,
    span: tuple[float, float],
    occupied: Sequence[tuple[int, float, float]],
    left: float,
    right: float,
) -> float | None:
    """Return the left edge of a free position for a label above its bar, or None."""
    x0, x1 = span
    for start in ((x0 + x1 - label_width) / 2, x0, x1 - label_width):
        x = min(max(start, left), right - label_width)
        if x >= left and all(b <= x or a >= x + label_width for _, a, b in occupied):
            return x
    return None


class ObservationMark(Struct, frozen=True):
    """A watch event or session event, drawn on the lane of `process`.

    `kind` is WATCH_EVENT_MARK or SESSION_MARK. `index` is the event's index in the history.
    """

    time: Nanos
    kind: str
    process: int
    text: str
    index: int


def list_observations(ops: Iterable[Op]) -> list[Op]:
    """Return the watch events and session events among `ops`, filling in missing indices."""
    return [
        op if op.index >= 0 else replace(op, index=i)
        for i, op in enumerate(ops)
        if op.process == WATCH and op.session is not UNSET
    ]


def build_marks(observations: Sequence[Op], calls: Sequence[Call]) -> list[ObservationMark]:
    """Return a plot marker for each watch or session event in the client sessions of `calls`.

    Several processes may use one session. Each marker goes in the row of the process whose call in
    that session is nearest in time.
    """
    times: dict[str, list[tuple[Nanos, int]]] = {}
    for call in calls:
        completion = call.completion
        process = call.invoke.process
        if completion is not None and completion.session is not UNSET and isinstance(process, int):
            times.setdefault(str(completion.session), []).append((call.invoke.time, process))
            times[str(completion.session)].append((completion.time, process))
    for points in times.values():
        points.sort()
    session_marks = []
    for op in observations:
        session_points = times.get(str(op.session))
        if session_points:
            i = bisect_left(session_points, (op.time, -1))
            nearest = min(
                session_points[max(i - 1, 0) : i + 1], key=lambda point: abs(point[0] - op.time)
            )
            kind = SESSION_MARK if op.f == "session" else WATCH_EVENT_MARK
            session_marks.append(
                ObservationMark(op.time, kind, nearest[1], describe_observation(op), op.index)
            )
    return session_marks


def describe_observation(op: Op) -> str:
    """Return a short label for an observation: "changed /a", "expired" or "moved to n2"."""
    if op.f == "session":
        destination = f" to {op.node}" if op.value == "moved" and isinstance(op.node, str) else ""
        return f"{format_unquoted(op.value, 20)}{destination}"
    if isinstance(op.value, (list, tuple)) and len(op.value) == 2:
        return f"{format_unquoted(op.value[0], 12)} {format_unquoted(op.value[1])}"
    return format_unquoted(op.value)


def count_observations(observations: Sequence[Op]) -> list[tuple[str, str]]:
    """Count watch events and session events by kind, as `(label, text)` rows for the run's page."""
    events = Counter(
        describe_observation(op).split(" ")[0] for op in observations if op.f != "session"
    )
    session_changes = Counter(format_unquoted(op.value) for op in observations if op.f == "session")
    rows = (("watch events", events), ("sessions", session_changes))
    return [
        (name, ", ".join(f"{count:,} {kind}" for kind, count in sorted(counts.items())))
        for name, counts in rows
        if counts
    ]


class MarkPlacement(Struct, frozen=True):
    """The x coordinate of a mark, and its label's left edge. `text` is "" if it does not fit."""

    mark: ObservationMark
    x: float
    text: str = ""
    text_x: float = 0.0


def lay_out_marks(
    marks: Sequence[ObservationMark],
    time_to_x: Callable[[Nanos], float],
    x_range: tuple[float, float],
    font_size: float,
    highlighted: Collection[int],
) -> list[MarkPlacement]:
    """Position the markers of one client's watch and session events, and their labels.

    A label goes to the right or left of its marker, and is omitted if neither side has space.
    Events whose history index is in `highlighted` are labeled first.
    """
    xs = [time_to_x(mark.time) for mark in marks]
    occupied = [(x - 3.0, x + 3.0) for x in xs]
    by_index: dict[int, MarkPlacement] = {}
    for i in sorted(range(len(marks)), key=lambda i: (marks[i].index not in highlighted, i)):
        mark = marks[i]
        x = xs[i]
        label_width = measure_text(
            mark.text, font_size, "bold" if mark.index in highlighted else "normal"
        )
        by_index[i] = MarkPlacement(mark, x)
        for start in (x + MARK_LABEL_GAP, x - MARK_LABEL_GAP - label_width):
            end = start + label_width
            is_free = all(right <= start or left >= end for left, right in occupied)
            if x_range[0] <= start and end <= x_range[1] and is_free:
                occupied.append((start, end))
                by_index[i] = MarkPlacement(mark, x, mark.text, start)
                break
    return [by_index[i] for i in range(len(marks))]
