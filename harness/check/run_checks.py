"""Select the checkers that apply to a finished run, and start them."""

from __future__ import annotations

from collections.abc import Mapping

from weaklink.checker.interface import Checker, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.run import node_reports
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.checker.run.convergence import ConvergenceChecker
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.checker.run.node_crashes import NODE_CRASHES_CHECK, find_exit_gaps, report_failures
from weaklink.checker.run.thresholds import ThresholdChecker
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.check import run_gaps
from weaklink.harness.check.check_suite import CheckSuite
from weaklink.harness.check.finished_run import FinishedRun, has_forbidden_patterns
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver import DriverResult
from weaklink.harness.interfaces.driver_kind import DriverCapabilities
from weaklink.harness.results.error_findings import violation_to_finding
from weaklink.harness.results.outcomes import END_OF_RUN_CHECKS, EVIDENCE_CHECK


def start_checks(run: FinishedRun) -> tuple[CheckSuite, dict[str, CheckResult]]:
    """Run all applicable checkers up to their verdicts.

    Returns:
        The suite of checkers, and the results that need no checker, by name. Those are the driver's
            own checks, the run's gaps, and an unknown result for each check that the plan expects
            to fail but that did not run.
    """
    checkers = _select_checkers(run)
    check_results = _driver_check_results(run.driver_result, run.test.capabilities)
    if get_ledger(run.history).report.baseline_failure:
        return _check_failed_baseline(run), check_results
    for name, verdict in run.plan.expect.items():
        has_run = name in checkers or name in check_results
        if not has_run and verdict != Verdict.VALID and run.is_complete:
            reason = node_reports.NO_DATA_REASONS.get(
                name, f"the {run.test.driver.kind} driver does not perform this check"
            )
            check_results[name] = CheckResult.unknown(FindingCode.CHECK_NOT_RUN.finding(reason))
    suite = CheckSuite(checkers, run.history, time_limit=run.check_time_limit)
    gaps = _find_gaps(run, suite, {*checkers, *check_results})
    return suite, check_results | run_gaps.report_gaps(gaps)


def _check_failed_baseline(run: FinishedRun) -> CheckSuite:
    """Start the checks of a run that had no workload and no fault."""
    checkers = checkers_for_failed_baseline(run.test.checkers, run.history)
    with_reports = node_reports.add_node_report_checkers(
        checkers, run.history, has_patterns=has_forbidden_patterns(run.test)
    )
    return CheckSuite(with_reports, run.history, time_limit=run.check_time_limit)


def checkers_for_failed_baseline(
    checkers: Mapping[str, Checker], history: History
) -> dict[str, Checker]:
    """Return the checkers that apply to a run whose system did not work before the workload."""
    applicable: dict[str, Checker] = {"availability": AvailabilityChecker()}
    # It needs no final reads, and shows if a compare-and-set failed because a write was ignored.
    linearizable = checkers.get("linearizable")
    has_writes = any(call.is_ok for call in history.calls)
    if isinstance(linearizable, ThresholdChecker) and has_writes:
        applicable["linearizable"] = linearizable.checker
    return applicable


def _select_checkers(run: FinishedRun) -> Mapping[str, Checker]:
    checkers = run.test.checkers if run.is_complete else checkers_for_partial_run(run.test.checkers)
    if run.lacks_node_states:
        checkers = {
            name: checker
            for name, checker in checkers.items()
            if not isinstance(checker, ConvergenceChecker)
        }
    return node_reports.add_node_report_checkers(
        checkers, run.history, has_patterns=has_forbidden_patterns(run.test)
    )


def _find_gaps(run: FinishedRun, suite: CheckSuite, performed_checks: set[str]) -> list[Gap]:
    """Return what the run should have checked, but did not."""
    exits = run.driver_result.exits
    gaps = find_exit_gaps(exits) if exits and run.is_complete else []
    gaps += run_gaps.find_unchecked_reads(run.plan, run.history)
    if run.is_complete:
        gaps += run.driver_result.gaps
        gaps += run_gaps.find_skipped_checks(run.plan, performed_checks)
    elif run.driver_result.stop_reason:
        gaps.append(run_gaps.make_abandoned_gap(run.driver_result.stop_reason))
    elif run.alarm and all(check.verdict != Verdict.INVALID for check in suite.results.values()):
        gaps.append(run_gaps.make_unfinished_gap("`stop_on` ended the run without a violation"))
    elif run.plan.limits:
        gaps.append(run_gaps.make_unfinished_gap("the run ended too early to check its `limits`"))
    if all(gap.code != GapCode.MEMBERSHIP_NOT_RESTORED for gap in gaps):  # The driver's says why.
        gaps += run_gaps.find_unchecked_replicas(run.history)
    return gaps


def checkers_for_partial_run(checkers: Mapping[str, Checker]) -> dict[str, Checker]:
    """Return the checkers that apply to a run that ended early or had an infrastructure error.

    Such a run need not have applied all its faults, performed all its operations, converged or
    recovered.
    """
    applicable = {
        name: checker
        for name, checker in checkers.items()
        if name not in END_OF_RUN_CHECKS and name != EVIDENCE_CHECK
    }
    original = checkers.get("faults-applied")
    if not isinstance(original, FaultsAppliedChecker):
        original = FaultsAppliedChecker()
    partial = FaultsAppliedChecker(
        required=original.required,
        missed_events=original.missed_events,
        in_episodes=original.in_episodes,
        optional_effects=original.optional_effects,
    )
    return applicable | {"faults-applied": partial}


def _driver_check_results(
    driver_result: DriverResult, capabilities: DriverCapabilities
) -> dict[str, CheckResult]:
    """Convert the failures that the driver itself detected into check results, by check name.

    Simulated state machines have `invariants` and `liveness`. Processes have `node-crashes`.
    """
    if driver_result.violation is not None:
        return {"invariants": CheckResult.invalid(violation_to_finding(driver_result.violation))}
    if not capabilities.runs_processes:
        data = {"checked": driver_result.metrics.get("invariants_checked", 0)}
        results = {"invariants": CheckResult(Verdict.VALID, data=data)}
        if driver_result.liveness is not None:
            results["liveness"] = driver_result.liveness
        return results
    crashes = report_failures(driver_result.node_failures, driver_result.infrastructure_errors)
    return {NODE_CRASHES_CHECK: crashes}
