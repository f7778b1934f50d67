"""Each excuse covers only what its fault can cause."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.run_plan import run_plan


def run(directory: Path, **plan: Any) -> RunResult:
    path = directory / "plan.yaml"
    path.write_text(json.dumps({"driver": "sim", "workload": "register", **plan}))
    return run_plan(load_built_plan(path))


@pytest.mark.parametrize(
    "system",
    [
        "craq",
        pytest.param("raft", marks=pytest.mark.quick),
        {"name": "zookeeper", "read_mode": "sync"},
    ],
)
def test_delay_that_outlasts_its_healing_is_unknown(system: Any, tmp_path: Path) -> None:
    fault = {"fault": "slow", "targets": "n2", "delay": "60s", "at": "2s", "duration": "2s"}
    plan = {"system": system, "nemesis": [fault], "time_limit": "8s", "rate": 20}

    hasty = run(tmp_path, recovery_time="3s", **plan)
    assert hasty.exit_code == EXIT_UNKNOWN
    assert hasty.results["availability"].has_code("recovery-not-observed")
    assert "recovery_time: 65s" in hasty.remedy and not hasty.evidence.recovery
    assert run(tmp_path, recovery_time="65s", **plan).exit_code == EXIT_OK


@pytest.mark.quick
def test_start_up_does_not_excuse_an_outage_that_an_early_fault_causes(tmp_path: Path) -> None:
    fault = {"fault": "pause", "targets": "all", "at": "0s", "duration": "2s"}
    result = run(
        tmp_path, system="raft", nemesis=[fault], time_limit="4s", limits={"max_outage": "1s"}
    )
    assert result.exit_code == EXIT_FAILED
    assert result.results["limits"].has_code("outage-too-long")


def test_safe_but_unavailable_system_gets_advice_that_works(tmp_path: Path) -> None:
    plan = {
        "system": {"name": "craq", "managers": 1, "ensemble": 0},
        "nemesis": [
            {"fault": "kill", "targets": "manager", "at": "2s"},
            {"fault": "partition", "links": [["head", "middle"]], "at": "3s", "duration": "5s"},
        ],
        "time_limit": "12s",
    }
    result = run(tmp_path, **plan)
    assert result.exit_code == EXIT_UNKNOWN
    assert "min_ok_ops_during_faults: 0" in result.remedy and "duration" not in result.remedy
    assert run(tmp_path, thresholds={"min_ok_ops_during_faults": 0}, **plan).exit_code == EXIT_OK


def test_lock_holder_that_oversleeps_is_no_outage(tmp_path: Path) -> None:
    workload = {"name": "zookeeper-lock", "pause_probability": 0.5}
    result = run(tmp_path, system="zookeeper", workload=workload, time_limit="20s")
    operations = result.evidence.operations
    assert operations["write"].failed and operations["release"].failed
    assert result.results["availability"].data["unserved"] == {}


@pytest.mark.parametrize("step", [1, -1])
def test_final_heals_repair_a_node_that_needs_another_faults_node(
    step: int, tmp_path: Path
) -> None:
    faults = [
        {"fault": "corrupt", "targets": "n1", "at": "2s"},
        {"fault": "kill", "targets": "n2", "wipe": True, "at": "3s"},
    ]
    result = run(tmp_path, system="raft", nodes=3, nemesis=faults[::step], time_limit="4s", rate=30)
    assert result.results["convergence"].verdict == "valid", result.summary
    assert result.results["availability"].verdict == "valid", result.summary
