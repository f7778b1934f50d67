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
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.generators import GeneratorBuilder
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

CORRECT = (
    Behavior.LEADER_ONLY,
    Behavior.LEADER_ONLY_READS,
    Behavior.LAGGING_FOLLOWER,
    Behavior.FIRST_ELECTION,
)
BROKEN = tuple(behavior for behavior in Behavior if behavior not in CORRECT)
# `make test` simulates every behavior once, with this system, fault and kind of client.
QUICK_SETTING = ("raft", "same-node", "in-turn")
SLOW_LIVE_CASES = (
    "program/live/register/fatal-signal/other-node/pinned",
    "adapter/live/append/leader-only-reads/same-node/pinned",
    "adapter/live/register/lagging-follower/no-fault/in-turn",
)
# Waiting 30 s for broken systems to recover would take half of the simulated combinations' time.
# `recovery_time` would also shorten the wait, but it selects stricter rules.
SHORT_WAIT = 10 * SECOND


def list_params(behaviors: tuple[Behavior, ...]) -> list[object]:
    params: list[object] = []
    for combination in list_combinations(behaviors):
        marks = []
        if (combination.system, combination.context, combination.clients) == QUICK_SETTING:
            marks = [pytest.mark.quick]
        if combination.driver == "live":
            suite = pytest.mark.slow if str(combination) in SLOW_LIVE_CASES else pytest.mark.real
            marks = [suite, pytest.mark.live]
        params.append(pytest.param(combination, id=str(combination), marks=marks))
    return params


def run_combination(combination: Combination, directory: Path) -> RunResult:
    path = directory / "plan.yaml"
    path.write_text(json.dumps(build_plan(combination, directory)))
    return run_plan(load_built_plan(path), RunOptions(findings_only=True))


def run_broken_system(
    combination: Combination, directory: Path, *, waits_briefly: bool
) -> RunResult | None:
    """Return the result, or None if the run was rejected because an operation never succeeded."""
    with pytest.MonkeyPatch.context() as patch:
        if waits_briefly:
            patch.setattr(GeneratorBuilder, "_choose_recovery_timeout", lambda _: SHORT_WAIT)
        try:
            return run_combination(combination, directory)
        except InfrastructureError as error:
            if error.code == ErrorCode.OPERATION_NEVER_SUCCEEDED:
                return None
            raise


@pytest.mark.parametrize("combination", list_params(BROKEN))
def test_broken_system_never_passes(combination: Combination, tmp_path: Path) -> None:
    run = run_broken_system(combination, tmp_path, waits_briefly=combination.driver == "sim")
    if run is None:
        return
    assert run.exit_code != EXIT_OK
    if combination.behavior is Behavior.FATAL_SIGNAL:
        assert run.results["node-crashes"].exit_code == EXIT_FAILED, run.summary


@pytest.mark.real
@pytest.mark.parametrize(
    "combination", [case for case in list_combinations(BROKEN) if case.driver == "sim"], ids=str
)
def test_short_wait_changes_no_verdict(combination: Combination, tmp_path: Path) -> None:
    def find_verdicts(*, waits_briefly: bool) -> object:
        run = run_broken_system(combination, tmp_path, waits_briefly=waits_briefly)
        if run is None:
            return None
        return run.exit_code, {name: check.verdict for name, check in run.results.items()}

    assert find_verdicts(waits_briefly=True) == find_verdicts(waits_briefly=False)


@pytest.mark.parametrize("combination", list_params(CORRECT))
def test_correct_system_never_fails(combination: Combination, tmp_path: Path) -> None:
    run = run_combination(combination, tmp_path)
    assert run.exit_code != EXIT_FAILED, run.summary
    if combination.driver == "sim":  # A slow machine may leave a live run with too few operations.
        assert run.exit_code == EXIT_OK, run.summary
