"""Check user-defined properties against the query results recorded in a history.

Their semantics are in `apps/services/properties/`.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.checkers.list_growth import has_stopped_growing
from weaklink.apps.services.checkers.operation_assertions import find_unclassified_dependency
from weaklink.apps.services.checkers.unexplained_failures import (
    LIVE_TIMEOUT_SHARE,
    measure_time_since_fault,
)
from weaklink.apps.services.properties.assessment import Assessment, AssessmentStatus
from weaklink.apps.services.properties.evaluations import (
    Evaluation,
    EvaluationPhase,
    decode_evaluation,
)
from weaklink.apps.services.properties.evidence import find_missing_evidence
from weaklink.apps.services.properties.expectations import assess_evaluation
from weaklink.apps.services.properties.operations import OperationLog, get_fields
from weaklink.apps.services.properties.query_types import QueryFailure
from weaklink.apps.services.properties.syntax import (
    Property,
    PropertyKind,
    QueryProperty,
    format_duration_setting,
)
from weaklink.apps.services.properties.timing import (
    AlwaysMonitor,
    EventuallyMonitor,
    PropertyMonitor,
)
from weaklink.apps.services.properties.values import MAX_LISTED_VALUES, equality_key
from weaklink.apps.services.properties.watch_periods import (
    may_be_late,
    may_be_waiting,
    progress_timeout,
)
from weaklink.checker.base.op_queries import filter_calls
from weaklink.checker.base.violation import Violation, result_from_violations
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.text import pluralize
from weaklink.harness.clients.requests import RequestKind
from weaklink.harness.history.history import Call, History
from weaklink.harness.results.signature import normalize_message, normalize_summary
from weaklink.nemesis.recorded.intervals import find_disturbed_periods, format_fault_context
from weaklink.nemesis.recorded.tenures import find_faults_and_tenures
from weaklink.nemesis.recorded.windows import DEFAULT_RECOVERY_TIME, FaultWindows

MAX_OPS_PER_ID = 3  # A value shared by more operations than this does not identify them.
MAX_OFFENDING_VALUES = 100  # In the data of a result.
# The evaluations that were not served, by the number of served ones before them.
_Outages = dict[int, list[tuple[Evaluation, Assessment]]]
_Timeline = list[tuple[Nanos, AssessmentStatus]]
_MIN_EXPIRY = 5 * SECOND  # Data that is found missing sooner after the workload has not expired.


class PropertyChecker:
    """Checks one property: a query with an expected result, or a Python function.

    Args:
        prop: The property.
        recovery_time: The plan's `recovery_time` in nanoseconds, or None if it sets none.
        is_live: Whether the run was live. It then watched only briefly, and the result says so.
        has_own_user: Whether the login generates values, so that queries have a separate user.
        has_long_watch: Whether the plan leaves `settle` at the long default of a simulation.
        has_lasting_faults: Whether a fault may cause a hang. The result says how long it waited.
    """

    def __init__(
        self,
        prop: Property,
        recovery_time: Nanos | None = None,
        *,
        is_live: bool = False,
        has_own_user: bool = False,
        has_long_watch: bool = False,
        has_lasting_faults: bool = False,
    ) -> None:
        self._recovery_time = recovery_time
        self._is_live = is_live
        self._reports_wait = is_live or has_lasting_faults
        self.name = prop.name
        self._property = prop
        self._has_own_user = has_own_user
        self._has_long_watch = has_long_watch and prop.settle > 0 and not prop.sets_settle

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Decide the property from the recorded evaluations of its query."""
        prop = self._property
        log = OperationLog()
        for op in history.ops:
            log.add(op)
        monitor = (
            AlwaysMonitor(prop) if prop.kind is PropertyKind.ALWAYS else EventuallyMonitor(prop)
        )
        baseline = None
        outages = _Outages()
        timeline = _Timeline()
        evaluations = list(filter(None, (decode_evaluation(prop, op) for op in history.ops)))
        answered: list[tuple[Evaluation, Assessment]] = []
        for evaluation in evaluations:
            if evaluation.phase is EvaluationPhase.BASELINE:
                baseline = evaluation.answer
            else:
                assessment = assess_evaluation(prop, evaluation, log, baseline)
                monitor.add(evaluation, assessment)
                timeline.append((evaluation.asked, assessment.status))
                if assessment.status is not AssessmentStatus.FAILED:
                    answered.append((evaluation, assessment))
                if assessment.is_unserved:
                    outages.setdefault(monitor.evaluated, []).append((evaluation, assessment))

        conclusion = monitor.conclude()
        assessment = conclusion.assessment
        last = conclusion.evaluation
        data: dict[str, Any] = {"evaluated": monitor.evaluated, "failed_queries": monitor.failed}
        if last and assessment.status is AssessmentStatus.WRONG:
            if question := self._question_wrong_answer(
                history, log, timeline, answered, last, assessment
            ):
                return CheckResult.unknown(question, data)
            return self._explain_violation(history, last, assessment, data)

        gap = (
            find_missing_evidence(prop, last, log, monitor.compared, evaluations) if last else None
        )
        is_shape_gap = (
            isinstance(prop, QueryProperty)
            and gap
            and gap.code == AppFindingCode.PROPERTY_SHAPE_MISMATCH
        )
        if gap and (not assessment.code or is_shape_gap):
            return CheckResult.unknown(gap, data)
        if assessment.code:
            finding = assessment.code.finding(assessment.message, remedy=assessment.remedy)
            return CheckResult.unknown(finding, data)
        total = monitor.evaluated + monitor.failed
        if outages and (question := self._question_outages(history, outages, total)):
            return CheckResult.unknown(question, data)
        return CheckResult(Verdict.VALID, None, data | self._summarize_evidence(monitor, last))

    def _question_wrong_answer(
        self,
        history: History,
        log: OperationLog,
        timeline: _Timeline,
        answered: list[tuple[Evaluation, Assessment]],
        last: Evaluation,
        assessment: Assessment,
    ) -> Finding | None:
        """Return a finding if the wrong answer of the `last` evaluation may not be a violation."""
        question = find_unclassified_dependency(history, assessment.code)
        if assessment.is_shortfall or assessment.code is AppFindingCode.PROPERTY_ITEMS_MISSING:
            question = (
                question
                or self._question_expiry(history, timeline, assessment)
                or self._question_user(log, last, assessment)
                or _question_page(history, log, assessment, answered)
            )
        if not question and may_be_waiting(self._property, assessment):
            return _question_hang(self._property, assessment)
        return question

    def _question_expiry(
        self, history: History, timeline: _Timeline, loss: Assessment
    ) -> Finding | None:
        """Return a finding if data vanished only late in a watch that the plan did not ask for."""
        prop = self._property
        held = [time for time, status in timeline if status is AssessmentStatus.HOLDS]
        if not (self._has_long_watch and held):
            return None
        wrong = [time for time, status in timeline if status is AssessmentStatus.WRONG]
        if prop.kind is PropertyKind.EVENTUALLY:
            wrong = [time for time in wrong if time > held[0]]
        since = max([held[0], *(call.last_op.time for call in history.calls)])
        if not wrong or wrong[0] - since < _MIN_EXPIRY:
            return None
        return AppFindingCode.PROPERTY_AMBIGUOUS_RESULT.finding(
            f"the property held after the workload, but not {(wrong[0] - since) // SECOND} s "
            f"later: {loss.message}",
            remedy="If the data expires by design, add `settle: 2s` to the plan. If it must stay, "
            f"add `settle: {prop.settle // SECOND}s` to make this a violation.",
        )

    def _question_user(
        self, log: OperationLog, last: Evaluation, loss: Assessment
    ) -> Finding | None:
        """Return a finding if an HTTP query found nothing, and may have lacked access to it."""
        prop = self._property
        if not (self._has_own_user and isinstance(prop, QueryProperty)):
            return None
        states = log.classify(prop.for_each or prop.counted_operation, last.asked, last.returned)
        if prop.query.kind is not RequestKind.HTTP or loss.distance < len(states.acknowledged):
            return None
        return AppFindingCode.PROPERTY_AMBIGUOUS_RESULT.finding(
            f"the query logged in with other values than the clients, and found none of their "
            f"data: {loss.message}",
            remedy="Replace the placeholders in `login` with fixed values, as in `user: ann`, or "
            "query the database with `sql`.",
        )

    def _question_outages(self, history: History, outages: _Outages, total: int) -> Finding | None:
        """Return a finding unless a fault, the start-up or a stall excuses each unserved query."""
        windows = FaultWindows(history, self._recovery_time)
        startup_time = self._recovery_time or DEFAULT_RECOVERY_TIME
        unexcused = []
        for served_count, outage in outages.items():
            first_evaluation, _ = outage[0]
            if self._is_slow_recovery(windows, first_evaluation, is_first=not served_count):
                continue
            for evaluation, assessment in outage:
                is_startup = not served_count and evaluation.asked <= startup_time
                if not is_startup and not windows.overlaps(evaluation.asked, evaluation.returned):
                    unexcused.append((evaluation, assessment))

        are_timeouts = all(
            assessment.failure is QueryFailure.TIMEOUT for _, assessment in unexcused
        )
        allowed = 1 + int(LIVE_TIMEOUT_SHARE * total) if self._is_live and are_timeouts else 0
        if len(unexcused) <= allowed:
            return None
        evaluation, assessment = unexcused[0]
        delays = [measure_time_since_fault(windows, failed.asked) for failed, _ in unexcused]
        remedy = assessment.remedy
        if all(delays):
            remedy += (
                " If the system needs longer to recover from a fault, add "
                f"`recovery_time: {max(delays) // SECOND + 2}s` to the plan."
            )
        return AppFindingCode.PROPERTY_QUERY_FAILED.finding(
            f"{len(unexcused):,} of {total:,} evaluations failed without a fault, first at "
            f"{format_duration(evaluation.asked)}: {assessment.message}",
            remedy=remedy,
        )

    def _is_slow_recovery(
        self, windows: FaultWindows, start: Evaluation, *, is_first: bool
    ) -> bool:
        """Return whether the plan sets no `recovery_time`, and an outage began in a window.

        An `eventually` property is not polled during faults, so its first outage may have.
        """
        since = 0 if is_first else start.asked
        return self._recovery_time is None and windows.overlaps(since, start.returned)

    def _summarize_evidence(
        self, monitor: PropertyMonitor, last: Evaluation | None
    ) -> dict[str, Any]:
        """Return statistics on how thoroughly a property that holds was tested.

        The "evidence" entry is text for the user, such as "12 values compared; evaluated 30 times".
        `last` is the last evaluation of the property's query.
        """
        prop = self._property
        data = dict[str, Any]()
        parts = []
        if monitor.compared:
            data["compared"] = monitor.compared
            parts.append(f"{pluralize(monitor.compared, 'value')} compared")
        if isinstance(monitor, EventuallyMonitor) and monitor.delay:
            data["delay_ns"] = monitor.delay
            parts.append(f"took up to {format_duration(monitor.delay)} after the workload")
        if prop.kind is PropertyKind.ALWAYS or not prop.settle:
            parts.append(f"evaluated {pluralize(monitor.evaluated, 'time')}")
        if last and 0 < prop.settle <= last.asked:
            data["settle_ns"] = prop.settle
            when = " after the workload" if prop.kind is PropertyKind.ALWAYS else ""
            advice = " (`settle` extends this)" if self._is_live else ""
            parts.append(f"held for {format_duration(prop.settle)}{when}{advice}")
        if monitor.failed:
            parts.append(f"{pluralize(monitor.failed, 'failed evaluation')} excused")
        return data | {"evidence": "; ".join(parts)}

    def _explain_violation(
        self, history: History, evaluation: Evaluation, failure: Assessment, data: dict[str, Any]
    ) -> CheckResult:
        """Build the invalid result for a query result that violates the property.

        It includes a plot of the client operations that involve the offending values, if there are
        any.
        """
        assert failure.code is not None
        time = evaluation.returned
        is_eventual = self._property.kind is PropertyKind.EVENTUALLY
        waited = format_duration(progress_timeout(self._property, failure))
        when = f"still after {waited}" if is_eventual else f"at {format_duration(time)}"
        if is_eventual and self._reports_wait and may_be_late(self._property, failure):
            data = data | {"warning": _suggest_longer_wait(self._property)}
        cause = f"{failure.message}, {when}"
        hint = f"; {failure.hint}" if failure.hint else ""
        headline = f'"{self.name}" is broken: {failure.message}'
        if failure.summary:
            headline = f'{failure.summary}, which breaks "{self.name}"'
        if evaluation.node:
            cause += f" on {evaluation.node}"
            headline += f" on {evaluation.node}"
        rule = failure.code.rule.reword(label=failure.label, headline=headline)

        related = _find_related_calls(history.calls, failure)
        if failure.related_values:
            data = data | {"offending_values": list(failure.related_values[:MAX_OFFENDING_VALUES])}
            if failure.related_field:
                data["offending_field"] = list(failure.related_field)
        fields = {
            "message": normalize_summary(failure.condition) if failure.condition else None,
            "found": failure.found and normalize_message(failure.found),
            "missing": failure.missing_count or None,
            "time_ns": time,
        }
        if not related:
            fault_context = format_fault_context(
                find_faults_and_tenures(history), evaluation.asked, time
            )
            return result_from_violations(
                history, [Violation(rule, cause + fault_context + hint, fields=fields)], data
            )

        if failure.hint:  # The summary of a run shows the headline instead of the cause.
            data = data | {"warning": "; ".join(filter(None, (failure.hint, data.get("warning"))))}
        first, *others = related[: MAX_LISTED_VALUES + 1]
        similar = [call.invoke.index for call in filter_calls(others, first.invoke.f)]
        lost = first if first.is_ok else None
        violation = Violation(
            rule, cause + hint, first, others, lost_write=lost, similar_ops=similar, fields=fields
        )
        return result_from_violations(history, [violation], data)


def _question_page(
    history: History,
    log: OperationLog,
    loss: Assessment,
    answered: Sequence[tuple[Evaluation, Assessment]],
) -> Finding | None:
    """Return a finding if a list that lacks elements has stopped growing, and was never longer."""
    evaluation, latest = answered[-1]
    page = latest.page
    if page is None or page != loss.page:
        return None
    for _, earlier in answered:
        if earlier.page and earlier.page.size > page.size:
            return None
        if earlier.status is AssessmentStatus.HOLDS and earlier.compared > page.size:
            return None

    calls = log.calls(page.operation)
    acknowledged = [call for call in calls if call.is_ok and call.end_time <= evaluation.asked]
    lost = {equality_key(value) for value in latest.related_values}
    missing = [
        call for call in acknowledged if equality_key(get_fields(call).get(page.field)) in lost
    ]
    fault_times = [time for period in find_disturbed_periods(history) for time in period]
    count = latest.missing_count or int(latest.distance)
    if not has_stopped_growing(acknowledged, count, missing, fault_times):
        return None
    return AppFindingCode.PROPERTY_AMBIGUOUS_RESULT.finding(
        f"the list may be only one page (it stopped growing at {pluralize(page.size, 'element')}); "
        f"otherwise {latest.message}",
        remedy=page.remedy,
    )


def _question_hang(prop: Property, failure: Assessment) -> Finding:
    setting = format_duration_setting(prop, "within", prop.max_delay)
    return AppFindingCode.HANG_WITHOUT_LIMIT.finding(
        f"{failure.message}; the run watched for {format_duration(prop.max_delay)} without "
        "progress, but a backoff or timeout may be longer",
        remedy=f"To make this a violation, declare the longest acceptable delay, as in `{setting}` "
        "in `eventually`.",
    )


def _suggest_longer_wait(prop: Property) -> str:
    waited = max(prop.within, prop.max_delay)
    setting = format_duration_setting(prop, "within", max(120 * SECOND, 4 * waited))
    return (
        f"the run waited {format_duration(waited)} for progress; if the work may only be "
        f"late, set `{setting}` in `eventually`"
    )


def _find_related_calls(calls: Sequence[Call], failure: Assessment) -> list[Call]:
    """Return the calls that a failure names, or else the few that have an offending value."""
    if indexes := set(failure.related_ops):
        return [call for call in calls if call.invoke.index in indexes]
    wanted = {equality_key(value) for value in failure.related_values if value is not None}
    by_value: dict[Hashable, list[Call]] = {}
    for call in calls:
        for key in wanted.intersection(map(equality_key, get_fields(call).values())):
            by_value.setdefault(key, []).append(call)
    related = [
        call for group in by_value.values() if len(group) <= MAX_OPS_PER_ID for call in group
    ]
    unique = {call.invoke.index: call for call in related}
    return [unique[index] for index in sorted(unique)]
