"""How a checker says what broke.

It names a `ConsistencyRule`, with its headline, beside the code that looks for it. Where the rule is broken it
makes a `Violation`. `result_from_violations` turns violations into the verdict, and `build_anomaly` draws each.
Linearizability is the exception: its anomalies are made in checker/linearizability/explain.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import completion_order
from weaklink.harness.analysis.fault_intervals import (
    FaultInterval,
    find_fault_and_epoch_intervals,
    format_fault_context,
    format_faults_around_ack,
)
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.contracts.checker import Anomaly, CheckResult, DependencyEdge, Verdict
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import WATCH

MAX_PLOTTED_VIOLATIONS = 5  # violations that get a picture, of a checker that finds many
MAX_WINDOW_OPS = 400  # of a window, nearest to the operation that is wrong


class ConsistencyRule(Struct, frozen=True):
    """A way in which a history can be wrong.

    Attributes:
        code: The code of the findings for this rule.
        name: The label of the offending operation in plots, such as "lost update".
        headline: A one-sentence summary of what happened to the user's data.
        clause: The rule's number in the checker's specification, such as "Z8".
    """

    code: FindingCode
    name: str
    headline: str
    clause: str = ""


class Violation(Struct, frozen=True):
    """A broken rule, and what happened in `message`.

    `culprit` is the operation that cannot be right; without one there is no picture. `related` are the
    other operations that show it, and `edges` say why each comes before another. `detected_at` is the
    place in the history at which it was complete, where that matters: a watch event there is drawn
    too. `lost_write` is an operation that was acknowledged and left no trace. Operations on the key of
    `culprit` are drawn around it, or those on `all_keys`. `fields` are added to the finding. The
    other attributes are those of `Anomaly`.
    """

    rule: ConsistencyRule
    message: str
    culprit: Call | None = None
    related: Sequence[Call] = ()
    edges: Sequence[DependencyEdge] = ()
    detected_at: int = -1
    notes: Sequence[str] = ()
    lost_write: Call | None = None
    all_keys: bool = False
    places: Sequence[tuple[int, str]] = ()
    alike: Sequence[int] = ()
    kind: str = ""
    fields: Mapping[str, Any] = {}

    @property
    def finding(self) -> Finding:
        """The violation as a finding."""
        location = location_fields(self.culprit) if self.culprit else {}
        return self.rule.code.finding(self.message, **{**location, **self.fields})

    @property
    def with_rule_name(self) -> Violation:
        """The same, with the rule's name before its words."""
        return replace(self, message=f"{self.rule.name}: {self.message}")


def location_fields(call: Call) -> dict[str, Any]:
    """Return the fields of a finding that locate an operation in its history."""
    return {
        "index": call.invoke.index,
        "key": None if call.invoke.key is UNSET else call.invoke.key,
        "node": call.served_by or None,
        "time_ns": call.end_time,
    }


def result_from_violations(
    history: History | None,
    violations: Sequence[Violation],
    data: dict[str, Any],
    unknown_reason: Finding | None = None,
    *,
    cause: str = "",
    headline: str = "",
) -> CheckResult:
    """Invalid if there are violations, else unknown if the history `unknown_reason` something, else valid.

    Each violation is drawn if it has an operation. The first one gives the `cause` and the
    `headline`, unless they are given.
    """
    if not violations:
        return (
            CheckResult.unknown(unknown_reason, data)
            if unknown_reason
            else CheckResult(Verdict.VALID, None, data)
        )
    anomalies: tuple[Anomaly, ...] = ()
    if history is not None and (
        plottable := [violation for violation in violations if violation.culprit]
    ):
        faults = find_fault_and_epoch_intervals(history)
        anomalies = tuple(build_anomaly(history, violation, faults) for violation in plottable)
    first = violations[0]
    return CheckResult(
        Verdict.INVALID,
        cause or first.message,
        data,
        anomalies,
        headline or first.rule.headline,
        findings=tuple(violation.finding for violation in violations),
    )


def result_with_counts(
    history: History,
    violations: Iterable[Violation],
    data: dict[str, Any],
    unknown_reason: Finding | None = None,
) -> CheckResult:
    """As `result_from_violations` with the violation whose operation was over first. All are counted, by the
    names of their rules, in `data["broken"]`."""
    ordered = sorted(
        violations,
        key=lambda violation: completion_order(violation.culprit) if violation.culprit else (),
    )
    counts = data["broken"] = dict(Counter(violation.rule.name for violation in ordered))
    if not ordered:
        return result_from_violations(history, [], data, unknown_reason)
    first = ordered[0].with_rule_name
    cause = first.message + total_suffix(len(ordered), "in all")
    headline = first.rule.headline + total_suffix(counts[first.rule.name], "times")
    return result_from_violations(history, [first], data, cause=cause, headline=headline)


def result_for_invalid_keys(
    anomalies: Sequence[Anomaly], key_count: int, data: dict[str, Any]
) -> CheckResult:
    """An invalid result with the anomalies of the first of so many keys that are wrong."""
    headline = anomalies[0].headline + keys_suffix(anomalies[0].key, key_count)
    findings = tuple(anomaly.finding for anomaly in anomalies if anomaly.finding)
    result = CheckResult(Verdict.INVALID, None, data, tuple(anomalies), headline, findings=findings)
    return with_remaining_count(result, key_count - 1, "key", "keys")


def with_remaining_count(
    result: CheckResult, count: int, singular: str, plural: str
) -> CheckResult:
    """An invalid result whose cause is the sentence of its first picture, and how many violations
    there are besides. These are called `singular`, or `plural`."""
    suffix = f" (and {count:,} more {singular if count == 1 else plural})" if count else ""
    return replace(result, cause=result.anomalies[0].description + suffix)


def build_anomaly(
    history: History, violation: Violation, faults: Sequence[FaultInterval]
) -> Anomaly:
    """The picture of a violation that has an operation. Its sentence ends with the one of the
    `faults` that was in force, if one was."""
    culprit, detected_at = violation.culprit, violation.detected_at
    assert culprit is not None
    calls = [*violation.related, culprit]
    detected_time = (
        max(culprit.end_time, history.ops[detected_at].time)
        if detected_at >= 0
        else culprit.end_time
    )
    start, end = (
        min(call.invoke.time for call in calls),
        max(detected_time, *(call.end_time for call in calls)),
    )
    key = UNSET if violation.all_keys else culprit.invoke.key
    nearby = sorted(
        (abs(call.invoke.time - culprit.invoke.time), history.op_index(position))
        for position, call in zip(history.invocation_indices, history.calls, strict=True)
        if call.invoke.time <= end and call.end_time >= start
        if violation.all_keys or call.invoke.key == key
    )
    indices = tuple(dict.fromkeys(call.invoke.index for call in calls))
    if violation.lost_write is None:
        fault_suffix, until = (
            format_fault_context(faults, start, detected_time, node=culprit.invoke.node),
            None,
        )
    else:
        fault_suffix, until = _describe_acknowledgement(
            violation.lost_write, faults, timed=history.is_timed
        )
    return Anomaly(
        description=violation.message + fault_suffix,
        violating_op=culprit.invoke.index,
        counterexample=indices,
        window_ops=tuple(sorted({*indices, *(index for _, index in nearby[:MAX_WINDOW_OPS])})),
        window=(start, end),
        edges=tuple(edge for edge in violation.edges if edge.source != edge.target),
        key=None if key is UNSET else key,
        observations=(history.op_index(detected_at),)
        if detected_at >= 0 and history.ops[detected_at].process == WATCH
        else (),
        violation_label=violation.rule.name,
        position_labels=tuple(violation.places),
        notes=tuple(violation.notes),
        kind=violation.kind,
        plot_until=until,
        similar_ops=tuple(violation.alike),
        headline=violation.rule.headline,
        finding=violation.finding,
    )


def _describe_acknowledgement(
    lost_write: Call, faults: Sequence[FaultInterval], *, timed: bool
) -> tuple[str, Nanos | None]:
    """The end of a sentence about what was lost, and when the next fault began."""
    node = lost_write.last_op.node
    fault_text, until = format_faults_around_ack(faults, lost_write.end_time, node)
    node_text = "" if node is UNSET else f" through {node}"
    time_text = f" at {format_duration(lost_write.end_time)}{fault_text}" if timed else ""
    return (
        f"; {formatting.describe_call(lost_write).request_text} was acknowledged{node_text}{time_text}",
        until,
    )


def make_edge(source: Call, target: Call, kind: str, label: str = "") -> DependencyEdge:
    """An edge: one operation must come before another, and why."""
    return DependencyEdge(source.invoke.index, target.invoke.index, kind, label)


def zxid_edge(first: Call, second: Call, kind: str = "order") -> DependencyEdge:
    """An edge to an operation with a later zxid."""
    return make_edge(
        first, second, kind, f"{format_zxid(first.position)}, then {format_zxid(second.position)}"
    )


def format_at_zxid(call: Call) -> str:
    """Where an operation took effect, for a sentence."""
    return f"at zxid {format_zxid(call.position)}"


def format_process(call: Call) -> str:
    """The process, for a sentence."""
    return f"process {call.invoke.process}"


def keys_suffix(first_key: Any, count: int) -> str:
    """Which keys are wrong, for the end of a headline; nothing where there is only one object.

    >>> keys_suffix("a", 1), keys_suffix(7, 3), keys_suffix(None, 1)
    (' (key "a")', ' (key 7 and 2 other keys)', '')
    """
    if first_key is None or first_key is UNSET:
        return ""
    others = f" and {formatting.pluralize(count - 1, 'other key')}" if count > 1 else ""
    return f" (key {formatting.format_value(first_key)}{others})"


def total_suffix(count: int, label: str) -> str:
    """How many there are, for the end of a sentence about the first.

    >>> total_suffix(3, "such reads"), total_suffix(1, "such reads")
    (' (3 such reads)', '')
    """
    return f" ({count:,} {label})" if count > 1 else ""
