"""A history gives one account of each node's role and faults, which its log confirms."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.histories import MS, build_history, fault_op, ok_op
from tests.support.seeds import Seeds
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import load_jsonl
from weaklink.harness.history.op import NO_TERM
from weaklink.harness.report.fault_bands import select_overlapping
from weaklink.harness.results.node_logs import LogLine, read_node_log
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.intervals import find_fault_intervals
from weaklink.nemesis.recorded.node_periods import find_node_periods, get_period_at
from weaklink.nemesis.recorded.tenures import find_tenures

LAST_READ = ok_op(99, 100, 0, "read", None)
KILL_N1 = [
    *fault_op(10, "kill", state="installed", targets=["n1"]),
    *fault_op(30, "start", state="healed", targets=["n1"]),
]


def event(time: int, node: str, f: str, value: Any = None) -> list[Any]:
    return [(time, "watch", "info", f, value, {"node": node})]


def list_tenures(*rows: list[Any]) -> list[tuple[str, int, int]]:
    tenures = find_tenures(build_history(*rows, LAST_READ))
    return [(tenure.label, tenure.start // MS, tenure.end // MS) for tenure in tenures]


def test_leadership_of_a_term_ends_at_the_kill() -> None:
    reports = [event(0, "n1", "role", ["leader", 1]), event(40, "n1", "role", ["follower", 1])]
    assert list_tenures(*reports, KILL_N1) == [("epoch 1: leader n1", 0, 10)]


@pytest.mark.parametrize("role", [["leader", 1, 0, NO_TERM], ["tail", 1]])
def test_other_role_is_resumed_unless_another_node_took_it(role: list[Any]) -> None:
    first = event(0, "n1", "role", role)
    assert [span for _, *span in list_tenures(first, KILL_N1)] == [[0, 10], [31, 100]]
    replaced = list_tenures(first, event(20, "n2", "role", role), KILL_N1)
    assert [span for _, *span in replaced] == [[0, 10], [20, 100]]


def test_node_has_no_role_between_its_exit_and_its_comeback() -> None:
    rows = [event(0, "n1", "role", ["tail", 1]), event(5, "n1", "exit"), event(9, "n1", "comeback")]
    periods = find_node_periods(build_history(*rows, LAST_READ))["n1"]
    assert [(p.start // MS, p.role, p.is_from_before_restart, p.faults) for p in periods] == [
        (0, "tail", False, ()),
        (5, "", False, ("crashed",)),
        (9, "tail", True, ()),
    ]


def test_kill_ends_a_pause() -> None:
    history = build_history(fault_op(2, "pause", targets=["n1"]), KILL_N1, LAST_READ)
    periods = find_node_periods(history)["n1"]
    faults = [get_period_at(periods, time * MS).faults for time in (5, 20, 50)]
    assert faults == [("paused",), ("down",), ()]


def test_spare_has_no_tenure_and_names_no_chain() -> None:
    reports = [event(0, "n1", "role", ["head", 2]), event(0, "n4", "role", ["spare", 2, -1])]
    reports.append(event(50, "n1", "role", ["head", 3]))
    assert list_tenures(*reports) == [("epochs 2 to 3: head n1", 0, 100)]


def test_unhealed_fault_outlasts_the_history() -> None:
    history = build_history(fault_op(2, "pause", targets=["n1"]))
    assert get_period_at(find_node_periods(history)["n1"], 500 * MS).faults == ("paused",)
    assert select_overlapping(find_fault_intervals(history), 400 * MS, 500 * MS)


def replay_log(lines: list[LogLine], time: int) -> tuple[bool, str]:
    """Return whether a node was dead at a time, and the role that its process had reported."""
    is_dead = False
    role = ""
    for word, *fields in (line.text.split() for line in lines if line.time <= time):
        if word in ("start", "kill", "crash", "ends:"):
            is_dead = word != "start"
            role = ""
        elif word == "role":
            role = " ".join(fields[:2])
    return is_dead, role


@pytest.mark.parametrize("system", ["raft", "craq"])
def test_periods_agree_with_the_logs(tmp_path: Path, system: str, seeds: Seeds) -> None:
    faults = [
        {"fault": "kill", "targets": "one", "every": "450ms", "duration": "150ms"},
        {"fault": "fill-disk", "targets": "one", "at": "300ms", "duration": "250ms"},
    ]
    keys = {"system": system, "workload": "register", "nemesis": faults, "time_limit": "2s"}
    for seed in seeds(1):
        plan = load_plan({**keys, "rate": 30, "seed": seed})
        options = RunOptions(results_dir=tmp_path, retention=Retention.HISTORIES)
        run_dir = run_plan(plan, options).directory
        assert run_dir
        dead_count = 0
        for node, periods in find_node_periods(load_jsonl(run_dir / "history.jsonl")).items():
            lines = read_node_log(run_dir, node)
            for period in periods:
                if period.end - period.start < 2 * MS:  # A fault's request, or the logs' rounding.
                    continue
                is_dead, role = replay_log(lines, (period.start + period.end) // 2)
                assert period.is_dead == is_dead, period
                dead_count += is_dead
                if period.role and (role or not period.is_from_before_restart):
                    assert role == f"role={period.role} epoch={period.epoch}", period
                elif not period.role:
                    assert not role, period
        assert dead_count
