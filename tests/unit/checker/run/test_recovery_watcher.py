"""Clients continue for long enough to tell a broken server from a correct one."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.support.fakes.model_server import DEFECTS, run_model
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.attempts import ClientPlacement
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.checker.run.recovery import RecoveryAnalysis, SampleDepth
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO, NEMESIS, Op, fail, invoke, ok


def judge_model(seed: int, defect: str) -> set[str]:
    """Return the verdict and the gaps of a run with built-in operations."""
    history, placement = run_model(seed, defect, is_custom=False)
    result = AvailabilityChecker(placement=placement).check(history, UnlimitedBudget())
    return {result.verdict, *(gap.code for gap in result.gaps)}


def test_correct_model_server_passes(seeds: Seeds) -> None:
    for seed in seeds(6):
        assert judge_model(seed, "") == {"valid"}


@pytest.mark.parametrize("defect", DEFECTS)
@pytest.mark.slow
def test_broken_model_server_never_passes(defect: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        assert "invalid" in judge_model(seed, defect)


@pytest.mark.parametrize(("error", "continues"), [("not-leader", False), ("unavailable", True)])
def test_clients_stop_although_a_follower_refuses_a_pinned_writer(
    error: str, continues: bool
) -> None:
    events = [
        Op(0, SECOND, NEMESIS, INFO, "kill", {}),
        Op(1, SECOND, NEMESIS, INFO, "kill", {"state": "installed"}),
        Op(2, 2 * SECOND, NEMESIS, INFO, "start", {}),
        Op(3, 2 * SECOND, NEMESIS, INFO, "start", {"state": "healed"}),
    ]
    calls = []
    for index in range(200):
        op = replace(invoke("write", 1, process=index % 2, time=index * 50 * MS), index=index)
        if op.time > SECOND and index % 5 == 0:
            op = replace(op, node="n2")
            calls.append(Call(op, fail(op, error)))
        else:
            calls.append(Call(op, replace(ok(op, 1), node="n1")))
    placement = ClientPlacement(("n1", "n2"), 2)
    analysis = RecoveryAnalysis(calls, History(events), placement, 5 * SECOND)
    assert analysis.needs_requests(SampleDepth.NODES) == continues
