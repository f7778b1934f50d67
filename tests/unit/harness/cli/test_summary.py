"""The terminal summary of a run."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.analysis.operation_counts import OperationCounts
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.cli.summary import format_checks, format_run_summary
from weaklink.harness.executors import execution
from weaklink.harness.executors.execution import error_result
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.results.error_findings import error_to_finding
from weaklink.harness.results.headlines import format_headline
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.results.run_evidence import FaultCount, RunEvidence
from weaklink.harness.run.options import RunOptions

COMMAND = "weaklink run demo-craq --seed 0"
SIGNATURE = 'craq: node-crashes: node-crashed(output="KeyError")'
VALID = CheckOutcome(Verdict.VALID, Verdict.VALID)
UNKNOWN = CheckOutcome(Verdict.UNKNOWN, Verdict.VALID, "too few operations")
STALE_READ = CheckOutcome(
    Verdict.INVALID, Verdict.VALID, "details", anomalies=("details",), summary="stale read: n3"
)


def summarize(check: CheckOutcome | None, test_count: int = 1) -> str:
    """Format the summary of a run with this check, or of one that timed out if it is None."""
    (plan,) = load_plans(["demo-craq"], PlanOverrides())
    error = ErrorInfo(ErrorCode.WORKER_TIMEOUT, "the run did not finish")
    run = replace(error_result(plan, datetime.now(UTC), None, COMMAND, error), signature=SIGNATURE)
    if check:
        results = {"linearizable": check}
        headline = format_headline(results)
        run = replace(run, results=results, exit_code=check.exit_code, summary=headline, error=None)
    return format_run_summary(run, replace(plan, test_count=test_count))


@pytest.mark.parametrize(
    ("check", "status", "reason"),
    [
        (VALID, "PASS", "linearizable  valid"),
        (STALE_READ, "FAIL", "Stale read: n3"),
        (UNKNOWN, "UNKNOWN", "too few operations"),
        (None, "ERROR", "the run did not finish"),
    ],
)
def test_summary_has_status_then_reason_once_then_command(
    check: CheckOutcome | None, status: str, reason: str
) -> None:
    text = summarize(check)
    assert text.startswith(f"{status}  demo-craq  (")
    assert text.lower().count(reason.lower()) == 1
    assert text.endswith(f"\n  Reproduce: {COMMAND}")
    assert "node-crashed" not in text


def test_expected_anomaly_passes_and_is_marked_as_expected() -> None:
    expected = replace(STALE_READ, expected=Verdict.INVALID)
    text = summarize(expected)
    assert text.startswith("PASS  ") and "as the plan expects" in text and "Stale read" in text
    assert summarize(expected, test_count=2).endswith(")  expected anomaly")


def test_missing_expected_anomaly_fails_with_advice() -> None:
    text = summarize(replace(VALID, expected=Verdict.INVALID))
    assert text.startswith("FAIL  ") and "did not occur" in text and "`expect`" in text


EVIDENCE = RunEvidence(
    operations={"read": OperationCounts(96, 3, 0, 31, 34)},
    faults=(FaultCount("kill", "tail", 3),),
    recovery="recovered 2 ms after the last fault",
    unserved={"during faults": 3},
    warnings={"availability": "recovered late"},
)


def list_labels(check: CheckOutcome) -> list[str]:
    lines = format_checks({"linearizable": check}, EVIDENCE)
    return [line.split("  ")[0] for line in lines[1:] if not line.startswith(" ")]


@pytest.mark.parametrize(
    ("check", "labels"),
    [
        (STALE_READ, ["faults", "warning"]),
        (UNKNOWN, ["operations", "faults", "warning"]),
        (VALID, ["operations", "faults", "recovery", "warning"]),
    ],
)
def test_evidence_depends_on_the_status_unless_verbose(
    check: CheckOutcome, labels: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert list_labels(check) == labels
    monkeypatch.setattr("weaklink.harness.base.log._verbose", True)
    assert list_labels(check) == ["operations", "faults", "not served", "recovery", "warning"]


def test_faults_near_a_violation_replace_the_count_of_all_faults() -> None:
    text = "\n".join(format_checks({"linearizable": STALE_READ}, EVIDENCE, ["1 s to 2 s  kill n3"]))
    assert "faults        1 s to 2 s  kill n3" in text and "x3" not in text


def test_worker_timeout_says_how_to_investigate() -> None:
    text = summarize(None)
    assert "[worker-timeout]" in text and "--jobs 1 -v" in text


@pytest.mark.parametrize("name", ["linearizable", "counter", "config", "a_users_checker"])
def test_valid_checks_are_listed_unless_they_are_auxiliary(name: str) -> None:
    assert format_checks({"stats": VALID, name: VALID}) == [f"{name}  valid"]


@pytest.mark.parametrize(
    ("strongest", "statement", "suffix"),
    [
        ("strict serializable", "strict serializable", ""),
        ("serializable", "does not satisfy strict serializable, but satisfies serializable", ""),
        ("serializable", "read committed", " (this history also satisfies serializable)"),
    ],
)
def test_strongest_model_is_named_once(strongest: str, statement: str, suffix: str) -> None:
    check = replace(VALID, data={"strongest": strongest, "statement": statement})
    assert format_checks({"transactions": check}) == [f"transactions  valid: {statement}{suffix}"]


@pytest.mark.parametrize(
    ("headline", "message"),
    [
        ("never recovered: no add succeeded", "no add succeeded, though the last fault ended"),
        ("no add succeeded; the limit is 1 s", "no add succeeded, from 2 s; the limit is 1 s"),
    ],
)
def test_headline_that_overlaps_the_message_is_not_repeated(headline: str, message: str) -> None:
    check = CheckOutcome(Verdict.INVALID, Verdict.VALID, message, summary=headline)
    (line,) = format_checks({"availability": check})
    assert line.count("no add succeeded") == 1 and line.endswith(message)


TRACEBACK = ["Traceback (most recent call last):", '  File "a.py", line 1, in f', "KeyError: 1"]
CRASH = ErrorInfo(
    ErrorCode.NODE_CRASHED,
    "n1 exited",
    {"log_path": "n1.log", "log_tail": "".join(f"\n  {line}" for line in TRACEBACK)},
)


def test_crash_comes_first_with_its_cause_and_separate_log_lines() -> None:
    crash = CheckOutcome(
        Verdict.INVALID, Verdict.VALID, str(CRASH), findings=(error_to_finding(CRASH),)
    )
    results = {"linearizable": UNKNOWN, "node-crashes": crash}
    assert format_headline(results) == "n1 exited: KeyError"
    first, _, *log, last = format_checks(results)
    assert first == "node-crashes  invalid: n1 exited: KeyError"
    assert log == [" " * 16 + line for line in TRACEBACK]
    assert last.startswith("linearizable")


@pytest.mark.parametrize("cause", ["ValueError", "panic: index 7 is out of range"])
def test_failed_start_names_its_cause_and_the_log_of_the_program(
    cause: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_to_start(*_: object) -> None:
        fields = CRASH.fields | {"fatal_error": cause}
        raise InfrastructureError("n1 exited", code=ErrorCode.NODE_START_FAILED, **fields)

    monkeypatch.setattr(execution, "run_plan", fail_to_start)
    (plan,) = load_plans(["demo-craq"], PlanOverrides())
    run = execution.run_catching_errors(plan, RunOptions(results_dir=tmp_path, command=COMMAND))
    assert run.summary.endswith(f"n1 exited: {cause}")
    assert format_run_summary(run, plan).split("\n")[1].startswith(f"  n1 exited: {cause}")
    assert [str(note).split()[-1] for note in run.notes] == ["n1.log"]
