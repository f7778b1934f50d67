"""Tests for state coverage: the cluster's states, and the faults that were active in each."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from weaklink.harness.analysis.state_coverage import find_coverage_points
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, NEMESIS, Op, observation


def fault_op(f: str, state: str, *targets: str) -> Op:
    kind = "kill" if f in ("kill", "start") else "partition"
    value: dict[str, Any] = {"fault": kind, "state": state, "targets": list(targets)}
    return Op(0, 0, NEMESIS, INFO, f, value)


def test_states_are_recorded_with_the_faults_active_in_them() -> None:
    events = [
        observation("role", ["leader", 1], node="n1"),
        observation("role", ["follower", 1], node="n2"),
        fault_op("start-partition", "installed", "n1"),
        observation("role", ["leader", 2], node="n2"),
        fault_op("stop-partition", "healed", "n1"),
        fault_op("kill", "installed", "n1"),
        fault_op("start", "healed", "n1"),
        fault_op("kill", "skipped"),
    ]
    ops = [replace(op, index=index, time=index) for index, op in enumerate(events)]
    assert find_coverage_points(History(ops)) == {
        ("1 leader node", ""),
        ("1 follower node, 1 leader node", ""),
        ("1 follower node, 1 leader node", "partition of leader"),
        ("2 leader nodes", ""),
        ("2 leader nodes", "partition of leader"),
        ("1 leader node", "kill of leader"),
    }
