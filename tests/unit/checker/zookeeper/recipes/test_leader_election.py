"""Tests for the `leader` checker of the leader election recipe."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper.recipes.leader_election import LeaderElectionChecker
from weaklink.checker.zookeeper.recipes.tenures import LEADER_VOCABULARY

EPOCH_1 = 1 << 32


def lead(start: float, end: float, process: int, token: int, held_zxid: int | None = None) -> Any:
    value = {"token": EPOCH_1 | token, "requests": 2, "events": 0}
    position = EPOCH_1 | (token if held_zxid is None else held_zxid)
    return keyed_op(
        start, end, process, "lead", None, value, position=position, session=f"s{process}"
    )


def write(
    start: float, end: float, process: int, value: int, zxid: int, session: str | None = None
) -> Any:
    session = session or f"s{process}"
    return keyed_op(
        start, end, process, "write", value, [0, value], position=EPOCH_1 | zxid, session=session
    )


def unsuccessful_write(start: float, end: float, process: int, value: int, error: Any) -> Any:
    outcome = "info" if error == "client died" else "fail"
    return keyed_op(start, end, process, "write", value, value, outcome, error=error)


def resign(start: float, end: float, process: int, zxid: int) -> Any:
    return keyed_op(start, end, process, "resign", position=EPOCH_1 | zxid)


def check_leader(*parts: Any) -> CheckResult:
    result: CheckResult = LeaderElectionChecker().check(build_history(*parts), UnlimitedBudget())
    return result


FIRST_TERM = [lead(0, 1, 0, 5), write(2, 3, 0, 1, 6), resign(4, 5, 0, 8)]
SECOND_TERM = [lead(1, 6, 1, 7, held_zxid=8), write(8, 9, 1, 2, 9), resign(10, 11, 1, 10)]


def test_consecutive_leaders_are_valid():
    result = check_leader(*FIRST_TERM, *SECOND_TERM)
    assert result.verdict == "valid"
    assert (result.data["elected"], result.data["resigned"]) == (2, 2)
    assert result.data["vacant_ns"]["count"] == 0


def test_stale_leader_write_after_newer_leader_write_is_invalid():
    result = check_leader(lead(0, 1, 0, 5), *SECOND_TERM, write(12, 13, 0, 3, 11))
    assert result.data["violations"] == {LEADER_VOCABULARY.stale_write_rule.label: 1}
    assert "process 0 kept writing though its session had ended" in str(result.message)


def test_rejected_stale_leader_write_is_valid():
    result = check_leader(
        lead(0, 1, 0, 5),
        *SECOND_TERM,
        unsuccessful_write(12, 13, 0, 3, ["refused", "by the guard"]),
    )
    assert (result.verdict, result.data["refused"]) == ("valid", 1)


def test_leader_that_leads_before_another_resigns_is_invalid():
    result = check_leader(FIRST_TERM[0], FIRST_TERM[1], resign(4, 5, 0, 12), *SECOND_TERM)
    assert result.data["violations"] == {LEADER_VOCABULARY.two_holders_rule.label: 1}
    assert "process 1 led at zxid 1:8, though process 0, which led from zxid 1:5 on" in str(
        result.message
    )


def test_leader_whose_znode_is_older_than_an_earlier_leaders_is_invalid():
    older = [lead(0, 9, 0, 5, held_zxid=11), write(10, 12, 0, 1, 12)]
    result = check_leader(*older, lead(1, 2, 1, 7, held_zxid=8))
    assert result.data["violations"] == {FindingCode.OLDER_LEADER_ELECTED.rule.label: 1}
    assert "process 0 was elected at zxid 1:11 with token 1:5" in str(result.message)


def test_two_leaders_at_same_zxid_are_invalid():
    result = check_leader(
        lead(0, 3, 0, 5, held_zxid=8), lead(1, 4, 1, 7, held_zxid=8), write(5, 6, 1, 1, 9)
    )
    assert FindingCode.OLDER_LEADER_ELECTED.rule.label in result.data["violations"]


def test_delayed_responses_do_not_change_leader_order():
    slow = [lead(0, 20, 0, 5, held_zxid=6), *SECOND_TERM]
    assert check_leader(*slow).verdict == "valid"


def test_decreasing_token_is_invalid():
    result = check_leader(lead(0, 1, 0, 5), write(2, 3, 0, 1, 6), lead(6, 7, 1, 4, held_zxid=7))
    assert FindingCode.TOKEN_NOT_INCREASING.rule.label in result.data["violations"]


def test_leader_write_accepted_in_another_session_is_invalid():
    result = check_leader(lead(0, 1, 0, 5), write(2, 3, 0, 1, 6, session="s9"))
    assert result.data["violations"] == {FindingCode.LEADER_OUTLIVED_SESSION.rule.label: 1}
    assert "accepted in session s9" in str(result.message)


def test_reports_failover_time_for_crashed_and_paused_leaders():
    crashed = [lead(0, 1, 0, 5), unsuccessful_write(2, 3, 0, 1, "client died")]
    paused = [lead(4, 1003, 1, 7, held_zxid=9), write(1004, 1005, 1, 2, 10)]
    failed_write = unsuccessful_write(1010, 3000, 1, 3, ["unavailable", "stopped"])
    last = [lead(1500, 3005, 2, 11, held_zxid=13), write(3006, 3007, 2, 4, 14)]
    result = check_leader(*crashed, *paused, failed_write, *last)
    assert (result.verdict, result.data["crashed"], result.data["stopped"]) == ("valid", 1, 1)
    vacant = result.data["vacant_ns"]
    assert vacant == {"count": 2, "p50": 2_000_000_000, "longest": 2_000_000_000}


@pytest.mark.parametrize("parts", [[], [lead(0, 1, 0, 5)]])
def test_history_without_leader_writes_is_unknown(parts: Any):
    assert check_leader(*parts).verdict == "unknown"
