"""Check that an application recovers completely, even from a fault that causes a long wait."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode, AppGapCode
from weaklink.apps.intercept.request_faults import find_affected_requests
from weaklink.apps.intercept.steps import StepEffect
from weaklink.apps.services.checkers.attempts import UNKNOWN_PLACEMENT, ClientPlacement
from weaklink.apps.services.checkers.disruptions import MIN_FAILURES
from weaklink.apps.services.checkers.operation_remedies import suggest_remedy
from weaklink.apps.services.checkers.recovery import CustomOperationAnalysis, Symptom
from weaklink.apps.services.checkers.recovery_analysis import Disruption, RecoveryAnalysis
from weaklink.apps.services.checkers.recovery_findings import (
    describe_disruption,
    describe_final_failures,
    describe_late_nodes,
    describe_old_values,
    explain_idle_node,
    explain_pending_delays,
    explain_permanent_disruption,
    explain_undecided_disruption,
    is_held_by_delay,
    may_be_idle_by_design,
)
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.checker.run.recovery import (
    MORE_REQUESTS_REMEDY,
    describe_slow_healing,
    explain_outage_after_corruption,
    find_unhealed_fault,
    report_unchecked_recovery,
)
from weaklink.harness.analysis.outages import Outage
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.service_check import SIMULATED_MAX_DELAY
from weaklink.nemesis.recorded.intervals import FaultInterval, find_fault_intervals

_ROLLBACK_REMEDY = (
    "The new version may be broken. To find out, give the upgrade only a time, such as `at: 5s`, "
    "so that it is not rolled back. If the version starts slowly, increase the `duration`."
)
_BASELINE_REMEDY = (
    "A fault has probably done lasting damage. If these errors also occur without faults, let "
    "the run show that, with `at: 30s` on the first fault and `time_limit: 60s` in the plan."
)


class LastingFaultAvailabilityChecker(AvailabilityChecker):
    """Checks the recovery of a built-in workload from a fault that may cause a long backoff."""

    def _check_recovery(
        self, history: History, longest: Outage, data: dict[str, Any]
    ) -> Violation | Finding | Gap | None:
        outcome = super()._check_recovery(history, longest, data)
        faults = find_fault_intervals(history)
        if faults and self._allow_late_recovery and isinstance(outcome, Violation):
            watched = history.end_time - max(fault.end for fault in faults)
            if watched < SIMULATED_MAX_DELAY:
                return _explain_hang(outcome.message, watched)
        return outcome


class ApplicationAvailabilityChecker(AvailabilityChecker):
    """Checks the recovery of custom operations, by comparing them before and after the faults.

    Args:
        recovery_time: See `AvailabilityChecker`.
        allow_late_recovery: See `AvailabilityChecker`.
        placement: The node of each client, which is needed to check individual nodes.
        is_python: Whether the operations are defined in Python, which changes the remedies.
        has_lasting_faults: Whether a fault may leave the application in a long backoff or timeout.
    """

    def __init__(
        self,
        *,
        recovery_time: Nanos | None = 0,
        allow_late_recovery: bool = True,
        placement: ClientPlacement = UNKNOWN_PLACEMENT,
        is_python: bool = False,
        has_lasting_faults: bool = False,
    ) -> None:
        super().__init__(recovery_time=recovery_time, allow_late_recovery=allow_late_recovery)
        self._placement = placement
        self._is_python = is_python
        self._has_lasting_faults = has_lasting_faults

    def _check_recovery(
        self, history: History, longest: Outage, data: dict[str, Any]
    ) -> Violation | Finding | Gap | None:
        assert self._recovery_time is not None
        faults = find_fault_intervals(history)
        if gap := find_unhealed_fault(faults, data):
            return gap
        analysis = CustomOperationAnalysis(
            history.calls, history, self._placement, self._recovery_time
        )
        ongoing = [found for found in analysis.disruptions if not found.is_over]
        idle_nodes = [found for found in ongoing if may_be_idle_by_design(found, analysis)]
        if len(ongoing) > len(idle_nodes):
            return self._explain_ongoing_disruptions(history, faults, analysis, ongoing)

        # The plan may accept the gap of an idle node, so that gap must not hide another problem.
        problem = self._time_recovery(history, faults, analysis, longest, data)
        if problem or not idle_nodes:
            return problem
        data.pop("recovery_ns", None)
        data["evidence"] = f"not checked for {idle_nodes[0].group.node}"
        return explain_idle_node(idle_nodes[0])

    def _time_recovery(
        self,
        history: History,
        faults: Sequence[FaultInterval],
        analysis: CustomOperationAnalysis,
        longest: Outage,
        data: dict[str, Any],
    ) -> Violation | Finding | Gap | None:
        """Check that a system without a lasting disruption recovered completely and in time."""
        if faults and self._has_resumed_in_time(analysis):
            if problem := next(self._find_lasting_damage(analysis), None):
                return problem
            if names := analysis.list_unresolved():
                reason = (
                    f"too few requests followed the errors of `{names[0]}` that a fault excuses"
                )
                return report_unchecked_recovery(reason, MORE_REQUESTS_REMEDY, data)
        limit = self._recovery_time
        assert limit is not None
        recovery_ns = analysis.time_to_recover()
        if not faults:
            data["evidence"] = "no faults to recover from"
            return None
        if recovery_ns is None:
            reason = "no request was served after the last fault"
            return report_unchecked_recovery(reason, MORE_REQUESTS_REMEDY, data)
        duration = format_duration(round(recovery_ns, -8 if recovery_ns > SECOND else -6))
        is_late = any(found.is_overdue for found in analysis.disruptions)
        if names := analysis.list_unserved_operations():
            reason = f"no `{names[0]}` succeeded after the last fault"
            return report_unchecked_recovery(reason, MORE_REQUESTS_REMEDY, data)

        data["recovery_ns"] = recovery_ns
        bound = "at most " if analysis.is_upper_bound() else ""
        final_failures = describe_final_failures(analysis, longest)
        verb = "service resumed" if final_failures else "recovered"
        data["evidence"] = f"{verb} {bound}{duration} after the last fault"
        data["evidence"] += describe_slow_healing(history, analysis.faults_end) + final_failures
        if self._has_lasting_faults:
            data["evidence"] += _describe_silence(history)
        if not is_late:
            return None
        message = f"{verb} after {duration}, over the limit of {format_duration(limit)}"
        details = message + describe_late_nodes(analysis)
        if self._allow_late_recovery:
            data["warning"] = f"{details}. Set `recovery_time` to the longest acceptable time"
            return None
        headline = message if final_failures else f"the system {message}"
        rule = FindingCode.RECOVERED_LATE.rule.reword(headline=headline)
        return Violation(
            rule,
            f"{details}. Increase `recovery_time` if that is acceptable",
            fields={"time_ns": analysis.faults_end, "duration_ns": recovery_ns, "limit_ns": limit},
        )

    def _has_resumed_in_time(self, analysis: RecoveryAnalysis) -> bool:
        if analysis.time_to_recover() is None:
            return False
        is_late = any(found.is_overdue for found in analysis.disruptions)
        return self._allow_late_recovery or not is_late

    def _explain_ongoing_disruptions(
        self,
        history: History,
        faults: Sequence[FaultInterval],
        analysis: RecoveryAnalysis,
        ongoing: Sequence[Disruption],
    ) -> Violation | Finding | Gap:
        """Report the losses of service that had not ended when the run did."""
        if refusing := analysis.list_refusing_nodes():
            return explain_outage_after_corruption(describe_disruption(ongoing[0]), refusing)
        if overdue := [disruption for disruption in ongoing if disruption.is_overdue]:
            return self._explain_overdue(history, faults, analysis, overdue)
        return self._explain_undecided(faults, analysis, ongoing[0])

    def _explain_overdue(
        self,
        history: History,
        faults: Sequence[FaultInterval],
        analysis: RecoveryAnalysis,
        overdue: Sequence[Disruption],
    ) -> Violation | Finding:
        if not (self._has_lasting_faults and faults):
            return explain_permanent_disruption(overdue, analysis.faults_end)
        watched = max(call.end_time for call in history.calls) - analysis.faults_end
        if self._allow_late_recovery and watched < SIMULATED_MAX_DELAY:
            return _explain_hang(describe_disruption(overdue[0]), watched)
        return explain_permanent_disruption(overdue, analysis.faults_end, watched)

    def _explain_undecided(
        self, faults: Sequence[FaultInterval], analysis: RecoveryAnalysis, found: Disruption
    ) -> Violation | Finding:
        """Report an ongoing disruption that may yet have ended in time."""
        for problem in self._find_lasting_damage(analysis):
            if isinstance(problem, Violation):
                return problem
        if is_held_by_delay(found, analysis):
            return explain_pending_delays(found, analysis)
        finding = explain_undecided_disruption(found)
        if not faults:
            return replace(finding, remedy="Increase --time-limit, to see whether service resumes.")
        return finding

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
                yield Gap(AppGapCode.ERRORS_NOT_STOPPED, message, _ROLLBACK_REMEDY)
            elif symptom is not Symptom.NEW_ERRORS:
                yield _explain_rejection(symptom, found, is_python=self._is_python)
            elif self._allow_late_recovery or evidence < MIN_FAILURES:
                if len(undeclared) < len(found.failures):  # Another checker has the undeclared.
                    gaps.append(Gap(AppGapCode.ERRORS_NOT_STOPPED, message, _BASELINE_REMEDY))
            elif refusing := analysis.list_refusing_nodes():
                yield explain_outage_after_corruption(message, refusing)
            else:
                rule = AppFindingCode.RECOVERED_PARTLY.rule.reword(headline=message)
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


def _explain_hang(symptom: str, watched: Nanos) -> Finding:
    return AppFindingCode.HANG_WITHOUT_LIMIT.finding(
        f"{symptom}; the run watched for {watched // SECOND} s after the "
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
    return AppFindingCode.OPERATION_RESPONSE_UNCLASSIFIED.finding(
        _describe_change(symptom, found),
        remedy=suggest_remedy(
            FindingCode.RECOVERY_NOT_OBSERVED, found.failures[-1], is_python=is_python
        ),
        operation=found.group.f,
        key=found.group.key or None,
        time_ns=found.failures[0].time,
    )
