"""Select the operations and events that a timeline shows in the lanes of clients."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.formatting import format_unquoted
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INVOKE, WATCH, Op

WATCH_EVENT_MARK = "event"
SESSION_MARK = "session"
MARK_COLORS = {WATCH_EVENT_MARK: "#7B3FB5", SESSION_MARK: "#1B2430"}
MARK_LABELS = {WATCH_EVENT_MARK: "watch event", SESSION_MARK: "session event"}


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


def distance_to_time(call: Call, time: Nanos) -> Nanos:
    """Return the distance from `time` to a call's interval, or 0 if the interval contains it."""
    end = get_return_time(call)
    return max(call.invoke.time - time, (time - end) if end is not None else 0, 0)


def get_return_time(call: Call) -> Nanos | None:
    """Return when a call completed, or None if it is indeterminate and may still take effect."""
    return call.completion.time if call.completion and call.outcome != "info" else None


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
