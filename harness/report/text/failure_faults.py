"""Find when a failure became visible, and describe the faults that led up to it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from textwrap import shorten
from typing import Any

from msgspec import Struct

from weaklink.checker.interface import CheckResult, LogExcerpt, Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.exhibits import ClientPeriod
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import Nanos, format_duration, format_time
from weaklink.harness.base.text import join_with_conjunction, pluralize, sanitize_line
from weaklink.harness.history.history import Call, History
from weaklink.harness.interfaces.service_check import STAGE_F, RunStage
from weaklink.harness.report.swimlanes import index_calls
from weaklink.harness.report.text.fault_table import format_evidence
from weaklink.harness.results.outcomes import CheckOutcome, primary_failures
from weaklink.nemesis.catalog import NodeEffect, find_fault_kind
from weaklink.nemesis.recorded.episodes import describe_episode_at, find_episode_at, find_episodes
from weaklink.nemesis.recorded.intervals import (
    FaultInterval,
    NemesisEvent,
    find_fault_intervals,
    nemesis_events,
)

MAX_NEARBY_FAULTS = 4
MAX_DESCRIPTION_WIDTH = 80


class ReportedFault(Struct, frozen=True):
    """A fault, with the driver's evidence of its effect. `end` is None if it was never healed."""

    description: str
    start: Nanos
    end: Nanos | None
    evidence: str


def find_failure_time(
    anomaly: Anomaly | None,
    calls: Mapping[int, Call],
    findings: Sequence[Finding],
    excerpts: Sequence[LogExcerpt],
) -> Nanos | None:
    """Return when a check's failure became visible, or None if that is not known.

    The time comes from the first log excerpt, from the anomaly's violating operation, which is
    looked up in `calls` by history index, or from the first of `findings`.
    """
    if excerpts:
        return excerpts[0].time
    times = [
        time for finding in findings[:1] if isinstance(time := finding.details.get("time_ns"), int)
    ]
    if anomaly and anomaly.proof.culprit is not None and anomaly.proof.culprit in calls:
        times += [calls[anomaly.proof.culprit].end_time, anomaly.next_fault_time or 0]
    return max(times, default=None)


def list_faults_until(history: History, time: Nanos) -> list[ReportedFault]:
    """Return the faults that may have had an effect by `time`, in the order of their start.

    They include the requests with an unknown outcome, such as one that crashed its node.
    """
    events = nemesis_events(history)
    faults = [
        _describe_fault(fault, events)
        for fault in find_fault_intervals(history)
        if fault.onset <= time
    ]
    for event in events:
        if event.is_unconfirmed and event.invoked_at <= time:
            description = sanitize_line(f"{event.name} with an unknown outcome ({event.reason})")
            faults.append(ReportedFault(description, event.invoked_at, event.completed_at, ""))
    return sorted(faults, key=lambda fault: fault.start)


def _describe_fault(fault: FaultInterval, fault_events: Sequence[NemesisEvent]) -> ReportedFault:
    """Describe a fault, with the evidence recorded by its start and end operations."""
    evidence: dict[str, Any] = {}
    label = fault.label
    for event in fault_events:
        if event.package != fault.package or event.completed_at not in (fault.start, fault.end):
            continue
        if find_fault_kind(event.f) is find_fault_kind(fault.f):
            evidence |= event.evidence
            if event.trigger:
                label += f", when {event.trigger}{event.hold}"
    return ReportedFault(
        sanitize_line(label),
        fault.start,
        fault.end if fault.ended else None,
        format_evidence(evidence),
    )


def describe_faults_near_violation(
    history: History, results: Mapping[str, CheckResult], outcomes: Mapping[str, CheckOutcome]
) -> tuple[str, ...]:
    """Return a short timeline of the run's main violation, and of the faults that are nearest.

    Returns:
        The lines, or none if the run has no faults, no violation, or one without a time.
            If such a run has episodes, the lines show its last one.
    """
    violated = [
        name
        for name in (*primary_failures(outcomes), *outcomes)
        if outcomes[name].verdict == Verdict.INVALID
    ]
    if not violated:
        return ()
    check = outcomes[violated[0]]
    anomaly = next(iter(results[violated[0]].anomalies), None)
    indexes = set(anomaly.proof.ops) if anomaly else set()
    calls = index_calls(history, indexes) if anomaly else {}
    time = find_failure_time(anomaly, calls, check.findings, check.log_excerpts)
    all_faults = list_faults_until(history, history.end_time)
    pauses = _list_client_pauses(anomaly)
    if not (all_faults or pauses):
        return ()
    if time is None:
        return _describe_last_episode(history, all_faults)

    moments = _list_failure_moments(anomaly, calls, time)
    earlier = list_faults_until(history, time)
    nearest = select_nearest_faults(earlier, moments)
    text = "the anomaly is observed" if anomaly else "the violation begins"
    if episode := describe_episode_at(history, time, calls.values()):
        text += f" {sanitize_line(episode)}"
    if not (nearest or pauses):
        text += ", before any fault"
    elif not (episode or pauses) and (idle_time := _measure_time_without_faults(all_faults, time)):
        text += f", {format_time(idle_time)} after the last fault ended"
    if anomaly and not episode and is_in_service_check(history, time):
        text += ", in the service check that follows the workload"
    shown = sorted([*nearest, *pauses], key=lambda fault: fault.start)
    return _format_timeline(shown, len(earlier) + len(pauses), time, text)


def _list_client_pauses(anomaly: Anomaly | None) -> list[ReportedFault]:
    """Return the pauses in an anomaly's proof. They are faults, which the workload injects."""
    periods = anomaly.proof.list_exhibits(ClientPeriod) if anomaly else ()
    return [
        ReportedFault(f"the workload pauses process {period.process}", period.start, period.end, "")
        for period in periods
        if period.is_pause
    ]


def _describe_last_episode(history: History, faults: Sequence[ReportedFault]) -> tuple[str, ...]:
    """Return the timeline of a run's last episode. A run stops at one that leaves damage."""
    episodes = find_episodes(history)
    if not episodes:
        return ()
    last = episodes[-1]
    shown = [fault for fault in faults if fault.start >= last.start][-MAX_NEARBY_FAULTS:]
    text = f"the run ends with {sanitize_line(last.title)}"
    return _format_timeline(shown, len(faults), last.end, text)


def _format_timeline(
    faults: Sequence[ReportedFault], total: int, time: Nanos, text: str
) -> tuple[str, ...]:
    """Return a line for each of `faults`, which are some of `total`, and one for a last event."""
    rows = []
    for fault in faults:
        end = "the end" if fault.end is None else format_time(fault.end)
        description = shorten(fault.description, MAX_DESCRIPTION_WIDTH, placeholder=" ...")
        rows.append((f"{format_time(fault.start)} to {end}", description))
    if omitted := total - len(faults):
        text += f" (not shown: {pluralize(omitted, 'more fault')} before it)"
    rows.append((format_time(time), text))
    width = max(len(period) for period, _ in rows)
    return tuple(f"{period:<{width}}  {description}" for period, description in rows)


def _measure_time_without_faults(faults: Sequence[ReportedFault], time: Nanos) -> Nanos:
    """Return for how long all faults had been over at `time`. It is 0 if none had begun."""
    ends = [time if fault.end is None else fault.end for fault in faults if fault.start <= time]
    return max(time - max(ends, default=time), 0)


def is_in_service_check(history: History, time: Nanos) -> bool:
    """Return whether the clients were sending the requests of the service check at `time`."""
    stages = [mark.value for mark in history.observations(STAGE_F) if mark.time < time]
    return stages[-1:] == [RunStage.SERVICE_CHECK]


def describe_lost_session(history: History, anomaly: Anomaly | None) -> str:
    """Say in a sentence which pauses of clients, and which expiry, an anomaly's plot shows.

    Return "" if it shows neither.
    """
    if anomaly is None:
        return ""
    events = [history.ops[index] for index in anomaly.proof.events]
    expiries = [event for event in events if (event.f, event.value) == ("session", "expired")]
    pauses = [period for period in anomaly.proof.list_exhibits(ClientPeriod) if period.is_pause]
    if pauses:
        longest = max(pauses, key=lambda period: period.end - period.start)
        duration = format_duration(longest.end - longest.start)
        outcome = ", and its session expired" if expiries else ""
        return f"The workload paused the client for {duration}{outcome}."
    return "A client's session expired." if expiries else ""


def _list_failure_moments(
    anomaly: Anomaly | None, calls: Mapping[int, Call], time: Nanos
) -> list[Nanos]:
    """Return the time of a failure, and the completion time of each operation involved.

    A write may be lost long before a read shows that, so a fault near either one matters.
    """
    indexes = set(anomaly.proof.ops) if anomaly else set()
    return [time, *(calls[index].end_time for index in indexes if index in calls)]


def select_nearest_faults(
    faults: Sequence[ReportedFault], moments: Sequence[Nanos], count: int = MAX_NEARBY_FAULTS
) -> list[ReportedFault]:
    """Return the `count` faults that were active closest to any of `moments`, in order of start."""
    ranked = sorted(faults, key=lambda fault: (_measure_distance(fault, moments), -fault.start))
    return sorted(ranked[:count], key=lambda fault: fault.start)


def _measure_distance(fault: ReportedFault, moments: Sequence[Nanos]) -> Nanos:
    end = max(moments) if fault.end is None else fault.end
    return min(max(fault.start - moment, moment - end, 0) for moment in moments)


def describe_cause(
    history: History,
    outcome: CheckOutcome,
    anomaly: Anomaly | None,
    calls: Mapping[int, Call],
    permission: str,
) -> str:
    """Say which faults or pauses of clients probably triggered a check's violation.

    `permission` is a sentence that says that the system's options permit the violation, or "". Such
    a violation needs no fault, so faults are then named only if one was active.

    Returns:
        A sentence, or "" unless the check found a violation with a time or an anomaly. A latency
        that was too high over the whole run has neither.
    """
    time = find_failure_time(anomaly, calls, outcome.findings, outcome.log_excerpts)
    if outcome.verdict != Verdict.INVALID or (time is None and anomaly is None):
        return ""
    if time is None:
        time = history.end_time
    # An outage counts from the last success, which may just precede its fault.
    duration = outcome.findings[0].details.get("duration_ns") if outcome.findings else None
    end = time + duration if isinstance(duration, int) else time
    moments = _list_crashes_after_write(history, anomaly)
    moments = moments or _list_failure_moments(anomaly, calls, time)
    faults = list_faults_until(history, end)
    lost_session = describe_lost_session(history, anomaly)
    if lost_session and (not faults or _list_client_pauses(anomaly)):
        trigger = lost_session
    elif permission and (not faults or _measure_time_without_faults(faults, time)):
        trigger = "No fault was active at the time."
    else:
        trigger = f"{describe_trigger(faults, moments)} {lost_session}"
    return f"{permission} {trigger.strip()} {_describe_spellings(anomaly, calls)}".strip()


def _list_crashes_after_write(history: History, anomaly: Anomaly | None) -> list[Nanos]:
    """Return when nodes crashed in the episode that followed a write which is gone.

    The episode's earlier faults are nearer to the write, but they only prepare its crashes.
    """
    if not (anomaly and anomaly.finding and anomaly.finding.code == FindingCode.LOST_WRITE):
        return []
    since = anomaly.next_fault_time
    episode = None if since is None else find_episode_at(find_episodes(history), since)
    if episode is None:
        return []
    return [
        fault.start
        for fault in find_fault_intervals(history)
        if fault.type.node_effect in (NodeEffect.DOWN, NodeEffect.RESTARTED)
        if episode.start <= fault.start <= min(episode.end, anomaly.window[1])
    ]


def _describe_spellings(anomaly: Anomaly | None, calls: Mapping[int, Call]) -> str:
    """Name the spellings of an anomaly's operations in a sentence, the most frequent first."""
    indexes = sorted(calls.keys() & anomaly.proof.ops) if anomaly else []
    counts = Counter(name for index in indexes for name in calls[index].last_op.spellings)
    names = [f"`{sanitize_line(name)}`" for name, _ in counts.most_common()]
    if not names:
        return ""
    return f"The clients sent the operations involved with {join_with_conjunction(names, 'and')}."


def describe_trigger(faults: Sequence[ReportedFault], moments: Sequence[Nanos]) -> str:
    """Say in a sentence which of the `faults` before a failure probably triggered it.

    These are the ones that were active at one of the failure's `moments`, or else the nearest.

    >>> kill, pause = ReportedFault("kill n1", 1, 2, ""), ReportedFault("pause n2", 5, 9, "")
    >>> describe_trigger([kill, pause], [3])
    'The system did not tolerate `kill n1`, the nearest of the 2 faults before the failure.'
    """
    if not faults:
        return "The system failed by itself, before any fault was injected."
    active_count = sum(_measure_distance(fault, moments) == 0 for fault in faults)
    nearest = select_nearest_faults(faults, moments, min(max(active_count, 1), MAX_NEARBY_FAULTS))
    descriptions = [
        shorten(fault.description, MAX_DESCRIPTION_WIDTH, placeholder=" ...") for fault in nearest
    ]
    names = join_with_conjunction([f"`{text}`" for text in dict.fromkeys(descriptions)], "and")
    if len(faults) == 1:
        selection = "the only fault"
    elif len(nearest) == len(faults):
        selection = "the only faults"
    else:
        selection = f"the nearest of the {len(faults):,} faults"
    return f"The system did not tolerate {names}, {selection} before the failure."
