"""Tests for the notes that name a seeded bug and say whether a checker detected it."""

from __future__ import annotations

from weaklink.checker.interface import Verdict
from weaklink.harness.build.describe.plan_info import describe_system
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.report.text.warnings import describe_seeded_bugs
from weaklink.harness.results.outcomes import CheckOutcome


def make_plan(bug: str = "", workload_bug: str = "") -> Plan:
    workload = (
        ComponentSpec("zookeeper-lock", {"bug": workload_bug})
        if workload_bug
        else ComponentSpec("register")
    )
    system = ComponentSpec("zookeeper" if workload_bug else "craq", {"bug": bug} if bug else {})
    return Plan("a-plan", system, workload, seed=3)


def make_results(verdict: str, expected: str = Verdict.VALID) -> dict[str, CheckOutcome]:
    name = "linearizable"
    return {name: CheckOutcome(verdict, expected)}


def seeded_bug_notes(plan: Plan, results: dict[str, CheckOutcome]) -> tuple[str, ...]:
    return describe_seeded_bugs(plan, describe_system(plan), results)


def test_undetected_bug_is_named_with_a_search_command() -> None:
    bug_note, undetected_note = seeded_bug_notes(
        make_plan("spare-keeps-log"), make_results(Verdict.VALID)
    )
    assert bug_note.startswith("seeded bug: spare-keeps-log (a spare treats the log of")
    search_command = "weaklink fuzz craq --set system.bug=spare-keeps-log"
    assert undetected_note == f"not detected with seed 3; search for it with: {search_command}"


def test_workload_bug_is_named() -> None:
    bug_note, undetected_note = seeded_bug_notes(
        make_plan(workload_bug="no-fencing-token"), make_results(Verdict.VALID)
    )
    assert bug_note.startswith("seeded bug: no-fencing-token (")
    assert undetected_note.endswith("weaklink fuzz a-plan --set workload.bug=no-fencing-token")


def test_detected_bug_has_no_search_command() -> None:
    assert len(seeded_bug_notes(make_plan("spare-keeps-log"), make_results(Verdict.INVALID))) == 1


def test_expected_violation_does_not_count_as_detection() -> None:
    assert (
        len(
            seeded_bug_notes(
                make_plan(workload_bug="no-fencing-token"),
                make_results(Verdict.INVALID, Verdict.INVALID),
            )
        )
        == 2
    )


def test_unchecked_run_does_not_report_bug_as_undetected() -> None:
    assert len(seeded_bug_notes(make_plan("spare-keeps-log"), {})) == 1


def test_harmless_variant_is_labeled_and_has_no_search_command() -> None:
    (bug_note,) = seeded_bug_notes(make_plan("slow-timers"), make_results(Verdict.VALID))
    assert bug_note.startswith("seeded variant: slow-timers (harmless, no bug: ")


def test_no_notes_without_a_seeded_bug() -> None:
    assert seeded_bug_notes(make_plan(), make_results(Verdict.VALID)) == ()


def test_unknown_bug_name_is_ignored() -> None:
    assert seeded_bug_notes(make_plan("no-such-bug"), make_results(Verdict.VALID)) == ()
