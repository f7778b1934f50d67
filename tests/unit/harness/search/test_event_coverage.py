"""Tests for the events at which faults were injected, and for the kinds of file."""

from __future__ import annotations

from fnmatch import fnmatchcase
from random import Random
from typing import Any

import pytest

from weaklink.harness.analysis.event_coverage import AimedFault
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.file_globs import generalize_path
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.check.trigger_hits import find_trigger_hits
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, NEMESIS, WATCH, Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.event_tracker import EventTracker
from weaklink.nemesis.recorded.intervals import find_fault_intervals
from weaklink.nemesis.runtime.triggers import TriggerSet


def make_plan(*faults: dict[str, Any], **keys: Any) -> Plan:
    defaults = {"system": "raft", "workload": "register", "time_limit": "40s"}
    return load_plan({**defaults, "nemesis": list(faults), **keys})


@pytest.mark.parametrize(
    ("path", "glob"),
    [
        ("$SYS/_js_/S-R3F-yrzKKRBu/snap.1.20", "$SYS/_js_/S-*/snap.*"),
        ("version-2/log.10000000a", "version-*/log.*"),
        ("ib_logfile0", "ib_logfile*"),
        ("n1/${API_ACCESS_KEY}.db", "*/*.db"),
    ],
)
def test_glob_omits_numbers_and_random_names(path: str, glob: str) -> None:
    assert generalize_path(path) == glob


def test_patterns_match_the_texts_that_they_came_from() -> None:
    rng = Random(0)
    pieces = [*" \t.,:;'\"[]()<>{}|/\\$*?-_7é", *[" log ", "Sync", " it's", "INFO", "x"] * 6]
    for _ in range(3000):
        text = "".join(rng.choices(pieces, k=12))
        assert fnmatchcase(text, generalize_path(text) or "*")


def test_log_trigger_ignores_colors_as_the_saved_log_does() -> None:
    fired = []
    triggers = TriggerSet(["logs became leader"], lambda *event: fired.append(event))
    triggers.on_log_output("n1", b"became \x1b[1mleader\x1b[0m\n")
    assert fired


def find_hits(**report: Any) -> frozenset[AimedFault]:
    """Return the hits of a run whose leader is killed at a message, and is down from 6 s to 9 s."""
    trigger = {"sends": "AppendEntries"}
    schedule = {"trigger": trigger, "not_before": "1s", "until": "30s", "duration": "2s"}
    request = {"package": "kill", "trigger": "n1 sends AppendEntries", "trigger_time": 4 * SECOND}
    done = {"fault": "kill", "targets": ["n1"]}
    ops = [
        Op(0, 0, WATCH, INFO, "role", ["leader", 1], node="n1"),
        Op(1, 5 * SECOND, NEMESIS, INFO, "kill", request),
        Op(2, 6 * SECOND, NEMESIS, INFO, "kill", {**done, "state": "installed", **report}),
        Op(3, 7 * SECOND, NEMESIS, INFO, "start", {"package": "kill"}),
        Op(4, 9 * SECOND, NEMESIS, INFO, "start", {**done, "state": "healed"}),
        Op(5, 45 * SECOND, WATCH, INFO, "role", ["follower", 2], node="n1"),
    ]
    plan = make_plan({"fault": "kill", **schedule}, {"fault": "pause"})
    history = History(ops)
    system = ResolvedPlan(plan).system
    return find_trigger_hits(plan, history, find_fault_intervals(history), system)


def test_hit_has_the_role_of_the_node_at_its_event() -> None:
    assert find_hits() == {AimedFault("sends appendentries", "leader", "kill")}


@pytest.mark.parametrize("report", [{"state": "skipped"}, {"delayed_by": "pause"}])
def test_skipped_or_delayed_fault_is_a_miss(report: dict[str, Any]) -> None:
    assert not find_hits(**report)


def test_simulated_run_has_coverage() -> None:
    fault = {"fault": "kill", "trigger": "leader", "not_before": "0s", "duration": "100ms"}
    plan = make_plan(fault, time_limit="2s", rate=10)
    result = run_plan(plan)
    assert result.trigger_hits == {AimedFault("leader", "leader", "kill")}
    tracker = EventTracker([plan])
    tracker.add_run(plan, result)
    assert tracker.summarize()["raft"].hit_events == ["leader"]
