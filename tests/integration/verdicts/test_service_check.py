"""The parts of the service check that only the live driver has."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tests.integration.verdicts.matrix.store_adapter import Store
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = pytest.mark.live


class UnhealthyStore(Store):
    """Serves all requests, but n2 passes its health check only until the first write."""

    async def ready(self, node: NodeAddress) -> bool:
        return node.name != "n2" or not (Path(self._arguments[0]) / "log").exists()


class SlowlyHealthyStore(Store):
    """After the first write, its health check takes longer than a check at the start may."""

    async def ready(self, node: NodeAddress) -> bool:
        if (Path(self._arguments[0]) / "log").exists():
            await asyncio.sleep(1.5)
        return True


def run_store(store: type[Store], directory: Path) -> tuple[RunResult, History]:
    system = {"directory": str(directory), "behavior": "first-election", "fails_over": False}
    plan: dict[str, Any] = {
        "system": {"name": f"{store.__module__}:{store.__name__}", **system},
        "workload": {"name": "register", "keys": 1},
        "driver": "live",
        "nodes": 2,
        "time_limit": "1s",
        "recovery_time": "1ms",
    }
    histories = []
    options = RunOptions(
        findings_only=True, on_checked=lambda history, _: histories.append(history)
    )
    return run_plan(load_built_plan(plan), options), histories[0]


def test_node_that_serves_must_also_pass_its_health_check(tmp_path: Path) -> None:
    run, _ = run_store(UnhealthyStore, tmp_path)
    [finding] = run.results["availability"].findings
    assert (finding.code, finding.details["nodes"]) == ("node-unhealthy", ["n2"])


def test_slow_health_check_is_no_failure_to_recover(tmp_path: Path) -> None:
    run, _ = run_store(SlowlyHealthyStore, tmp_path)
    assert run.results["availability"].verdict == "valid"


def test_replicas_are_compared_before_the_check_overwrites_their_data(tmp_path: Path) -> None:
    _, history = run_store(Store, tmp_path)
    last_stage = history.observations("stage")[-1]
    late_values = {op.value for op in history.ops[last_stage.index :] if op.f == "write"}
    compared_values = {value for _, _, value in history.node_states["n1"].state}
    assert late_values and compared_values
    assert late_values.isdisjoint(compared_values)
