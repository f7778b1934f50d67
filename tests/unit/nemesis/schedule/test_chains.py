"""A fault can follow another, and strike the same nodes."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import NEMESIS, Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults

FIRST = {"fault": "partition", "label": "old", "targets": "leader", "at": "1s", "duration": "1s"}
CHAIN = (
    FIRST,
    {"fault": "pause", "follows": "old", "trigger": "leader", "duration": "10ms"},
    {"fault": "kill", "follows": "old.end", "trigger_delay": "50ms", "targets": "nodes(old)"},
)


def make_plan(*faults: dict[str, Any], **keys: Any) -> Plan:
    base = {"system": "raft", "workload": "register", "nodes": 3, "time_limit": "3s", "rate": 10}
    return load_plan({**base, "driver": "sim", "seed": 1, "nemesis": list(faults), **keys})


def record(plan: Plan) -> History:
    histories: list[History] = []
    options = RunOptions(findings_only=True, on_checked=lambda ops, _: histories.append(ops))
    run_plan(plan, options)
    return histories[0]


def list_reports(history: History, state: str = "installed") -> list[Op]:
    return [op for op in history.ops if op.process == NEMESIS and op.value.get("state") == state]


def list_elections(history: History) -> list[Op]:
    return [op for op in history.ops if op.f == "role" and op.value[0] == "leader"]


def test_steps_wait_for_their_moment_and_select_earlier_nodes() -> None:
    history = record(make_plan(*CHAIN))
    partition, pause, kill = list_reports(history)
    election = next(op for op in list_elections(history) if op.time > partition.time)
    assert list(pause.value["targets"]) == [election.node]
    assert pause.time == election.time + 1 + MS  # Each simulated action takes a millisecond.
    assert (kill.time, kill.value["targets"]) == (2053 * MS, partition.value["targets"])
    assert list_reports(history, "healed")[-1].time > 3000 * MS


def test_shrinker_replaces_a_chain_with_independent_faults_that_repeat_the_run() -> None:
    plan = make_plan(*CHAIN)
    history = record(plan)
    faults = extract_applied_faults(plan, history)
    assert all("at" in fault.options and "label" not in fault.options for fault in faults)
    assert list(record(replace(plan, nemesis=faults)).calls) == list(history.calls)


def test_step_without_its_trigger_starts_only_after_a_timeout() -> None:
    step = {"fault": "kill", "follows": "old", "trigger": "member-added"}
    history = record(make_plan(FIRST, step, step | {"trigger_timeout": "200ms"}))
    assert [op.time // MS for op in list_reports(history)] == [1001, 1202]


def test_chain_begins_when_its_first_step_has_found_its_target() -> None:
    same_nodes = {"fault": "kill", "follows": "old", "targets": "nodes(old)"}
    history = record(make_plan(FIRST | {"at": "0s"}, same_nodes))
    partition, kill = list_reports(history)
    assert partition.value["targets"] == kill.value["targets"] == (list_elections(history)[0].node,)


def test_chain_continues_after_a_skipped_step_which_has_no_nodes() -> None:
    once = {"trigger": "leader", "not_before": "0s", "duration": "1s"}
    skipped = {"fault": "partition", "label": "old", "groups": [["leader"], ["primaries"]], **once}
    same_nodes = {"fault": "kill", "label": "same", "follows": "old", "targets": "nodes(old)"}
    history = record(make_plan(skipped, same_nodes, {"fault": "pause", "follows": "same"}))
    assert [op.f for op in list_reports(history)] == ["pause"]
    assert list_reports(history, "skipped")[1].value["reason"] == "the fault old affected no node"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"follows": "odd"}, "no fault above this one has the label 'odd'"),
        ({"follows": "new", "label": "new"}, "no fault above"),
        ({"follows": "old", "targets": "nodes(odd)"}, "no fault above"),
        ({"targets": "nodes(old)"}, "requires `follows`"),
        ({"label": "old"}, "another fault has the label"),
        ({"label": "new.end"}, "expected only letters"),
        ({"follows": "old", "at": "2s"}, "cannot be combined with `follows`"),
        ({"follows": "old", "trigger_timeout": "1s"}, "requires `follows` and `trigger`"),
    ],
)
def test_invalid_step_is_rejected(options: dict[str, Any], message: str) -> None:
    with pytest.raises(PlanError, match=message):
        make_plan(FIRST, {"fault": "kill", **options})
