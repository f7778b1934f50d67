"""Check what nodes report about themselves: roles, forbidden log lines and assertions.

All three are recorded as observations, which are history entries that complete no operation.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple, TypeVar

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.interface import CheckBudget, Checker, CheckResult, LogExcerpt, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.analysis.antithesis_assertions import (
    ALWAYS_OR_UNREACHABLE,
    NEVER_REACHED,
    NEVER_TRUE,
    SEEN,
    SOMETIMES,
    UNREACHABLE,
    AssertionCoverage,
    AssertionReport,
    find_uncovered_assertions,
    merge_coverage,
)
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.history.history import History
from weaklink.harness.history.op import ASSERTION_F, LOGGED_F, NO_TERM, Op
from weaklink.nemesis.catalog import RESTORE
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes
from weaklink.nemesis.recorded.intervals import (
    find_fault_intervals,
    format_fault_context,
    nemesis_events,
    parse_role_report,
)

T = TypeVar("T")

# Checker names.
SINGLE_LEADER = "single-leader"
LOGS = "logs"
ASSERTIONS = "assertions"
NO_DATA_REASONS = {  # Why each checker can have nothing to check.
    SINGLE_LEADER: "no node reported being the leader of a term",
    LOGS: "no log patterns are forbidden: list them with `logs: {forbid: [...]}`",
    ASSERTIONS: "no node reported an assertion",
}
MAX_EXCERPTS = 20  # Per checker.


class _NodeFinding(NamedTuple):
    finding: Finding
    excerpt: LogExcerpt


def add_node_report_checkers(
    checkers: Mapping[str, Checker], history: History, *, has_patterns: bool = False
) -> dict[str, Checker]:
    """Return `checkers` plus the single-leader, log and assertion checkers that apply.

    Each applies if the history has data for it. If `has_patterns` is true (the plan forbids some
    log lines), the log checker is added even if no line matched.
    """
    candidates: list[tuple[Checker, object]] = [
        (SingleLeaderChecker(), _leadership_claims(history)),
        (ForbiddenLogChecker(), has_patterns or history.observations(LOGGED_F)),
        (AssertionChecker(), history.observations(ASSERTION_F)),
    ]
    extra = {
        checker.name: checker
        for checker, applies in candidates
        if applies and checker.name not in checkers
    }
    return {**checkers, **extra}


class SingleLeaderChecker:
    """Checks election safety: no two nodes lead the same term of the same group.

    A node may still claim an old term because it has not yet learned of the new one; that is not a
    violation. Terms can restart when a disk is wiped or a backup is restored, so claims from before
    such a fault are not compared with claims from after it.
    """

    name = SINGLE_LEADER

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that no two nodes claimed to lead the same term, and report the first such term."""
        resets = [
            (
                event.invoked_at,
                history.end_time if event.completed_at is None else event.completed_at,
            )
            for event in nemesis_events(history)
            if event.f == RESTORE.stop_op or event.evidence.get("wiped")
        ]
        terms: dict[tuple[int, int, int], dict[str, Op]] = {}  # Each leader's first claim.
        for op in _leadership_claims(history):
            if not any(start <= op.time <= end for start, end in resets):
                generation = sum(end < op.time for _, end in resets)
                _, term, group = parse_role_report(op) or ("", 0, 0)
                terms.setdefault((generation, group, term), {}).setdefault(str(op.node), op)
        conflicts = [
            (term, list(ops.values())) for (_, _, term), ops in terms.items() if len(ops) > 1
        ]
        reports = [_explain_two_leaders(history, term, *ops[:2]) for term, ops in conflicts[:1]]
        return _build_result(
            history, reports, {"terms": len(terms), "with_two_leaders": len(conflicts)}
        )


def _leadership_claims(history: History) -> list[Op]:
    """Return the history events in which a node reports that it is the leader.

    Reports without a term number, or with term 0, are left out.
    """
    return [
        op
        for op in history.observations("role")
        if (role := parse_role_report(op)) and role[0] == "leader" and role[1]
        if op.node is not UNSET and NO_TERM not in op.value
    ]


def _explain_two_leaders(history: History, term: int, first: Op, second: Op) -> _NodeFinding:
    """Build the finding and excerpt for two nodes that both claimed to lead `term`."""

    def format_claim(op: Op) -> str:
        when = f"at {format_duration(op.time)}, " if history.is_timed else ""
        return f"{when}{op.node} reported that it leads term {term}"

    message = f"{first.node} and {second.node} both led term {term}"
    return _NodeFinding(
        FindingCode.TWO_LEADERS.finding(message, term=term, nodes=[first.node, second.node]),
        LogExcerpt(
            message, str(second.node), second.time, (format_claim(first), format_claim(second))
        ),
    )


class _LogMatch(Struct):
    """The first line of a node's log that matches a pattern, and the number of matches."""

    pattern: str
    at: Nanos
    number: int
    text: str
    before: list[str]
    after: list[str]
    count: int
    last_at: Nanos = 0


class ForbiddenLogChecker:
    """Checks that no node logged a line that the plan or the system forbids."""

    name = LOGS

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Report the first log line that matches each forbidden pattern.

        If there is none but a node's log could not be read, the verdict is unknown.
        A node may log anything while its files are damaged.
        """
        ops = history.observations(LOGGED_F)
        periods = DamagedNodes(history).periods
        reports = [
            _explain_log_match(str(op.node), match)
            for op, match in _decode_values(ops, _LogMatch)
            if not any(
                period.node == op.node and period.start < match.at and match.last_at <= period.end
                for period in periods
            )
        ]
        return _build_result(history, reports, {}, ops)


def _explain_log_match(node: str, match: _LogMatch) -> _NodeFinding:
    """Build the finding for a forbidden log line, with an excerpt of the surrounding lines."""
    first_line_no = match.number - len(match.before)
    lines = [
        f"{'>' if line_no == match.number else ' '} {line_no:>4}  {text}"
        for line_no, text in enumerate([*match.before, match.text, *match.after], first_line_no)
    ]
    count_text = f", the first of {match.count:,} lines that match" if match.count > 1 else ""
    is_literal = re.fullmatch(r"[^\\.^$*+?()\[\]{}|]*", match.pattern)
    matched = f'"{match.pattern}"' if is_literal else f'a line that matches "{match.pattern}"'
    message = f"{node} logged {matched}"
    source = f"{node}/node.log, line {match.number}{count_text}:"
    fields: dict[str, Any] = {"pattern": match.pattern, "line": match.number, "count": match.count}
    return _NodeFinding(
        FindingCode.FORBIDDEN_LOG_LINE.finding(message, **fields),
        LogExcerpt(message, node, match.at, (source, *lines)),
    )


class _TimedAssertion(AssertionReport, frozen=True):
    at: Nanos = 0


class AssertionChecker:
    """Checks that no `always` assertion was false and no `unreachable` code was reached.

    An assertion that was never true or never reached is listed in the result's `data`. It is not a
    violation, because another run may cover it.
    """

    name = ASSERTIONS

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Report the first failure of each assertion that the nodes evaluated during the run."""
        ops = history.observations(ASSERTION_F)
        decoded = _decode_values(ops, _TimedAssertion)
        reports = [
            _explain_failed_assertion(str(op.node), assertion)
            for op, assertion in decoded
            if assertion.has_failed
        ]
        data = {
            "assertions": len({assertion.message for _, assertion in decoded}),
            **find_uncovered_assertions(assertion_coverage(history)),
        }
        return _build_result(history, reports, data, ops)


def _explain_failed_assertion(node: str, assertion: _TimedAssertion) -> _NodeFinding:
    """Build the finding and log excerpt for an assertion that failed on `node`."""
    outcome = "was reached" if assertion.kind == UNREACHABLE else "failed"
    subject = "unreachable code" if assertion.kind == UNREACHABLE else "assertion"
    name = f'the {subject} "{assertion.message}"'
    lines = []
    if assertion.where:
        lines.append(f"{assertion.kind} at {assertion.where}")
    if assertion.details:
        lines.append(f"details: {assertion.details}")
    code = (
        FindingCode.UNREACHABLE_REACHED
        if assertion.kind == UNREACHABLE
        else FindingCode.ASSERTION_FAILED
    )
    message = f"{name} {outcome} on {node}"
    return _NodeFinding(
        code.finding(message, assertion=assertion.message),
        LogExcerpt(message, node, assertion.at, tuple(lines)),
    )


def assertion_coverage(history: History) -> dict[str, AssertionCoverage]:
    """Return the coverage of each assertion that must be reached, keyed by its message.

    The coverage is SEEN, NEVER_TRUE or NEVER_REACHED.
    """
    states: dict[str, AssertionCoverage] = {}
    for _, assertion in _decode_values(history.observations(ASSERTION_F), _TimedAssertion):
        if assertion.kind not in (ALWAYS_OR_UNREACHABLE, UNREACHABLE):
            state = NEVER_TRUE if assertion.kind == SOMETIMES and not assertion.holds else SEEN
            merge_coverage(
                states, {assertion.message: NEVER_REACHED if assertion.holds is None else state}
            )
    return states


def _decode_values(ops: Iterable[Op], value_type: type[T]) -> list[tuple[Op, T]]:
    """Pair each op with its value converted to `value_type`, skipping those that do not convert.

    A third-party history may use the same operation name for something else.
    """
    decoded = []
    for op in ops:
        with suppress(msgspec.ValidationError):
            decoded.append((op, msgspec.convert(op.value, value_type)))
    return decoded


def _build_result(
    history: History, reports: Iterable[_NodeFinding], data: dict[str, Any], ops: Iterable[Op] = ()
) -> CheckResult:
    """Combine the failures that nodes reported into one check result.

    If `reports` is not empty, the verdict is invalid, and each distinct failure is shown by its
    earliest report. Without reports, the verdict is normally valid. It is unknown if an event in
    `ops` says that a node's output could not be read. `data` becomes the result's `data` field.
    """
    by_failure = group_by(
        sorted(reports, key=lambda report: report.excerpt.time),
        lambda report: (report.finding.code, *report.finding.identity.values()),
    )
    findings = []
    excerpts = []
    for group in list(by_failure.values())[:MAX_EXCERPTS]:
        finding, excerpt = group[0]
        details = {**finding.details, "node": excerpt.node, "time_ns": excerpt.time}
        findings.append(replace(finding, details=details))
        excerpts.append(_add_excerpt_context(history, *(report.excerpt for report in group)))
    if findings:
        return CheckResult(
            Verdict.INVALID,
            excerpts[0].sentence,
            data,
            summary=findings[0].message,
            log_excerpts=tuple(excerpts),
            findings=tuple(findings),
        )
    if error := next((str(op.error) for op in ops if op.error is not UNSET), None):
        return CheckResult.unknown(FindingCode.NODE_REPORT_UNREADABLE.finding(error), data)
    return CheckResult(Verdict.VALID, None, data)


def _add_excerpt_context(history: History, excerpt: LogExcerpt, *repeats: LogExcerpt) -> LogExcerpt:
    """Return a copy of a node's failure report with the time and active faults added.

    Both are appended to the summary sentence of `excerpt`. `repeats` are other reports of the same
    failure. An extra line lists the nodes that made them.
    """
    when = f" at {format_duration(excerpt.time)}" if excerpt.time else " while the nodes started"
    when += format_fault_context(
        find_fault_intervals(history), excerpt.time, excerpt.time, node=excerpt.node
    )
    sentence = excerpt.sentence + when if history.is_timed else excerpt.sentence
    lines = list(excerpt.lines)
    if repeats:
        nodes = ", ".join(repeat.node for repeat in repeats)
        lines.append(f"the same failure occurred on {nodes}")
    return replace(excerpt, sentence=sentence, lines=tuple(lines))
