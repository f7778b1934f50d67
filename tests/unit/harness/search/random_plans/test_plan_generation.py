"""Generated plans are distinct and valid, and use only faults that the system tolerates."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.paths import bundled_system_plans
from tests.support.seeds import Seeds
from weaklink.harness.base.durations import SECOND, parse_duration
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.cli.main import main
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.random_plans import choose_base_index, generate_plan, select_base_plans
from weaklink.harness.search.random_plans.cluster_config import ensure_lock_contention
from weaklink.nemesis.catalog import STANDARD_FAULTS, get_declared_name
from weaklink.nemesis.validation.limits import may_destroy_data


def base_plans(pattern: str) -> list[Plan]:
    return select_base_plans([load_plan(path) for path in bundled_system_plans(pattern)])


def test_plans_that_expect_an_anomaly_are_not_base_plans() -> None:
    names = {plan.name for plan in base_plans("clock-*.yaml")}
    assert names == {"clock-raft-index", "clock-raft-step-back", "clock-zookeeper"}


@pytest.mark.slow
def test_each_seed_generates_a_distinct_plan_that_round_trips(seeds: Seeds, tmp_path: Path) -> None:
    base = base_plans("craq-*.yaml")
    for seed in seeds(10):
        plan = generate_plan(base, seed)
        assert plan == generate_plan(base, seed) != generate_plan(base, seed + 1)
        assert not find_plan_errors(plan) and plan.nemesis
        (tmp_path / "plan.yaml").write_text(dump_plan(plan))
        reloaded = load_plan(tmp_path / "plan.yaml")
        assert (reloaded.nemesis, reloaded.workload, reloaded.driver_options) == (
            plan.nemesis,
            plan.workload,
            plan.driver_options,
        )


@pytest.mark.slow
def test_system_without_declarations_gets_only_standard_faults(seeds: Seeds) -> None:
    base = [load_plan({"system": "toy", "workload": "register"})]
    names = set()
    for seed in seeds(50):
        for fault in generate_plan(base, seed).nemesis:
            assert fault.name in STANDARD_FAULTS
            if "follows" not in fault.options:  # A step of a chain may wait for an election.
                assert parse_duration(fault.options.get("trigger_delay", 0)) < SECOND
            names.add(fault.name)
    assert names >= {"partition", "packet", "kill", "pause"}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["raft-kv", "raft-lease", "zookeeper-multi", "shard-spread"])
def test_generated_faults_are_exactly_the_tolerated_ones(name: str, seeds: Seeds) -> None:
    base = load_plan(find_bundled_plan(name))
    generated = set()
    varied = set()
    for seed in seeds(150):
        plan = generate_plan([base], seed)
        system = ResolvedPlan(plan).system
        names = {get_declared_name(fault.name, fault.options) for fault in plan.nemesis}
        assert names <= system.capabilities.tolerated_faults.keys()
        assert not may_destroy_data(plan, system)
        generated |= names
        varied |= set(plan.system.options)
    capabilities = ResolvedPlan(base).system.capabilities
    assert generated == capabilities.tolerated_faults.keys()
    assert varied >= capabilities.safe_settings.keys()


@pytest.mark.slow
def test_live_plans_delay_or_lose_packets_but_never_duplicate_them() -> None:
    base = [load_plan(find_bundled_plan("databases/etcd-faults"))]
    faults = [fault for seed in range(60) for fault in generate_plan(base, seed).nemesis]
    options = {name for fault in faults if fault.name == "packet" for name in fault.options}
    assert options & {"delay", "loss", "duplicate"} == {"delay", "loss"}


@pytest.mark.usefixtures("in_process_runs")
@pytest.mark.slow
def test_fuzz_finds_a_bug_and_prints_the_command_to_reproduce_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "split.yaml").write_text("{system: toy, nodes: 2, workload: register, rate: 60}")
    argv = ["fuzz", "split.yaml", "--driver", "sim", "--max-time", "0s", "--seed"]
    seed = next(str(seed) for seed in range(8, 100) if main([*argv, str(seed)]) == 1)
    output = capsys.readouterr().out
    assert f"generated from 1 plan, seed {seed}\n" in output
    assert f"Reproduce: weaklink {' '.join(argv)} {seed}" in output
    assert "not yet; run `weaklink shrink results/fuzz-split/" in output
    assert main([*argv, seed]) == 1
    histories = sorted(tmp_path.glob("results/fuzz-split/2*/history.jsonl"))
    first, second = (path.read_bytes() for path in histories)
    assert first == second


@pytest.mark.slow
def test_generated_config_workload_has_fewer_keys_than_clients() -> None:
    base = [load_plan(find_bundled_plan("recipes/config"))]
    for plan in (generate_plan(base, seed) for seed in range(40)):
        assert plan.workload.options.get("keys", 1) < plan.concurrency


@pytest.mark.slow
def test_short_runs_do_not_overload_a_users_system() -> None:
    system = "weaklink.systems.toy:ToySystem"
    base = load_plan({"system": system, "workload": "register", "rate": 2})
    assert max(generate_plan([base], seed).rate for seed in range(20)) <= 2 * base.rate


def test_short_campaigns_cover_all_base_plans_between_them() -> None:
    base = [*base_plans("zookeeper-[kms]*.yaml"), load_plan(find_bundled_plan("recipes/config"))]
    size = len(base)
    starts = range(0, size * 6_000_000, size * 300_000)
    rounds = [[choose_base_index(base, start + turn) for turn in range(size)] for start in starts]
    assert all(sorted(order) == list(range(size)) for order in rounds)
    assert {index for order in rounds for index in order[: size // 2]} == set(range(size))
    assert sum(choose_base_index(base, seed) == size - 1 for seed in range(3 * size)) == 1


@pytest.mark.slow
def test_most_runs_are_small_and_all_are_bounded_and_varied() -> None:
    base = base_plans("raft-[km]*.yaml")
    plans = [generate_plan(base, seed) for seed in range(400)]
    assert all(plan.driver_options["max_events"] for plan in plans)
    assert all(plan.time_limit <= 60 * SECOND for plan in plans)
    assert 0 < sum(plan.rate * plan.time_limit > 1000 * SECOND for plan in plans) < 20
    assert sum(plan.concurrency <= 4 for plan in plans) >= 5
    faults = [(plan, fault.options) for plan in plans for fault in plan.nemesis]
    assert sum("clients" in str(options.get("links")) for _, options in faults) >= 10
    duplicated = [
        plan for plan, options in faults if "duplicate" in options and options.get("clients", True)
    ]
    assert duplicated
    assert any(fault.name == "membership" for plan in duplicated for fault in plan.nemesis)
    kills = [fault.options for plan in plans for fault in plan.nemesis if fault.name == "kill"]
    assert any(parse_duration(options.get("at", "1s")) == 0 for options in kills)


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "verdict"), [(None, "valid"), ("watch-lowest", "invalid")])
def test_short_lock_run_has_enough_contention_for_a_verdict(bug: str | None, verdict: str) -> None:
    workload = {"name": "zookeeper-lock", **({"bug": bug} if bug else {})}
    settings = {"system": "zookeeper", "workload": workload, "rate": 2, "time_limit": "1s"}
    base = load_plan(settings | {"concurrency": 10, "thresholds": {"min_ok_ops": 0}})
    assert run_plan(base, RunOptions()).results["herd"].verdict == "unknown"
    plan = ensure_lock_contention(ResolvedPlan(base)).plan
    assert run_plan(plan, RunOptions()).results["herd"].verdict == verdict
