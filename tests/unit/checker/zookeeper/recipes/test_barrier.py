"""Tests for the safety and progress checkers of the double barrier recipe."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, fault_op, keyed_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper.recipes.barrier import BarrierProgressChecker, DoubleBarrierChecker

EPOCH_1 = 1 << 32


def enter(
    start: float,
    end: float,
    participant: int,
    created_zxid: int,
    ready_zxid: int,
    *,
    round_: int = 1,
    process: int = 0,
) -> Any:
    process = process or participant
    value = {"czxid": EPOCH_1 | created_zxid, "ready": EPOCH_1 | ready_zxid}
    return keyed_op(
        start,
        end,
        process,
        "enter",
        [round_, participant],
        value,
        position=EPOCH_1 | max(created_zxid, ready_zxid),
    )


def op_with_outcome(
    start: float,
    end: float,
    f: str,
    participant: int,
    outcome: str,
    *,
    round_: int = 1,
    process: int = 0,
) -> Any:
    process = process or participant
    return keyed_op(start, end, process, f, [round_, participant], [round_, participant], outcome)


def compute(start: float, end: float, participant: int, zxid: int) -> Any:
    return keyed_op(
        start,
        end,
        participant,
        "compute",
        [1, participant],
        [1, participant],
        position=EPOCH_1 | zxid,
    )


def leave(
    start: float,
    end: float,
    participant: int,
    deleted_zxid: int,
    left_zxid: int,
    *,
    process: int = 0,
) -> Any:
    process = process or participant
    return keyed_op(
        start,
        end,
        process,
        "leave",
        [1, participant],
        {"deleted": EPOCH_1 | deleted_zxid},
        position=EPOCH_1 | left_zxid,
    )


def check_barrier(*parts: Any) -> CheckResult:
    result: CheckResult = DoubleBarrierChecker(2).check(build_history(*parts), UnlimitedBudget())
    return result


BOTH_ENTER = [enter(0, 5, 1, 1, 3), enter(1, 4, 2, 2, 3)]
BOTH_COMPUTE = [compute(6, 7, 1, 4), compute(6, 8, 2, 5)]
BOTH_LEAVE = [leave(9, 12, 1, 6, 7), leave(9, 13, 2, 7, 7)]
FULL_ROUND = [*BOTH_ENTER, *BOTH_COMPUTE, *BOTH_LEAVE]


def test_complete_round_is_valid():
    result = check_barrier(*FULL_ROUND)
    assert result.verdict == "valid"
    assert (result.data["rounds"], result.data["complete"], result.data["lost"]) == (1, 1, 0)


def test_starting_before_all_invoked_enter_is_invalid():
    result = check_barrier(enter(0, 2, 1, 1, 2), enter(3, 4, 2, 5, 6))
    assert FindingCode.BARRIER_ENTERED_EARLY.rule.label in result.data["violations"]
    assert "only 1 of 2 participants had asked to enter: participant 2 had not" in str(
        result.message
    )
    assert {edge.kind for edge in result.anomalies[0].proof.cycle} == {"rt", "required"}


def test_starting_at_zxid_before_all_entered_is_invalid():
    result = check_barrier(enter(0, 9, 1, 1, 2), enter(1, 8, 2, 5, 6))
    assert result.data["violations"] == {FindingCode.BARRIER_ENTERED_EARLY.rule.label: 1}
    assert (
        "process 1 began round 1 at zxid 1:2, though process 2 entered that round only at "
        "zxid 1:5" in str(result.message)
    )


def test_participant_that_crashed_after_entering_counts():
    crashed = op_with_outcome(0, 2, "enter", 2, "info")
    assert check_barrier(crashed, enter(0, 5, 1, 2, 3), compute(6, 7, 1, 4)).verdict == "valid"


def test_late_replacement_participant_is_valid():
    late = enter(20, 21, 2, 9, 3, process=12)
    departure = leave(22, 23, 2, 10, 10, process=12)
    crashed = op_with_outcome(1, 4, "enter", 2, "info")
    alone = [enter(0, 5, 1, 1, 3), compute(6, 7, 1, 4), leave(9, 12, 1, 6, 7)]
    assert check_barrier(crashed, *alone, late, departure).verdict == "valid"


def test_leaving_while_another_znode_exists_is_invalid():
    result = check_barrier(
        *BOTH_ENTER, *BOTH_COMPUTE, leave(9, 10, 1, 6, 6), leave(11, 13, 2, 8, 8)
    )
    assert result.data["violations"] == {FindingCode.BARRIER_LEFT_EARLY.rule.label: 1}
    assert "deleted its znode only at zxid 1:8" in str(result.message)
    assert len(result.anomalies[0].proof.ops) == 3


def test_leaving_while_another_still_computes_is_invalid():
    slow = [compute(6, 20, 2, 9), op_with_outcome(21, 22, "leave", 2, "fail")]
    result = check_barrier(*BOTH_ENTER, compute(6, 7, 1, 4), leave(9, 10, 1, 6, 6), *slow)
    assert result.data["violations"] == {FindingCode.BARRIER_LEFT_EARLY.rule.label: 1}
    assert "which had entered at zxid 1:2, computed only at zxid 1:9" in str(result.message)


@pytest.mark.parametrize("outcome", ["info", "fail"])
def test_participant_lost_while_computing_is_not_awaited(outcome: str):
    lost = op_with_outcome(6, 30, "compute", 2, outcome)
    result = check_barrier(*BOTH_ENTER, compute(6, 7, 1, 4), leave(9, 10, 1, 6, 8), lost)
    assert (result.verdict, result.data["lost"]) == ("valid", 1)


def test_delayed_responses_do_not_change_the_order():
    slow = [leave(9, 30, 1, 6, 7), leave(9, 13, 2, 7, 7)]
    assert check_barrier(*BOTH_ENTER, *BOTH_COMPUTE, *slow).verdict == "valid"


NEXT_ROUND = [
    enter(14, 17, 1, 8, 10, round_=2),
    enter(14, 18, 2, 9, 10, round_=2),
]


def test_consecutive_rounds_are_valid():
    assert check_barrier(*FULL_ROUND, *NEXT_ROUND).verdict == "valid"


def test_overlapping_rounds_are_invalid():
    departure = op_with_outcome(9, 12, "leave", 1, "info")
    slow_leave = leave(9, 40, 2, 12, 12)
    following = enter(14, 17, 1, 8, 10, round_=2, process=11)
    other = op_with_outcome(14, 15, "enter", 2, "info", round_=2, process=12)
    result = check_barrier(*BOTH_ENTER, *BOTH_COMPUTE, departure, slow_leave, following, other)
    assert result.data["violations"] == {FindingCode.BARRIER_ROUNDS_OVERLAP.rule.label: 1}
    assert "process 11 began round 2 at zxid 1:10, while process 2 was still in round 1" in str(
        result.message
    )


def test_history_without_entering_or_without_zxids_is_unknown():
    assert check_barrier(op_with_outcome(0, 1, "enter", 1, "fail")).verdict == "unknown"
    assert check_barrier(op_with_outcome(0, 1, "enter", 1, "ok")).verdict == "unknown"


# Progress

SECOND_MS = 1000


def check_progress(*parts: Any) -> CheckResult:
    result: CheckResult = BarrierProgressChecker(
        2, "4s", session_timeout="2s", grace_period="1s"
    ).check(build_history(*parts), UnlimitedBudget())
    return result


def test_waiting_for_last_participant_is_not_a_stall():
    late = enter(9 * SECOND_MS, 9 * SECOND_MS + 2, 2, 2, 3)
    assert check_progress(enter(0, 9 * SECOND_MS + 3, 1, 1, 3), late).verdict == "valid"


def test_round_not_starting_after_all_invoked_enter_is_a_stall():
    result = check_progress(enter(0, 9 * SECOND_MS, 1, 1, 3), enter(10, 9 * SECOND_MS, 2, 2, 3))
    assert result.verdict == "invalid"
    assert "waited 8.99 s for round 1 to begin" in str(result.message)


def test_round_not_ending_is_a_stall_unless_fault_is_active():
    slow = [leave(9, 8 * SECOND_MS, 1, 6, 7), leave(9, 8 * SECOND_MS, 2, 7, 7)]
    assert check_progress(*BOTH_ENTER, *BOTH_COMPUTE, *slow).verdict == "invalid"
    fault_window = [fault_op(1 * SECOND_MS, "kill"), fault_op(4 * SECOND_MS, "start")]
    assert check_progress(*BOTH_ENTER, *BOTH_COMPUTE, *slow, *fault_window).verdict == "valid"


def test_round_with_absent_participant_is_not_a_stall():
    assert (
        check_progress(op_with_outcome(0, 20 * SECOND_MS, "enter", 1, "fail")).verdict == "unknown"
    )
