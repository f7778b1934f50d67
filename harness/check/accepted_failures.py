"""Apply the failures that a user has accepted to the checks of one run.

docs/acceptances.md has the rules. They are applied before the run gets its signature, so that a
new failure next to an accepted one is saved, reported and shrunk like any other.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.exit_codes import EXIT_FAILED
from weaklink.harness.build import seeded_bugs
from weaklink.harness.build.describe import plan_info
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.circumstances import Circumstances, list_episodes
from weaklink.harness.results.former_signatures import PROGRAM_SUBJECT
from weaklink.harness.results.outcomes import CheckOutcome, failure_signatures, select_new_failures
from weaklink.harness.results.signature import FailureSignature

# With these, as with a gap, a check says that something did not run. That may hide any bug.
_NOT_RUN_CODES = (FindingCode.FAULT_NOT_APPLIED, FindingCode.OPERATION_NEVER_INVOKED)


def name_subject(plan: Plan) -> str:
    """Return what signatures call a plan's system. A program's file name is no part of them."""
    return PROGRAM_SUBJECT if plan_info.is_named_after_file(plan) else plan_info.system_name(plan)


def format_signature(plan: Plan, signature: FailureSignature) -> str:
    """Prefix a check's signature with the name of the system and of any seeded bugs."""
    subject = name_subject(plan)
    if bugs := seeded_bugs.bugs_in_plan(plan):
        subject += f" with {', '.join(bugs)}"
    return f"{subject}: {signature}"


def list_new_signatures(plan: Plan, outcomes: Mapping[str, CheckOutcome]) -> list[str]:
    """Return the signatures that a user may accept, or [] if no check has failed."""
    if not _has_failed_check(outcomes):
        return []
    signatures = []
    for name, outcome in select_new_failures(outcomes).items():
        if _is_acceptable(outcome):
            signatures += _list_check_signatures(plan, name, outcome)
    return signatures


def list_violation_signatures(plan: Plan, outcomes: Mapping[str, CheckOutcome]) -> set[str]:
    """Return the signatures of all findings of a run's failed checks, accepted or not."""
    return {
        signature
        for name, outcome in outcomes.items()
        if outcome.exit_code == EXIT_FAILED
        for signature in _list_check_signatures(plan, name, outcome)
    }


def select_covering_reasons(
    reasons: Mapping[str, str],
    episodes: Mapping[str, Collection[str]],
    circumstances: Mapping[str, Sequence[Circumstances]],
) -> dict[str, str]:
    """Return `reasons` without the findings that a run has shown outside of their `episodes`."""
    return {
        signature: reason
        for signature, reason in reasons.items()
        if signature not in episodes
        or list_episodes(circumstances.get(signature, ())).issubset(episodes[signature])
    }


def mark_accepted_checks(
    plan: Plan, outcomes: Mapping[str, CheckOutcome], reasons: Mapping[str, str]
) -> dict[str, CheckOutcome]:
    """Set the `accepted_reason` of each check whose signatures all have one of the `reasons`.

    An unknown verdict is accepted only next to a failed check, which may be its cause.
    """
    marked = dict(outcomes)
    if not reasons or not _has_failed_check(outcomes):
        return marked
    for name, outcome in outcomes.items():
        signatures = _list_check_signatures(plan, name, outcome)
        if signatures and _is_acceptable(outcome) and reasons.keys() >= set(signatures):
            distinct = dict.fromkeys(reasons[signature] for signature in signatures)
            marked[name] = replace(outcome, accepted_reason="; ".join(distinct))
    return marked


def put_new_finding_first(
    plan: Plan, check: str, result: CheckResult, reasons: Mapping[str, str]
) -> CheckResult:
    """Make a check's result describe its first finding that has none of the `reasons`."""
    if not reasons:
        return result
    new = []
    accepted = []
    for finding in result.findings:
        signature = FailureSignature.from_finding(check, result.verdict, finding)
        if format_signature(plan, signature) in reasons:
            accepted.append(finding)
        else:
            new.append(finding)
    if not new or new[0] is result.findings[0]:
        return result
    op_index = new[0].details.get("index")
    anomalies = sorted(result.anomalies, key=lambda anomaly: anomaly.proof.culprit != op_index)
    return replace(
        result,
        findings=(*new, *accepted),
        anomalies=tuple(anomalies),
        message=new[0].message,
        summary=new[0].message,
    )


def _is_acceptable(outcome: CheckOutcome) -> bool:
    gap_codes = [gap.code for gap in outcome.gaps]
    return outcome.exit_code == EXIT_FAILED or not outcome.has_code(*gap_codes, *_NOT_RUN_CODES)


def _has_failed_check(outcomes: Mapping[str, CheckOutcome]) -> bool:
    return any(outcome.exit_code == EXIT_FAILED for outcome in outcomes.values())


def _list_check_signatures(plan: Plan, name: str, outcome: CheckOutcome) -> list[str]:
    return [format_signature(plan, signature) for signature in failure_signatures({name: outcome})]
