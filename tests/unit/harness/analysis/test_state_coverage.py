"""What states a system was in, and which faults met them."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from weaklink.harness.analysis.state_coverage import situations
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, NEMESIS, Op, seen


def fault(f: str, state: str, *targets: str) -> Op:
    kind = "kill" if f in ("kill", "start") else "partition"
    value: dict[str, Any] = {"fault": kind, "state": state, "targets": list(targets)}
    return Op(0, 0, NEMESIS, INFO, f, value)


def test_states_are_counted_with_the_faults_that_met_them() -> None:
    lines = [
        seen("role", ["leader", 1], node="n1"),
        seen("role", ["follower", 1], node="n2"),
        fault("start-partition", "installed", "n1"),
        seen("role", ["leader", 2], node="n2"),
        fault("stop-partition", "healed", "n1"),
        fault("kill", "installed", "n1"),
        fault("start", "healed", "n1"),
        fault("kill", "skipped"),
    ]
    ops = [replace(op, index=place, time=place) for place, op in enumerate(lines)]
    assert situations(History(ops)) == {
        ("1 leader", ""),
        ("1 follower, 1 leader", ""),
        ("1 follower, 1 leader", "partition of leader"),
        ("2 leader", ""),
        ("2 leader", "partition of leader"),
        ("1 leader", "kill of leader"),
    }
