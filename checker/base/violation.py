"""Shared types and helpers with which checkers report violations.

A checker creates a `Violation` when a history breaks a rule from checker/proof/codes.py.
`result_from_violations` turns violations into a result, and `build_anomaly` prepares each one for
plotting. The linearizability checker is the exception: it builds its anomalies in
checker/linearizability/prove.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import completion_order
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.exhibits import Exhibit
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.proof import Blame, Proof, ProofEdge, ProofVertex, name_operations
from weaklink.checker.proof.rules import Rule
from weaklink.checker.proof.symptoms import classify_finding
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import WATCH, Op
from weaklink.harness.history.values import to_json_data
from weaklink.nemesis.recorded.intervals import (
    FaultInterval,
    format_fault_context,
    format_faults_around_ack,
)
from weaklink.nemesis.recorded.tenures import find_faults_and_tenures

MAX_PLOTTED_VIOLATIONS = 5  # For checkers that can find many.

_ItemT = TypeVar("_ItemT")


class Violation(Struct, frozen=True):
    """One violation of a consistency rule.

    Attributes:
        rule: The violated rule.
        message: A description of what happened.
        culprit: The offending operation, if there is one.
        related: The other operations that demonstrate the violation, and no more.
        edges: One cycle through these operations, or nothing. See `Proof.edges`.
        detected_at: The position in `history.ops` at which the violation became evident, or -1. A
            watch event at this position is plotted too.
        notes: See `Proof.notes`.
        lost_write: An acknowledged operation whose effect was lost.
        all_keys: Whether the violation spans keys, so that its plot is not named after one.
        position_labels: Pairs of an index in the history and its `ProofVertex.position`.
        similar_ops: The indices of the related operations that are wrong in the same way.
        kind: See `Anomaly.kind`.
        fields: Additional fields for the finding.
        op_names: The name of each operation by index, if the proof does not use letters.
        remedy: See `Finding.remedy`.
        events: The events that the proof uses or that explain it, such as a session's expiry.
        exhibits: See `Proof.exhibits`.
        is_labeled: See `Anomaly.is_labeled`.
    """

    rule: Rule
    message: str
    culprit: Call | None = None
    related: Sequence[Call] = ()
    edges: Sequence[ProofEdge] = ()
    detected_at: int = -1
    notes: Sequence[str] = ()
    lost_write: Call | None = None
    all_keys: bool = False
    position_labels: Sequence[tuple[int, str]] = ()
    similar_ops: Sequence[int] = ()
    kind: str = ""
    fields: Mapping[str, Any] = {}
    op_names: Mapping[int, str] = {}
    remedy: str = ""
    events: Sequence[Op] = ()
    exhibits: Sequence[Exhibit] = ()
    is_labeled: bool = False

    @property
    def full_message(self) -> str:
        """The message, after the rule's label if the violation `is_labeled`."""
        return f"{self.rule.label}: {self.message}" if self.is_labeled else self.message

    @property
    def is_plottable(self) -> bool:
        """Whether the violation has an operation, an event or an exhibit to draw."""
        return bool(self.culprit or self.events or self.exhibits)

    @property
    def finding(self) -> Finding:
        """The violation as a Finding, with the rule's code and the offending call's location."""
        location = location_fields(self.culprit) if self.culprit else {}
        return self.rule.finding(
            self.full_message, remedy=self.remedy, **{**location, **self.fields}
        )

    @property
    def with_rule_name(self) -> Violation:
        """A copy of the violation whose full message starts with the label of its rule."""
        return replace(self, is_labeled=True)


def add_note(violations: Iterable[Violation], note: str) -> list[Violation]:
    """Return copies of violations whose plots also show `note`."""
    return [replace(violation, notes=(*violation.notes, note)) for violation in violations]


def location_fields(call: Call) -> dict[str, Any]:
    """Return the fields of a finding that locate an operation in its history."""
    return {
        "index": call.invoke.index,
        "key": None if call.invoke.key is UNSET else to_json_data(call.invoke.key),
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
    """Build a check result from the violations that a checker found.

    The verdict is invalid if there are any. Otherwise it is unknown if `unknown_reason` is given,
    and valid if not.

    Args:
        history: The history in which to plot each violation's offending operation, or None for no
            plots.
        violations: The violations, most important first.
        data: Statistics to store in the result's `data`.
        unknown_reason: Why the absence of violations does not prove the history valid.
        cause: The result's message. Defaults to that of the first violation.
        headline: The result's one-line summary. Defaults to that of the first violation.
    """
    if not violations:
        if unknown_reason:
            return CheckResult.unknown(unknown_reason, data)
        return CheckResult(Verdict.VALID, None, data)

    anomalies: tuple[Anomaly, ...] = ()
    plottable = [violation for violation in violations if violation.is_plottable]
    if history is not None and plottable:
        faults = find_faults_and_tenures(history)
        anomalies = tuple(build_anomaly(history, violation, faults) for violation in plottable)
    first = violations[0]
    return CheckResult(
        Verdict.INVALID,
        cause or first.full_message,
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
    """Build a check result that reports the earliest violation and counts all of them.

    The earliest is the one whose offending operation completed first. `data` becomes the result's
    statistics, and the counts by rule name are added to it under "violations". Without violations,
    the verdict is unknown if `unknown_reason` is given, and valid if not.
    """
    ordered = sorted(
        violations,
        key=lambda violation: completion_order(violation.culprit) if violation.culprit else (),
    )
    counts = data["violations"] = dict(Counter(violation.rule.label for violation in ordered))
    if not ordered:
        return result_from_violations(history, [], data, unknown_reason)
    first = ordered[0].with_rule_name
    cause = first.full_message + total_suffix(len(ordered), "in all")
    headline = extend_headline(first.rule.headline, total_suffix(counts[first.rule.label], "times"))
    return result_from_violations(history, [first], data, cause=cause, headline=headline)


def put_distinct_first(
    items: Iterable[_ItemT], get_finding: Callable[[_ItemT], Finding | None]
) -> list[_ItemT]:
    """Return the first item of each symptom, then the first of each signature, and then the rest.

    Reports show only the first few, so a repetition must not displace another kind of violation.
    """
    ranked: list[tuple[int, _ItemT]] = []
    symptoms = set()
    kinds = set()
    for item in items:
        finding = get_finding(item)
        assert finding is not None
        symptom = classify_finding("", finding)
        if symptom not in symptoms:
            ranked.append((0, item))
        elif finding.kind not in kinds:
            ranked.append((1, item))
        else:
            ranked.append((2, item))
        symptoms.add(symptom)
        kinds.add(finding.kind)
    return [item for _, item in sorted(ranked, key=lambda pair: pair[0])]


def result_for_invalid_keys(
    anomalies: Sequence[Anomaly], key_count: int, data: dict[str, Any]
) -> CheckResult:
    """Build the check result for a history in which `key_count` keys are invalid.

    `anomalies` explains some of those keys. The message describes the first and counts the
    rest. `data` becomes the result's statistics.
    """
    headline = extend_headline(anomalies[0].headline, keys_suffix(anomalies[0].key, key_count))
    findings = tuple(anomaly.finding for anomaly in anomalies if anomaly.finding)
    result = CheckResult(Verdict.INVALID, None, data, tuple(anomalies), headline, findings=findings)
    return with_remaining_count(result, key_count - 1, "key", "keys")


def with_remaining_count(
    result: CheckResult, count: int, singular: str, plural: str
) -> CheckResult:
    """Return `result` with a message that describes its first anomaly and counts the others.

    The message ends with, for example, "(and 3 more keys)", where `count` is 3 and `plural` is
    "keys". A count of 0 adds nothing.
    """
    suffix = remaining_suffix(count, singular, plural)
    return replace(result, message=result.anomalies[0].message + suffix)


def remaining_suffix(count: int, singular: str, plural: str) -> str:
    """Return a suffix such as " (and 3 more keys)", or "" if `count` is 0."""
    return f" (and {count:,} more {singular if count == 1 else plural})" if count else ""


def build_anomaly(
    history: History, violation: Violation, faults: Sequence[FaultInterval]
) -> Anomaly:
    """Convert a plottable violation to an Anomaly, and relate it to the run's `faults`."""
    culprit = violation.culprit
    calls = [call for call in (*violation.related, culprit) if call]
    detected_time = culprit.end_time if culprit else 0
    if violation.detected_at >= 0:
        detected_time = max(detected_time, history.ops[violation.detected_at].time)
    event_times = [event.time for event in violation.events]
    start = min([call.invoke.time for call in calls] + event_times, default=detected_time)
    end = max([detected_time, *(call.end_time for call in calls), *event_times])

    vertices = (*_make_op_vertices(violation, calls), *_make_event_vertices(history, violation))
    description = violation.message
    fault_context = ""
    next_fault_time = None
    if lost_write := violation.lost_write:
        description += _describe_acknowledgement(lost_write, timed=history.is_timed)
        fault_text, next_fault_time = format_faults_around_ack(
            faults, lost_write.end_time, lost_write.last_op.node
        )
        fault_context = fault_text if history.is_timed else ""
    elif vertices:  # Logs alone do not show when they went wrong.
        node = culprit.invoke.node if culprit else UNSET
        fault_context = format_fault_context(
            faults, start, detected_time, node=node, timed=history.is_timed
        )

    proof = Proof(
        vertices,
        tuple(edge for edge in violation.edges if edge.source != edge.target or not edge.kind),
        tuple(violation.notes),
        tuple(violation.exhibits),
        violation.rule.label,
    )
    key = UNSET if violation.all_keys or culprit is None else culprit.invoke.key
    return Anomaly(
        description,
        proof,
        window=(start, end),
        key=None if key is UNSET else key,
        headline=violation.rule.headline,
        finding=violation.finding,
        kind=violation.kind,
        fault_context=fault_context,
        next_fault_time=next_fault_time,
        is_labeled=violation.is_labeled,
    )


def _make_op_vertices(violation: Violation, calls: Iterable[Call]) -> Iterator[ProofVertex]:
    names = violation.op_names or name_operations(call.invoke.index for call in calls)
    positions = dict(violation.position_labels)
    blame = dict.fromkeys(violation.similar_ops, Blame.SIMILAR)
    if violation.culprit:
        blame[violation.culprit.invoke.index] = Blame.CULPRIT
    for index, name in names.items():
        yield ProofVertex(index, name, blame.get(index, Blame.NONE), positions.get(index, ""))


def _make_event_vertices(history: History, violation: Violation) -> Iterator[ProofVertex]:
    """Yield the cited events, and the watch event that revealed the violation, if any."""
    positions = dict(violation.position_labels)
    blame = {event.index: Blame.NONE for event in violation.events}
    if violation.detected_at >= 0:
        detection = history.ops[violation.detected_at]
        if detection.process == WATCH:
            index = history.op_index(violation.detected_at)
            blame[index] = Blame.CULPRIT if detection.f == "watch" else Blame.NONE
    for index in sorted(blame):
        yield ProofVertex(index, "", blame[index], positions.get(index, ""))


def _describe_acknowledgement(lost_write: Call, *, timed: bool) -> str:
    """Return a clause that says through which node a lost write was acknowledged, and when."""
    node = lost_write.last_op.node
    node_text = "" if node is UNSET else f" through {node}"
    time_text = f" at {format_duration(lost_write.end_time)}" if timed else ""
    request_text = formatting.describe_call(lost_write).request_text
    return f"; {request_text} was acknowledged{node_text}{time_text}"


def make_edge(
    source: Call | Op,
    target: Call | Op,
    kind: str,
    reason: str = "",
    evidence: Iterable[Call | Op] = (),
) -> ProofEdge:
    """Create an arrow of a proof, which states that `source` must precede `target`.

    Args:
        source: The earlier operation, or an event in `Violation.events`.
        target: The later operation or event.
        kind: A key of `EDGE_KINDS`, such as "rt" (real time) or "wr" (reads-from).
        reason: Why, in whole sentences. It may use the letters from `name_calls`.
        evidence: The other operations or events that force this order.
    """
    return ProofEdge.between(
        _find_index(source), _find_index(target), kind, reason, map(_find_index, evidence)
    )


def make_missed_element_cycle(
    known: Call, read: Call, element: str, permanence: str = "Elements are never removed"
) -> tuple[ProofEdge, ProofEdge]:
    """Create the cycle for a read that lacks an element. Its two calls are the counterexample.

    Args:
        known: A call that added or read the element, and finished before `read` began.
        read: The read.
        element: The formatted element.
        permanence: The reason why the element cannot have left in between.
    """
    first, second = name_calls(known, read)
    is_read = known.invoke.f == read.invoke.f
    reason = (
        f"{second} did not find {element}, but {first} {'found' if is_read else 'added'} it. "
        f"{permanence}, so {second} must come before {first}."
    )
    return (
        make_edge(known, read, "rt", f"{first} finished before {second} began."),
        make_edge(read, known, "older" if is_read else "rw", reason),
    )


def describe_unexpected_element(read: Call, element: str, failed: Sequence[Call] = ()) -> str:
    """Return the argument against a read of an element that only the `failed` calls tried to add.

    `element` is formatted. The calls are the counterexample.
    """
    name, *failed_names = name_calls(read, *failed)
    premise = f"{name} returned {element}, so a client must have added it."
    if not failed:
        return f"{premise} But no request of the whole history tried to."
    return (
        f"{premise} But every attempt, such as {failed_names[0]}, was reported as failed, and so "
        "must have had no effect."
    )


def _find_index(item: Call | Op) -> int:
    return item.index if isinstance(item, Op) else item.invoke.index


def name_calls(*calls: Call) -> list[str]:
    """Return the letter that the plot gives each call. Pass all calls of the counterexample."""
    names = name_operations(call.invoke.index for call in calls)
    return [names[call.invoke.index] for call in calls]


def format_at_zxid(call: Call) -> str:
    """Return "at zxid ..." for the zxid at which a call took effect."""
    return f"at zxid {format_zxid(call.position)}"


def format_process(call: Call) -> str:
    """Name the client that made a call, as in "process 3"."""
    return formatting.format_client(call.invoke)


def format_keyed_object(noun: str, call: Call) -> str:
    """Name the object of a call, as in "queue 3", or "the queue" in a history without keys."""
    key = call.invoke.key
    return f"the {noun}" if key is UNSET else f"{noun} {key}"


def extend_headline(headline: str, suffix: str) -> str:
    """Append a remark in parentheses to a headline, or merge it with the one that ends it.

    >>> extend_headline("an old value (stale read)", " (key 3)")
    'an old value (stale read, key 3)'
    >>> extend_headline("an old value", " (key 3)"), extend_headline("an old value (stale)", "")
    ('an old value (key 3)', 'an old value (stale)')
    """
    if suffix and headline.endswith(")"):
        return f"{headline.removesuffix(')')}, {suffix.removeprefix(' (')}"
    return headline + suffix


def keys_suffix(first_key: Any, count: int) -> str:
    """Return a headline suffix that names the invalid keys, or "" for a history without keys.

    >>> keys_suffix("a", 1), keys_suffix(7, 3), keys_suffix(None, 1)
    (' (key "a")', ' (key 7 and 2 other keys)', '')
    """
    if first_key is None or first_key is UNSET:
        return ""
    others = f" and {pluralize(count - 1, 'other key')}" if count > 1 else ""
    return f" (key {formatting.format_value(first_key)}{others})"


def total_suffix(count: int, label: str) -> str:
    """Return " (<count> <label>)" to append to a message, or "" if `count` is at most 1.

    >>> total_suffix(3, "such reads"), total_suffix(1, "such reads")
    (' (3 such reads)', '')
    """
    return f" ({count:,} {label})" if count > 1 else ""
