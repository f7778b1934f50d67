"""Faults that wait for a moment of cores: they come there, and at the node where it came."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.paths import ROOT
from weaklink.harness.analysis.fault_intervals import Event, events
from weaklink.harness.base.errors import PlanError
from weaklink.harness.faults.triggers import LINE, Awaited, moments, moments_of
from weaklink.harness.fuzz.shrinker import explicit
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import NO_THRESHOLDS, Plan
from weaklink.harness.runner import build, plan_info
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions

PROGRAM = ROOT / "docs/examples/kvd.yaml"
RAFT = {"name": "raft", "snapshot_every": 5}
BEHIND = {"fault": "partition", "targets": "follower", "at": "500ms", "duration": "600ms"}
MEMBER = {"fault": "membership", "targets": "follower", "at": "600ms", "duration": "400ms"}


def plan(*faults: dict[str, Any], **more: Any) -> Plan:
    given = {"system": RAFT, "workload": "register", "time_limit": "2s", "recovery_time": "1s"}
    loaded = build.load_built_plan({**given, "rate": 40, "nemesis": list(faults), **more}).plan
    return replace(loaded, thresholds=NO_THRESHOLDS)


def history(plan: Plan) -> History:
    seen: list[Any] = []
    now = datetime.now(UTC)
    came = run_plan(plan, RunOptions(started=now, on_status=lambda _, ops: seen.append(ops)))
    assert came.exit == 0, came.headline
    return History(seen[-1])


def kills(history: History) -> list[Event]:
    return [event for event in events(history) if event.f == "kill"]


def of_clients(history: History) -> list[Op]:
    return [op for op in history.ops if op.process != "nemesis"]


@pytest.mark.parametrize(
    ("before", "when", "words"),
    [
        (BEHIND, {"sends": "Install"}, "sends Install"),
        (BEHIND, {"receives": "install"}, "receives Install"),
        (BEHIND, {"persists": "Snapshot"}, "persists Snapshot"),
        (BEHIND, "snapshot", "says snapshot"),
        (BEHIND | {"targets": "leader"}, "leader", "becomes leader"),
        (MEMBER, "member-added", "is added as a member"),
        (MEMBER, "member-removed", "is removed as a member"),
    ],
)
def test_a_fault_hits_the_node_of_its_moment_and_fixed_times_give_the_same(before, when, words):
    waiting = plan(
        before, {"fault": "kill", "trigger": when, "not_before": "550ms", "duration": "100ms"}
    )
    first = history(waiting)
    (kill,) = kills(first)
    assert kill.moment == f"{kill.nodes[0]} {words}"
    again = history(replace(waiting, nemesis=explicit(waiting, first)))
    assert of_clients(again) == of_clients(first)


def test_a_power_cut_at_a_record_comes_before_its_sync():
    fault = {"fault": "lose-unsynced", "trigger": {"persists": "Suffix"}, "duration": "100ms"}
    cuts = [e for e in events(history(plan(fault | {"interval": "300ms"}))) if e.moment]
    assert 2 <= len(cuts) <= 7
    assert all(cut.proof["lost"] for cut in cuts)


def test_a_moment_that_never_comes_changes_nothing():
    never = {"fault": "kill", "trigger": {"sends": "TimeoutNow"}, "duration": "1s"}
    with_it, without = history(plan(never)), history(plan())
    assert not kills(with_it)
    assert [op.value for op in of_clients(with_it)] == [op.value for op in of_clients(without)]


def test_live_cores_tell_of_their_moments():
    faults = [
        {"fault": "pause", "trigger": {verb: name}, "not_before": "0s", "duration": "10ms"}
        for verb, name in (("sends", "Written"), ("receives", "Write"), ("persists", "Write"))
    ]
    ran = history(plan(*faults, system="toy", driver="live", time_limit="1s", recovery_time="0s"))
    said = {event.moment.partition(" ")[2] for event in events(ran) if event.moment}
    assert said == {"sends Written", "receives Write", "persists Write"}


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"trigger": "leeder"}, "did you mean 'leader'"),
        ({"trigger": "Install"}, "did you mean {sends: Install}"),
        ({"trigger": {"sends": "Instal"}}, "did you mean 'Install'"),
        ({"trigger": {"writes": "*"}}, "`writes` cannot be seen in 'raft'"),
    ],
)
def test_a_wrong_moment_is_one_clear_error(options, words):
    with pytest.raises(PlanError) as raised:
        plan({"fault": "kill", "duration": "1s", **options})
    assert words in str(raised.value)
    assert str(raised.value).count("nemesis.0") == 1


@pytest.mark.parametrize("system", ["toy", "raft", "zookeeper", "craq", "etcd", "program"])
def test_every_moment_worth_drawing_may_stand_in_a_plan(system):
    base = build.load_plan(PROGRAM) if system == "program" else plan(system=system, driver="live")
    worth = moments_of(plan_info.system_of(base))
    fault = replace(base.workload, name="kill", options={"trigger": worth, "duration": "1s"})
    assert not build.validate(replace(base, nemesis=(fault,)))


def test_only_whole_lines_of_a_log_and_files_that_fit_are_moments():
    told: list[str] = []
    when = [{"logs": "^compact.ng$"}, {"creates": "*.snap"}, {"writes": "log"}]
    awaited = Awaited(moments({"trigger": when}), lambda node, _, words: told.append(words))
    awaited.log("n1", b"compacting soon\ncompact")
    awaited.log("n2", b"ing\n")
    awaited.file("n1", "7.snap", is_new=False)
    assert not told
    awaited.log("n1", b"ing\n")
    awaited.file("n1", "old/7.snap", is_new=True)
    awaited.file("n1", "wal/log", is_new=False)
    assert told == ["logs 'compacting'", "creates old/7.snap", "writes wal/log"]


def test_a_common_record_is_rare_after_a_message_that_it_seldom_follows():
    told = []
    awaited = Awaited(["persists rare"], lambda *it: told.append(it))
    for message in ["Append"] * 100 + ["Install"]:
        awaited.named("n1", "receives", message)
        awaited.named("n1", "persists", "Image")
    assert len(told) == 5 + 1


def test_a_line_that_never_ends_is_not_kept_whole():
    told = []
    awaited = Awaited(["logs ^begin.*x$"], lambda *it: told.append(it))
    for more in (b"begin", b"." * LINE, b"x", b"\n", b"begin x\n"):
        awaited.log("n1", more)
    assert len(told) == 1
