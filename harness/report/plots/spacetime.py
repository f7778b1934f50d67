"""Plot the messages around the first anomaly as a space-time diagram (Lamport 1978).

Each client and node has a vertical lifeline, time runs downwards, and each message is an arrow.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import UNSET, Struct

from weaklink.harness.analysis.fault_intervals import FaultInterval, exclude_epochs
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.contracts.checker import Anomaly
from weaklink.harness.history.formatting import (
    format_call_label,
    format_time,
    format_unquoted,
    sanitize_line,
)
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.report.plots.canvas import (
    add_point_axes,
    create_figure,
    measure_text,
    save_figure,
    truncate_to_width,
    use_plot_style,
)
from weaklink.harness.report.plots.palette import (
    MUTED_COLOR,
    OUTCOME_COLORS,
    RED,
    TEXT_COLOR,
    get_fault_color,
)
from weaklink.harness.report.plots.swimlanes import select_counterexample_ops
from weaklink.harness.store.message_log import LoggedMessage, read_messages

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MAX_MESSAGES = 60
MAX_LIFELINES = 16
MAX_FALLBACK_MESSAGES = 20
# Fields of a message body that are not payload.
ENVELOPE_FIELDS = frozenset({"type", "msg_id", "in_reply_to"})
IDLE_GAP_DIVISOR = 10  # A gap longer than a tenth of the plotted time is drawn as a break.

WIDTH = 1008.0
MARGIN = 22.0
# The horizontal extent of the lifelines.
LEFT = 80.0
RIGHT = WIDTH - MARGIN
HEADER_HEIGHT = 72.0
FOOTER_HEIGHT = 18.0
# The heights of rows with text, rows without text, and breaks in the time axis.
TEXT_ROW_HEIGHT = 14.0
BLANK_ROW_HEIGHT = 5.0
BREAK_HEIGHT = 16.0
TEXT_BACKGROUND = {"facecolor": "white", "edgecolor": "none", "alpha": 0.7, "pad": 0.4}


class MessageSelection(Struct, frozen=True):
    """The messages to draw, sorted by send time, and a caption that describes the selection."""

    messages: tuple[LoggedMessage, ...]
    caption: str


def select_messages(
    read_log: Callable[[], Iterable[LoggedMessage]], counterexample: Sequence[Call], key: Any = None
) -> MessageSelection:
    """Select the logged messages to draw in the diagram of a counterexample.

    The selection has the requests and responses of the counterexample's operations. It also has the
    messages between nodes that mention `key`, or by default the operations' keys or values. If
    there are no such messages, the last messages between nodes before the error are used.

    `read_log` returns all messages of the run, and is called twice.
    """
    start = min(call.invoke.time for call in counterexample)
    end = max(call.end_time for call in counterexample)
    topic, subjects = _find_subjects(counterexample, key)
    relevant_exchanges = {
        _get_exchange_id(record)
        for record in read_log()
        if start <= record.sent <= end
        and not subjects.isdisjoint(_iter_scalars(record.message.body))
    }

    client_messages = []
    peer_messages = []
    total = 0
    recent: deque[LoggedMessage] = deque(maxlen=MAX_FALLBACK_MESSAGES)
    for record in read_log():
        total += 1
        if is_client(record.by) or is_client(record.message.dest):
            if any(_belongs_to_call(record, call) for call in counterexample):
                client_messages.append(record)
        elif start <= record.sent <= end and _get_exchange_id(record) in relevant_exchanges:
            peer_messages.append(record)
        elif record.sent <= end:
            recent.append(record)

    if not peer_messages:
        peer_messages = list(recent)
        topic = "the last messages between nodes" if recent else ""
    selected = sorted(
        _limit_messages(client_messages, peer_messages, counterexample),
        key=lambda record: record.sent,
    )
    ops_text = (
        "the messages of the conflicting operations"
        if len(counterexample) > 1
        else "the messages of the operation"
    )
    caption = ", and ".join(filter(None, [ops_text, topic]))
    return MessageSelection(tuple(selected), f"{len(selected)} of {total:,} messages: {caption}")


def _limit_messages(
    client_messages: Sequence[LoggedMessage],
    peer_messages: Sequence[LoggedMessage],
    counterexample: Sequence[Call],
) -> list[LoggedMessage]:
    """Choose which messages to draw, within the size limits of the plot.

    Client messages are chosen first. Messages between nodes (`peer_messages`) fill the remaining
    space, in this order:

    1. Messages to or from a node while the node served an operation of the counterexample.
    2. The first message of each type between two nodes.
    3. The messages closest to the end of the counterexample.
    """
    end = max(call.end_time for call in counterexample)
    seen_kinds = set()
    ranked: list[tuple[int, Nanos, int, LoggedMessage]] = []
    for record in sorted(peer_messages, key=lambda record: record.sent):
        endpoints = record.by, record.message.dest
        kind = (*endpoints, str(record.message.body.get("type")), record.received is None)
        is_during_op = any(
            call.served_by in endpoints and call.invoke.time <= record.sent <= call.end_time
            for call in counterexample
        )
        if is_during_op:
            rank = 0
        elif kind not in seen_kinds:
            rank = 1
        else:
            rank = 2
        ranked.append((rank, end - record.sent if rank == 2 else record.sent, len(ranked), record))
        seen_kinds.add(kind)

    selected = list(client_messages[:MAX_MESSAGES])
    lifelines: set[NodeId] = set().union(*map(_get_endpoints, selected))
    for rank, _, _, record in sorted(ranked, key=lambda item: item[:3]):
        limit = MAX_MESSAGES if rank < 2 else MAX_MESSAGES // 2
        if len(selected) < limit and len(lifelines | _get_endpoints(record)) <= MAX_LIFELINES:
            lifelines |= _get_endpoints(record)
            selected.append(record)
    return selected


def _get_exchange_id(record: LoggedMessage) -> tuple[NodeId, NodeId, str]:
    """Return `(requester, responder, message ID)`, which is equal for a request and its reply.

    A message without an ID is identified by its send time.
    """
    source = record.by
    dest = record.message.dest
    body = record.message.body
    if "in_reply_to" in body:
        return dest, source, str(body["in_reply_to"])
    return source, dest, str(body.get("msg_id", f"at {record.sent}"))


def _get_endpoints(record: LoggedMessage) -> set[NodeId]:
    return {record.by} if record.received is None else {record.by, record.message.dest}


def is_client(name: NodeId) -> bool:
    """Return whether a name in a message log is that of a client, such as "c4"."""
    return name[:1] == "c" and name[1:].isdecimal()


def _get_client_id(call: Call) -> NodeId:
    return f"c{call.invoke.process}"


def _belongs_to_call(record: LoggedMessage, call: Call) -> bool:
    """Return whether the client of `call` sent or was sent a message while `call` was pending."""
    is_after_completion = call.completion is not None and record.sent > call.completion.time
    involves_client = _get_client_id(call) in (record.by, record.message.dest)
    return involves_client and call.invoke.time <= record.sent and not is_after_completion


def _find_subjects(counterexample: Sequence[Call], key: Any) -> tuple[str, set[Any]]:
    """Return the keys or values that a counterexample is about.

    The plot shows the messages that mention these subjects. If `key` is given, it is the subject.
    Otherwise the subjects are the keys of the operations, including keys in transactions. If the
    operations have no keys, their arguments are used.

    Returns:
        A phrase that names the subjects in the plot's caption, and the set of subjects.
    """
    keys = [call.invoke.key for call in counterexample if call.invoke.key is not UNSET]
    values = [call.invoke.value for call in counterexample]
    lists = [value for value in values if isinstance(value, list | tuple)]
    keys += [
        micro_op[1]
        for txn in lists
        for micro_op in txn
        if isinstance(micro_op, list) and len(micro_op) > 1
    ]
    subjects = set(_iter_scalars((keys or values) if key is None else key))
    names = ", ".join(sorted(map(format_unquoted, subjects)))
    return f"the messages between nodes about {'key ' if keys else ''}{names}", subjects


def _iter_scalars(value: Any) -> Iterator[Any]:
    """Yield the strings and numbers nested in a value, except message types and message IDs."""
    if isinstance(value, dict):
        for name, item in value.items():
            if name not in ENVELOPE_FIELDS:
                yield from _iter_scalars(item)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _iter_scalars(item)
    elif value is not None and not isinstance(value, bool):
        yield value


def plot_spacetime(
    path: Path, anomaly: Anomaly, calls: Mapping[int, Call], faults: Sequence[FaultInterval]
) -> None:
    """Plot the messages around an anomaly as an SVG file at `path`.

    The message log is read from the directory of `path`. The height grows with the event count.
    """
    counterexample = [calls[i] for i in select_counterexample_ops(anomaly, calls)]
    selection = select_messages(partial(read_messages, path.parent), counterexample, anomaly.key)
    with use_plot_style():
        save_figure(
            _SpacetimePlot(
                selection, counterexample, calls.get(anomaly.violating_op), faults
            ).figure,
            path,
        )


class _SpacetimePlot:
    """Lays out one row per event, from top to bottom, and draws the diagram into `figure`."""

    def __init__(
        self,
        selection: MessageSelection,
        counterexample: Sequence[Call],
        violating_call: Call | None,
        faults: Sequence[FaultInterval],
    ) -> None:
        self.violating_call = violating_call
        messages = selection.messages
        spans = [(call.invoke.time, call.end_time) for call in counterexample]
        spans += [(record.sent, record.end_time) for record in messages]
        self.start_time = min(start for start, _ in spans)
        faults = [
            fault
            for fault in exclude_epochs(faults)
            if any(fault.start <= end and fault.end >= start for start, end in spans)
        ]
        self.event_y: dict[tuple[str, int], float] = {}
        self.times: list[tuple[Nanos, float]] = []
        self.breaks: list[tuple[Nanos, float]] = []
        self.bottom = self._lay_out_rows(messages, counterexample, faults) + 10
        self.lifeline_x = self._lay_out_lifelines(messages, counterexample)
        self.lifeline_spacing = (RIGHT - LEFT) / len(self.lifeline_x)
        self.figure = create_figure(WIDTH, self.bottom + FOOTER_HEIGHT)
        self.axes: Axes = add_point_axes(self.figure, 0, 0, WIDTH, self.bottom + FOOTER_HEIGHT)
        self._draw_header(selection)
        self._draw_time_labels()
        for i, fault in enumerate(faults):
            self._draw_fault(i, fault)
        for i, call in enumerate(counterexample):
            self._draw_operation(i, call)
        for i, record in enumerate(messages):
            self._draw_message(i, record)

    def _lay_out_rows(
        self,
        messages: Sequence[LoggedMessage],
        counterexample: Sequence[Call],
        faults: Sequence[FaultInterval],
    ) -> float:
        """Assign a y coordinate to each start and end of a message, operation or fault.

        Returns the y coordinate of the bottom row.
        """
        rows = [
            (max(fault.start, self.start_time), TEXT_ROW_HEIGHT, ("fault", i))
            for i, fault in enumerate(faults)
        ]
        rows += [
            (call.invoke.time, TEXT_ROW_HEIGHT, ("asked", i))
            for i, call in enumerate(counterexample)
        ]
        rows += [(record.sent, TEXT_ROW_HEIGHT, ("sent", i)) for i, record in enumerate(messages)]
        rows += [
            (record.end_time, BLANK_ROW_HEIGHT, ("ended", i)) for i, record in enumerate(messages)
        ]
        rows += [
            (call.end_time, BLANK_ROW_HEIGHT, ("answered", i))
            for i, call in enumerate(counterexample)
        ]
        last = max(time for time, *_ in rows)
        rows += [
            (fault.end, BLANK_ROW_HEIGHT, ("healed", i))
            for i, fault in enumerate(faults)
            if fault.end < last
        ]
        max_gap = (last - self.start_time) // IDLE_GAP_DIVISOR
        y = HEADER_HEIGHT
        previous_time = self.start_time
        for time, height, event in sorted(rows, key=lambda row: row[0]):
            if time - previous_time > max_gap:
                self.breaks.append((time - previous_time, y + BREAK_HEIGHT * 0.6))
                y += BREAK_HEIGHT
            y += height
            self.event_y[event] = y
            previous_time = time
            self.times.append((time, y))
        return y

    def _lay_out_lifelines(
        self, messages: Sequence[LoggedMessage], counterexample: Sequence[Call]
    ) -> dict[NodeId, float]:
        """Return the x coordinate of each lifeline: clients first, then nodes, then services."""
        names = {_get_client_id(call) for call in counterexample}.union(
            *map(_get_endpoints, messages)
        )
        spacing = (RIGHT - LEFT) / len(names)
        return {
            name: LEFT + spacing * (i + 0.5)
            for i, name in enumerate(sorted(names, key=_lifeline_sort_key))
        }

    def _draw_header(self, selection: MessageSelection) -> None:
        title = "Messages around the first error"
        note = "time runs downwards, not to scale"
        self._draw_text(MARGIN, 16, title, 11, weight="bold")
        x = MARGIN + measure_text(title, 11, "bold") + 14
        self._draw_text(
            x, 16, truncate_to_width(selection.caption, RIGHT - x, 8.5), 8.5, color=MUTED_COLOR
        )
        self._draw_text(MARGIN, 32, note, 8, color=MUTED_COLOR)
        if any(record.received is None for record in selection.messages):
            x = MARGIN + measure_text(note, 8) + 16
            self._draw_cross(x, 32)
            self._draw_text(x + 8, 32, "lost", 8, color=MUTED_COLOR)
        for name, x in self.lifeline_x.items():
            label = f"process {name[1:]}" if is_client(name) else format_unquoted(name)
            size = 8.5 if measure_text(label, 8.5, "bold") < self.lifeline_spacing - 4 else 7
            self._draw_text(x, HEADER_HEIGHT - 12, label, size, weight="bold", ha="center")
            self.axes.plot(
                [x, x], [HEADER_HEIGHT - 4, self.bottom], color=MUTED_COLOR, lw=0.8, zorder=1
            )

    def _draw_time_labels(self) -> None:
        """Write times in the left margin, and mark each long idle gap with its duration."""
        last_text = ""
        free_y = 0.0
        for time, y in self.times:
            if (text := format_time(time)) != last_text and y >= free_y:
                self._draw_text(MARGIN, y, text, 7.5, color=MUTED_COLOR)
                last_text = text
                free_y = y + 10
        for time, y in self.breaks:
            self.axes.plot(
                [MARGIN, RIGHT], [y, y], color=MUTED_COLOR, lw=0.8, ls=(0, (1, 3)), zorder=2
            )
            self._draw_text(
                MARGIN,
                y,
                f"{format_duration(time)} later",
                7.5,
                color=MUTED_COLOR,
                bbox=TEXT_BACKGROUND,
            )

    def _draw_fault(self, index: int, fault: FaultInterval) -> None:
        """Draw a fault as a labeled band across all lifelines."""
        top = self.event_y["fault", index] - TEXT_ROW_HEIGHT + 2
        end = self.event_y.get(("healed", index), self.bottom)
        self._draw_rectangle(
            (LEFT, RIGHT),
            (top, end),
            facecolor=get_fault_color(fault.kind),
            alpha=0.30,
            lw=0,
            zorder=0.5,
        )
        since = f", since {format_time(fault.start)}" if fault.start < self.start_time else ""
        max_width = RIGHT - LEFT - measure_text(since, 7.5) - 8
        self._draw_text(
            LEFT + 4,
            top + TEXT_ROW_HEIGHT / 2,
            truncate_to_width(fault.label, max_width, 7.5) + since,
            7.5,
            bbox=TEXT_BACKGROUND,
        )

    def _draw_operation(self, index: int, call: Call) -> None:
        """Draw an operation as a labeled bar on its client's lifeline."""
        x = self.lifeline_x[_get_client_id(call)]
        top = self.event_y["asked", index]
        end = self.event_y["answered", index]
        edge_color, line_width = (RED, 2.0) if call is self.violating_call else (TEXT_COLOR, 0.8)
        end = self.bottom if call.completion is None else end
        color = OUTCOME_COLORS[call.outcome]
        self._draw_rectangle(
            (x - 4, x + 4),
            (top, end),
            facecolor=color,
            edgecolor=edge_color,
            lw=line_width,
            zorder=3,
        )
        self._draw_text(
            x - 4,
            top - 6,
            format_call_label(call),
            8,
            weight="bold",
            color=edge_color,
            bbox=TEXT_BACKGROUND,
        )

    def _draw_message(self, index: int, record: LoggedMessage) -> None:
        """Draw a message as an arrow, or as a short line that ends in a cross if it was lost."""
        dest = record.message.dest
        x0 = self.lifeline_x[record.by]
        y0 = self.event_y["sent", index]
        y1 = self.event_y["ended", index]
        x1 = self.lifeline_x.get(
            dest, RIGHT if _lifeline_sort_key(dest) > _lifeline_sort_key(record.by) else LEFT
        )
        direction = 1 if x1 >= x0 else -1
        color = TEXT_COLOR
        max_width = self.lifeline_spacing - 10
        if record.received is None:
            x1 = x0 + direction * self.lifeline_spacing * 0.6
            color = RED
            self.axes.plot([x0, x1], [y0, y1], color=RED, lw=0.8, zorder=4)
            self._draw_cross(x1, y1)
        else:
            style = {
                "arrowstyle": "-|>",
                "lw": 0.8,
                "shrinkA": 0,
                "shrinkB": 0,
                "color": TEXT_COLOR,
            }
            self.axes.annotate("", (x1, y1), (x0, y0), arrowprops={**style, "mutation_scale": 7})
        label = _format_message(record, max_width) + (
            f" to {sanitize_line(dest)}" if record.received is None else ""
        )
        align = "left" if direction > 0 else "right"
        self._draw_text(
            x0 + 5 * direction, y0 - 5, label, 7, ha=align, color=color, bbox=TEXT_BACKGROUND
        )

    def _draw_text(self, x: float, y: float, text: str, size: float, **style: Any) -> None:
        self.axes.text(x, y, text, size=size, va="center", **{"zorder": 7, **style})

    def _draw_cross(self, x: float, y: float) -> None:
        self.axes.plot([x], [y], marker="x", ms=5, mew=1.6, color=RED, zorder=6)

    def _draw_rectangle(
        self, xs: tuple[float, float], ys: tuple[float, float], **style: Any
    ) -> None:
        from matplotlib.patches import Rectangle

        self.axes.add_patch(Rectangle((xs[0], ys[0]), xs[1] - xs[0], ys[1] - ys[0], **style))


def _lifeline_sort_key(name: NodeId) -> tuple[int, int, str]:
    """Return a key that sorts clients first, then nodes by number, then services."""
    number = int(name[1:]) if name[1:].isdecimal() else -1
    if is_client(name):
        group = 0
    elif number >= 0:
        group = 1
    else:
        group = 2
    return group, number, name


def _format_message(record: LoggedMessage, max_width: float) -> str:
    """Format a message's type and payload, as in "cas key 5 from 2 to 3".

    Field names are omitted if the text would be wider than `max_width` points.
    """
    body = record.message.body
    kind = format_unquoted(body.get("type"))
    fields = [
        (name, format_unquoted(value, 20))
        for name, value in body.items()
        if name not in ENVELOPE_FIELDS
    ]
    labeled = [
        value if name == kind else f"{sanitize_line(name)} {value}" for name, value in fields
    ]
    text = " ".join([kind, *labeled])
    if measure_text(text, 7) <= max_width:
        return text
    return " ".join([kind, *(value for _, value in fields)])[:40]
