"""The `faults-applied` checker: whether each fault had an effect."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import MS, build_history, fault_op, ok_op
from weaklink import FaultsAppliedChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Checker, CheckResult, Verdict
from weaklink.harness.history.history import History
from weaklink.nemesis.recorded.intervals import find_fault_intervals


def run_checker(checker: Checker, history: History) -> CheckResult:
    return checker.check(history, UnlimitedBudget())


def partition_events(start: float, end: float, package: str = "", **evidence: int) -> list[Any]:
    report = {"fault": "partition", "package": package}
    return [
        *fault_op(start, "start-partition", **report, state="installed", description="[n1] | [n2]"),
        *fault_op(end, "stop-partition", **report, state="healed", evidence=evidence),
    ]


@pytest.mark.parametrize("optional", [(), ("p",)])
def test_partition_that_one_injection_shows_to_be_bypassed_is_unknown(optional: Any) -> None:
    history = build_history(
        partition_events(0, 10, "p", dropped=3),
        partition_events(20, 30, "p", dropped=4, bypassed=2),
    )
    result = run_checker(FaultsAppliedChecker(optional_effects=optional), history)
    assert result.verdict is Verdict.UNKNOWN
    assert [finding.code for finding in result.findings] == ["fault-without-effect"]


def test_applied_faults_are_valid_with_metrics() -> None:
    history = build_history(partition_events(0, 10, dropped=3), partition_events(20, 30, dropped=4))
    assert run_checker(FaultsAppliedChecker(), history) == CheckResult(
        Verdict.VALID, None, {"partition": {"scheduled": 2, "installed": 2, "dropped": 7}}
    )
    assert (
        run_checker(FaultsAppliedChecker(), build_history(ok_op(0, 1, 0, "read", 1))).verdict
        == Verdict.VALID
    )


@pytest.mark.parametrize(
    ("rows", "cause"),
    [
        (partition_events(0, 10), "partition was applied once but dropped no message"),
        (
            fault_op(0, "start-partition", fault="partition", state="installed"),
            "partition was never healed, so there is no evidence that it had an effect",
        ),
        (
            fault_op(0, "kill", fault="kill", state="skipped", reason="n1 is down"),
            "kill was attempted once but never applied (n1 is down)",
        ),
        (
            fault_op(0, "pause"),
            "pause was attempted once but never applied (it reported no result)",
        ),
        (
            [(0, "nemesis", "info", "pause", None)],
            "pause was attempted once but never applied (it never completed)",
        ),
        (
            [
                *fault_op(0, "start-packet", fault="packet", state="installed"),
                *fault_op(
                    5, "stop-packet", fault="packet", state="healed", evidence={"dropped": 3}
                ),
            ],
            "packet was applied once but did not delay, drop, duplicate or reorder any message",
        ),
        (
            [
                *partition_events(0, 10, dropped=3),
                *fault_op(20, "start", fault="kill", state="skipped", reason="nothing to heal"),
            ],
            "the run ended before the first `kill` fault",
        ),
        (
            [*partition_events(0, 10, "a", dropped=3), *partition_events(20, 30, "b")],
            "partition was applied once but dropped no message",
        ),
    ],
)
def test_unapplied_faults_are_unknown(rows: list[Any], cause: str) -> None:
    result = run_checker(FaultsAppliedChecker(), build_history(rows))
    assert (result.verdict, result.message) == (Verdict.UNKNOWN, cause)


def test_kills_and_pauses_count_as_applied_when_started() -> None:
    rows = [
        *fault_op(0, "kill", fault="kill", state="skipped", reason="n1 is down"),
        *fault_op(
            2, "kill", fault="kill", state="installed", targets=["n1"], evidence={"signal": 9}
        ),
        *fault_op(9, "pause", fault="pause", state="installed", targets=["n2"]),
    ]
    assert run_checker(FaultsAppliedChecker(), build_history(rows)).verdict == Verdict.VALID


def test_expected_fault_that_was_never_scheduled_is_unknown() -> None:
    result = run_checker(
        FaultsAppliedChecker(["kill"]), build_history(partition_events(0, 10, dropped=1))
    )
    assert (result.verdict, result.message) == (
        Verdict.UNKNOWN,
        "the run ended before the first `kill` fault",
    )


def test_fault_intervals_overlap_by_package_and_run_to_the_end() -> None:
    history = build_history(
        partition_events(0, 10, "a"),
        partition_events(5, 20, "b"),
        fault_op(15, "kill", fault="kill", state="installed"),
    )
    assert [
        (b.label, b.start // MS, b.end // MS, b.ended) for b in find_fault_intervals(history)
    ] == [
        ("partition of n1 from the other nodes", 1, 11, True),
        ("partition of n1 from the other nodes", 6, 21, True),
        ("kill", 16, 21, False),
    ]


def test_faults_that_never_started_share_one_sentence_but_keep_their_findings() -> None:
    result = run_checker(FaultsAppliedChecker(["kill", "pause"]), build_history())
    assert result.message == ("the run ended before the first `kill` or `pause` fault")
    assert [finding.identity["fault"] for finding in result.findings] == ["kill", "pause"]
