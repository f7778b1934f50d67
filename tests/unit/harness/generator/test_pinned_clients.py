"""Pinned clients send their operations to the node that a fault targets."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build import build
from weaklink.harness.build.build import load_plan
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import INVOKE, Op
from weaklink.harness.plan.dump import dump_plan

PLAN = {
    "name": "x",
    "system": "raft",
    "workload": {"name": "register", "keys": 2},
    "nemesis": [
        {"fault": "partition", "targets": "n2", "clients": True, "at": "1s", "duration": "500ms"},
        {"fault": "pause", "targets": "n3", "at": "2s", "duration": "500ms"},
    ],
    "time_limit": "3s",
    "rate": 100,
    "concurrency": 10,
    "pinned_clients": {"readers": 2, "writers": 6},
}


def run_invocations(**changes: Any) -> list[Op]:
    """Run the plan, and return the invocations that precede the final reads."""
    test = build.assemble_test(load_plan({**PLAN, **changes}))
    ops = list[Op]()
    test.driver.drive(
        test.driver_config, Interpreter(test.generator, 10, ops.append), lambda status: None
    )
    return [op for op in ops if op.type == INVOKE and op.time < 3 * SECOND]


def thread_index(op: Op) -> int:
    return int(op.process) % 10


@pytest.mark.slow
def test_pinned_clients_idle_until_a_fault_and_then_use_its_node() -> None:
    pinned_ops = [op for op in run_invocations() if thread_index(op) >= 2]
    assert min(op.time for op in pinned_ops) > SECOND
    assert {op.node for op in pinned_ops if op.time < 2 * SECOND} == {"n2"}
    assert {op.node for op in pinned_ops if op.time > 2010 * MS} == {"n3"}
    assert {op.f for op in pinned_ops if thread_index(op) < 4} == {"read"}
    assert {op.f for op in pinned_ops if thread_index(op) >= 4} == {"write"}


def test_pinned_writes_are_spread_over_the_fault() -> None:
    pause = {"fault": "pause", "targets": "all", "at": "500ms", "duration": "3s"}
    ops = run_invocations(system={"name": "raft", "timeout": "3s"}, nemesis=[pause])
    times = [op.time for op in ops if op.f == "write" and thread_index(op) >= 4]
    assert len(times) == 6
    assert times[1] - times[0] < 300 * MS and times[-1] - times[0] > 1500 * MS


@pytest.mark.slow
def test_write_only_workload_leaves_readers_idle() -> None:
    ops = run_invocations(workload={"name": "register", "read_ratio": 0})
    assert len(ops) > 50 and not [op for op in ops if thread_index(op) in (2, 3)]


def test_pinned_clients_are_saved_with_the_plan(tmp_path: Path) -> None:
    plan = load_plan(PLAN)
    (tmp_path / "x.yaml").write_text(dump_plan(plan))
    assert load_plan(tmp_path / "x.yaml").pinned_clients == plan.pinned_clients


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"concurrency": 8}, "8 of the 8 clients are pinned"),
        (
            {"system": "zookeeper", "workload": "zookeeper-lock"},
            "pinned_clients: .*lock cannot be moved",
        ),
        ({"pinned_clients": {"reader": 1}}, "did you mean 'readers'"),
    ],
)
def test_invalid_pinned_clients_are_rejected(changes: dict[str, Any], message: str) -> None:
    with pytest.raises(PlanError, match=message):
        load_plan({**PLAN, **changes})
