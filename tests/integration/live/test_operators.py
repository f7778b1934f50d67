"""What operators do to a program while clients go on: restarts, upgrades, backups."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.live.slow_machine import observed
from tests.support.paths import ROOT
from weaklink.harness.base.durations import SECOND
from weaklink.harness.plan.schema import Named
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_result import RunResult

pytestmark = pytest.mark.live

PLAN = ROOT / "docs/examples/kvd.yaml"  # a store of three nodes


@pytest.fixture(autouse=True)
def there(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)


def run(results: Path, fault: dict[str, Any], seed: int = 0, **options: Any) -> RunResult:
    plan = load_plan(PLAN)
    system = Named(plan.system.name, {**plan.system.options, **options})
    name = fault.pop("fault")
    return observed(replace(plan, system=system, nemesis=(Named(name, fault),), seed=seed), results)


def test_rolling_restart_loses_nothing(tmp_path: Path) -> None:
    fault = {"fault": "restart", "targets": "all", "at": "1s", "node_interval": "200ms"}
    came = run(tmp_path, fault)
    assert came.exit == 0
    restarts = came.results["faults-applied"].data["restart"]
    assert restarts["terminated"] == restarts["installed"] > 0


@pytest.mark.real
def test_upgrade_to_a_version_with_a_mistake_is_found(tmp_path: Path) -> None:
    command = load_plan(PLAN).system.options["command"]
    stale = {"command": [*command[:-1], "--bug=stale"]}
    fault = {"fault": "upgrade", "targets": "all", "to": stale, "at": "1s", "node_interval": "0s"}
    verdicts = (
        run(tmp_path / str(seed), {**fault}, seed).results["linearizable"].verdict
        for seed in range(3)
    )
    assert "invalid" in verdicts


def test_upgrade_that_changes_nothing_is_none(tmp_path: Path) -> None:
    fault = {"fault": "upgrade", "targets": "n2", "to": {"timeout": "9s"}, "at": "100ms"}
    plan = replace(load_plan(PLAN), nemesis=(Named(fault.pop("fault"), fault),))
    plan = replace(plan, time_limit=SECOND)
    came = run_plan(plan, RunOptions(results=tmp_path, retention=Retention.HISTORIES))
    assert came.results["faults-applied"].verdict == "unknown"
    assert "n2 would be started as before" in str(came.results["faults-applied"].cause)


def test_cluster_that_begins_anew_from_a_backup_loses_only_what_came_after_it(
    tmp_path: Path,
) -> None:
    log = "{data}/log"
    came = run(
        tmp_path,
        {"fault": "restore", "targets": "n1", "at": "2s", "duration": "2s"},
        backup=["cp", log, "{backup}"],
        restore=["cp", "{backup}", log],
    )
    assert came.exit == 0
    assert came.results["faults-applied"].data["restore"]["restored"] == 3


def test_command_that_fails_while_clients_go_on_is_told(tmp_path: Path) -> None:
    script = "echo {n1}: no such table; exit 3"
    fault = {"fault": "exec", "command": ["sh", "-c", script], "at": "1s"}
    came = run(tmp_path, fault)
    assert came.results["node-crashes"].verdict == "invalid"
    assert "ended with code 3" in str(came.results["node-crashes"].cause)
    assert came.results["linearizable"].verdict == "valid"


def test_commands_of_operators_have_the_users_pythonpath(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", "theirs")
    command = ["sh", "-c", 'echo "<$PYTHONPATH>"; exit 3']
    came = run(tmp_path, {"fault": "exec", "command": command, "at": "100ms"})
    assert "<theirs>" in str(came.results["node-crashes"].cause)


@pytest.mark.real
@pytest.mark.needs("system: etcd")
def test_all_members_of_etcd_are_replaced_while_clients_go_on(tmp_path: Path) -> None:
    fault = Named("replace", {"targets": "all", "at": "1s"})
    plan = load_plan(ROOT / "plans/databases/etcd-faults.yaml")
    came = observed(replace(plan, nemesis=(fault,)), tmp_path)
    assert came.exit == 0
    assert came.results["faults-applied"].data["replace"]["wiped"] == 3


@pytest.mark.real
@pytest.mark.needs("system: etcd", "upgrades and backups of etcd")
@pytest.mark.parametrize("name", ["etcd-restore", "etcd-upgrade-back"])
def test_etcd_does_what_is_known_of_it(name: str, tmp_path: Path) -> None:
    assert observed(load_plan(ROOT / f"plans/databases/{name}.yaml"), tmp_path).exit == 0
