"""The `node-crashes` check and the gaps about exits follow from the driver's record."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.support.node_exits import make_exit
from weaklink.checker.run.node_crashes import check_exits, find_exit_gaps
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.interfaces.node_exits import DriverFailure, ExitRecord

STALLED = "status=1 always since_stall=0"
CRASHED = "status=1 always"
LOST_HOST = DriverFailure(ErrorInfo("command-failed", "a fault failed"), blames_node=False)
NO_ANSWER = DriverFailure(ErrorInfo("dump-failed", "n2 did not answer"), blames_node=True)


def make_record(*events: str | DriverFailure, **final_state: Any) -> ExitRecord:
    """Return a record as it is after it has been saved and loaded."""
    facts = tuple(make_exit(event) if isinstance(event, str) else event for event in events)
    saved = msgspec.json.encode(ExitRecord(events=facts, **final_state))
    return msgspec.json.decode(saved, type=ExitRecord)


@pytest.mark.parametrize(
    ("events", "verdict", "codes"),
    [
        (["status=1 damaged"], "valid", []),
        (["status=1 damaged", LOST_HOST], "unknown", ["command-failed"]),
        (["status=1 port-taken"], "unknown", ["port-in-use"]),
        (["status=1 lost=n2,n3", NO_ANSWER], "invalid", ["dump-failed"]),
        ([NO_ANSWER, LOST_HOST, "status=1"], "invalid", ["dump-failed", "node-crashed"]),
        ([CRASHED] * 4, "invalid", ["crash-loop"]),
    ],
)
def test_check(events: list[str | DriverFailure], verdict: str, codes: list[str]) -> None:
    result = check_exits(make_record(*events))
    assert (result.verdict, [finding.code for finding in result.findings]) == (verdict, codes)


@pytest.mark.parametrize(
    ("exits", "is_doubtful"),
    [
        ([STALLED, STALLED], False),
        ([STALLED, STALLED, CRASHED], True),
        ([STALLED, CRASHED, CRASHED, CRASHED], False),  # That is a crash loop in any case.
        ([f"{STALLED} since_fault=0"] * 3, False),
    ],
)
def test_loop_that_only_stalls_explain_is_a_gap(exits: list[str], is_doubtful: bool) -> None:
    codes = [gap.code for gap in find_exit_gaps(make_record(*exits))]
    assert codes == (["exits-during-stalls"] if is_doubtful else [])


@pytest.mark.parametrize(
    ("exit", "final_state", "words"),
    [
        ("status=1 leaving", {"starts": {"n1": 2}}, ""),
        ("status=1 leaving", {"starts": {"n1": 1}}, "stayed down"),
        ("status=1 leaving", {"starts": {"n1": 1}, "removed": ("n1",)}, ""),
        ("status=1 leaving", {"starts": {"n1": 1}, "damaged": ("n1",)}, ""),
        ("status=1 joining during=start", {"starts": {"n1": 1}}, "stayed down"),
        ("status=2 leaving panic", {"starts": {"n1": 2}}, "leaving the cluster: panic: bad index"),
    ],
)
def test_gap_of_a_node_that_left(exit: str, final_state: dict[str, Any], words: str) -> None:
    gaps = find_exit_gaps(make_record(exit, **final_state))
    assert [words in gap.message for gap in gaps] == ([True] if words else [])
