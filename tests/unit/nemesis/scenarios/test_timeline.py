"""A timeline estimates when its steps end, and becomes the entries of a valid plan."""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from weaklink.harness.build.build import load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.search.random_plans.run_traits import draw_traits
from weaklink.nemesis.scenarios.timeline import (
    Failovers,
    Injection,
    Moment,
    NodesOf,
    Recurrence,
    Timeline,
)


def make_timeline(name: str = "", failover_ms: float = 100) -> Timeline:
    resolved = ResolvedPlan(load_plan({"system": "raft", "workload": "register"}))
    return Timeline(draw_traits(resolved, (), Random(0), failover_ms=failover_ms), name)


def make_successor_loss() -> Timeline:
    timeline = make_timeline("loss")
    first = timeline.add(Moment(delay=1), Injection("kill", {"targets": "leader"}, 0.5, 1.5))
    takeover = Moment(follows=first, trigger=["leader"], timeout=3, estimate=first.settled)
    options = {"groups": [["trigger-node"], [NodesOf(first)]], "delay": Failovers(0.25)}
    timeline.add(takeover, Injection("packet", options, 2))
    return timeline


def test_times_scale_with_the_failover() -> None:
    timeline = make_timeline(failover_ms=200)
    timeline.include(make_successor_loss(), Moment(delay=4))
    kill, packet = timeline.to_faults()
    assert kill.options == {"label": "loss-1", "targets": "leader", "at": "1s", "duration": "100ms"}
    assert packet.options == {
        "label": "loss-2",
        "groups": [["trigger-node"], ["nodes(loss-1)"]],
        "delay": "50ms",
        "follows": "loss-1",
        "trigger_delay": "0s",
        "trigger": "leader",
        "trigger_timeout": "600ms",
        "duration": "400ms",
    }


def test_trigger_that_follows_no_step_waits_for_the_start_of_its_timeline() -> None:
    part = make_timeline()
    part.add(Moment(trigger=["leader", "candidate"], delay=0.5), Injection("kill", {}))
    timeline = make_timeline()
    timeline.include(part, Moment(delay=20))
    assert timeline.to_faults()[0].options == {
        "not_before": "2s",
        "trigger": ["leader", "candidate"],
        "trigger_delay": "50ms",
    }


def test_fault_recurs_periodically_on_events_or_at_random() -> None:
    timeline = make_timeline()
    timeline.repeat(Recurrence(period=5), Injection("kill", {"targets": ["leader", "one"]}, 2))
    timeline.repeat(Recurrence(trigger="leader", delay=0.0025), Injection("pause", {}, 1))
    timeline.repeat(Recurrence(interval=3), Injection("partition", {}))
    periodic, triggered, random = (fault.options for fault in timeline.to_faults())
    targets = {"one_of": ["leader", "one"]}
    assert periodic == {"targets": targets, "at": "0s", "every": "500ms", "duration": "200ms"}
    assert triggered == {"trigger": "leader", "trigger_delay": "250us", "duration": "100ms"}
    assert random == {"interval": "300ms"}


def test_faults_that_the_run_may_not_use_are_omitted() -> None:
    timeline = Timeline(replace(make_timeline().traits, kinds=frozenset({"kill"})))
    timeline.repeat(Recurrence(interval=3), Injection("partition", {}))
    timeline.add(Moment(), Injection("kill", {"wipe": True}))
    timeline.add(Moment(delay=1), Injection("kill", {}))
    assert [fault.options for fault in timeline.to_faults()] == [{"at": "100ms"}]


def test_short_fault_does_not_become_permanent() -> None:
    timeline = make_timeline("short")
    timeline.add(Moment(), Injection("kill", {}, 0.001))
    assert timeline.to_faults()[0].options["duration"] == "1ms"


def test_settling_includes_an_election_that_outlasts_every_fault() -> None:
    timeline = make_timeline("restart")
    timeline.add(Moment(), Injection("kill", {"targets": "leader"}, 0.25, election_time=2))
    longest = timeline.add(Moment(), Injection("pause", {}, 0.5))
    assert timeline.after_end().time == 0.5
    settled = timeline.after_settling(1)
    assert (settled.follows, settled.awaits_end, settled.time) == (longest, True, 3)


def test_timeline_can_start_after_another() -> None:
    first = make_successor_loss()
    second = make_timeline("next")
    second.add(Moment(delay=1), Injection("pause", {"targets": NodesOf(first.steps[0])}, 1))
    first.include(second, first.after_end(2))
    assert first.after_end().time == 8.5
    faults = first.to_faults()
    entries = [{"fault": fault.name, **fault.options} for fault in faults]
    plan = load_plan({"system": "raft", "workload": "register", "nemesis": entries})
    options = plan.nemesis[-1].options
    assert (options["follows"], options["trigger_delay"]) == ("loss-2.end", "300ms")
