"""Every ZooKeeper recipe plan gives its expected verdicts in the simulator."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.paths import ROOT
from tests.support.seeds import Seeds
from tests.support.suites_plugin import list_variant_params
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.runner.building.build import load_plan
from weaklink.harness.runner.plans.plan_loader import list_plans_in
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions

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
