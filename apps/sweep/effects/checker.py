"""Check the cases that a sweep has recorded in a history."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode, AppGapCode
from weaklink.apps.intercept.steps import StepKind
from weaklink.apps.sweep.effects.harm import describe_difference
from weaklink.apps.sweep.effects.outcomes import classify_case
from weaklink.apps.sweep.effects.records import Difference, EffectOutcome
from weaklink.apps.sweep.session_spec import (
    EFFECTS_CHECK,
    RequestObservation,
    SessionSpec,
    StoreCoverage,
    find_case_record,
    find_scenario_records,
)
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History


def list_unread_data(stores: StoreCoverage, service: str) -> list[Gap]:
    """Return a gap for each part of a service's data that could not be read."""
    gaps = [_make_unreadable_gap(reason) for name, reason in stores.failed if name == service]
    tables = [table for table in stores.oversized if table.startswith(f"{service}.")]
    return gaps + [_make_oversized_gap(table) for table in tables]


def find_store_gaps(stores: StoreCoverage, observed: RequestObservation) -> Iterator[Gap]:
    """Yield a gap for the data that a request may have written, and that could not be read."""
    kinds = (StepKind.WRITE, StepKind.UNCOMMITTED_WRITE)
    writes = {event.step for event in observed.steps if event.kind in kinds}
    # A program's writes to an embedded database do not appear as steps.
    active = {name for event in observed.steps for name in (event.step.sender, event.step.receiver)}
    programs = active.intersection(stores.programs)
    for service, reason in stores.failed:
        if service in programs or any(step.receiver == service for step in writes):
            yield _make_unreadable_gap(reason)
    changed = {f"{change.key.store}.{change.key.table}" for change in observed.effects}
    for table in stores.oversized:
        parts = table.split(".")
        is_named = any(parts[-1].lower() in step.request.lower() for step in writes)
        if is_named or table in changed or parts[0] in programs:
            yield _make_oversized_gap(table)


def _make_unreadable_gap(reason: str) -> Gap:
    remedy = "Make the store readable, or add it to the plan's `observe: {ignore: [...]}`."
    return Gap(AppGapCode.STORE_NOT_OBSERVED, reason, remedy)


def _make_oversized_gap(table: str) -> Gap:
    return Gap(
        AppGapCode.STORE_NOT_OBSERVED,
        f"{table} is so large that its rows were only counted, so a wrong update would pass",
        f"Use less seed data, or add `observe: {{ignore: [{table}]}}`.",
    )


class EffectChecker:
    """Reports the differences between faulted requests and their references.

    Args:
        session: What the run was to do.
        recovery_time: The plan's limit. With one, a system that does not recover has failed.
    """

    name = EFFECTS_CHECK

    def __init__(self, session: SessionSpec, recovery_time: Nanos | None) -> None:
        self._session = session
        self._recovery_time = recovery_time

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Classify the recorded case. The verdict is unknown if it could not be executed."""
        profile = self._session.profile
        if not (self._session.case and profile):
            return CheckResult(Verdict.VALID, data={"evidence": "no fault was planned"})
        case = find_case_record(find_scenario_records(history.ops))
        if case is None or case.problem:
            problem = case.problem if case else "the run ended before its case"
            remedy = "Look for the cause in the logs of the nodes, or omit the case's effect."
            finding = AppFindingCode.CASE_NOT_COMPLETED.finding(problem, remedy=remedy)
            return CheckResult.unknown(finding)
        if not case.is_reached:
            finding = AppFindingCode.CASE_NOT_COMPLETED.finding(
                f"a step was not reached: {case.description}",
                remedy="If the code has changed, sweep this request again with `--request`.",
            )
            return CheckResult.unknown(finding)
        attempts = [attempt for attempt in (case.faulted, case.retry) if attempt]
        unread = [gap for attempt in attempts for gap in find_store_gaps(case.stores, attempt)]
        gaps = tuple(dict.fromkeys(unread))
        if differences := classify_case(profile, case):
            return replace(self._report(differences), gaps=gaps)
        return CheckResult(
            Verdict.VALID, data={"evidence": "1 faulted request compared"}, gaps=gaps
        )

    def _report(self, differences: Sequence[Difference]) -> CheckResult:
        findings = []
        for difference in sorted(differences, key=lambda difference: difference.rank):
            request = difference.request
            outcome = difference.outcome.value
            text = f"{request} {outcome}: {describe_difference(difference)}"
            if (
                difference.outcome is EffectOutcome.NOT_RECOVERED
                and self._recovery_time is not None
            ):
                finding = AppFindingCode.SCENARIO_NOT_RECOVERED.finding(text, request=request)
            else:
                finding = AppFindingCode.EFFECTS_DIFFER.finding(
                    text, request=request, outcome=outcome
                )
            findings.append(finding)
        message = "\n".join(map(str, findings))
        summary = findings[0].message
        return CheckResult(Verdict.INVALID, message, summary=summary, findings=tuple(findings))
