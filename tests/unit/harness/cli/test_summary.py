"""The strongest model that held is said once, with the statement where it says more."""

from __future__ import annotations

from weaklink.harness.cli.summary import format_reasons
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.store.run_result import CheckOutcome


def summary_lines(strongest: str, statement: str) -> list[str]:
    data = {"strongest": strongest, "statement": statement}
    return format_reasons({"transactions": CheckOutcome(Verdict.VALID, Verdict.VALID, data=data)})


def test_statement_equal_to_the_model_is_not_repeated() -> None:
    (line,) = summary_lines("strict serializable", "strict serializable")
    assert line == "strongest model known to hold: strict serializable"


def test_more_specific_statement_is_shown_with_the_model() -> None:
    (line,) = summary_lines("serializable", "not strict serializable, but serializable")
    assert line.endswith("hold: serializable (not strict serializable, but serializable)")
