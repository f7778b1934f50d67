"""No broken system passes and no correct one fails, whatever the faults, clients and driver.

The oracle is the construction: each system is known to be broken or correct. Whenever you add a
rule that excuses an error, add the correct behavior that needs it here.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.integration.verdicts.matrix.plans import Combination, build_plan, list_combinations
from tests.integration.verdicts.matrix.store_server import Behavior
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.runner.building.build import load_built_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.run_result import RunResult

CORRECT = (
    Behavior.LEADER_ONLY,
    Behavior.LEADER_ONLY_READS,
    Behavior.LAGGING_FOLLOWER,
    Behavior.FIRST_ELECTION,
)
BROKEN = tuple(behavior for behavior in Behavior if behavior not in CORRECT)
LIVE_IN_CI = (
    "program/live/register/fatal-signal/other-node/pinned",
    "adapter/live/append/leader-only-reads/same-node/pinned",
    "adapter/live/register/lagging-follower/no-fault/in-turn",
)


def list_params(behaviors: tuple[Behavior, ...]) -> list[object]:
    params: list[object] = []
    for combination in list_combinations(behaviors):
        marks = [pytest.mark.quick]
        if combination.driver == "live":
            suite = pytest.mark.slow if str(combination) in LIVE_IN_CI else pytest.mark.real
            marks = [suite, pytest.mark.live]
        params.append(pytest.param(combination, id=str(combination), marks=marks))
    return params


def run_combination(combination: Combination, directory: Path) -> RunResult:
    path = directory / "plan.yaml"
    path.write_text(json.dumps(build_plan(combination, directory)))
    return run_plan(load_built_plan(path), RunOptions(findings_only=True))


@pytest.mark.parametrize("combination", list_params(BROKEN))
def test_broken_system_never_passes(combination: Combination, tmp_path: Path) -> None:
    try:
        run = run_combination(combination, tmp_path)
    except InfrastructureError as error:
        if error.code == ErrorCode.OPERATION_NEVER_SUCCEEDED:
            return
        raise
    assert run.exit_code != EXIT_OK
    if combination.behavior is Behavior.FATAL_SIGNAL:
        assert run.results["node-crashes"].exit_code == EXIT_FAILED, run.summary


@pytest.mark.parametrize("combination", list_params(CORRECT))
def test_correct_system_never_fails(combination: Combination, tmp_path: Path) -> None:
    run = run_combination(combination, tmp_path)
    assert run.exit_code != EXIT_FAILED, run.summary
    if combination.driver == "sim":  # A slow machine may leave a live run with too few operations.
        assert run.exit_code == EXIT_OK, run.summary
