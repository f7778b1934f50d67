"""A triggered fault is injected when its event occurs, on the node where it occurred."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.paths import ROOT
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build import build
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import NO_THRESHOLDS, Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.nemesis.recorded.intervals import NemesisEvent, nemesis_events
from weaklink.nemesis.runtime.file_operations import FileOperation
from weaklink.nemesis.runtime.triggers import (
    MAX_LINE_BYTES,
    TriggerSet,
    candidate_triggers,
    parse_triggers,
)

PROGRAM_PLAN = ROOT / "docs/examples/kvd.yaml"
RAFT = {"name": "raft", "snapshot_every": 5}
PARTITION_FOLLOWER = {
    "fault": "partition",
    "targets": "follower",
    "at": "500ms",
    "duration": "600ms",
}
MEMBERSHIP_CHANGE = {
    "fault": "membership",
    "targets": "follower",
    "at": "600ms",
    "duration": "400ms",
}


def make_plan(*faults: dict[str, Any], **plan_keys: Any) -> Plan:
    defaults = {"system": RAFT, "workload": "register", "time_limit": "2s", "recovery_time": "1s"}
    loaded = build.load_built_plan(
        {**defaults, "rate": 40, "nemesis": list(faults), **plan_keys}
    ).plan
    return replace(loaded, thresholds=NO_THRESHOLDS)


def run_with_history(plan: Plan) -> tuple[RunResult, History]:
    snapshots: list[Any] = []
    now = datetime.now(UTC)
    result = run_plan(plan, RunOptions(started=now, on_status=lambda _, ops: snapshots.append(ops)))
    return result, History(snapshots[-1])


def run_history(plan: Plan) -> History:
    result, history = run_with_history(plan)
    assert result.exit_code == 0, result.summary
    return history


def kill_events(history: History) -> list[NemesisEvent]:
    return [event for event in nemesis_events(history) if event.f == "kill"]


def client_ops(history: History) -> list[Op]:
    return [op for op in history.ops if op.process != "nemesis"]


@pytest.mark.parametrize(
    ("setup_fault", "trigger", "description"),
    [
        (PARTITION_FOLLOWER, {"sends": "InstallSnapshot"}, "sends InstallSnapshot"),
        (PARTITION_FOLLOWER, {"receives": "installsnapshot"}, "receives InstallSnapshot"),
        (PARTITION_FOLLOWER, {"persists": "Snapshot"}, "persists Snapshot"),
        (PARTITION_FOLLOWER, "snapshot", "says snapshot"),
        (PARTITION_FOLLOWER | {"targets": "leader"}, "leader", "becomes leader"),
        (MEMBERSHIP_CHANGE, "member-added", "is added as a member"),
        (MEMBERSHIP_CHANGE, "member-removed", "is removed as a member"),
    ],
)
@pytest.mark.slow
def test_fault_hits_the_trigger_node_and_replays_with_fixed_times(
    setup_fault, trigger, description
):
    triggered_plan = make_plan(
        setup_fault,
        {"fault": "kill", "trigger": trigger, "not_before": "550ms", "duration": "100ms"},
    )
    first = run_history(triggered_plan)
    (kill,) = kill_events(first)
    assert kill.trigger == f"{kill.nodes[0]} {description}"
    replayed = run_history(
        replace(triggered_plan, nemesis=extract_applied_faults(triggered_plan, first))
    )
    assert client_ops(replayed) == client_ops(first)


def test_power_failure_on_persist_precedes_the_sync():
    fault = {"fault": "lose-unsynced", "trigger": {"persists": "LogSuffix"}, "duration": "100ms"}
    failures = [
        e
        for e in nemesis_events(run_history(make_plan(fault | {"interval": "300ms"})))
        if e.trigger
    ]
    assert 2 <= len(failures) <= 7
    assert all(failure.evidence["lost"] for failure in failures)


@pytest.mark.slow
def test_trigger_that_never_fires_changes_nothing():
    never = {"fault": "kill", "trigger": {"sends": "TimeoutNow"}, "duration": "1s"}
    with_fault = run_history(make_plan(never))
    without_fault = run_history(make_plan())
    assert not kill_events(with_fault)
    end = make_plan().time_limit  # After it, any fault adds the requests that show recovery.
    assert [op.value for op in client_ops(with_fault) if op.time < end] == [
        op.value for op in client_ops(without_fault) if op.time < end
    ]


@pytest.mark.live
@pytest.mark.slow
def test_triggers_fire_with_the_live_driver():
    faults = [
        {"fault": "pause", "trigger": {verb: name}, "not_before": "0s", "duration": "10ms"}
        for verb, name in (
            ("sends", "ToyWriteAck"),
            ("receives", "ToyWrite"),
            ("persists", "ToyWrite"),
        )
    ]
    for time_limit in ("1s", "4s", "16s"):  # A busy machine may not replicate a write in time.
        # The verdict is ignored: if a node stalls, the toy system can return a stale read.
        result, history = run_with_history(
            make_plan(
                *faults, system="toy", driver="live", time_limit=time_limit, recovery_time="0s"
            )
        )
        assert not result.error
        descriptions = {
            event.trigger.partition(" ")[2] for event in nemesis_events(history) if event.trigger
        }
        if len(descriptions) == len(faults):
            break
    assert descriptions == {"sends ToyWriteAck", "receives ToyWrite", "persists ToyWrite"}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"trigger": "leeder"}, "did you mean 'leader'"),
        ({"trigger": "InstallSnapshot"}, "did you mean {sends: InstallSnapshot}"),
        ({"trigger": {"sends": "InstallSnapsho"}}, "did you mean 'InstallSnapshot'"),
        ({"trigger": {"writes": "*"}}, "`writes` triggers are not supported for 'raft'"),
    ],
)
def test_invalid_trigger_gives_one_error_with_a_hint(options, message):
    with pytest.raises(PlanError) as raised:
        make_plan({"fault": "kill", "duration": "1s", **options})
    assert message in str(raised.value)
    assert str(raised.value).count("nemesis.0") == 1


@pytest.mark.parametrize("system", ["toy", "raft", "zookeeper", "craq", "etcd", "program"])
def test_every_fuzzable_trigger_is_valid_in_a_plan(system):
    base = (
        build.load_plan(PROGRAM_PLAN)
        if system == "program"
        else make_plan(system=system, driver="live")
    )
    triggers = candidate_triggers(ResolvedPlan(base).system)
    fault = replace(base.workload, name="kill", options={"trigger": triggers, "duration": "1s"})
    assert not find_plan_errors(replace(base, nemesis=(fault,)))


def test_only_complete_log_lines_and_matching_files_fire_triggers():
    fired: list[str] = []
    trigger = [{"logs": "^compact.ng$"}, {"creates": "*.snap"}, {"writes": "log"}]
    matcher = TriggerSet(
        parse_triggers({"trigger": trigger}), lambda node, _, description: fired.append(description)
    )
    matcher.on_log_output("n1", b"compacting soon\ncompact")
    matcher.on_log_output("n2", b"ing\n")
    matcher.on_file_change("n1", "7.snap", is_new=False)
    assert not fired
    matcher.on_log_output("n1", b"ing\n")
    matcher.on_file_change("n1", "old/7.snap", is_new=True)
    matcher.on_file_change("n1", "wal/log", is_new=False)
    assert fired == ["logs 'compacting'", "creates old/7.snap", "writes wal/log"]


def test_common_record_is_rare_after_an_unusual_message():
    fired = []
    matcher = TriggerSet(["persists rare"], lambda *args: fired.append(args))
    for message in ["AppendEntries"] * 100 + ["InstallSnapshot"]:
        matcher.on_typed_event("n1", "receives", message)
        matcher.on_typed_event("n1", "persists", "SnapshotRecord")
    assert len(fired) == 5 + 1


def test_overlong_log_line_is_truncated():
    fired = []
    matcher = TriggerSet(["logs ^begin.*x$"], lambda *args: fired.append(args))
    for chunk in (b"begin", b"." * MAX_LINE_BYTES, b"x", b"\n", b"begin x\n"):
        matcher.on_log_output("n1", chunk)
    assert len(fired) == 1


def test_rare_file_operation_is_one_that_has_not_yet_followed_the_previous_kind():
    fired = []
    triggers = TriggerSet(["creates rare"], lambda node, _, event: fired.append(f"{node} {event}"))
    paths = ["snap/1.snap", "snap/2.snap", "snap/3.snap", "snap/4.received", "snap/5.snap"]
    for path in paths:
        triggers.on_file_operation("n1", FileOperation("creates", path))
    triggers.on_file_operation("n2", FileOperation("creates", paths[2]))
    expected = [f"n1 creates {path}" for path in paths if path != paths[2]]
    assert fired == [*expected, f"n2 creates {paths[2]}"]
