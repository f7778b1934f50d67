"""Check that an application recovers completely, even from a fault that causes a long wait."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from weaklink.apps.intercept.request_faults import find_affected_requests
from weaklink.apps.intercept.steps import StepEffect
from weaklink.apps.services.checkers.operation_remedies import suggest_remedy
from weaklink.apps.services.checkers.recovery import CustomOperationAnalysis, Symptom
from weaklink.checker.base.violation import ConsistencyRule, Violation
from weaklink.checker.run.attempts import UNKNOWN_PLACEMENT, ClientPlacement
from weaklink.checker.run.availability import (
    MORE_REQUESTS_REMEDY,
    AvailabilityChecker,
    describe_disruption,
    describe_old_values,
    explain_outage_after_corruption,
    explain_permanent_disruption,
)
from weaklink.checker.run.disruptions import MIN_FAILURES
from weaklink.checker.run.recovery import Disruption, RecoveryAnalysis
from weaklink.harness.analysis.fault_intervals import FaultInterval
from weaklink.harness.analysis.outages import Outage
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.contracts.gaps import Gap, GapCode
from weaklink.harness.contracts.recovery_limits import SIMULATED_MAX_DELAY
from weaklink.harness.history.history import History

_ROLLBACK_REMEDY = (
    "The new version may be broken. To find out, give the upgrade only a time, such as `at: 5s`, "
    "so that it is not rolled back. If the version starts slowly, increase the `duration`."
)
_BASELINE_REMEDY = (
    "A fault has probably done lasting damage. If these errors also occur without faults, let "
    "the run show that, with `at: 30s` on the first fault and `time_limit: 60s` in the plan."
)


class ApplicationAvailabilityChecker(AvailabilityChecker):
    """Also checks for errors and rejections that began with a fault, and did not stop.

    The base class describes the other arguments.

    Args:
        has_custom_operations: Whether the user defines the operations.
        is_python: Whether they are written in Python. This selects the remedies.
        has_lasting_faults: Whether a fault may cause a long backoff or timeout. If late recovery is
            allowed, a disruption is then permanent only after ten minutes.
    """

    analysis_class = CustomOperationAnalysis

    def __init__(
        self,
        *,
        recovery_time: Nanos | None = 0,
        placement: ClientPlacement = UNKNOWN_PLACEMENT,
        allow_late_recovery: bool = True,
        may_end_early: bool = False,
        has_custom_operations: bool = False,
        is_python: bool = False,
        has_lasting_faults: bool = False,
    ) -> None:
        super().__init__(
            recovery_time=recovery_time,
            placement=placement,
            allow_late_recovery=allow_late_recovery,
            may_end_early=may_end_early,
        )
        self._has_lasting_faults = has_lasting_faults
        self._has_custom_operations = has_custom_operations
        self._is_python = is_python

    def _count_unserved(self, analysis: RecoveryAnalysis, data: dict[str, Any]) -> None:
        if not self._has_custom_operations:  # `OperationAssertionChecker` counts their errors.
            super()._count_unserved(analysis, data)

    def _time_recovery(
        self,
        history: History,
        faults: Sequence[FaultInterval],
        analysis: RecoveryAnalysis,
        longest: Outage,
        data: dict[str, Any],
    ) -> Violation | Finding | Gap | None:
        assert isinstance(analysis, CustomOperationAnalysis)
        if self._has_custom_operations and faults and self._has_resumed_in_time(analysis):
            if problem := next(self._find_lasting_damage(analysis), None):
                return problem
            if names := analysis.list_unresolved():
                reason = (
                    f"too few requests followed the errors of `{names[0]}` that a fault excuses"
                )
                return self._report_gap(reason, MORE_REQUESTS_REMEDY, data)

        outcome = super()._time_recovery(history, faults, analysis, longest, data)
        if self._has_lasting_faults and "recovery_ns" in data:
            data["evidence"] += _describe_silence(history)
        return outcome

    def _has_resumed_in_time(self, analysis: RecoveryAnalysis) -> bool:
        if analysis.time_to_recover() is None:
            return False
        is_late = any(found.is_overdue for found in analysis.disruptions)
        return self._allow_late_recovery or not is_late

    def _explain_overdue(
        self,
        history: History,
        faults: Sequence[FaultInterval],
        analysis: RecoveryAnalysis,
        overdue: Sequence[Disruption],
    ) -> Violation | Finding:
        if not (self._has_lasting_faults and faults):
            return super()._explain_overdue(history, faults, analysis, overdue)
        watched = max(call.end_time for call in history.calls) - analysis.faults_end
        if self._allow_late_recovery and watched < SIMULATED_MAX_DELAY:
            return _explain_hang(overdue[0], watched)
        return explain_permanent_disruption(overdue, analysis.faults_end, watched)

    def _explain_undecided(
        self, faults: Sequence[FaultInterval], analysis: RecoveryAnalysis, found: Disruption
    ) -> Violation | Finding:
        if self._has_custom_operations:
            for problem in self._find_lasting_damage(analysis):
                if isinstance(problem, Violation):
                    return problem
        return super()._explain_undecided(faults, analysis, found)

    def _find_lasting_damage(
        self, analysis: RecoveryAnalysis
    ) -> Iterator[Violation | Finding | Gap]:
        """Yield the signs that custom operations recovered only in part, the most serious first."""
        assert isinstance(analysis, CustomOperationAnalysis)
        changes = analysis.find_lasting_changes(allow_late_recovery=self._allow_late_recovery)
        gaps = []
        for symptom, found in sorted(changes, key=lambda change: change[0].value):
            message = _describe_change(symptom, found)
            undeclared = [op for op in found.failures if not op.declared]
            evidence = min(len(undeclared), analysis.count_earlier_requests(found.group.f))
            if symptom is Symptom.ERRORS_UNTIL_ROLLBACK:
                yield Gap(GapCode.ERRORS_NOT_STOPPED, message, _ROLLBACK_REMEDY)
            elif symptom is not Symptom.NEW_ERRORS:
                yield _explain_rejection(symptom, found, is_python=self._is_python)
            elif self._allow_late_recovery or evidence < MIN_FAILURES:
                if len(undeclared) < len(found.failures):  # Another checker has the undeclared.
                    gaps.append(Gap(GapCode.ERRORS_NOT_STOPPED, message, _BASELINE_REMEDY))
            elif refusing := analysis.list_refusing_nodes():
                yield explain_outage_after_corruption(message, refusing)
            else:
                rule = ConsistencyRule(FindingCode.RECOVERED_PARTLY, "lasting errors", message)
                yield Violation(rule, message, fields={"time_ns": undeclared[0].time})
        yield from gaps


def _describe_change(symptom: Symptom, found: Disruption) -> str:
    group = found.group
    count = len(found.failures)
    code = found.failures[-1].code
    if symptom is Symptom.ONLY_REJECTED:
        since = format_duration(found.failures[0].time)
        values = f" for {describe_old_values(group)}" if group.key else ""
        return f"since {since}, `{group.f}` has only been rejected{values} ({count:,} x {code})"
    period = {
        Symptom.NEW_ERRORS: "after the recovery time",
        Symptom.REJECTED_BY_UPGRADE: "after the upgrade",
        Symptom.ERRORS_UNTIL_ROLLBACK: "between the upgrade and its rollback",
    }[symptom]
    return (
        f"{count:,} of {found.attempts:,} `{group.f}` operations {period} got an error that none "
        f"got before the faults, such as {code}"
    )


def _explain_hang(found: Disruption, watched: Nanos) -> Finding:
    return FindingCode.HANG_WITHOUT_LIMIT.finding(
        f"{describe_disruption(found)}; the run watched for {watched // SECOND} s after the "
        "fault, but a backoff or timeout may be longer",
        remedy="To make this a violation, declare the longest acceptable time, as in "
        "`recovery_time: 60s` in the plan.",
    )


def _describe_silence(history: History) -> str:
    affected = find_affected_requests(history.ops)
    times = [request.time for request in affected if request.effect is StepEffect.SILENCE]
    if not times:
        return ""
    return f"; watched a silent connection for {(history.end_time - times[-1]) // SECOND} s"


def _explain_rejection(symptom: Symptom, found: Disruption, *, is_python: bool) -> Finding:
    """Return the finding that asks whether a lasting rejection is a normal answer."""
    return FindingCode.OPERATION_RESPONSE_UNCLASSIFIED.finding(
        _describe_change(symptom, found),
        remedy=suggest_remedy(
            FindingCode.RECOVERY_NOT_OBSERVED, found.failures[-1], is_python=is_python
        ),
        operation=found.group.f,
        key=found.group.key or None,
        time_ns=found.failures[0].time,
    )
