"""An invariant violation is reported first in the terminal, the run page and the run list."""

from __future__ import annotations

from weaklink.checker.interface import Verdict
from weaklink.harness.cli.summary import format_checks
from weaklink.harness.report.text.verdicts import (
    build_verdict_rows as rows,
    format_heading,
    summarize_verdicts,
)
from weaklink.harness.results.headlines import format_headline
from weaklink.harness.results.outcomes import CheckOutcome

VIOLATION_MESSAGE = "n2 is broken; the run was stopped there, at 6.278 s"
NOT_HEALED_MESSAGE = "packet was never healed"
RESULTS = {
    "linearizable": CheckOutcome(Verdict.VALID, Verdict.VALID),
    "faults-applied": CheckOutcome(Verdict.UNKNOWN, Verdict.VALID, NOT_HEALED_MESSAGE),
    "invariants": CheckOutcome(Verdict.INVALID, Verdict.VALID, VIOLATION_MESSAGE),
}


def test_terminal_reports_invariant_violation_before_other_verdicts() -> None:
    assert format_checks(RESULTS) == [
        f"invariants      invalid: {VIOLATION_MESSAGE}",
        "linearizable    valid until the run was stopped",
        f"faults-applied  unknown: the run was stopped early: {NOT_HEALED_MESSAGE}",
    ]


def test_page_reports_violation_first_and_explains_the_early_stop() -> None:
    table = rows(RESULTS)
    text, tone = summarize_verdicts(RESULTS)
    assert (
        format_heading(RESULTS)
        == f"An invariant was violated: {VIOLATION_MESSAGE.partition(';')[0]}"
    )
    assert text == "An invariant was violated; linearizable until then"
    assert tone == "bad"
    assert [row.name for row in table] == ["invariants", "linearizable", "faults-applied"]
    assert table[2].message == f"the run was stopped early: {NOT_HEALED_MESSAGE}"


def test_page_reports_expected_invariant_violation() -> None:
    expected = {
        **RESULTS,
        "invariants": CheckOutcome(Verdict.INVALID, Verdict.INVALID, VIOLATION_MESSAGE),
    }
    assert summarize_verdicts(expected)[0].startswith(
        "An invariant was violated, as the plan expects"
    )
    invariants_only = {"invariants": expected["invariants"]}
    assert format_heading(invariants_only).startswith("As expected: an invariant was violated: ")


def test_summary_of_the_run_shows_the_invariant_violation() -> None:
    assert VIOLATION_MESSAGE.partition(";")[0] in format_headline(RESULTS)


def test_completed_run_does_not_attribute_unhealed_fault_to_early_stop() -> None:
    completed = {**RESULTS, "invariants": CheckOutcome(Verdict.VALID, Verdict.VALID)}
    assert format_checks(completed) == [
        "linearizable    valid",
        f"faults-applied  unknown: {NOT_HEALED_MESSAGE}",
    ]
    assert (
        format_heading(completed)
        == f'No verdict from the check "faults-applied": {NOT_HEALED_MESSAGE}'
    )


def test_terminal_names_the_violated_property() -> None:
    violated = CheckOutcome(Verdict.INVALID, Verdict.VALID, is_property=True)
    assert format_checks({"each order is charged": violated}) == ["each order is charged  invalid"]
