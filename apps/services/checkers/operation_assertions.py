"""Classify the errors of custom operations: each is expected, excused, a question or a violation.

The rules are under "Outcomes of operations" and "Excused errors" in
apps/docs/reference/operations.md.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Any

from weaklink.apps.codes import AppFindingCode, AppGapCode
from weaklink.apps.services.checkers.attempts import UNKNOWN_PLACEMENT, ClientPlacement
from weaklink.apps.services.checkers.evidence import DeclaredOperation
from weaklink.apps.services.checkers.operation_remedies import suggest_remedy
from weaklink.apps.services.checkers.unexplained_failures import (
    LIVE_TIMEOUT_SHARE,
    measure_time_since_fault,
)
from weaklink.apps.services.operation_report import (
    ASSERTION_FAILED,
    CAPTURE_FAILED,
    INCOMPARABLE,
    UNEXPLAINED_EXCEPTION,
    get_operation_report,
)
from weaklink.checker.base.op_queries import group_by
from weaklink.checker.base.violation import Violation, result_from_violations
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap
from weaklink.checker.proof.rules import BaseFindingCode
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.text import pluralize
from weaklink.harness.clients.request_codes import NO_ROWS, SUSPECTED_ERROR
from weaklink.harness.clients.served import ERROR_REPLY, classify_outcome
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO, OK, Op
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes
from weaklink.nemesis.recorded.windows import FaultWindows, find_node_outages

_MIN_QUIET_SHARE = 0.1  # Errors seem to have stopped after this share of the time that they lasted.
_SUMMARIES = {
    AppFindingCode.OPERATION_NOT_SERVED: "had a request that was not served, without a fault",
    AppFindingCode.OPERATION_EXCEPTION_UNEXPLAINED: "raised an exception that no fault explains",
    AppFindingCode.OPERATION_RESPONSE_UNCLASSIFIED: (
        "got a response that the plan does not classify"
    ),
    AppFindingCode.OPERATION_SHAPE_MISMATCH: "got a response that `expect` cannot compare",
    AppFindingCode.OPERATION_ASSERTION_UNDECIDED: "had a false assertion after a handled error",
    AppFindingCode.OPERATION_FOUND_NOTHING: "did not find what it asked for",
}


class ErrorExcuse(StrEnum):
    """Why an error does not count against the run."""

    FAULT = "faults"
    STARTUP = "start-up"
    LOGIN = "logins"
    STALL = "stalls"


class OperationAssertionChecker:
    """Reports a false assertion as a violation, and any other unexpected error as unknown.

    Args:
        operations: What the plan says about each operation, by name.
        recovery_time: The plan's `recovery_time` in nanoseconds, or None if it sets none.
        live_clients: The number of clients of a live run, or 0 in a simulation, which never stalls.
        is_python: Whether the operations are written in Python. This selects the remedies.
        placement: The node of each client. A node with damaged files need not serve its clients.
        allows_outage: Whether the other nodes need not serve theirs then either.
        has_lasting_faults: Whether a fault may leave a connection broken. This selects a remedy.
        is_scenario: Whether a sweep chooses the operations, and its probes check the recovery.
    """

    name = "operation-assertions"

    def __init__(
        self,
        operations: Mapping[str, DeclaredOperation],
        recovery_time: Nanos | None = None,
        *,
        live_clients: int = 0,
        is_python: bool = False,
        placement: ClientPlacement = UNKNOWN_PLACEMENT,
        allows_outage: bool = False,
        has_lasting_faults: bool = False,
        is_scenario: bool = False,
    ) -> None:
        self._is_scenario = is_scenario
        self._has_lasting_faults = has_lasting_faults
        self._placement = placement
        self._allows_outage = allows_outage
        self._operations = operations
        self._recovery_time = recovery_time
        self._live_clients = live_clients
        self._is_python = is_python

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check each completed operation. `data["excused"]` counts the errors by their excuse."""
        calls = [call for call in history.calls if call.completion]
        checks = Counter[str]()
        for call in calls:
            checks[call.invoke.f] += get_operation_report(call.last_op).checks
        codes = {
            call.invoke.index: code
            for call in calls
            if (code := self._find_problem(call.last_op, has_checks=checks[call.invoke.f] > 0))
        }
        errors = [call for call in calls if call.invoke.index in codes]

        windows = FaultWindows(history, self._recovery_time)
        excuses = self._find_excuses(errors, calls, windows, self._find_damaged_calls(history))
        false_assertions = [call for call in errors if call.last_op.code == ASSERTION_FAILED]
        failed = [call for call in false_assertions if call.invoke.index not in excuses]
        for call in false_assertions:
            if get_operation_report(call.last_op).is_error_handled:
                codes[call.invoke.index] = AppFindingCode.OPERATION_ASSERTION_UNDECIDED
                excuses.pop(call.invoke.index, None)
        errors = [call for call in errors if call.invoke.index not in excuses]

        data = _summarize(checks.total(), excuses.values())
        if failed:
            data["failed"] = len(failed)
            return result_from_violations(history, [_explain_assertions(failed)], data)
        groups = group_by(
            errors, lambda call: (codes[call.invoke.index], call.invoke.f, call.last_op.code)
        )
        findings = tuple(
            self._explain_errors(code, group, windows, calls[-1])
            for (code, *_), group in groups.items()
        )
        if findings:
            message = "; ".join(finding.message for finding in findings)
            return CheckResult(Verdict.UNKNOWN, message, data, findings=findings)
        warnings = []
        if false_assertions and self._is_python:
            warnings.append(_describe_excused_assertions(false_assertions))
        rejections = [call.last_op for call in calls if _is_undeclared_rejection(call.last_op)]
        if rejections and not self._is_scenario:
            warnings.append(_describe_rejections(rejections))
        if warnings:
            data["warning"] = "; ".join(warnings)
        gaps = () if self._is_scenario else tuple(self._find_gaps(calls))
        return CheckResult(Verdict.VALID, None, data, gaps=gaps)

    def _find_gaps(self, calls: Sequence[Call]) -> Iterator[Gap]:
        """Yield a gap for each operation that never got as far as its last `expect`."""
        for name, operation in self._operations.items():
            checks = (
                get_operation_report(call.last_op).checks for call in calls if call.invoke.f == name
            )
            if operation.expectation_count and operation.expectation_count not in checks:
                yield Gap(
                    AppGapCode.EXPECT_NOT_EVALUATED,
                    f"an `expect` of `{name}` was never evaluated",
                    "Increase --time-limit or the operation's `weight`. To check the body of a "
                    "rejection, declare its status on that request, as in `ok_on: 409`.",
                )

    def _find_problem(self, op: Op, *, has_checks: bool) -> AppFindingCode | None:
        """Return what to report about a completion unless it is excused, or None if it is expected.

        `has_checks` says whether any operation of this name reached an assertion.
        """
        if op.code == ASSERTION_FAILED:
            return AppFindingCode.OPERATION_ASSERTION_FAILED
        if op.code == INCOMPARABLE:
            return AppFindingCode.OPERATION_SHAPE_MISMATCH
        if op.declared or (op.type == OK and not op.code):
            return None
        report = get_operation_report(op)
        if op.code == UNEXPLAINED_EXCEPTION:
            return AppFindingCode.OPERATION_EXCEPTION_UNEXPLAINED
        if _has_unserved_request(op) or report.session_expired:
            return AppFindingCode.OPERATION_NOT_SERVED
        is_unclassified = op.type == INFO and not report.is_rejection
        if is_unclassified or op.code in (SUSPECTED_ERROR, ERROR_REPLY):
            return AppFindingCode.OPERATION_RESPONSE_UNCLASSIFIED
        operation = self._operations.get(op.f, DeclaredOperation())
        if op.code in ("busy", "constraint-violated"):
            return None
        if report.is_read or operation.is_read or (op.type == OK and op.code != CAPTURE_FAILED):
            is_missed = has_checks or bool(operation.dependencies)
        else:
            is_missed = has_checks and (report.status in (404, 410) or op.code == NO_ROWS)
        return AppFindingCode.OPERATION_FOUND_NOTHING if is_missed else None

    def _find_damaged_calls(self, history: History) -> set[int]:
        """Return the indices of the invocations that need not be served after file corruption."""
        damaged = DamagedNodes(history)
        if self._allows_outage:
            return {call.invoke.index for call in history.calls if damaged.list_at(call.end_time)}
        return {
            call.invoke.index
            for call in history.calls
            if self._placement.is_sent_to_damaged_node(call, damaged)
        }

    def _find_excuses(
        self,
        errors: Sequence[Call],
        calls: Sequence[Call],
        windows: FaultWindows,
        damaged_calls: set[int],
    ) -> dict[int, ErrorExcuse]:
        """Return the excuse of each of `errors` that has one, by the index of its invocation."""
        startup = _find_startup_errors(calls) if errors else set()
        excuses = dict[int, ErrorExcuse]()
        timeouts = list[Call]()
        forbidden = list[Call]()
        for call in errors:
            op = call.last_op
            index = call.invoke.index
            report = get_operation_report(op)
            if not (_has_unserved_request(op) or report.session_expired):
                continue
            if (
                self._is_scenario
                or index in damaged_calls
                or windows.overlaps(call.invoke.time, call.end_time)
            ):
                excuses[index] = ErrorExcuse.FAULT
            elif index in startup:
                excuses[index] = ErrorExcuse.STARTUP
            elif report.session_expired and report.status == 403:  # It may concern the record.
                forbidden.append(call)
            elif report.session_expired or op.code == "not-sent":
                excuses[index] = ErrorExcuse.LOGIN
            elif op.code == "timeout" and self._live_clients:
                timeouts.append(call)
        if not _persists_for_a_value(forbidden, calls):
            excuses |= {call.invoke.index: ErrorExcuse.LOGIN for call in forbidden}
        if self._may_be_stalls(timeouts, calls):
            excuses |= {call.invoke.index: ErrorExcuse.STALL for call in timeouts}
        return excuses

    def _may_be_stalls(self, timeouts: Sequence[Call], calls: Sequence[Call]) -> bool:
        excess = len(timeouts) - int(LIVE_TIMEOUT_SHARE * len(calls))
        return (
            excess <= self._live_clients
            and excess <= sum(_is_stall(call, calls) for call in timeouts)
            and not _persists_for_a_value(timeouts, calls)
        )

    def _explain_errors(
        self, code: AppFindingCode, calls: Sequence[Call], windows: FaultWindows, last_call: Call
    ) -> Finding:
        """Return the finding for operations that have the same name and error code."""
        op = calls[0].last_op
        parts = op.error if isinstance(op.error, list | tuple) else [op.code or op.type]
        if op.code in (ASSERTION_FAILED, UNEXPLAINED_EXCEPTION):
            parts = parts[1:]  # Omit the code.
        error = ": ".join(map(str, parts))
        times = "once" if len(calls) == 1 else f"{len(calls):,} times, first"
        summary = _SUMMARIES[code]
        remedy = suggest_remedy(code, op, is_python=self._is_python)
        delays = [measure_time_since_fault(windows, call.invoke.time) for call in calls]
        follows_faults = code is AppFindingCode.OPERATION_NOT_SERVED and all(delays)
        quiet_time = last_call.invoke.time - calls[-1].invoke.time
        if follows_faults and self._has_lasting_faults:
            summary = f"still failed {max(delays) / SECOND:.0f} s after the fault"
            remedy = (
                "A pool may have kept a read-only or dead connection. Look for the cause in the "
                "logs of the nodes. Set `recovery_time` to how long such errors may last."
            )
        elif follows_faults and len(calls) > 1 and quiet_time < _MIN_QUIET_SHARE * delays[-1]:
            remedy = (
                "These errors followed a fault, and continued until the end of the run, so the "
                "system has probably not recovered. Look for the cause in the logs of the nodes. "
                "If no other check reports a violation, set a limit in the plan, such as "
                "`recovery_time: 10s`."
            )
        elif follows_faults:
            remedy += (
                " If the system needs longer to recover from a fault, add "
                f"`recovery_time: {max(delays) // SECOND + 2}s` to the plan."
            )
        message = f"`{op.f}` {summary} ({times} at {op.time / SECOND:.1f} s): {error}"
        return code.finding(message, remedy=remedy, operation=op.f, error=op.code, count=len(calls))


def find_unclassified_dependency(
    history: History, violation: BaseFindingCode | None
) -> Finding | None:
    """Return a question to report instead of a property's violation that may depend on a guess.

    A response that may be a success, such as a suspected error or a 202, is indeterminate.
    Weaklink's comparisons allow for both outcomes, but the user's own `assert` may not.
    """
    name = next((op.f for op in history.ops if _may_be_success(op)), None)
    if name is None or violation is not AppFindingCode.PROPERTY_FUNCTION_FAILED:
        return None
    return AppFindingCode.OPERATION_RESPONSE_UNCLASSIFIED.finding(
        f"an assertion failed, but the plan does not classify some responses to `{name}`",
        remedy="Classify them, as the check `operation-assertions` describes.",
        operation=name,
    )


def _may_be_success(op: Op) -> bool:
    if op.code == SUSPECTED_ERROR:
        return True
    return (
        op.type == INFO and op.served is True and str(op.code).startswith(("status-2", "status-3"))
    )


def _is_undeclared_rejection(op: Op) -> bool:
    return op.type == INFO and op.served is True and get_operation_report(op).is_rejection


def _find_startup_errors(calls: Sequence[Call]) -> set[int]:
    """Return the invocation indexes of the calls that precede the first that their node served."""
    first_served = dict[str, Call]()
    for call in filter(_was_served, calls):
        first_served.setdefault(call.served_by, call)
    return {
        call.invoke.index
        for outage in find_node_outages(calls)
        if outage.next_served is first_served[outage.next_served.served_by]
        for call in outage.calls
    }


def _has_unserved_request(op: Op) -> bool:
    if op.type == OK or op.code in (ASSERTION_FAILED, UNEXPLAINED_EXCEPTION):
        return op.served is False
    return not op.served  # The driver's own timeouts have no flag.


def _is_stall(timeout: Call, calls: Sequence[Call]) -> bool:
    """Return whether no operation was served during the middle half of one that timed out."""
    margin = (timeout.end_time - timeout.invoke.time) // 4
    start = timeout.invoke.time + margin
    end = timeout.end_time - margin
    return not any(
        start <= call.invoke.time and call.end_time <= end and _was_served(call) for call in calls
    )


def _persists_for_a_value(errors: Sequence[Call], calls: Sequence[Call]) -> bool:
    """Return whether an operation failed again for some value, and never worked for it since."""
    if len(errors) < 2:
        return False
    indexes = {call.invoke.index for call in errors}
    streaks: dict[tuple[str, str, str], list[Call]] = {}
    for call in calls:
        fields = call.result if isinstance(call.result, dict) else {}
        for name, value in fields.items():
            key = call.invoke.f, name, repr(value)
            if call.invoke.index in indexes:
                streaks.setdefault(key, []).append(call)
            elif _was_served(call):
                streaks.pop(key, None)
    return any(
        streak[0].end_time <= streak[-1].invoke.time
        for streak in streaks.values()
        if len(streak) > 1
    )


def _summarize(checks: int, excuses: Collection[ErrorExcuse]) -> dict[str, Any]:
    counts = dict(Counter(excuse.value for excuse in excuses))
    parts = [f"{pluralize(checks, 'assertion')} held"] if checks else []
    parts += [f"{pluralize(count, 'error')} excused by {name}" for name, count in counts.items()]
    return {"checks": checks, "excused": counts, "evidence": "; ".join(parts)}


def _describe_excused_assertions(calls: Sequence[Call]) -> str:
    return (
        f"excused {pluralize(len(calls), 'false assertion')} after requests that were not served. "
        f"If those of `{calls[0].invoke.f}` must hold even then, give it `strict=True`"
    )


def _describe_rejections(rejections: Sequence[Op]) -> str:
    statuses = sorted({get_operation_report(op).status for op in rejections})
    return (
        f"{pluralize(len(rejections), 'write')} with status {' or '.join(map(str, statuses))} may "
        "or may not have taken effect. To check that they did not, add "
        f"`fail_if: {{status: {statuses}}}` to the plan's `workload`"
    )


def _explain_assertions(failed: Sequence[Call]) -> Violation:
    first = failed[0]
    name = first.invoke.f
    detail = str(first.last_op.error[-1])
    headline = f"an assertion in `{name}` failed: {detail}"
    rule = AppFindingCode.OPERATION_ASSERTION_FAILED.rule.reword(headline=headline)
    message = f"{detail} (assertions failed in {pluralize(len(failed), 'operation')})"
    return Violation(rule, message, first, fields={"operation": name})


def _was_served(call: Call) -> bool:
    return classify_outcome(call.last_op).is_served
