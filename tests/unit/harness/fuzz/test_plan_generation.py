"""Plans that are drawn: each another one, all of them plans, and within what is promised."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.paths import bundled_system_plans
from tests.support.seeds import Seeds
from weaklink.harness.base.durations import SECOND, duration
from weaklink.harness.cli.main import main
from weaklink.harness.fuzz import drawn, promising
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.runner.build import load_plan, validate
from weaklink.harness.runner.plan_loader import bundled_plan


def plans(pattern: str) -> list[Plan]:
    return promising([load_plan(path) for path in bundled_system_plans(pattern)])


def test_what_expects_an_anomaly_promises_nothing() -> None:
    names = {plan.name for plan in plans("clock-*.yaml")}
    assert names == {"clock-raft-index", "clock-zookeeper"}


def test_each_seed_is_another_plan_that_can_be_written_and_read(
    seeds: Seeds, tmp_path: Path
) -> None:
    base = plans("craq-*.yaml")
    for seed in seeds(10):
        plan = drawn(base, seed)
        assert plan == drawn(base, seed) != drawn(base, seed + 1)
        assert not validate(plan) and plan.nemesis
        (tmp_path / "plan.yaml").write_text(dump_plan(plan))
        again = load_plan(tmp_path / "plan.yaml")
        assert (again.nemesis, again.workload, again.driver_options) == (
            plan.nemesis,
            plan.workload,
            plan.driver_options,
        )


def test_clocks_and_disks_are_left_to_plans_that_have_them(seeds: Seeds) -> None:
    base = plans("raft-[kp]*.yaml")
    faults = {fault.name for seed in seeds(50) for fault in drawn(base, seed).nemesis}
    assert {"partition", "packet", "kill", "pause", "restart"} == faults


def test_a_fault_that_waits_for_a_moment_comes_soon_after_it(seeds: Seeds) -> None:
    base = plans("raft-[kp]*.yaml")
    faults = [fault for seed in seeds(50) for fault in drawn(base, seed).nemesis]
    assert max(duration(fault.options.get("trigger_delay", 0)) for fault in faults) < SECOND


@pytest.mark.usefixtures("here")
def test_a_mistake_is_found_and_kept_with_the_command_that_draws_it_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "split.yaml").write_text("{system: toy, nodes: 2, workload: register, rate: 60}")
    again = ["explore", "split.yaml", "--driver", "sim", "--budget", "0s", "--seed"]
    seed = next(str(seed) for seed in range(8, 100) if main([*again, str(seed)]) == 1)
    said = capsys.readouterr().out
    assert f"drawn from 1 plan, seed {seed}\n" in said
    assert f"again    weaklink {' '.join(again)} {seed}" in said
    assert main([*again, seed]) == 1
    histories = sorted(tmp_path.glob("results/explore-split/2*/history.jsonl"))
    first, second = (path.read_bytes() for path in histories)
    assert first == second


def test_faults_of_services_name_their_service_and_wait_for_no_role_that_never_changes() -> None:
    base = [load_plan(bundled_plan("fixed/saq"), ["driver=sim"])]
    faults = [fault for seed in range(60) for fault in drawn(base, seed).nemesis]
    awaited = [fault.options["trigger"] for fault in faults if "trigger" in fault.options]
    assert awaited
    assert not [moment for moment in awaited if isinstance(moment, str)]
    killed = {str(fault.options["targets"]).rstrip("1") for fault in faults if fault.name == "kill"}
    assert killed - {"trigger-node"} == {"api", "db", "worker"}


def test_no_more_configurations_are_drawn_than_clients_can_write() -> None:
    base = [load_plan(bundled_plan("recipes/config"))]
    for plan in (drawn(base, seed) for seed in range(40)):
        assert plan.workload.options.get("keys", 1) < plan.concurrency
