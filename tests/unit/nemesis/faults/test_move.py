"""Tests of the `move-shards` fault."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.fakes.nemesis_cluster import FakeFaultCluster, make_fault_package
from tests.support.options import option_errors
from weaklink.harness.history.op import Op
from weaklink.nemesis.actions import ActionResult, RunAdminOp
from weaklink.nemesis.faults.membership import SLOT_COUNT, ShardMoveNemesis

MOVED = ActionResult(True, "", {"type": "ok", "value": [3, 9, 0, 1]})
ALREADY_THERE = ActionResult(True, "", {"type": "ok", "value": []})
TIMED_OUT = ActionResult(False, "timeout", {"type": "info", "value": None})
REJECTED = ActionResult(False, "refused", {"type": "fail", "value": None})


def apply_fault(
    fault: ShardMoveNemesis, f: str, *outcomes: ActionResult, seed: int = 1
) -> tuple[list[Any], dict[str, Any]]:
    """Run a fault operation, responding to its actions with `outcomes`.

    Returns the `(f, value)` of each request that got an outcome, and the completion's value.
    """
    op = Op(0, 0, "nemesis", "info", f, {"package": "move-shards", "targets": "one"})
    planned = fault.plan_actions(op, FakeFaultCluster(3).view(), Random(seed))
    actions: list[RunAdminOp] = []
    delivered: list[ActionResult] = []
    try:
        actions.append(next(planned))
        for outcome in outcomes:
            delivered.append(outcome)
            actions.append(planned.send(outcome))
    except StopIteration:
        pass
    completion = fault.complete_op(op, actions[: len(delivered)], delivered)
    return [
        (action.op.f, action.op.value) for action in actions[: len(delivered)]
    ], completion.value


def test_move_is_started_and_then_awaited() -> None:
    fault = ShardMoveNemesis()
    started, report = apply_fault(fault, "start-move", MOVED)
    assert (report["state"], report["description"]) == (
        "installed",
        "slots 3 to 9 from chain 0 to 1",
    )
    finished, report = apply_fault(fault, "stop-move", MOVED)
    assert [f for f, _ in started + finished] == ["begin-move", "move-range"]
    assert started[0][1] == finished[0][1]
    assert (report["state"], report["evidence"]) == ("healed", {"moved": 1})


def test_range_already_at_destination_moves_to_another_shard() -> None:
    requests, report = apply_fault(ShardMoveNemesis(shards=3), "start-move", ALREADY_THERE, MOVED)
    assert report["state"] == "installed"
    (_, first), (_, second) = requests
    assert first[:2] == second[:2] and first[2] != second[2]


def test_indeterminate_move_is_completed() -> None:
    fault = ShardMoveNemesis()
    _, report = apply_fault(fault, "start-move", TIMED_OUT)
    assert report["state"] == "skipped"
    finished, _ = apply_fault(fault, "stop-move", MOVED)
    assert [f for f, _ in finished] == ["move-range"]


@pytest.mark.parametrize("outcome", [TIMED_OUT, REJECTED])
def test_unfinished_move_is_retried_and_blocks_new_moves(outcome: ActionResult) -> None:
    fault = ShardMoveNemesis()
    apply_fault(fault, "start-move", MOVED)
    apply_fault(fault, "stop-move", outcome)
    assert apply_fault(fault, "start-move", MOVED)[0] == []
    assert len(apply_fault(fault, "stop-move", MOVED)[0]) == 1
    assert apply_fault(fault, "stop-move", MOVED)[0] == []


def test_ranges_contain_only_existing_slots() -> None:
    for seed in range(200):
        requests, _ = apply_fault(
            ShardMoveNemesis(shards=4, min_slots=5), "start-move", MOVED, seed=seed
        )
        first, last, shard = requests[0][1]
        assert 0 <= first and first + 4 <= last < SLOT_COUNT and 0 <= shard < 4


def test_too_many_slots_are_rejected() -> None:
    assert option_errors(make_fault_package, "move-shards", slots=65) == [("slots", "out-of-range")]
