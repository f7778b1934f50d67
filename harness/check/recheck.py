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
from weaklink.checker.run.node_crashes import (
    EXIT_GAP_CODES,
    NODE_CRASHES_CHECK,
    check_exits,
    find_exit_gaps,
)
from weaklink.harness.analysis.ledger import read_service_report
from weaklink.harness.analysis.performance import RunPerformance
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, PlanError, UserError
from weaklink.harness.base.exit_codes import EXIT_ERROR
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.build.assembler import create_assembler
from weaklink.harness.build.describe.plan_info import describe_system
from weaklink.harness.build.plan_builder import PlanBuilder, raise_plan_errors
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.seeded_bugs import without_bug
from weaklink.harness.check import run_gaps
from weaklink.harness.check.check_suite import LIMIT_HINTS, CheckSuite, note_omissions
from weaklink.harness.check.episode_verdicts import tabulate_run
from weaklink.harness.check.run_checks import checkers_for_failed_baseline, checkers_for_partial_run
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.server_settings import DatabaseSettings
from weaklink.harness.machine.installer.spec import InstalledPackage
from weaklink.harness.plan.migration import has_changed_rules, read_plan_format
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.text.evidence import collect_evidence
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.episode_table import EpisodeTable
from weaklink.harness.results.logged_errors import LoggedError
from weaklink.harness.results.outcomes import (
    COMPLETENESS_CHECK,
    EVIDENCE_CHECK,
    compare_all_with_expected,
)
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.replay_result import ReplayResult
from weaklink.harness.results.repro_command import format_replay_command
from weaklink.harness.results.run_directory import PLAN_FILE, RESULTS_FILE, StoredRun, load_run
from weaklink.harness.results.run_evidence import RunEvidence
from weaklink.harness.results.saved_exits import SavedExits, load_exits
from weaklink.harness.results.saved_table import place_finding, verify_table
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


class _SavedFacts(Struct, frozen=True):
    """The fields of results.json that no checker computes again."""

    duration_s: float | None = None
    notes: tuple[RunNote, ...] = ()
    error: ErrorInfo | None = None
    replay: ReplayResult | None = None
    changed_settings: tuple[DatabaseSettings, ...] = ()
    packages: tuple[InstalledPackage, ...] = ()
    cell: Mapping[str, str] = {}
    accepted_reason: str = ""
    build: ProgramBuild = ProgramBuild()
    episode_table: EpisodeTable = EpisodeTable()
    logged_errors: tuple[LoggedError, ...] = ()


def recheck_run(
    run_dir: Path, *, accept_gaps: Sequence[str] = (), is_own_run: bool = False
) -> CheckedRun:
    """Check a saved history again, without running any user code named in its plan.

    The exits of nodes are judged from their saved facts. Results that only the driver can give,
    such as `invariants`, are copied from results.json. If the plan's checkers cannot be built,
    there are no results, and a warning gives the reason. Each checker has the default time limit.

    Args:
        run_dir: The directory of the saved run.
        accept_gaps: The gaps to accept in addition to those that the plan accepts.
        is_own_run: Whether this command has just saved the run. Its user code may then run again.

    Raises:
        UserError: If `run_dir` is not a readable run directory.
    """
    run = load_run(run_dir)
    return _recheck(run_dir, run, accept_gaps, None, None, imports_plugins=is_own_run)


def recheck_with_evidence(
    run_dir: Path,
    time_limit: Nanos,
    *,
    on_verdict: Callable[[CheckedRun], None],
    accept_gaps: Sequence[str] = (),
) -> tuple[CheckedRun, RunEvidence]:
    """Work like `recheck_run`, and also collect the evidence on which the verdicts rest.

    Args:
        run_dir: The directory of the saved run.
        time_limit: The CPU time limit for reading the run, all checks and the evidence together.
            If only the evidence exceeds it, that is empty, and a warning says so.
        on_verdict: Called as soon as all verdicts are known, before they are explained.
        accept_gaps: The gaps to accept in addition to those that the plan accepts.

    Raises:
        UserError: If `run_dir` is not a readable run directory.
        LimitExceeded: If reading the run takes longer than `time_limit`.
    """
    stored, budget = load_within_limit(partial(load_run, run_dir), time_limit)
    run = _recheck(run_dir, stored, accept_gaps, budget, on_verdict)
    if not run.outcomes:
        return run, RunEvidence()
    node_kinds = get_system_traits(run.plan.system.name).node_kinds
    collect = partial(collect_evidence, run.plan, run.history, run.outcomes, node_kinds)
    try:
        evidence = run_within_limits(budget, collect)
    except LimitExceeded as error:
        omission = describe_omission("the evidence", error.finding, *LIMIT_HINTS)
        return replace(run, warnings=(*run.warnings, omission)), RunEvidence()
    return run, replace(evidence, performance=run.performance)


def _recheck(
    run_dir: Path,
    run: StoredRun,
    accept_gaps: Sequence[str],
    budget: TimeBudget | None,
    on_verdict: Callable[[CheckedRun], None] | None,
    *,
    imports_plugins: bool = False,
) -> CheckedRun:
    run = run._replace(plan=replace(run.plan, accept_gaps=(*run.plan.accept_gaps, *accept_gaps)))
    unchecked = _restore_run(run_dir, run)
    try:
        checkers = build_recheck_checkers(run.plan, run.history, imports_plugins=imports_plugins)
    except PlanError as error:
        return _with_results(unchecked, {}, f"the checks cannot be repeated: {error.issues[0]}")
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
    if NODE_CRASHES_CHECK in copied and (exits := load_exits(run_dir)):
        copied = _judge_exits_again(copied, exits)
    if not saved_results:
        reason = "the run has no saved verdicts, so crashes and its end were not checked"
        unchecked_reads = run_gaps.find_unchecked_reads(run.plan, run.history)
        copied = run_gaps.report_gaps([run_gaps.make_unfinished_gap(reason), *unchecked_reads])

    version = read_plan_format(run_dir / PLAN_FILE)
    if on_verdict:
        results = suite.results | copied | _keep_saved_verdicts(suite.results, run, version)
        on_verdict(_with_results(unchecked, results))
    fresh = suite.explain()
    kept = _keep_saved_verdicts(fresh, run, version)
    results = fresh | copied | kept
    warnings = [_describe_kept_verdict(name, fresh[name]) for name in kept]
    warnings += map(str, note_omissions(results))
    return _tabulate_again(_with_results(unchecked, results, *warnings))


def _tabulate_again(run: CheckedRun) -> CheckedRun:
    """Return a run with the table of its new verdicts, unless its saved one covers other runs."""
    saved = run.episode_table
    if len(saved.runs) > 1:
        return run
    table = tabulate_run(run.plan, run.history, run.results, run.outcomes, run.logged_errors)
    graphs = {(each.symptom, each.summary): each.graph for each in saved.findings}
    findings = []
    for finding in table.findings:
        graph = graphs.get((finding.symptom, finding.summary), "")
        findings.append(place_finding(replace(finding, graph=graph), run.directory))
    table = replace(table, findings=tuple(findings), main_run=saved.main_run)
    if saved:  # The test may have had episodes that this run's plan lacks, or other runs for them.
        table = replace(table, unfinished=saved.unfinished, runs=saved.runs)
    return replace(run, episode_table=table)


def _judge_exits_again(
    saved: Mapping[str, CheckResult], exits: SavedExits
) -> dict[str, CheckResult]:
    """Return saved results with a fresh `node-crashes` check, and fresh gaps about exits."""
    results = dict(saved)
    crashes = results[NODE_CRASHES_CHECK] = check_exits(exits.record)
    gaps = find_exit_gaps(exits.record) if exits.is_complete else []
    if completeness := results.pop(COMPLETENESS_CHECK, None):
        gaps += (gap for gap in completeness.gaps if gap.code not in EXIT_GAP_CODES)
    is_excused_now = crashes.verdict == Verdict.VALID != saved[NODE_CRASHES_CHECK].verdict
    if is_excused_now and not exits.is_complete:
        reason = "the run's end was not checked, because of an exit that is allowed now"
        gaps.append(run_gaps.make_unfinished_gap(reason))
    return results | run_gaps.report_gaps(gaps)


def _restore_run(run_dir: Path, run: StoredRun) -> CheckedRun:
    """Return what is known about a saved run before it is checked again."""
    try:
        saved = convert(run.results, _SavedFacts)
    except ValidationError as error:
        raise UserError(
            f"{run_dir / RESULTS_FILE}: not a run's results: {error}",
            code=ErrorCode.RESULTS_UNREADABLE,
        ) from None
    driver = run.results.get("driver")  # That of an unfinished run is inferred from the plan.
    return CheckedRun(
        run_dir,
        run.plan,
        run.history,
        results={},
        outcomes={},
        system=describe_system(
            run.plan, DriverKind(driver) if driver in list(DriverKind) else None
        ),
        duration_s=run.history.end_time / SECOND if saved.duration_s is None else saved.duration_s,
        command=format_replay_command(run_dir),  # The saved command is untrusted input.
        warnings=_warn_about_early_end(run, saved.error),
        notes=saved.notes,
        error=saved.error,
        replay=saved.replay,
        changed_settings=saved.changed_settings,
        packages=saved.packages,
        performance=_restore_performance(run),
        cell=saved.cell,
        accepted_reason=saved.accepted_reason,
        build=saved.build,
        episode_table=verify_table(saved.episode_table, run_dir),
        logged_errors=saved.logged_errors,
    )


def _restore_performance(run: StoredRun) -> RunPerformance:
    """Return the saved figures, which include what only the driver knew, or else empty ones."""
    try:
        return convert(run.results.get("evidence"), RunEvidence).performance
    except ValidationError:
        return RunPerformance()


def _with_results(
    run: CheckedRun, results: Mapping[str, CheckResult], *warnings: str
) -> CheckedRun:
    outcomes = compare_all_with_expected(results, run.plan)
    return replace(run, results=results, outcomes=outcomes, warnings=(*run.warnings, *warnings))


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
    if read_service_report(run.history).baseline_failure:
        checkers = checkers_for_failed_baseline(checkers, run.history)
    elif (
        run.results.get("stop_reason")
        or invariant_violated
        or verdicts.get(NODE_CRASHES_CHECK) == Verdict.UNKNOWN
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


def _warn_about_early_end(run: StoredRun, error: ErrorInfo | None) -> tuple[str, ...]:
    """Return a warning if a saved run was interrupted or ended with an error."""
    if not run.results:
        end_time = format_duration(run.history.end_time)
        return (f"this run did not finish: only its history up to {end_time} was checked",)
    if error and run.results.get("exit_code") == EXIT_ERROR:
        return (": ".join(["this run ended with an error", *error.message.splitlines()[:1]]),)
    return ()


def build_recheck_checkers(
    plan: Plan, history: History, *, imports_plugins: bool = False
) -> dict[str, Checker]:
    """Return the checkers with which to check a saved run again.

    Any deliberately seeded bug is removed from the plan, because checkers must not know about it.

    Raises:
        PlanError: If the plan is no longer valid, or if its checkers are user code, unless
            it `imports_plugins`.
    """
    plan = replace(
        plan,
        driver_options={},
        system=without_bug(plan.system),
        workload=without_bug(plan.workload),
    )
    resolved = ResolvedPlan(plan, imports_plugins=imports_plugins, history=history)
    unbuilt = plan.checkers if resolved.valid_workload else (plan.workload.name, *plan.checkers)
    if plugins := [name for name in unbuilt if not resolved.may_build(name)]:
        message = f"{plugins[0]!r} is user code, which is imported only when the plan is run"
        raise_plan_errors(plan, [OptionError((), message, OptionCode.UNSUPPORTED)])

    built = PlanBuilder(resolved).to_checkable_plan()
    system = resolved.valid_system
    reports_state = system.reports_state if system else bool(history.node_states)
    return create_assembler(plan).checker_builder(built, reports_state=reports_state).build()
