"""Run the checkers again on the history in a run directory."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct, ValidationError, convert
from msgspec.structs import replace

from weaklink.checker.base.budget import LimitExceeded, TimeBudget, run_within_limits
from weaklink.checker.base.limited_check import describe_omission, load_within_limit
from weaklink.checker.interface import Checker, CheckResult, Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.analysis.performance import RunPerformance
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.errors import ErrorInfo, PlanError
from weaklink.harness.base.exit_codes import EXIT_ERROR, combine_exit_codes
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.build.assembler import create_assembler
from weaklink.harness.build.describe.plan_info import guess_driver_kind
from weaklink.harness.build.plan_builder import PlanBuilder, raise_plan_errors
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.seeded_bugs import without_bug
from weaklink.harness.check import run_gaps
from weaklink.harness.check.check_suite import LIMIT_HINTS, CheckSuite, note_omissions
from weaklink.harness.check.run_checks import checkers_for_partial_run
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.migration import has_changed_rules, read_plan_format
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.text.evidence import collect_evidence
from weaklink.harness.results.outcomes import (
    EVIDENCE_CHECK,
    CheckOutcome,
    compare_all_with_expected,
)
from weaklink.harness.results.run_directory import PLAN_FILE, StoredRun, load_run
from weaklink.harness.results.run_evidence import RunEvidence
from weaklink.harness.results.signature import FailureSignature
from weaklink.systems import get_system_traits

# The checks that apply to a finished run only if it has their verdicts.
_OPTIONAL_CHECKS = (
    EVIDENCE_CHECK,
    "convergence",
    "coverage",
    "fresh-reads",
    "increments",
    "transfers",
)


class RecheckedRun(Struct, frozen=True):
    """A saved run with fresh results. `notes` describe the checks that could not be repeated.

    `budget` is what remains of the time limit, if there was one.
    """

    run: StoredRun
    results: Mapping[str, CheckResult]
    outcomes: Mapping[str, CheckOutcome]
    notes: tuple[str, ...] = ()
    budget: TimeBudget | None = None

    @property
    def exit_code(self) -> int:
        """The exit code for the fresh results."""
        return combine_exit_codes([outcome.exit_code for outcome in self.outcomes.values()])

    @property
    def driver(self) -> DriverKind:
        """The driver of the run. For an unfinished run, it is inferred from the plan."""
        saved = self.run.results.get("driver")
        return DriverKind(saved) if saved in list(DriverKind) else guess_driver_kind(self.run.plan)

    @property
    def performance(self) -> RunPerformance:
        """The saved figures, which include what only the driver knew, or else empty ones."""
        try:
            return convert(self.run.results.get("evidence"), RunEvidence).performance
        except ValidationError:
            return RunPerformance()

    def collect_evidence(self) -> tuple[RunEvidence, tuple[str, ...]]:
        """Return the evidence, and a note if it is empty because the time limit was reached."""
        plan = self.run.plan
        node_kinds = get_system_traits(plan.system.name).node_kinds
        collect = partial(collect_evidence, plan, self.run.history, self.outcomes, node_kinds)
        try:
            evidence = collect() if self.budget is None else run_within_limits(self.budget, collect)
        except LimitExceeded as error:
            return RunEvidence(), (describe_omission("the evidence", error.finding, *LIMIT_HINTS),)
        return replace(evidence, performance=self.performance), ()


def recheck_run(
    run_dir: Path,
    time_limit: Nanos | None = None,
    *,
    on_verdict: Callable[[RecheckedRun], None] | None = None,
    accept_gaps: Sequence[str] = (),
) -> RecheckedRun:
    """Check a saved history again, without running any user code named in its plan.

    Results that only the driver can give, such as `invariants`, are copied from results.json. If
    the plan's checkers cannot be built, there are no results, and a note gives the reason.

    Args:
        run_dir: The directory of the saved run.
        time_limit: The CPU time limit for reading the run and for all checks together. None gives
            each checker the default limit.
        on_verdict: Called as soon as all verdicts are known, before they are explained.
        accept_gaps: The gaps to accept in addition to those that the plan accepts.

    Raises:
        UserError: If `run_dir` is not a readable run directory.
        LimitExceeded: If reading the run takes longer than `time_limit`.
    """
    if time_limit is None:
        run = load_run(run_dir)
        budget = None
    else:
        run, budget = load_within_limit(partial(load_run, run_dir), time_limit)
    run = run._replace(plan=replace(run.plan, accept_gaps=(*run.plan.accept_gaps, *accept_gaps)))
    notes = _early_end_notes(run)
    try:
        checkers = build_recheck_checkers(run.plan, run.history)
    except PlanError as error:
        message = f"the checks cannot be repeated: {error.issues[0]}"
        return RecheckedRun(run, {}, {}, (*notes, message))
    saved_results = run.results.get("results", {})
    checkers = _select_applicable_checkers(checkers, run)
    suite = CheckSuite(checkers, run.history, budget)
    if run.plan.expects_findings:
        suite.explain()
    copied = {
        name: _restore_result(saved)
        for name, saved in saved_results.items()
        if name not in checkers
    }
    if not saved_results:
        reason = "the run has no saved verdicts, so crashes and its end were not checked"
        unchecked_reads = run_gaps.find_unchecked_reads(run.plan, run.history)
        copied = run_gaps.report_gaps([run_gaps.make_unfinished_gap(reason), *unchecked_reads])

    version = read_plan_format(run_dir / PLAN_FILE)
    if on_verdict:
        results = suite.results | copied | _keep_saved_verdicts(suite.results, run, version)
        on_verdict(RecheckedRun(run, results, compare_all_with_expected(results, run.plan)))
    fresh = suite.explain()
    kept = _keep_saved_verdicts(fresh, run, version)
    results = fresh | copied | kept
    notes += tuple(_describe_kept_verdict(name, fresh[name]) for name in kept)
    notes += tuple(map(str, note_omissions(results)))
    return RecheckedRun(run, results, compare_all_with_expected(results, run.plan), notes, budget)


def _keep_saved_verdicts(
    fresh: Mapping[str, CheckResult], run: StoredRun, version: int
) -> dict[str, CheckResult]:
    """Return the saved results that differ from the `fresh` ones because a rule has changed."""
    kept = {}
    for name, entry in run.results.get("results", {}).items():
        saved = _restore_result(entry)
        codes = [finding.code for finding in saved.findings]
        is_comparable = name in fresh and has_changed_rules(version, name, codes)
        if is_comparable and _identify(name, saved) != _identify(name, fresh[name]):
            kept[name] = saved
    return kept


def _identify(name: str, result: CheckResult) -> tuple[Verdict, set[str]]:
    sign = partial(FailureSignature.from_finding, name, result.verdict)
    return result.verdict, {str(sign(finding)) for finding in result.findings}


def _describe_kept_verdict(name: str, fresh: CheckResult) -> str:
    note = (
        f"the rules of `{name}` have changed since this run was saved, so it keeps its saved "
        f"verdict. By today's rules it is {fresh.verdict}"
    )
    return f"{note}: {fresh.message}" if fresh.message else note


def _select_applicable_checkers(checkers: dict[str, Checker], run: StoredRun) -> dict[str, Checker]:
    """Return the checkers that applied to a saved run, given how that run ended."""
    from weaklink.checker.run import node_reports

    saved_results = run.results.get("results", {})
    verdicts = {name: saved["verdict"] for name, saved in saved_results.items()}
    invariant_violated = verdicts.get("invariants") == Verdict.INVALID  # This ended the run.
    if (
        run.results.get("stop_reason")
        or invariant_violated
        or verdicts.get("node-crashes") == Verdict.UNKNOWN
    ):
        checkers = checkers_for_partial_run(checkers)
    for name in _OPTIONAL_CHECKS:
        if saved_results and name not in saved_results:  # It did not apply to this run.
            checkers.pop(name, None)
    return node_reports.add_node_report_checkers(checkers, run.history)


def _restore_result(saved: Mapping[str, Any]) -> CheckResult:
    """Convert a check's entry in results.json to its result before any gaps were applied."""
    gaps = convert(saved.get("gaps", ()), tuple[Gap, ...])
    data = saved.get("data") or {}
    findings = tuple(
        finding
        for finding in convert(saved.get("findings", ()), tuple[Finding, ...])
        if all(finding.code != gap.code for gap in gaps)
    )
    if gaps and not findings:
        return CheckResult(Verdict.VALID, data=data, gaps=gaps)
    summary = str(saved.get("summary") or "")
    return CheckResult(
        saved["verdict"], saved.get("message"), data, summary=summary, findings=findings, gaps=gaps
    )


def _early_end_notes(run: StoredRun) -> tuple[str, ...]:
    """Return a note if a saved run was interrupted or ended with an error, and otherwise none."""
    if not run.results:
        end_time = format_duration(run.history.end_time)
        return (f"this run did not finish: only its history up to {end_time} was checked",)
    error, _ = saved_error_and_notes(run)
    if error and run.results.get("exit_code") == EXIT_ERROR:
        return (": ".join(["this run ended with an error", *error.message.splitlines()[:1]]),)
    return ()


def saved_error_and_notes(run: StoredRun) -> tuple[ErrorInfo | None, list[RunNote]]:
    """Return the error that ended a saved run (or None), and the run's notes."""
    error = convert(run.results.get("error"), ErrorInfo | None)
    return error, convert(run.results.get("notes", ()), list[RunNote])


def build_recheck_checkers(plan: Plan, history: History) -> dict[str, Checker]:
    """Return the checkers with which to check a saved run again, without importing user code.

    Any deliberately seeded bug is removed from the plan, because checkers must not know about it.

    Raises:
        PlanError: If the plan is no longer valid, or if its checkers are user code.
    """
    plan = replace(
        plan,
        driver_options={},
        system=without_bug(plan.system),
        workload=without_bug(plan.workload),
    )
    resolved = ResolvedPlan(plan, imports_plugins=False, history=history)
    unbuilt = plan.checkers if resolved.valid_workload else (plan.workload.name, *plan.checkers)
    if plugins := list(filter(is_import_path, unbuilt)):
        message = f"{plugins[0]!r} is user code, which is imported only when the plan is run"
        raise_plan_errors(plan, [OptionError((), message, OptionCode.UNSUPPORTED)])

    built = PlanBuilder(resolved).to_checkable_plan()
    system = resolved.valid_system
    reports_state = system.reports_state if system else bool(history.node_states)
    return create_assembler(plan).checker_builder(built, reports_state=reports_state).build()
