"""Lanes: which operations of an anomaly are drawn, and where each bar and its words go."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.checker import Anomaly
from weaklink.harness.history.formatting import READS, bare, describe, route
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INVOKE, OK, WATCH, Op
from weaklink.harness.report.plots.canvas import width

MAX_LANES, MAX_OPS, MAX_CORE = 11, 70, 12
SIZE = 9.0  # points, of a bar's words
_LEAST = 4.0  # points: the narrowest bar that can be seen
GAP = 6.0  # points from the middle of a mark to its words
EVENT, SESSION = "event", "session"
MARK_COLOURS = {EVENT: "#7B3FB5", SESSION: "#1B2430"}
MARKERS = {EVENT: "D", SESSION: "|"}
MARK_WORDS = {EVENT: "watch event", SESSION: "what became of a session"}


class Bar(Struct, frozen=True):
    """One operation: from x0 to x1 on paper, with its words at `text_x` in line `row` above the
    bar (-1: inside it); no words where there is no room. `open` bars have no known end."""

    call: Call
    x0: float
    x1: float
    open: bool
    text: str
    text_x: float
    row: int


class Lane(Struct, frozen=True):
    """One process's bars. `rows` lines of words are needed above them."""

    process: int
    label: str
    bars: tuple[Bar, ...]
    rows: int
    important: bool


def index_calls(history: History, wanted: Collection[int] | None = None) -> dict[int, Call]:
    """The calls by the index of their invocation, as anomalies name them; only the `wanted` ones,
    if given. Ops without an index get their place in the history."""
    calls = {}
    for i, op in enumerate(history.ops):
        if wanted is not None and (op.index if op.index >= 0 else i) not in wanted:
            continue
        if op.type == INVOKE and op.is_client:
            j = history.partner[i]
            invoked = op if op.index >= 0 else replace(op, index=i)
            calls[invoked.index] = Call(invoked, history.ops[j] if j >= 0 else None)
    return calls


def seen_in(anomaly: Anomaly, history: History) -> list[Op]:
    """The last few lines that complete nothing and bear on an anomaly, such as watch events."""
    wanted = set(anomaly.seen)
    return [op for op in history.ops if op.index in wanted][-MAX_CORE:] if wanted else []


def core_of(anomaly: Anomaly, calls: Mapping[int, Call], most: int = MAX_CORE) -> list[int]:
    """The operations that contradict one another; of more than `most`, those nearest to the one
    that cannot be placed."""
    core = [i for i in sorted({*anomaly.core, anomaly.at}) if i in calls]
    if len(core) <= most or anomaly.at not in calls:
        return core[-most:]
    middle = calls[anomaly.at].invoke.time
    core.sort(key=lambda i: (i != anomaly.at, distance(calls[i], middle), -i))
    return sorted(core[:most])


def choose(anomaly: Anomaly, calls: Mapping[int, Call], window: tuple[Nanos, Nanos]) -> list[Call]:
    """The operations worth drawing: the core, then those of the window that are nearest to the one
    that cannot be placed, at most MAX_OPS in MAX_LANES lanes; by invocation. Reads without an
    answer are left out: they neither saw nor changed anything."""
    indices = core_of(anomaly, calls)
    core = [calls[i] for i in indices]
    others = [calls[i] for i in {*anomaly.ops, *anomaly.core} if i in calls and i not in indices]
    others = [call for call in others if is_within(call, window) and not is_idle(call)]
    middle = calls[anomaly.at].invoke.time if anomaly.at in calls else window[0]
    others.sort(key=lambda call: (distance(call, middle), call.invoke.index))
    return with_room(core, others, MAX_OPS, MAX_LANES)


def with_room(
    core: Sequence[Call], others: Iterable[Call], most_ops: int, most_lanes: int
) -> list[Call]:
    """The core, and of the others, the first ones first, those that there is room for; by
    invocation."""
    chosen = list(core)
    processes = {call.invoke.process for call in core}
    for call in others:
        if len(chosen) >= most_ops:
            break
        if call.invoke.process in processes or len(processes) < most_lanes:
            processes.add(call.invoke.process)
            chosen.append(call)
    return sorted(chosen, key=lambda call: call.invoke.index)


def is_idle(call: Call) -> bool:
    """Whether a call is a read that got no answer."""
    return call.invoke.f in (*READS, "elements") and call.outcome != OK


def is_within(call: Call, window: tuple[Nanos, Nanos]) -> bool:
    """Whether a call was open at some time of the window."""
    end = end_of(call)
    return call.invoke.time <= window[1] and (end is None or end >= window[0])


def distance(call: Call, time: Nanos) -> Nanos:
    """How far a time is from that in which a call was open."""
    end = end_of(call)
    return max(call.invoke.time - time, (time - end) if end is not None else 0, 0)


def end_of(call: Call) -> Nanos | None:
    """The time when a call returned; None where its outcome is unknown, since it may take effect at
    any time."""
    return call.completion.time if call.completion and call.outcome != "info" else None


def lanes(
    drawn: Sequence[Call],
    core: frozenset[int],
    place: Callable[[Nanos], float],
    left: float,
    right: float,
) -> list[Lane]:
    """A lane a process, by process; the core's words always find a place, others where there is
    room."""
    by_process: dict[int, list[Call]] = {}
    for call in drawn:
        if isinstance(call.invoke.process, int):
            by_process.setdefault(call.invoke.process, []).append(call)
    result = []
    for process in sorted(by_process):
        calls = by_process[process]
        important = any(call.invoke.index in core for call in calls)
        bars = _bars(calls, core, place, left, right)
        rows = max((bar.row for bar in bars if bar.text), default=-1) + 1
        result.append(Lane(process, route(*calls), tuple(bars), rows, important))
    return result


def _bars(
    calls: Sequence[Call],
    core: frozenset[int],
    place: Callable[[Nanos], float],
    left: float,
    right: float,
) -> list[Bar]:
    spans = [_span(call, place, right) for call in calls]
    taken: list[tuple[int, float, float]] = []  # row, from, to
    words: dict[int, tuple[str, float, int]] = {}
    order = sorted(range(len(calls)), key=lambda i: (calls[i].invoke.index not in core, i))
    for i in order:
        is_core = calls[i].invoke.index in core
        text = describe(calls[i])
        need = width(text, SIZE, "bold" if is_core else "normal") + 9
        x0, x1 = spans[i]
        if need <= x1 - x0 - 4 and not _overlaps(spans, i):
            words[i] = (text, (x0 + x1) / 2, -1)
            continue
        for row in range(4 if is_core else 1):
            spot = _free(need, (x0, x1), [t for t in taken if t[0] == row], left, right)
            if spot is not None:
                taken.append((row, spot, spot + need))
                words[i] = (text, spot + need / 2, row)
                break
        else:
            # Words that found no free line go on the topmost one: never left out for the core.
            words[i] = (text, max(left + need / 2, x0), 4) if is_core else ("", x0, 0)
    return [
        Bar(call, *spans[i], open=end_of(call) is None, text=words[i][0],
            text_x=words[i][1], row=words[i][2])
        for i, call in enumerate(calls)
    ]  # fmt: skip


def _span(call: Call, place: Callable[[Nanos], float], right: float) -> tuple[float, float]:
    end = end_of(call)
    x0 = place(call.invoke.time)
    x1 = right if end is None else place(end)
    if x1 - x0 < _LEAST:
        x0 = (x0 + x1 - _LEAST) / 2
        x1 = x0 + _LEAST
    return x0, x1


def _overlaps(spans: Sequence[tuple[float, float]], i: int) -> bool:
    """Whether another bar of the lane lies on this one (both too short for the paper)."""
    x0, x1 = spans[i]
    return any(j != i and a < x1 and b > x0 for j, (a, b) in enumerate(spans))


def _free(
    need: float,
    span: tuple[float, float],
    taken: Sequence[tuple[int, float, float]],
    left: float,
    right: float,
) -> float | None:
    """The x where words of this width fit above their bar, centred or pushed to either side; None
    for none."""
    x0, x1 = span
    for start in ((x0 + x1 - need) / 2, x0, x1 - need):
        spot = min(max(start, left), right - need)
        if spot >= left and all(b <= spot or a >= spot + need for _, a, b in taken):
            return spot
    return None


class Mark(Struct, frozen=True):
    """Something that `process` saw beside its answers, at a time (ns); `kind` is EVENT or SESSION,
    `index` its line in the history."""

    time: Nanos
    kind: str
    process: int
    text: str
    index: int


def observed(ops: Iterable[Op]) -> list[Op]:
    """The lines of a history that are such. Those without an index get their place."""
    return [
        op if op.index >= 0 else replace(op, index=i)
        for i, op in enumerate(ops)
        if op.process == WATCH and op.session is not UNSET
    ]


def marks(seen: Sequence[Op], calls: Sequence[Call]) -> list[Mark]:
    """What was observed in sessions that some of these calls belong to, in order: on the lane of
    that call of its session that is nearest in time, since a session is not a process."""
    times: dict[str, list[tuple[Nanos, int]]] = {}
    for call in calls:
        done, process = call.completion, call.invoke.process
        if done is not None and done.session is not UNSET and isinstance(process, int):
            times.setdefault(str(done.session), []).append((call.invoke.time, process))
            times[str(done.session)].append((done.time, process))
    for points in times.values():
        points.sort()
    session_marks = []
    for op in seen:
        of_session = times.get(str(op.session))
        if of_session:
            at = bisect_left(of_session, (op.time, -1))
            near = min(of_session[max(at - 1, 0) : at + 1], key=lambda one: abs(one[0] - op.time))
            kind = SESSION if op.f == "session" else EVENT
            session_marks.append(Mark(op.time, kind, near[1], words(op), op.index))
    return session_marks


def words(op: Op) -> str:
    """ "changed /a", "expired", "moved to n2"."""
    if op.f == "session":
        to = f" to {op.node}" if op.value == "moved" and isinstance(op.node, str) else ""
        return f"{bare(op.value, 20)}{to}"
    if isinstance(op.value, (list, tuple)) and len(op.value) == 2:
        return f"{bare(op.value[0], 12)} {bare(op.value[1])}"
    return bare(op.value)


def observed_counts(seen: Sequence[Op]) -> list[tuple[str, str]]:
    """The number of watch events and of ends of sessions, as rows for the top of the page; none
    where nothing was observed."""
    events = Counter(words(op).split(" ")[0] for op in seen if op.f != "session")
    ends = Counter(bare(op.value) for op in seen if op.f == "session")
    rows = (("watch events", events), ("sessions", ends))
    return [
        (name, ", ".join(f"{count:,} {what}" for what, count in sorted(counts.items())))
        for name, counts in rows
        if counts
    ]


class Placed(Struct, frozen=True):
    """A mark at x on paper (points), with its words from `text_x` on; none where there is no
    room."""

    mark: Mark
    x: float
    text: str = ""
    text_x: float = 0.0


def placed(
    marks: Sequence[Mark],
    place: Callable[[Nanos], float],
    span: tuple[float, float],
    size: float,
    important: Collection[int],
) -> list[Placed]:
    """The marks of one lane in one line. Words stand right of their mark, or left of it, where
    there is room; those of important ones (by index) come first."""
    xs = [place(mark.time) for mark in marks]
    taken = [(x - 3.0, x + 3.0) for x in xs]
    by_index: dict[int, Placed] = {}
    for i in sorted(range(len(marks)), key=lambda i: (marks[i].index not in important, i)):
        mark, x = marks[i], xs[i]
        need = width(mark.text, size, "bold" if mark.index in important else "normal")
        by_index[i] = Placed(mark, x)
        for start in (x + GAP, x - GAP - need):
            end = start + need
            is_free = all(b <= start or a >= end for a, b in taken)
            if span[0] <= start and end <= span[1] and is_free:
                taken.append((start, end))
                by_index[i] = Placed(mark, x, mark.text, start)
                break
    return [by_index[i] for i in range(len(marks))]
