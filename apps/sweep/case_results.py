"""Convert the run of a case into the case's result."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.intercept.steps import StepEvent
from weaklink.apps.sweep.effects.harm import describe_difference
from weaklink.apps.sweep.effects.records import Difference, EffectOutcome
from weaklink.apps.sweep.observations import get_scenario_records
from weaklink.apps.sweep.result import CaseResult
from weaklink.apps.sweep.session_spec import EFFECTS_CHECK, CaseRecord, find_case_record
from weaklink.apps.sweep.sweep_cases import SweepCase, SweepStatus, SweepTargets, list_second_faults
from weaklink.checker.interface import Verdict
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.signature import FailureSignature


def describe_run(
    case: SweepCase, run: RunResult, differences: Sequence[Difference] = ()
) -> CaseResult:
    """Return the result of a case whose fault was injected.

    Args:
        case: The case.
        run: Its run.
        differences: Those that its controls have left. They replace the run's own comparison.
    """
    record = find_case_record(get_scenario_records(run))
    failures = _describe_failures(run, differences)
    is_undecided = any(
        check.exit_code != EXIT_OK
        and not (name == EFFECTS_CHECK and check.verdict is Verdict.INVALID)
        for name, check in run.results.items()
    )

    # A difference that is only listed for review must not hide what was left unchecked.
    has_harm = any(difference.is_harmful for difference in differences)
    summary = run.summary
    if run.error:
        status = SweepStatus.ERROR
    elif failures:
        status = SweepStatus.FAILED
    elif has_harm or (differences and not is_undecided):
        status = SweepStatus.DIFFERENT
        summary = describe_difference(differences[0])
    elif is_undecided:
        status = SweepStatus.UNKNOWN
    else:
        return CaseResult(str(case), SweepStatus.PASSED, gaps=run.gaps)

    return CaseResult(
        str(case),
        status,
        run.signature,
        summary,
        run.reproduce,
        f"{run.directory.parent.name}/{run.directory.name}" if run.directory else "",
        remedy=run.remedy,
        gaps=() if has_harm else run.gaps,
        failed_case=case if failures or differences else None,
        differences=tuple(differences),
        failures=tuple(failures),
        messages={signature: text for (_, signature), text in failures.items()},
        record=record,
    )


def _describe_failures(
    run: RunResult, differences: Sequence[Difference]
) -> dict[tuple[str, str], str]:
    """Return a message for each check and code, so that an accepted failure hides no other."""
    omitted: set[str] = {AppFindingCode.EFFECTS_DIFFER}
    if all(difference.outcome is not EffectOutcome.NOT_RECOVERED for difference in differences):
        omitted.add(AppFindingCode.SCENARIO_NOT_RECOVERED)
    failures = {}
    for name, check in run.results.items():
        if check.verdict is not Verdict.INVALID:
            continue
        skipped_codes = set(omitted)
        for finding in check.findings:
            if finding.code not in skipped_codes:
                skipped_codes.add(finding.code)
                signature = FailureSignature.from_finding(name, check.verdict, finding)
                failures[name, str(signature)] = f'"{name}" fails: {finding.message}'
    return failures


def list_recovery_cases(
    case: SweepCase, record: CaseRecord, normal: Sequence[StepEvent], targets: SweepTargets
) -> list[SweepCase]:
    """Return the cases that add a fault to a single request's recovery from its first one."""
    assert record.faulted is not None
    steps = [replace(event, time=position) for position, event in enumerate(record.faulted.steps)]
    # Unlike a workload, a single request performs a step again only if something retries it.
    reached = {(event.step, event.is_reply, event.occurrence) for event in steps}
    cases = []
    for second in list_second_faults(case, steps, normal, targets):
        fault = second.faults[-1].fault
        if fault.after or (fault.step, fault.is_at_reply, fault.occurrence) in reached:
            cases.append(second)
    return cases
