"""What a database declares for its own search does not change the faults of an application."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.builders.timelines import draw_faults
from weaklink.apps.sweep.sweep_cases import find_sweep_targets
from weaklink.harness.build.build import load_plan
from weaklink.nemesis.scenarios.random_faults import add_random_fault
from weaklink.systems.databases.redis.options import RedisOptions
from weaklink.systems.databases.redis.server import RedisSystem
from weaklink.systems.databases.sql.postgres.options import PostgresOptions
from weaklink.systems.databases.sql.postgres.server import PostgresSystem


@pytest.mark.parametrize(
    ("adapter", "nodes", "options", "is_spared"),
    [
        (PostgresSystem, 1, PostgresOptions(settings={"synchronous_commit": "off"}), False),
        (RedisSystem, 3, RedisOptions(fsync="always"), False),
        (RedisSystem, 1, RedisOptions(fsync="everysec"), True),
    ],
)
def test_sweep_spares_only_volatile_redis(adapter, nodes, options, is_spared):
    targets = find_sweep_targets(adapter(nodes, options), is_simulated=False)
    assert bool(targets.spared) == is_spared


def test_fuzzer_runs_no_maintenance_on_the_database_of_an_application():
    plan = load_plan(Path(__file__).parents[3] / "plans/services/rq-killed.yaml")
    faults = draw_faults(plan, 0, *[add_random_fault] * 100)
    assert len(faults) == 100
    assert "maintenance" not in {fault.name for fault in faults}
