"""Tests of restarts, upgrades, backups and operator commands under load."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.paths import ROOT
from weaklink.harness.base.durations import SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = [pytest.mark.live, pytest.mark.usefixtures("skip_plots")]

PLAN = ROOT / "docs/examples/kvd.yaml"  # A three-node store.


@pytest.fixture(autouse=True)
def chdir_to_root(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)


def run_with_fault(
    results: Path, fault: dict[str, Any], seed: int = 0, time_limit: str = "8s", **options: Any
) -> RunResult:
    plan = load_plan(PLAN, [f"time_limit={time_limit}"])
    system = ComponentSpec(plan.system.name, {**plan.system.options, **options})
    name = fault.pop("fault")
    return run_until_conclusive(
        replace(plan, system=system, nemesis=(ComponentSpec(name, fault),), seed=seed), results
    )


def test_rolling_restart_loses_nothing(tmp_path: Path) -> None:
    fault = {"fault": "restart", "targets": "all", "at": "1s", "node_interval": "200ms"}
    result = run_with_fault(tmp_path, fault)
    assert result.exit_code == 0
    restarts = result.results["faults-applied"].data["restart"]
    assert restarts["terminated"] == restarts["installed"] > 0


@pytest.mark.real
def test_upgrade_to_buggy_version_is_detected(tmp_path: Path) -> None:
    command = load_plan(PLAN).system.options["command"]
    stale = {"command": [*command[:-1], "--bug=stale"]}
    fault = {"fault": "upgrade", "targets": "all", "to": stale, "at": "1s", "node_interval": "0s"}
    verdicts = (
        run_with_fault(tmp_path / str(seed), {**fault}, seed).results["linearizable"].verdict
        for seed in range(3)
    )
    assert "invalid" in verdicts


def test_no_op_upgrade_is_reported_as_not_applied(tmp_path: Path) -> None:
    fault = {"fault": "upgrade", "targets": "n2", "to": {"timeout": "9s"}, "at": "100ms"}
    plan = replace(load_plan(PLAN), nemesis=(ComponentSpec(fault.pop("fault"), fault),))
    plan = replace(plan, time_limit=SECOND)
    result = run_plan(plan, RunOptions(results_dir=tmp_path, retention=Retention.HISTORIES))
    assert result.results["faults-applied"].verdict == "unknown"
    assert "do not change how n2 is started" in str(result.results["faults-applied"].message)


def test_restore_loses_only_writes_after_backup(
    tmp_path: Path,
) -> None:
    log = "{data}/log"
    result = run_with_fault(
        tmp_path,
        {"fault": "restore", "targets": "n1", "at": "2s", "duration": "2s"},
        backup=["cp", log, "{backup}"],
        restore=["cp", "{backup}", log],
    )
    assert result.exit_code == 0
    assert result.results["faults-applied"].data["restore"]["restored"] == 3


def test_failed_exec_command_is_reported(tmp_path: Path) -> None:
    script = "echo {n1}: no such table; exit 3"
    fault = {"fault": "exec", "command": ["sh", "-c", script], "at": "1s"}
    result = run_with_fault(tmp_path, fault, time_limit="3s")
    assert result.results["node-crashes"].verdict == "invalid"
    assert "exited with code 3" in str(result.results["node-crashes"].message)
    assert result.results["linearizable"].verdict == "valid"


def test_exec_command_inherits_user_pythonpath(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", "theirs")
    command = ["sh", "-c", 'echo "<$PYTHONPATH>"; exit 3']
    fault = {"fault": "exec", "command": command, "at": "100ms"}
    result = run_with_fault(tmp_path, fault, time_limit="1s")
    assert "<theirs>" in str(result.results["node-crashes"].message)


@pytest.mark.real
@pytest.mark.needs("system: etcd")
def test_all_etcd_members_are_replaced_under_load(tmp_path: Path) -> None:
    fault = ComponentSpec("replace", {"targets": "all", "at": "1s"})
    plan = load_plan(ROOT / "plans/databases/etcd-faults.yaml")
    result = run_until_conclusive(replace(plan, nemesis=(fault,)), tmp_path)
    assert result.exit_code == 0
    assert result.results["faults-applied"].data["replace"]["wiped"] == 3


@pytest.mark.real
@pytest.mark.needs("system: etcd", "etcd upgrades and backups")
@pytest.mark.parametrize("name", ["etcd-restore", "etcd-upgrade-back"])
def test_etcd_restore_and_downgrade_match_expected_verdicts(name: str, tmp_path: Path) -> None:
    assert (
        run_until_conclusive(load_plan(ROOT / f"plans/databases/{name}.yaml"), tmp_path).exit_code
        == 0
    )


@pytest.mark.real
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("system", "task", "member"),
    [
        pytest.param("galera", "optimize", "n1", marks=pytest.mark.needs("system: galera")),
        pytest.param("patroni", "vacuum", "leader", marks=pytest.mark.needs("system: patroni")),
    ],
)
def test_sql_cluster_loses_nothing_when_a_member_leaves_and_joins(
    system: str, task: str, member: str, tmp_path: Path
) -> None:
    plan = load_plan(
        {
            "system": system,
            "driver": "live",
            "workload": "set",
            "nemesis": [
                {"fault": "maintenance", "task": task, "at": "1s"},
                {"fault": "membership", "targets": member, "at": "4s", "duration": "2s"},
            ],
            "time_limit": "12s",
            "rate": 30,
        }
    )
    assert run_until_conclusive(plan, tmp_path).exit_code == 0


@pytest.mark.real
@pytest.mark.needs("system: zookeeper-server")
def test_zookeeper_leader_leaves_and_joins_again(tmp_path: Path) -> None:
    plan = load_plan(ROOT / "plans/databases/zookeeper-server-reconfig.yaml")
    result = run_until_conclusive(plan, tmp_path)
    assert result.exit_code == 0
    assert len(result.results["convergence"].data["digests"]) == 3
