"""Every ZooKeeper recipe plan gives its expected verdicts in the simulator."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.oracles.drawn_coordination import draw, find_flaws, select
from tests.support.oracles.recipe_proofs import LockRules
from tests.support.paths import ROOT
from tests.support.seeds import Seeds
from tests.support.suites_plugin import list_variant_params
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.exhibits import ClientPeriod
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.lookup import list_plans_in
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

PLANS = list_plans_in(ROOT / "plans/zookeeper/recipes")
# One plan for each recipe.
SLOW_SUITE_NAMES = (
    "barrier",
    "config",
    "counter",
    "election",
    "list-append",
    "lock-fencing",
    "queue",
)
SLOW_SUITE_PLANS = [path for path in PLANS if path.stem in SLOW_SUITE_NAMES]
STARTED = datetime(2026, 1, 1, tzinfo=UTC)
MAX_OPS = 2000


@pytest.mark.parametrize(
    "path", list_variant_params(PLANS, slow=SLOW_SUITE_PLANS), ids=lambda path: path.stem
)
def test_recipe_plan_gives_its_expected_verdicts(path: Path, seeds: Seeds) -> None:
    for seed in seeds([1]):
        plan = replace(load_plan(path), seed=seed, driver=DriverMode.SIM)
        outcome = run_plan(plan, RunOptions(started=STARTED))
        assert not {name: result for name, result in outcome.results.items() if result.exit_code}
        assert outcome.results["stats"].data["count"] <= MAX_OPS


def test_stale_write_shows_two_clients_and_the_pause_and_expiry_of_the_first() -> None:
    checked: list[tuple[History, Mapping[str, CheckResult]]] = []
    plan = load_plan(ROOT / "plans/zookeeper/recipes/lock-no-fencing.yaml")
    options = RunOptions(on_checked=lambda history, results: checked.append((history, results)))
    run_plan(replace(plan, seed=0, driver=DriverMode.SIM), options)
    ((history, results),) = checked
    anomaly = results["lock"].anomalies[0]
    drawing = draw(anomaly, history)
    assert drawing.arrows and not find_flaws(drawing, LockRules(fenced=False))

    (write,) = select(drawing.ops, "write")
    old, new = sorted(select(drawing.ops, "acquire"), key=lambda op: op.result["token"])
    (pause,) = anomaly.proof.list_exhibits(ClientPeriod)
    (expiry,) = drawing.events
    assert pause.process == old.process == write.process != new.process
    assert write.start <= pause.start < new.end < pause.end <= write.end
    assert (expiry.argument, expiry.session) == ("expired", old.session)
