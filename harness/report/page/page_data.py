"""Select the events that a run's page embeds. viewer/types.js describes them for the script.

Times are nanoseconds since the start of the run. If a run has too many events of one kind, the page
gets those nearest to its anomalies, its recording or else its faults, and a note that says so.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import TypeVar

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.base.text import sanitize_line, truncate_end
from weaklink.harness.history.formatting import (
    CallDescription,
    describe_call,
    format_client,
    format_op_error,
    format_unquoted,
    format_zxid,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import CLIENT_DIED, WATCH, Op
from weaklink.harness.recording.recording import Recording
from weaklink.harness.report.page.anomaly_panel import PageAnomaly
from weaklink.harness.report.page.node_records import NodeRecords
from weaklink.harness.report.palette import get_fault_color
from weaklink.harness.report.recorded_roles import find_shown_periods
from weaklink.harness.report.swimlanes import build_marks, list_observations
from weaklink.harness.results.node_logs import LogLine
from weaklink.nemesis.recorded.episodes import find_episodes
from weaklink.nemesis.recorded.intervals import FaultInterval, nemesis_events
from weaklink.nemesis.recorded.node_periods import NodePeriod

MAX_OPS = 1_500  # Besides those of the anomalies.
MAX_LOG_LINES = 2_000  # Shared equally by the nodes.
MAX_LINE_CHARS = 400
MAX_TRANSACTION_PARTS = 40
MAX_FAULTS = 300
MAX_PERIODS = 1_500
MAX_MARKS = 1_000
HISTOGRAM_BINS = 240

T = TypeVar("T")


class PageOperation(Struct, frozen=True):
    """A client operation. `end` is when its client stopped waiting, even without an outcome."""

    index: int
    process: str
    node: str
    start: Nanos
    end: Nanos
    outcome: str
    text: str
    facts: dict[str, str]


class PageFault(Struct, frozen=True):
    """The interval in which a fault was active. It took effect between `requested` and `start`."""

    label: str
    requested: Nanos
    start: Nanos
    end: Nanos
    is_healed: bool
    color: str


class PageEpisode(Struct, frozen=True):
    """An episode, including the checks that follow its faults."""

    label: str
    start: Nanos
    end: Nanos


class PageMark(Struct, frozen=True):
    """An event without a duration, such as a watch notification.

    `lane` names a node, a service or a process. `index` is the history index by which an anomaly
    may refer to the event.
    """

    time: Nanos
    lane: str
    text: str
    index: int | None = None
    is_fault: bool = False


# By the `f` of an observation, the function that marks those, given all observations and the nodes.
PAGE_MARKS = ExtensionPoint[Callable[[Sequence[Op], Sequence[str]], Iterable[PageMark]]](
    "PAGE_MARKS"
)


class PageData(Struct, frozen=True):
    """Everything that the page's script draws.

    Attributes:
        is_timed: False if the history has no timestamps, so that times only give an order.
        op_gaps: The intervals in which operations began that are not in `ops`.
        histogram: For each outcome, the number of invocations in equal parts of the whole run.
        tokens: The form in which labels show each fencing token that is a zxid, by its digits.
        notes: Sentences about what is missing.
    """

    end: Nanos
    is_timed: bool
    nodes: list[str]
    anomalies: Sequence[PageAnomaly]
    ops: list[PageOperation]
    op_gaps: list[tuple[Nanos, Nanos]]
    episodes: list[PageEpisode]
    faults: list[PageFault]
    periods: list[NodePeriod]
    marks: list[PageMark]
    logs: list[LogLine]
    recording: Recording
    histogram: dict[str, list[int]]
    tokens: dict[str, str]
    notes: list[str]


class _EventLimiter:
    """Keeps the events nearest to some times, and collects a note about each omission."""

    def __init__(
        self,
        anomalies: Sequence[PageAnomaly],
        faults: Sequence[FaultInterval],
        watched: Call | None,
    ) -> None:
        self.notes: list[str] = []
        if anomalies:
            self._times = sorted(_list_anomaly_times(anomalies))
            self._subject = "the anomalies"
        elif watched:
            self._times = [watched.invoke.time]
            self._subject = "the recorded messages"
        elif faults:
            self._times = sorted(fault.start for fault in faults)
            self._subject = "the start of a fault"
        else:
            self._times = [0]
            self._subject = "the start"

    def select(
        self, events: Sequence[T], limit: int, name: str, span: Callable[[T], tuple[Nanos, Nanos]]
    ) -> list[T]:
        """Return at most `limit` events in their original order. `name` is their plural noun."""
        if len(events) <= limit:
            return list(events)
        self.notes.append(
            f"This page has the {limit:,} of {len(events):,} {name} nearest to {self._subject}."
        )
        nearest = sorted(range(len(events)), key=lambda i: self._distance(*span(events[i])))
        return [events[i] for i in sorted(nearest[:limit])]

    def _distance(self, start: Nanos, end: Nanos) -> Nanos:
        position = bisect_left(self._times, start)
        before = self._times[max(position - 1, 0)]
        if position == len(self._times):
            return start - before
        return min(abs(start - before), max(self._times[position] - end, 0))


def build_page_data(
    history: History,
    calls: Mapping[int, Call],
    faults: Sequence[FaultInterval],
    anomalies: Sequence[PageAnomaly],
    records: NodeRecords,
) -> PageData:
    """Select and format the events of a run's page.

    Args:
        history: The run's history.
        calls: Its client operations, by invocation index.
        faults: Its faults, without tenures.
        anomalies: What the page opens on. The operations that they name are never omitted.
        records: The nodes' logs and the recording of their messages.
    """
    watched_op = records.recording.watched_op
    watched = None if watched_op is None else calls.get(watched_op)
    limiter = _EventLimiter(anomalies, faults, watched)
    end = _find_end(history, anomalies, records)
    observations = [op for op in history.ops if op.process == WATCH]
    periods_by_node = find_shown_periods(history, records.recording, records.logs, end)
    nodes = list(periods_by_node)

    all_calls = list(calls.values())
    nearest = limiter.select(all_calls, MAX_OPS, "operations", _get_call_span)
    indices = {call.invoke.index for call in nearest}
    for anomaly in anomalies:
        indices |= anomaly.list_named_ops()

    periods = [period for node_periods in periods_by_node.values() for period in node_periods]
    periods = limiter.select(periods, MAX_PERIODS, "roles", lambda item: (item.start, item.end))
    faults = limiter.select(faults, MAX_FAULTS, "faults", lambda item: (item.start, item.end))
    episodes = limiter.select(
        find_episodes(history), MAX_FAULTS, "episodes", lambda item: (item.start, item.end)
    )
    node_marks = list(_mark_node_events(observations, nodes))
    lanes = [*map(sanitize_line, nodes), *(mark.lane for mark in node_marks)]
    marks = [*node_marks, *_mark_client_events(observations, all_calls)]
    marks = limiter.select(marks, MAX_MARKS, "other events", lambda item: (item.time, item.time))
    logs = _select_log_lines(records.logs, limiter)
    return PageData(
        end=end,
        is_timed=history.is_timed,
        nodes=list(dict.fromkeys(lanes)),
        anomalies=anomalies,
        ops=[_build_operation(calls[index], end) for index in sorted(indices)],
        op_gaps=_find_op_gaps(all_calls, indices),
        episodes=[
            PageEpisode(sanitize_line(item.title), item.start, item.end if item.outcome else end)
            for item in episodes
        ],
        faults=_build_faults(history, faults, end),
        periods=periods,
        marks=marks,
        logs=logs,
        recording=records.recording,
        histogram=_build_histogram(all_calls, end),
        tokens=_name_tokens(calls[index] for index in indices),
        notes=[sanitize_line(note) for note in (*records.notes, *limiter.notes)],
    )


def encode_page_data(data: PageData) -> str:
    """Encode a page's data as JSON that is safe inside a script element."""
    return msgspec.json.encode(data).decode().replace("<", "\\u003c")


def _list_anomaly_times(anomalies: Sequence[PageAnomaly]) -> Iterator[Nanos]:
    for anomaly in anomalies:
        yield anomaly.time
        if anomaly.stuck_at is not None:
            yield anomaly.stuck_at


def _find_end(history: History, anomalies: Sequence[PageAnomaly], records: NodeRecords) -> Nanos:
    """Return a time just after the last event, which need not be in the history."""
    times = [max(history.times, default=0), *_list_anomaly_times(anomalies)]
    times += [step.time for step in records.recording.steps[-1:]]
    times += [lines[-1].time for lines in records.logs.values() if lines]
    return max(times) + 1


def _get_call_span(call: Call) -> tuple[Nanos, Nanos]:
    return call.invoke.time, call.last_op.time


def _select_log_lines(
    logs: Mapping[str, Sequence[LogLine]], limiter: _EventLimiter
) -> list[LogLine]:
    selected: list[LogLine] = []
    for node, lines in logs.items():
        limit = MAX_LOG_LINES // len(logs)
        name = f"lines of {node}'s log"
        selected += limiter.select(lines, limit, name, lambda line: (line.time, line.time))
    return [
        replace(line, text=truncate_end(line.text, MAX_LINE_CHARS))
        for line in selected
        if line.text.strip()
    ]


def _build_faults(history: History, faults: Sequence[FaultInterval], end: Nanos) -> list[PageFault]:
    request_times = {event.completed_at: event.invoked_at for event in nemesis_events(history)}
    return [
        PageFault(
            label=sanitize_line(fault.label),
            requested=request_times.get(fault.start, fault.start),
            start=fault.start,
            end=fault.end if fault.ended else end,
            is_healed=fault.ended,
            color=get_fault_color(fault.kind),
        )
        for fault in faults
    ]


def _build_operation(call: Call, run_end: Nanos) -> PageOperation:
    op = call.invoke
    description = describe_call(call)
    return PageOperation(
        index=op.index,
        process=format_client(op),
        node=sanitize_line(call.served_by),
        start=op.time,
        end=call.completion.time if call.completion else run_end - 1,
        outcome=call.outcome,
        text=description.format_label(),
        facts=_list_call_facts(call, description),
    )


def _list_call_facts(call: Call, description: CallDescription) -> dict[str, str]:
    op = call.invoke
    last = call.last_op
    values = {
        "key": op.key,
        "session": last.session,
        "argument": op.value,
        "result": last.value if last.type == "ok" and last.value != op.value else None,
        "observed": last.observed,
        "position": format_zxid(last.position) if type(last.position) is int else last.position,
    }
    facts = {
        name: format_unquoted(value, 120)
        for name, value in values.items()
        if value is not UNSET and value is not None
    }
    if description.request.parts:
        whole_label = description.format_label(max_parts=MAX_TRANSACTION_PARTS)
        if whole_label != description.format_label():
            facts.pop("argument", None)
            facts["in full"] = truncate_end(whole_label, MAX_LINE_CHARS)
    if call.completion is None:
        facts["note"] = "it was still pending when the run ended"
    if last.error is not UNSET:
        facts["error"] = format_op_error(last.error, 120)
    return facts


def _name_tokens(calls: Iterable[Call]) -> dict[str, str]:
    results = (call.result for call in calls if call.is_ok and isinstance(call.result, Mapping))
    tokens = (result.get("token") for result in results)
    return {
        str(token): format_zxid(token) for token in tokens if type(token) is int and token >> 32 > 0
    }


def _find_op_gaps(calls: Sequence[Call], shown: set[int]) -> list[tuple[Nanos, Nanos]]:
    gaps = []
    for is_shown, group in groupby(calls, key=lambda call: call.invoke.index in shown):
        if not is_shown:
            omitted = list(group)
            gaps.append((omitted[0].invoke.time, omitted[-1].invoke.time))
    return gaps


def _mark_client_events(observations: Sequence[Op], calls: Sequence[Call]) -> Iterator[PageMark]:
    """Yield a mark for each watch notification, change of a session, and crash of a client."""
    for call in calls:
        op = call.last_op
        if op.error == CLIENT_DIED:
            yield PageMark(op.time, format_client(call.invoke), "crashes", is_fault=True)
    if events := list_observations(observations):
        clients = {call.invoke.process: format_client(call.invoke) for call in calls}
        for mark in build_marks(events, calls):
            text = f"{mark.kind}: {mark.text}"
            yield PageMark(mark.time, clients[mark.process], text, mark.index)


def _mark_node_events(observations: Sequence[Op], nodes: Sequence[str]) -> Iterator[PageMark]:
    """Yield the marks for the observations that optional packages have recorded."""
    kinds = {op.f for op in observations}
    for kind in PAGE_MARKS:
        if kind in kinds:
            yield from PAGE_MARKS[kind](observations, nodes)


def _build_histogram(calls: Iterable[Call], end: Nanos) -> dict[str, list[int]]:
    counts = {outcome: [0] * HISTOGRAM_BINS for outcome in ("ok", "info", "fail")}
    for call in calls:
        counts[call.outcome][max(call.invoke.time, 0) * HISTOGRAM_BINS // max(end, 1)] += 1
    return counts
