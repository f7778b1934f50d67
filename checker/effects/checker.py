"""Check the cases that a sweep has recorded in a history."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaklink.checker.effects.outcomes import classify_case
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.effects import Difference, EffectOutcome
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.gaps import Gap, GapCode
from weaklink.harness.contracts.scenarios import (
    EFFECTS_CHECK,
    SessionSpec,
    StoreCoverage,
    find_case_record,
    find_scenario_records,
)
from weaklink.harness.history.history import History

_MAX_LISTED_DEVIATIONS = 2


def describe_difference(difference: Difference) -> str:
    """Return one line with the first deviations, and what the client saw."""
    texts = [*map(str, difference.deviations[:_MAX_LISTED_DEVIATIONS])]
    if rest := len(difference.deviations) - len(texts):
        texts.append(f"and {rest} more")
    return "; ".join([*texts, difference.context])


def find_store_gaps(stores: StoreCoverage) -> Iterator[Gap]:
    """Yield a gap for each store that should have been observed."""
    for reason in stores.failed:
        remedy = "Make the store readable, or add it to the plan's `observe: {ignore: [...]}`."
        yield Gap(GapCode.STORE_NOT_OBSERVED, reason, remedy)
    for table in stores.oversized:
        yield Gap(
            GapCode.STORE_NOT_OBSERVED,
            f"{table} is so large that its rows were only counted, so a wrong update would pass",
            "Use less seed data. If the scenario does not write it, add "
            f"`observe: {{ignore: [{table}]}}`.",
        )


class EffectChecker:
    """Reports the differences between faulted requests and their references.

    Args:
        session: What the run was to do.
        recovery_time: The plan's limit. With one, a system that does not recover has failed.
    """

    name = EFFECTS_CHECK

    def __init__(self, session: SessionSpec, recovery_time: Nanos | None) -> None:
        self._session, self._recovery_time = session, recovery_time

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Classify the recorded case. The verdict is unknown if it could not be executed."""
        profile = self._session.profile
        if not (self._session.case and profile):
            return CheckResult(Verdict.VALID, data={"evidence": "no fault was planned"})
        case = find_case_record(find_scenario_records(history.ops))
        if case is None or case.problem:
            problem = case.problem if case else "the run ended before its case"
            remedy = "Look for the cause in the logs of the nodes, or omit the case's effect."
            finding = FindingCode.CASE_NOT_COMPLETED.finding(problem, remedy=remedy)
            return CheckResult.unknown(finding)
        if not case.is_reached:
            finding = FindingCode.CASE_NOT_COMPLETED.finding(
                f"a step was not reached: {case.description}",
                remedy="If the code has changed, sweep this request again with `--request`.",
            )
            return CheckResult.unknown(finding)
        if differences := classify_case(profile, case):
            return self._report(differences)
        gaps = tuple(find_store_gaps(case.stores))
        return CheckResult(
            Verdict.VALID, data={"evidence": "1 faulted request compared"}, gaps=gaps
        )

    def _report(self, differences: Sequence[Difference]) -> CheckResult:
        findings = []
        for found in sorted(differences, key=lambda it: it.rank):
            request, outcome = found.request, found.outcome.value
            text = f"{request} {outcome}: {describe_difference(found)}"
            if found.outcome is EffectOutcome.NOT_RECOVERED and self._recovery_time is not None:
                finding = FindingCode.SCENARIO_NOT_RECOVERED.finding(text, request=request)
            else:
                finding = FindingCode.EFFECTS_DIFFER.finding(text, request=request, outcome=outcome)
            findings.append(finding)
        message, summary = "\n".join(map(str, findings)), findings[0].message
        return CheckResult(Verdict.INVALID, message, summary=summary, findings=(*findings,))
