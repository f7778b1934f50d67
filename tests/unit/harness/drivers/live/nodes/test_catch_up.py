"""A replica that lags is waited for or reported as behind, and one that is stuck disagrees."""

from __future__ import annotations

import pytest

from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.convergence import ConvergenceChecker
from weaklink.harness.drivers.live.nodes.catch_up import CatchUpTracker
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.interfaces.state_machine import make_node_state

WRITES = 100


@pytest.mark.parametrize(
    ("writes_per_s", "stops_at", "third_replica", "codes"),
    [
        (5, WRITES, WRITES, []),
        (1, WRITES, WRITES, ["replica-behind"]),
        (0, WRITES, WRITES, ["replicas-diverged"]),
        (5, WRITES - 1, WRITES, ["replicas-diverged"]),
        (1, WRITES, WRITES - 1, ["replicas-diverged"]),
    ],
)
def test_verdict_on_a_follower_with_a_backlog(
    writes_per_s: int, stops_at: int, third_replica: int, codes: list[str]
) -> None:
    def dump(now_s: int) -> dict[str, NodeState]:
        applied = {"n1": WRITES, "n2": min(stops_at, now_s * writes_per_s), "n3": third_replica}
        return {node: make_node_state([], count) for node, count in applied.items()}

    now_s = 0
    tracker = CatchUpTracker(dump(now_s), now_s, quiet_s=10)
    while tracker.list_awaited_nodes():
        now_s += 1
        tracker.record(dump(now_s), now_s)

    history = History([], node_states=tracker.get_final_states())
    result = ConvergenceChecker().check(history, UnlimitedBudget())
    assert [finding.code for finding in result.findings] == codes
    assert tracker.measure_catch_ups() == ({} if codes else {"n2": 20})


@pytest.mark.parametrize(("allowed_lag_s", "waited_s"), [(0, 10), (30, 30), (300, 90)])
def test_follower_that_stands_still_is_awaited_for_the_allowed_lag(
    allowed_lag_s: int, waited_s: int
) -> None:
    def dump(now_s: int) -> dict[str, NodeState]:
        applied = {"n1": WRITES, "n2": WRITES if now_s >= 90 else 0}
        return {node: make_node_state([], count) for node, count in applied.items()}

    now_s = 0
    tracker = CatchUpTracker(dump(now_s), now_s, quiet_s=10, allowed_lag_s=allowed_lag_s)
    while tracker.list_awaited_nodes():
        now_s += 1
        tracker.record(dump(now_s), now_s)

    assert now_s == waited_s
    assert tracker.measure_catch_ups() == ({"n2": 90} if allowed_lag_s > 90 else {})
