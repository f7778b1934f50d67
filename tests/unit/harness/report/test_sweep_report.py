"""The choice of the case that stands for a failure in the report of a sweep."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.contracts.steps import Step, StepEffect, StepFault
from weaklink.harness.report.sweep_report import RACE_NOTE, CaseReport, format_text


def make_failure(effect: StepEffect) -> CaseReport:
    fault = StepFault(Step("api", "db", "UPDATE stock"), effect)
    return CaseReport(fault.describe(), fault, "", 0, False, "failed", "a", "oversold", "", "run")


def test_race_is_reported_at_the_held_request_instead_of_an_earlier_crash() -> None:
    crash, hold = make_failure(StepEffect.CRASH_BEFORE), make_failure(StepEffect.HOLD)

    text = format_text([crash, hold], [], [], Path())
    assert f"FAILED  {hold.description}" in text and RACE_NOTE in text
    assert f"Also:      {crash.description}" in text
    assert RACE_NOTE not in format_text([crash], [], [], Path())
