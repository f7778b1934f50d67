"""Choose the intervals and the keys that a run's recording covers, from its check results."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.base.durations import HOUR, MS, US, Nanos
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import OK, Op
from weaklink.harness.results.outcomes import CheckOutcome, primary_failures
from weaklink.nemesis.recorded.intervals import nemesis_events

MAX_ANOMALIES = 12
MAX_KEYS = 6
MAX_LOOKAHEAD = 200 * MS  # How much is recorded after the first anomaly.
MAX_MARGIN = 10 * MS  # How much is recorded on either side of an operation.

# These losses of service last until the clients stop.
_PERMANENT_OUTAGES = (
    FindingCode.SERVICE_STOPPED,
    FindingCode.NODE_STOPPED_SERVING,
    FindingCode.KEY_UNAVAILABLE,
    FindingCode.SUCCESS_RATE_COLLAPSED,
)

TimeWindow = tuple[Nanos, Nanos]  # Includes both ends.


class RecordingFocus(Struct, frozen=True):
    """The parts of a run that explain its failure or its anomalies, or that a user watches.

    Attributes:
        time: When the first failure or anomaly became visible, or the watched operation began.
        calls: The operations of its counterexample: the violating one, then the latest first.
        observations: The other events of that counterexample, such as watch notifications.
        other_intervals: When the operations and events of further anomalies took place.
        keys: The workload keys of the anomalies, starting with those of the first.
        origin: When the nodes' states first went wrong, if a replay has shown that.
        stuck_times: The result of `find_stuck_time` for each liveness failure.
        watched_op: In a run without a violation, the invocation on which the page opens.
    """

    time: Nanos
    calls: tuple[Call, ...] = ()
    observations: tuple[Op, ...] = ()
    other_intervals: tuple[TimeWindow, ...] = ()
    keys: tuple[Any, ...] = ()
    origin: Nanos | None = None
    stuck_times: tuple[Nanos, ...] = ()
    watched_op: int | None = None

    def fit_windows(
        self, fits: Callable[[list[TimeWindow]], bool], max_lookback: Nanos = HOUR
    ) -> list[TimeWindow]:
        """Return the largest windows that `fits` accepts, or [] if it accepts none.

        All windows grow in proportion to the lookback, which is the time covered before the
        failure. An operation that is long in comparison is covered only at its start and end.

        Args:
            fits: Tells whether disjoint, ordered windows are small enough.
            max_lookback: The largest lookback to try.
        """
        lookbacks = range(0, max_lookback + US, US)
        # Binary search for the number of lookbacks that fit.
        count = bisect_left(lookbacks, True, key=lambda time: not fits(self._list_windows(time)))
        return self._list_windows(lookbacks[count - 1]) if count else []

    def _list_windows(self, lookback: Nanos) -> list[TimeWindow]:
        # A failure without operations, such as an outage, only begins at its time.
        lookahead = min(lookback // 20, MAX_LOOKAHEAD) if self.calls else lookback
        windows = [(self.time - lookback, self.time + lookahead)]
        if self.origin is not None:
            windows.append((self.origin - lookback // 2, self.origin + lookback // 20))
        for time in self.stuck_times:
            margin = min(lookback // 20, MAX_MARGIN)
            windows.append((time - lookback // 2, time + margin))
        for call in self.calls:
            windows += _cover_ends((call.invoke.time, call.last_op.time), lookback)
        for op in self.observations:
            windows.append((op.time - lookback // 4, op.time))
        for interval in self.other_intervals:
            windows += _cover_ends(interval, lookback // 20)
        return merge_windows(windows)


def choose_focus(
    history: History, results: Mapping[str, CheckResult], outcomes: Mapping[str, CheckOutcome]
) -> RecordingFocus | None:
    """Choose what to record of a run.

    Args:
        history: The run's history.
        results: Each checker's result, by name.
        outcomes: Each verdict, compared with the plan's expectation.

    Returns:
        The focus, or None if no check found a violation, whether expected or not.
    """
    names = dict.fromkeys([*primary_failures(outcomes), *results])
    ordered = [results[name] for name in names if name in results]
    invalid = [result for result in ordered if result.verdict == Verdict.INVALID]
    if not invalid:
        return None
    anomalies = [anomaly for result in invalid for anomaly in result.anomalies][:MAX_ANOMALIES]
    keys = []
    intervals = []
    for anomaly in anomalies:
        keys.append(anomaly.key)
        for op in _find_observations(anomaly, history):
            keys.extend(_list_keys(op))
            intervals.append((op.time, op.time))
        for call in _find_calls(anomaly, history):
            keys.extend(_list_keys(call.invoke))
            intervals.append((call.invoke.time, call.last_op.time))

    first = invalid[0]
    if first.findings and not first.anomalies:
        keys += _list_named_keys(first.findings[0].message, history)
    calls = _find_calls(first.anomalies[0], history) if first.anomalies else ()
    observations = _find_observations(first.anomalies[0], history) if first.anomalies else ()
    if calls:
        time = calls[0].last_op.time
    else:
        times = (finding.details.get("time_ns") for finding in first.findings)
        time = next((time for time in times if isinstance(time, int)), history.end_time)
        duration = first.findings[0].details.get("duration_ns") if first.findings else None
        if isinstance(duration, int):
            intervals.append((time, time + duration))  # This covers the end of an outage.
    stuck_times = tuple(_list_stuck_times(invalid, history))
    return RecordingFocus(
        time, calls, observations, tuple(intervals), _select_keys(keys), stuck_times=stuck_times
    )


def choose_watched_focus(history: History, at: Nanos | None = None) -> RecordingFocus:
    """Choose what to record of a run without a violation: the time around one operation.

    That is the operation invoked nearest to the time `at`, or by default an ordinary write.
    """
    if not history.calls:
        return RecordingFocus(at or 0)
    if at is None:
        watched = _find_ordinary_write(history).invoke
    else:
        watched = min(history.calls, key=lambda call: abs(call.invoke.time - at)).invoke
    nearest = sorted(history.calls, key=lambda call: abs(call.invoke.index - watched.index))
    keys = _select_keys(key for call in nearest for key in _list_keys(call.invoke))
    return RecordingFocus(watched.time, keys=keys, watched_op=watched.index)


def _find_ordinary_write(history: History) -> Call:
    """Return the last successful write before the first fault, or the most similar operation.

    It shows the protocol's normal path, and the time around it also covers the fault's effect.
    """
    calls = [call for call in history.calls if call.outcome == OK] or history.calls
    calls = [call for call in calls if not is_read(call.invoke)] or calls
    calls = [call for call in calls if call.invoke.f == "write"] or calls
    # Operations that began before the first result may have waited for the cluster to start.
    started = min(call.last_op.time for call in calls)
    calls = [call for call in calls if call.invoke.time > started] or calls

    fault_times = [event.invoked_at for event in nemesis_events(history)]
    if not fault_times:
        return calls[len(calls) // 2]
    deadline = min(fault_times) - MAX_MARGIN  # Acknowledgments can follow the result.
    earlier = [call for call in calls if call.last_op.time < deadline]
    return earlier[-1] if earlier else calls[0]


def find_stuck_time(finding: Finding, history: History) -> Nanos | None:
    """Return a time at which a liveness failure was established, or None for other findings.

    The finding's own time is when the wait began, and a correct system looks the same then.
    """
    if finding.code in _PERMANENT_OUTAGES:
        unserved = (request for request in get_ledger(history).requests if not request.is_served)
        return max((request.start for request in unserved), default=history.end_time)
    match finding.details:
        case {"time_ns": int(start), "duration_ns": int(duration), "limit_ns": int(limit)}:
            if finding.code in (FindingCode.CLUSTER_STALLED, FindingCode.MEMBER_NOT_BACK):
                return start + duration
            return start + min(limit, duration)  # The others end when the system has recovered.
    return None


def _list_stuck_times(results: Sequence[CheckResult], history: History) -> Iterator[Nanos]:
    for result in results:
        time = find_stuck_time(result.findings[0], history) if result.findings else None
        if time is not None:
            yield time


def _list_named_keys(message: str, history: History) -> list[Any]:
    """Return the workload's keys that a message names, as in "version 2 of key 4"."""
    names = set(re.findall(r"\bkey ([\w/-]+)", message))
    keys = (key for call in history.calls for key in _list_keys(call.invoke))
    return [key for key in keys if str(key) in names] if names else []


def _select_keys(keys: Iterable[Any]) -> tuple[Any, ...]:
    distinct = dict.fromkeys(key for key in keys if isinstance(key, int | str))
    return tuple(distinct)[:MAX_KEYS]


def merge_windows(windows: Iterable[TimeWindow]) -> list[TimeWindow]:
    """Return the union of some windows, as disjoint windows in order.

    >>> merge_windows([(7, 9), (1, 4), (2, 3), (4, 5)])
    [(1, 5), (7, 9)]
    """
    merged: list[TimeWindow] = []
    for start, end in sorted(windows):
        if merged and start <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(end, merged[-1][1]))
        else:
            merged.append((start, end))
    return merged


def intersect_windows(left: Sequence[TimeWindow], right: Sequence[TimeWindow]) -> list[TimeWindow]:
    """Return the intersection of two lists of disjoint, ordered windows."""
    return [
        (max(start, other_start), min(end, other_end))
        for start, end in left
        for other_start, other_end in right
        if start <= other_end and other_start <= end
    ]


def is_in_windows(time: Nanos, windows: Sequence[TimeWindow]) -> bool:
    """Return whether one of the disjoint, ordered `windows` contains `time`."""
    count = bisect_left(windows, (time + 1,))  # The windows that have begun.
    return count > 0 and time <= windows[count - 1][1]


def _cover_ends(interval: TimeWindow, length: Nanos) -> list[TimeWindow]:
    """Return windows for the first and the last `length` nanoseconds of an interval."""
    start, end = interval
    margin = min(MAX_MARGIN, length // 20)
    return [(start - margin, min(end, start + length)), (max(start, end - length), end + margin)]


def _find_calls(anomaly: Anomaly, history: History) -> tuple[Call, ...]:
    indices = dict.fromkeys([anomaly.proof.culprit, *sorted(anomaly.proof.ops, reverse=True)])
    calls = []
    for index in indices:
        if index is not None and 0 <= index < len(history) and history.ops[index].is_client:
            partner = history.partner[index]
            calls.append(Call(history.ops[index], history.ops[partner] if partner >= 0 else None))
    return tuple(calls)


def _find_observations(anomaly: Anomaly, history: History) -> tuple[Op, ...]:
    indices = sorted(anomaly.proof.events)
    return tuple(history.ops[index] for index in indices if 0 <= index < len(history))


def _list_keys(op: Op) -> Iterator[Any]:
    """Yield an event's key, the paths in its value, and the keys of `[f, key, value]` parts."""
    yield op.key
    parts = op.value if isinstance(op.value, list | tuple) else [op.value]
    for part in parts:
        if isinstance(part, str) and part.startswith("/"):
            yield part
        elif isinstance(part, list | tuple) and len(part) >= 3:
            yield part[1]
