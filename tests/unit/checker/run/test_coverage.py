"""The check `coverage` demands what a plan's faults and episodes can guarantee, and no more."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from tests.support.builders.episodes import episode_rows, fault_rows
from tests.support.builders.histories import build_history, fault_op, ok_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import GapCode
from weaklink.checker.run.coverage import CoverageChecker, CoverageDemands

TIMED = CoverageDemands(min_ok_ops=1, service=True, all_faults=True)
EPISODES = CoverageDemands(service=True, all_faults=True, all_episodes=True)
PAUSE = fault_rows("pause", 100, 1200, "n1")
READ = ok_op(110, 111, 0, "read", 1)
WRITE = ok_op(112, 113, 0, "write", 1)


def check(demands: CoverageDemands, *rows: list[Any]) -> CheckResult:
    checker = CoverageChecker(demands, ("n1", "n2", "n3"))
    return checker.check(build_history(*rows), UnlimitedBudget())


def list_codes(demands: CoverageDemands, *rows: list[Any]) -> list[str]:
    result = check(demands, *rows)
    assert (result.verdict == Verdict.UNKNOWN) == bool(result.findings)
    return [*(finding.code for finding in result.findings), *(gap.code for gap in result.gaps)]


def timeouts(f: str, count: int) -> list[Any]:
    rows: list[Any] = []
    for process in range(1, count + 1):
        rows.append((120, process, "invoke", f, 1))
        rows.append((150, process, "info", f, 1, {"error": "timeout"}))
    return rows


@pytest.mark.parametrize(("minimum", "successes"), [(1, []), (2, [READ])])
def test_too_few_successes_during_a_fault_name_the_threshold_that_passes(
    minimum: int, successes: list[Any]
) -> None:
    rows = [ok_op(0, 1, 0, "write", 1), PAUSE, *successes]
    [finding] = check(CoverageDemands(min_ok_ops=minimum), *rows).findings
    assert finding.code == FindingCode.TOO_FEW_OPERATIONS
    suggested = yaml.safe_load(finding.remedy.split("`")[-2])["thresholds"]
    assert not list_codes(CoverageDemands(min_ok_ops=suggested["min_ok_ops_during_faults"]), *rows)


@pytest.mark.parametrize(("f", "is_enough"), [("acquire", True), ("cas", False)])
def test_only_a_denied_lock_counts_as_a_success(f: str, is_enough: bool) -> None:
    rejection = [(110, 0, "invoke", f, None), (111, 0, "fail", f, None, {"error": "busy"})]
    assert bool(list_codes(TIMED, PAUSE, rejection)) != is_enough


def test_entries_of_one_kind_share_the_threshold() -> None:
    later = fault_rows("pause", 1300, 1310, "n2", package="pause-2")
    assert not list_codes(TIMED, PAUSE, WRITE, later)
    assert list_codes(TIMED, PAUSE, WRITE, fault_rows("kill", 1300, 1310, "n2"))


def test_fault_that_left_no_majority_needs_no_operation_during_it() -> None:
    kill = fault_rows("kill", 50, 90, "n1")
    assert list_codes(TIMED, kill) == [FindingCode.TOO_FEW_OPERATIONS]
    isolation = fault_rows("partition", 45, 80, "n3")
    assert not list_codes(TIMED, kill, isolation, ok_op(46, 48, 0, "read", 1))


@pytest.mark.parametrize(("f", "is_enough"), [("assign", False), ("send", True)])
def test_local_operation_is_no_success_during_a_fault(f: str, is_enough: bool) -> None:
    assert bool(list_codes(TIMED, PAUSE, ok_op(110, 111, 0, f, [1]))) != is_enough


@pytest.mark.parametrize(
    ("rows", "is_gap"),
    [
        ([PAUSE, timeouts("write", 5)], True),
        ([PAUSE, *(ok_op(120, 1210, process, "write", 1) for process in range(1, 6))], True),
        ([PAUSE, timeouts("write", 5), ok_op(99, 102, 9, "write", 1)], True),  # Sent before it.
        ([PAUSE, timeouts("write", 5), WRITE], False),
        ([PAUSE, timeouts("write", 4)], False),
        ([fault_rows("pause", 100, 600, "n1"), timeouts("write", 30)], False),
        ([fault_rows("fill-disk", 100, 1200, "n1"), timeouts("write", 30)], True),
        ([fault_rows("fill-disk", 100, 1200, "n1", "n2"), timeouts("write", 30)], False),
    ],
)
def test_fault_during_which_only_reads_are_served_is_a_gap(rows: list[Any], is_gap: bool) -> None:
    assert list_codes(TIMED, READ, *rows) == [GapCode.OPERATION_NOT_TESTED] * is_gap
    assert not list_codes(CoverageDemands(), READ, *rows)


@pytest.mark.parametrize(("overlap_end", "is_gap"), [(200, True), (400, False), (1190, False)])
def test_time_without_a_majority_gives_no_chance_to_serve_an_update(
    overlap_end: int, is_gap: bool
) -> None:
    other = fault_rows("kill", 105, overlap_end, "n2")
    brief = [fault_rows("pause", 1300, 1400, "n3"), ok_op(1310, 1311, 0, "read", 1)]
    gaps = check(TIMED, PAUSE, other, READ, timeouts("write", 5), *brief).gaps
    assert bool(gaps) == is_gap


@pytest.mark.parametrize(("attempts", "is_gap"), [(19, False), (20, True)])
def test_each_operation_must_be_served_during_some_fault(attempts: int, is_gap: bool) -> None:
    rows = [PAUSE, WRITE, timeouts("cas", attempts)]
    expected = [GapCode.OPERATION_NOT_TESTED] * is_gap
    assert list_codes(TIMED, *rows) == expected
    assert list_codes(EPISODES, *rows, episode_rows("pause n1", 90, 1250)) == expected
    assert not list_codes(
        EPISODES, *rows, episode_rows("pause n1", 90, 1250, failover="not-expected")
    )


@pytest.mark.parametrize(
    ("cuts", "is_gap"),
    [
        ([(100, 200, "n1"), (300, 400, "n2")], True),
        ([(100, 200, "n1"), (150, 400, "n2")], False),
        ([(100, 200, "n1", "n2", "n3")], False),
        ([], False),
    ],
)
def test_majority_must_lose_power_together(cuts: list[Any], is_gap: bool) -> None:
    rows = [
        fault_rows("lose-unsynced", *cut, package=f"lose-unsynced-{number}")
        for number, cut in enumerate(cuts)
    ]
    kill = fault_rows("kill", 100, 200, "n3")
    codes = list_codes(CoverageDemands(majority_power_loss=True), kill, *rows)
    assert codes == [GapCode.DURABILITY_NOT_TESTED] * is_gap


def test_episode_without_a_failover_names_the_declaration() -> None:
    rows = [PAUSE, READ, episode_rows("pause n1", 90, 1250, failover="unserved")]
    [finding] = check(EPISODES, *rows).findings
    assert (finding.code, finding.details) == (FindingCode.TOO_FEW_OPERATIONS, {"episodes": [1]})
    assert "min_ok_ops_during_faults: 0" in finding.remedy
    assert not list_codes(CoverageDemands(all_episodes=True), *rows)


def test_fault_that_one_visit_skipped_makes_the_run_unknown() -> None:
    rows = [
        PAUSE,
        episode_rows("pause n1", 90, 1250, 1, 2),
        fault_op(1300, "pause", fault="pause", package="pause", state="skipped", reason="no node"),
        episode_rows("pause n2", 1260, 1350, 2, 2, skipped_faults=["pause"]),
    ]
    [finding] = check(EPISODES, *rows).findings
    assert (finding.code, finding.identity) == (FindingCode.FAULT_NOT_APPLIED, {"fault": "pause"})
    assert finding.details == {"episodes": [2]}
    assert not list_codes(CoverageDemands(service=True), *rows)


@pytest.mark.parametrize(
    ("rows", "is_gap"),
    [
        ([], True),
        ([episode_rows("pause n1", 0, 10, 1, 2)], True),
        ([episode_rows("pause n1", 0, None)], True),
        ([episode_rows("pause n1", 0, 10), episode_rows("pause n1", 20, None, 2, 1)], False),
    ],
)
def test_each_episode_must_finish_once(rows: list[Any], is_gap: bool) -> None:
    assert list_codes(EPISODES, *rows) == [GapCode.RUN_NOT_FINISHED] * is_gap


def test_each_unavailable_episode_is_a_gap() -> None:
    demands = CoverageDemands(unavailable_episodes={"a": "no FUSE", "b": "no FUSE"})
    assert list_codes(demands) == [GapCode.EPISODE_UNAVAILABLE] * 2
