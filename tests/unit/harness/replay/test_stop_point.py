"""Where a replay stops, and whether it was identical until then."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.replay.guest_stop import compare_until
from weaklink.harness.replay.stop_point import StopPoint, choose_stop_point
from weaklink.harness.results.outcomes import CheckOutcome

OPS = [
    Op(0, 1 * SECOND, 0, "invoke", "write", 1, node="n1"),
    Op(1, 2 * SECOND, 0, "ok", "write", 1, node="n1"),
    Op(2, 3 * SECOND, 0, "invoke", "read", node="n1"),
    Op(3, 4 * SECOND, 0, "ok", "read", 7, node="n2"),
]
HISTORY = History(OPS)


def violated(expected: Verdict = Verdict.VALID, **details: Any) -> CheckOutcome:
    return CheckOutcome(
        Verdict.INVALID, expected, findings=(Finding("code", "wrong", {}, details),)
    )


def test_anomaly_is_the_invocation_of_the_wrong_operation_at_the_node_that_answered() -> None:
    outcomes = {"check": violated(index=2, time_ns=4 * SECOND)}
    point = choose_stop_point("anomaly", "", HISTORY, outcomes)
    assert (point.time, point.node) == (3 * SECOND, "n2")
    assert choose_stop_point("anomaly", "n3", HISTORY, outcomes).node == "n3"


def test_unexpected_violation_comes_before_an_expected_one() -> None:
    outcomes = {"a": violated(Verdict.INVALID, index=0)}
    assert choose_stop_point("anomaly", "", HISTORY, outcomes).time == SECOND
    outcomes["b"] = violated(index=2)
    assert choose_stop_point("anomaly", "", HISTORY, outcomes).time == 3 * SECOND


@pytest.mark.parametrize(("time", "stop"), [(SECOND, 900 * MS), (MS, 0)])
def test_violation_without_an_operation_stops_shortly_before_its_time(time: int, stop: int) -> None:
    point = choose_stop_point("anomaly", "", HISTORY, {"crash": violated(time_ns=time, node="n3")})
    assert point == StopPoint(stop, "n3", "wrong")


@pytest.mark.parametrize(
    ("at", "outcome"),
    [
        ("anomaly", CheckOutcome(Verdict.VALID, Verdict.VALID)),
        ("anomaly", violated()),
        ("4.1s", violated(index=2)),
        ("-1s", violated(index=2)),
        ("soon", violated(index=2)),
    ],
)
def test_point_outside_the_run_is_refused(at: str, outcome: CheckOutcome) -> None:
    with pytest.raises(UserError):
        choose_stop_point(at, "", HISTORY, {"check": outcome})


def test_prefix_of_the_recording_is_identical() -> None:
    assert compare_until(OPS, OPS[:2], 3 * SECOND) is None
    assert compare_until(OPS, OPS[:3], 3 * SECOND) is None


@pytest.mark.parametrize("replayed", [OPS[:1], [OPS[0], replace(OPS[1], time=2 * SECOND + 1)]])
def test_missing_or_changed_event_is_a_difference(replayed: list[Op]) -> None:
    difference = compare_until(OPS, replayed, 3500 * MS)
    assert difference is not None
    assert difference.line == 2
