"""A timeline estimates when its steps end, and becomes the entries of a valid plan."""

from __future__ import annotations

from weaklink.harness.build.build import load_plan
from weaklink.nemesis.scenarios.timeline import Failovers, Injection, Moment, NodesOf, Timeline


def make_successor_loss() -> Timeline:
    timeline = Timeline("loss")
    first = timeline.add(Moment(delay=1), Injection("kill", {"targets": "leader"}, 0.5, 1.5))
    takeover = Moment(follows=first, trigger=["leader"], timeout=3, estimate=first.settled)
    options = {"groups": [["trigger-node"], [NodesOf(first)]], "delay": Failovers(0.25)}
    timeline.add(takeover, Injection("packet", options, 2))
    return timeline


def test_times_scale_with_the_failover() -> None:
    kill, packet = make_successor_loss().to_faults(200, Moment(delay=4))
    assert kill.options == {"label": "loss-1", "targets": "leader", "at": "1s", "duration": "100ms"}
    assert packet.options == {
        "label": "loss-2",
        "groups": [["trigger-node"], ["nodes(loss-1)"]],
        "delay": "50ms",
        "follows": "loss-1",
        "trigger_delay": "0s",
        "trigger": ["leader"],
        "trigger_timeout": "600ms",
        "duration": "400ms",
    }


def test_short_fault_does_not_become_permanent() -> None:
    timeline = Timeline("short")
    timeline.add(Moment(), Injection("kill", {}, 0.001))
    assert timeline.to_faults(100)[0].options["duration"] == "1ms"


def test_settling_includes_an_election_that_outlasts_every_fault() -> None:
    timeline = Timeline("restart")
    timeline.add(Moment(), Injection("kill", {"targets": "leader"}, 0.25, election_time=2))
    longest = timeline.add(Moment(), Injection("pause", {}, 0.5))
    assert timeline.after_end().time == 0.5
    settled = timeline.after_settling(1)
    assert (settled.follows, settled.awaits_end, settled.time) == (longest, True, 3)


def test_timeline_can_start_after_another() -> None:
    first = make_successor_loss()
    second = Timeline("next")
    second.add(Moment(delay=1), Injection("pause", {"targets": NodesOf(first.steps[0])}, 1))
    faults = first.to_faults(100) + second.to_faults(100, first.after_end(2))
    entries = [{"fault": fault.name, **fault.options} for fault in faults]
    plan = load_plan({"system": "raft", "workload": "register", "nemesis": entries})
    options = plan.nemesis[-1].options
    assert (options["follows"], options["trigger_delay"]) == ("loss-2.end", "300ms")
