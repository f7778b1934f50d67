"""The messages around the first error: a line for each client and node, time downwards, and an
arrow for each message from where it was sent to where it arrived (Lamport 1978)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import UNSET, Struct

from weaklink.harness.analysis.fault_intervals import FaultInterval, faults_of
from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.contracts.checker import Anomaly
from weaklink.harness.history.formatting import at_time, bare, clean, describe
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.report.plots.canvas import drawing, figure, fit, save, sheet, width
from weaklink.harness.report.plots.palette import INK, OUTCOME_COLOURS, RED, SOFT, band_colour
from weaklink.harness.report.plots.swimlanes import core_of
from weaklink.harness.store.message_log import Sent, messages

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MAX_MESSAGES, MAX_LINES, MAX_OTHERS = 60, 16, 20
IDS = frozenset({"type", "msg_id", "in_reply_to"})  # fields of a body that are no content
LONG = 10  # the part of all the time in which nothing happens, that is told

WIDTH, MARGIN = 1008.0, 22.0
LEFT, RIGHT = 80.0, WIDTH - MARGIN  # of the lines
HEAD, FOOT = 72.0, 18.0
ROW, STEP, BREAK = 14.0, 5.0, 16.0  # of what has words, of what has none, of a long time
PAPER = {"facecolor": "white", "edgecolor": "none", "alpha": 0.7, "pad": 0.4}  # behind words


class Chosen(Struct, frozen=True):
    """The messages to draw, by when they were sent, and which these are, in words."""

    messages: tuple[Sent, ...]
    words: str


def choose(log: Callable[[], Iterable[Sent]], core: Sequence[Call], key: Any = None) -> Chosen:
    """Of all messages those by which the operations of the core were asked and answered, and those
    between nodes that are about this key, or else the same keys or values. Where there are none of
    these, the last ones before the error."""
    start, end = min(call.invoke.time for call in core), max(call.end for call in core)
    what, subjects = _subjects(core, key)
    about = {
        _exchange(sent)
        for sent in log()
        if start <= sent.sent <= end and not subjects.isdisjoint(_leaves(sent.message.body))
    }
    own, between, total = [], [], 0
    before: deque[Sent] = deque(maxlen=MAX_OTHERS)
    for sent in log():
        total += 1
        if _is_client(sent.by) or _is_client(sent.message.dest):
            own += [sent] if any(_is_of(sent, call) for call in core) else []
        elif start <= sent.sent <= end and _exchange(sent) in about:
            between.append(sent)
        elif sent.sent <= end:
            before.append(sent)
    if not between:
        between, what = list(before), "the last ones between nodes" if before else ""
    chosen = sorted(_with_room(own, between, core), key=lambda sent: sent.sent)
    clash = "those of the operations that clash" if len(core) > 1 else "those of the operation"
    words = ", and ".join(filter(None, [clash, what]))
    return Chosen(tuple(chosen), f"{len(chosen)} of {total:,} messages: {words}")


def _with_room(own: Sequence[Sent], between: Sequence[Sent], core: Sequence[Call]) -> list[Sent]:
    """The clients' own, and of the others those that there is room for: first what a node said and
    heard while it was at work on an operation, then, by time, what was new between two nodes, then
    the ones nearest to the error."""
    end = max(call.end for call in core)
    seen = set()
    order: list[tuple[int, Nanos, int, Sent]] = []
    for sent in sorted(between, key=lambda sent: sent.sent):
        ends = sent.by, sent.message.dest
        news = (*ends, str(sent.message.body.get("type")), sent.received is None)
        at_work = any(c.served_by in ends and c.invoke.time <= sent.sent <= c.end for c in core)
        rank = 0 if at_work else 1 if news not in seen else 2
        order.append((rank, end - sent.sent if rank == 2 else sent.sent, len(order), sent))
        seen.add(news)
    chosen = list(own[:MAX_MESSAGES])
    lines: set[NodeId] = set().union(*map(_ends, chosen))
    for rank, _, _, sent in sorted(order, key=lambda one: one[:3]):
        most = MAX_MESSAGES if rank < 2 else MAX_MESSAGES // 2
        if len(chosen) < most and len(lines | _ends(sent)) <= MAX_LINES:
            lines |= _ends(sent)
            chosen.append(sent)
    return chosen


def _exchange(sent: Sent) -> tuple[NodeId, NodeId, str]:
    """What a request and its answer have in common; a message without either is alone."""
    by, to, body = sent.by, sent.message.dest, sent.message.body
    if "in_reply_to" in body:
        return to, by, str(body["in_reply_to"])
    return by, to, str(body.get("msg_id", f"at {sent.sent}"))


def _ends(sent: Sent) -> set[NodeId]:
    """Whose lines a message needs: one that was lost has no end."""
    return {sent.by} if sent.received is None else {sent.by, sent.message.dest}


def _is_client(name: NodeId) -> bool:
    return name[:1] == "c" and name[1:].isdecimal()


def _client(call: Call) -> NodeId:
    return f"c{call.invoke.process}"


def _is_of(sent: Sent, call: Call) -> bool:
    """Whether a client asked or was answered by this message, for this operation."""
    is_over = call.completion is not None and sent.sent > call.completion.time
    is_client = _client(call) in (sent.by, sent.message.dest)
    return is_client and call.invoke.time <= sent.sent and not is_over


def _subjects(core: Sequence[Call], key: Any) -> tuple[str, set[Any]]:
    """What operations are about, in words and as it is in messages: this key, or else their keys,
    also those of transactions, or else the values that they were asked with."""
    keys = [call.invoke.key for call in core if call.invoke.key is not UNSET]
    values = [call.invoke.value for call in core]
    lists = [value for value in values if isinstance(value, list | tuple)]
    keys += [part[1] for parts in lists for part in parts if isinstance(part, list) and part[1:]]
    subjects = set(_leaves(keys or values if key is None else key))
    named = ", ".join(sorted(map(bare, subjects)))
    return f"those between nodes about {'key ' if keys else ''}{named}", subjects


def _leaves(value: Any) -> Iterator[Any]:
    """The texts and numbers in a value, at any depth; of a body without its ids."""
    if isinstance(value, dict):
        for name, part in value.items():
            if name not in IDS:
                yield from _leaves(part)
    elif isinstance(value, list | tuple):
        for part in value:
            yield from _leaves(part)
    elif value is not None and not isinstance(value, bool):
        yield value


def draw(
    path: Path, anomaly: Anomaly, calls: Mapping[int, Call], faults: Sequence[FaultInterval]
) -> None:
    """Write the picture at `path` (.svg), from the messages that are kept beside it. It is as long
    as it takes."""
    core = [calls[i] for i in core_of(anomaly, calls)]
    chosen = choose(partial(messages, path.parent), core, anomaly.key)
    with drawing():
        save(_Picture(chosen, core, calls.get(anomaly.at), faults).figure, path)


class _Picture:
    """Gives each thing that happened a row of its own, from the top down, then draws it."""

    def __init__(
        self,
        chosen: Chosen,
        core: Sequence[Call],
        at: Call | None,
        faults: Sequence[FaultInterval],
    ) -> None:
        self.at, messages = at, chosen.messages
        spans = [(call.invoke.time, call.end) for call in core]
        spans += [(sent.sent, sent.ended) for sent in messages]
        self.first = min(start for start, _ in spans)
        faults = [
            fault
            for fault in faults_of(faults)
            if any(fault.start <= end and fault.end >= start for start, end in spans)
        ]
        self.y: dict[tuple[str, int], float] = {}
        self.times: list[tuple[Nanos, float]] = []
        self.breaks: list[tuple[Nanos, float]] = []
        self.bottom = self._rows(messages, core, faults) + 10
        self.x = self._lines(messages, core)
        self.each = (RIGHT - LEFT) / len(self.x)
        self.figure = figure(WIDTH, self.bottom + FOOT)
        self.axes: Axes = sheet(self.figure, 0, 0, WIDTH, self.bottom + FOOT)
        self._head(chosen)
        self._times()
        for i, fault in enumerate(faults):
            self._fault(i, fault)
        for i, call in enumerate(core):
            self._operation(i, call)
        for i, sent in enumerate(messages):
            self._message(i, sent)

    def _rows(
        self, messages: Sequence[Sent], core: Sequence[Call], faults: Sequence[FaultInterval]
    ) -> float:
        """Find the y of everything; returns the last."""
        rows = [(max(one.start, self.first), ROW, ("fault", i)) for i, one in enumerate(faults)]
        rows += [(call.invoke.time, ROW, ("asked", i)) for i, call in enumerate(core)]
        rows += [(sent.sent, ROW, ("sent", i)) for i, sent in enumerate(messages)]
        rows += [(sent.ended, STEP, ("ended", i)) for i, sent in enumerate(messages)]
        rows += [(call.end, STEP, ("answered", i)) for i, call in enumerate(core)]
        last = max(time for time, *_ in rows)
        rows += [(one.end, STEP, ("healed", i)) for i, one in enumerate(faults) if one.end < last]
        long = (last - self.first) // LONG
        y, before = HEAD, self.first
        for time, height, name in sorted(rows, key=lambda row: row[0]):
            if time - before > long:
                self.breaks.append((time - before, y + BREAK * 0.6))
                y += BREAK
            y += height
            self.y[name], before = y, time
            self.times.append((time, y))
        return y

    def _lines(self, messages: Sequence[Sent], core: Sequence[Call]) -> dict[NodeId, float]:
        """The x of each line: clients, nodes, and then services."""
        names = {_client(call) for call in core}.union(*map(_ends, messages))
        each = (RIGHT - LEFT) / len(names)
        return {name: LEFT + each * (i + 0.5) for i, name in enumerate(sorted(names, key=_place))}

    def _head(self, chosen: Chosen) -> None:
        title, note = "Messages around the first error", "time runs downwards, not to scale"
        self._text(MARGIN, 16, title, 11, weight="bold")
        x = MARGIN + width(title, 11, "bold") + 14
        self._text(x, 16, fit(chosen.words, RIGHT - x, 8.5), 8.5, color=SOFT)
        self._text(MARGIN, 32, note, 8, color=SOFT)
        if any(sent.received is None for sent in chosen.messages):
            x = MARGIN + width(note, 8) + 16
            self._cross(x, 32)
            self._text(x + 8, 32, "lost", 8, color=SOFT)
        for name, x in self.x.items():
            words = f"process {name[1:]}" if _is_client(name) else bare(name)
            size = 8.5 if width(words, 8.5, "bold") < self.each - 4 else 7
            self._text(x, HEAD - 12, words, size, weight="bold", ha="center")
            self.axes.plot([x, x], [HEAD - 4, self.bottom], color=SOFT, lw=0.8, zorder=1)

    def _times(self) -> None:
        """Say when things happened, where there is room, and how long nothing did."""
        said, free = "", 0.0
        for time, y in self.times:
            if (text := at_time(time)) != said and y >= free:
                self._text(MARGIN, y, text, 7.5, color=SOFT)
                said, free = text, y + 10
        for time, y in self.breaks:
            self.axes.plot([MARGIN, RIGHT], [y, y], color=SOFT, lw=0.8, ls=(0, (1, 3)), zorder=2)
            self._text(MARGIN, y, f"{show(time)} later", 7.5, color=SOFT, bbox=PAPER)

    def _fault(self, i: int, fault: FaultInterval) -> None:
        """A band over all lines, as in other pictures, with its words at the top."""
        top, end = self.y["fault", i] - ROW + 2, self.y.get(("healed", i), self.bottom)
        self._box(
            (LEFT, RIGHT),
            (top, end),
            facecolor=band_colour(fault.kind),
            alpha=0.30,
            lw=0,
            zorder=0.5,
        )
        since = f", since {at_time(fault.start)}" if fault.start < self.first else ""
        room = RIGHT - LEFT - width(since, 7.5) - 8
        self._text(LEFT + 4, top + ROW / 2, fit(fault.label, room, 7.5) + since, 7.5, bbox=PAPER)

    def _operation(self, i: int, call: Call) -> None:
        """A bar from request to answer on its client's line, and what was asked and answered."""
        x, top, end = self.x[_client(call)], self.y["asked", i], self.y["answered", i]
        edge, line = (RED, 2.0) if call is self.at else (INK, 0.8)
        end = self.bottom if call.completion is None else end
        colour = OUTCOME_COLOURS[call.outcome]
        self._box((x - 4, x + 4), (top, end), facecolor=colour, edgecolor=edge, lw=line, zorder=3)
        self._text(x - 4, top - 6, describe(call), 8, weight="bold", color=edge, bbox=PAPER)

    def _message(self, i: int, sent: Sent) -> None:
        """An arrow; of a lost message the beginning, with a cross."""
        to, x0, y0, y1 = sent.message.dest, self.x[sent.by], self.y["sent", i], self.y["ended", i]
        x1 = self.x.get(to, RIGHT if _place(to) > _place(sent.by) else LEFT)
        side, colour, room = (1 if x1 >= x0 else -1), INK, self.each - 10
        if sent.received is None:
            x1, colour = x0 + side * self.each * 0.6, RED
            self.axes.plot([x0, x1], [y0, y1], color=RED, lw=0.8, zorder=4)
            self._cross(x1, y1)
        else:
            style = {"arrowstyle": "-|>", "lw": 0.8, "shrinkA": 0, "shrinkB": 0, "color": INK}
            self.axes.annotate("", (x1, y1), (x0, y0), arrowprops={**style, "mutation_scale": 7})
        words = _words(sent, room) + (f" to {clean(to)}" if sent.received is None else "")
        align = "left" if side > 0 else "right"
        self._text(x0 + 5 * side, y0 - 5, words, 7, ha=align, color=colour, bbox=PAPER)

    def _text(self, x: float, y: float, words: str, size: float, **style: Any) -> None:
        self.axes.text(x, y, words, size=size, va="center", **{"zorder": 7, **style})

    def _cross(self, x: float, y: float) -> None:
        self.axes.plot([x], [y], marker="x", ms=5, mew=1.6, color=RED, zorder=6)

    def _box(self, xs: tuple[float, float], ys: tuple[float, float], **style: Any) -> None:
        from matplotlib.patches import Rectangle

        self.axes.add_patch(Rectangle((xs[0], ys[0]), xs[1] - xs[0], ys[1] - ys[0], **style))


def _place(name: NodeId) -> tuple[int, int, str]:
    """Sorts names: clients, nodes by number, services."""
    number = int(name[1:]) if name[1:].isdecimal() else -1
    return 0 if _is_client(name) else 1 if number >= 0 else 2, number, name


def _words(sent: Sent, room: float) -> str:
    """A body's type and what else it says, without its ids: "cas key 5 from 2 to 3", or without the
    fields' names where there is no room."""
    body = sent.message.body
    kind = bare(body.get("type"))
    fields = [(name, bare(value, 20)) for name, value in body.items() if name not in IDS]
    named = [value if name == kind else f"{clean(name)} {value}" for name, value in fields]
    words = " ".join([kind, *named])
    return words if width(words, 7) <= room else " ".join([kind, *(v for _, v in fields)])[:40]
