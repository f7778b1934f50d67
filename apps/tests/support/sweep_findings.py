"""Build the findings of a sweep without running one."""

from __future__ import annotations

from weaklink.apps.intercept.steps import Step, StepEffect, StepFault
from weaklink.apps.sweep.acceptance import AcceptedFindings
from weaklink.apps.sweep.effects.records import (
    ChangeKind,
    Deviation,
    DeviationKind,
    Difference,
    EffectOutcome,
    TableKey,
)
from weaklink.apps.sweep.findings import group_findings
from weaklink.apps.sweep.report.sweep_report import SweepReport
from weaklink.apps.sweep.result import CaseResult, report_case
from weaklink.apps.sweep.session_spec import RequestId
from weaklink.apps.sweep.sweep_cases import PlacedFault, SweepCase, SweepStatus

REQUEST = RequestId("order", "POST /orders")


def missing(table: str, size: int = 1) -> Deviation:
    key = TableKey("db", table, ChangeKind.INSERT)
    return Deviation(key, DeviationKind.MISSING, "", str(size), "0", size)


def make_result(
    *deviations: Deviation, outcome: str = "lost", request: str = REQUEST.label, code: str = ""
) -> CaseResult:
    """Return a case with a difference. With a `code`, it also fails the check "paid"."""
    kind = EffectOutcome(outcome)
    found = Difference(
        request, kind, deviations, "the client got 201", list(EffectOutcome).index(kind)
    )
    status = SweepStatus.FAILED if code else SweepStatus.DIFFERENT
    failures = (("paid", f"paid: {code}"),) if code else ()
    return CaseResult(
        "", status, reproduce="weaklink run x", differences=(found,), failures=failures
    )


def make_case(index: int, effect: StepEffect = StepEffect.CRASH_AFTER) -> SweepCase:
    fault = StepFault(Step("api", "db", f"UPDATE t{index}"), effect)
    return SweepCase((PlacedFault(fault, "", index),), 0, request=REQUEST, title=REQUEST.label)


def make_report(*results: CaseResult, accepted: AcceptedFindings | None = None) -> SweepReport:
    cases = {make_case(index): result for index, result in enumerate(results)}
    findings = group_findings(cases, {}, accepted or AcceptedFindings())
    return SweepReport([report_case(case, result) for case, result in cases.items()], findings)


def accept_results(
    *results: CaseResult, reason: str = "harmless", depth: int = 1
) -> AcceptedFindings:
    empty = AcceptedFindings()
    return empty.with_entries(empty.draft_entries(make_report(*results).findings, reason, depth))
