"""Tests for learning events from live runs, remembering them, and aiming faults at them."""

from __future__ import annotations

import json
import pickle
import re
from collections import Counter
from fnmatch import fnmatchcase
from pathlib import Path
from random import Random
from typing import Any

import pytest

from weaklink.harness.analysis.event_coverage import STARTING, AimedFault, NodeMoment
from weaklink.harness.analysis.file_kinds import generalize_path
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, NEMESIS, WATCH, Op
from weaklink.harness.injection.triggers import TriggerSet
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.building.build import load_plan
from weaklink.harness.runner.building.plan_builder import find_plan_errors
from weaklink.harness.runner.building.resolved_plan import ResolvedPlan
from weaklink.harness.runner.executors.execution import run_catching_errors
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.search.event_tracker import EventTracker
from weaklink.harness.search.learning import memory
from weaklink.harness.search.learning.aiming import AimChooser, is_aimed, randomize_timing
from weaklink.harness.search.learning.event_names import generalize_log_line
from weaklink.harness.search.learning.extraction import (
    EventCollector,
    EventOccurrence,
    extract_events,
    shorten_sync_series,
)
from weaklink.harness.search.learning.memory import EventMemory
from weaklink.harness.search.random_plans.aimed_schedule import AimedSchedule
from weaklink.harness.search.random_plans.experience import Experience
from weaklink.harness.store.file_events import FileEvent, write_file_events
from weaklink.harness.store.learned_events import NO_CAUSE, EventCause, LearnedEvents
from weaklink.harness.store.results_merge import copy_job_results

SYNC = NodeMoment("syncs wal/*.wal", "leader")
REPLAY = NodeMoment("logs replaying the log", STARTING)
KILL_LEADER = EventCause("kill", "leader")


def make_plan(*faults: dict[str, Any], **keys: Any) -> Plan:
    defaults = {"system": "etcd", "driver": "live", "workload": "register", "time_limit": "40s"}
    return load_plan({**defaults, "nemesis": list(faults), **keys})


def make_events(*moments: NodeMoment) -> LearnedEvents:
    events = LearnedEvents(causes=Counter([NO_CAUSE, KILL_LEADER]))
    for moment in moments:
        events.sightings[moment, KILL_LEADER if moment.role == STARTING else NO_CAUSE] = 1
    return events


@pytest.mark.parametrize(
    ("line", "pattern"),
    [
        ('{"level":"warn","msg":"saved snapshot","to":"a b"}', "saved snapshot"),
        ("[24] 2027/01/02 [INF] Listening on 10.77.0.1:4222", "Listening on"),
        ("28:M 02 Jan 2027 * Connection with db.example.org lost.", "Connection with.*lost"),
        ("2027-01-02|00007|raft|INFO|server cafe is leader", "is leader"),
        ("opened file /home/ann/results/data for yrzKKRBu", "opened file.*for"),
        ("logging in with password swordfish", "logging in with"),
        ("logging in as <secret-1> or ${USER}", "logging in as.*or"),
        ("\tat the next frame", ""),
    ],
)
def test_log_pattern_omits_variable_and_private_text(line: str, pattern: str) -> None:
    assert generalize_log_line(line) == pattern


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
        assert re.search(generalize_log_line(text), text)
        assert fnmatchcase(text, generalize_path(text) or "*")


def test_log_trigger_ignores_colors_as_the_saved_log_does() -> None:
    fired = []
    triggers = TriggerSet(["logs became leader"], lambda *event: fired.append(event))
    triggers.on_log_output("n1", b"became \x1b[1mleader\x1b[0m\n")
    assert fired


def extract_from_killed_leader(run_dir: Path, **report: Any) -> LearnedEvents:
    """Return the events of a run whose leader is killed at a sync, and is down from 6 s to 9 s."""
    trigger = {"syncs": "wal/*.wal", "targets": "leader"}
    schedule = {"trigger": trigger, "not_before": "1s", "until": "30s", "duration": "2s"}
    request = {"package": "kill", "trigger": "n1 syncs wal/1.wal", "trigger_time": 4 * SECOND}
    done = {"fault": "kill", "targets": ["n1"]}
    ops = [
        Op(0, 0, WATCH, INFO, "role", ["leader", 1], node="n1"),
        Op(1, 5 * SECOND, NEMESIS, INFO, "kill", request),
        Op(2, 6 * SECOND, NEMESIS, INFO, "kill", {**done, "state": "installed", **report}),
        Op(3, 7 * SECOND, NEMESIS, INFO, "start", {"package": "kill"}),
        Op(4, 9 * SECOND, NEMESIS, INFO, "start", {**done, "state": "healed"}),
        Op(5, 45 * SECOND, WATCH, INFO, "role", ["follower", 2], node="n1"),
    ]
    (run_dir / "n1").mkdir(parents=True)
    log = "first boot\nreplaying the log\nreplayed all entries\nshutting down\n"
    (run_dir / "n1/node.log").write_text(log)
    times = [[1, 0], [3, 10 * SECOND], [4, 45 * SECOND]]
    (run_dir / "n1/log-times.json").write_text(json.dumps(times))
    write_file_events(run_dir, [FileEvent(4 * SECOND, "n1", "syncs", "wal/1.wal")])
    plan = make_plan({"fault": "kill", **schedule}, {"fault": "pause"})
    return extract_events(plan, History(ops), run_dir)


def test_run_yields_its_reachable_moments_with_roles_and_causes(tmp_path: Path) -> None:
    events = extract_from_killed_leader(tmp_path)
    assert events.list_moments() == [REPLAY, SYNC]
    assert events.sightings.keys() >= {(REPLAY, KILL_LEADER), (SYNC, NO_CAUSE)}
    assert events.hits == {AimedFault(SYNC, "kill"): 1}
    assert not events.misses


@pytest.mark.parametrize(
    "report",
    [{"state": "skipped"}, {"delayed_by": "pause"}, {"node_held_for": 1, "hold_expired": True}],
)
def test_skipped_or_delayed_fault_is_a_miss(tmp_path: Path, report: dict[str, Any]) -> None:
    events = extract_from_killed_leader(tmp_path, **report)
    assert not events.hits
    assert events.misses == {AimedFault(SYNC, "kill"): 1}


def test_search_covers_all_combinations_despite_an_event_that_never_fires() -> None:
    never, *others = (NodeMoment(f"syncs {name}") for name in "wxyz")
    events = make_events(never, *others)
    faults = {"": ["kill", "pause", "maintenance compact"]}
    for seed in range(100):
        episode = AimChooser(events, faults, Random(seed)).choose_episode()
        assert episode is not None
        for aim in episode.aims:
            counts = events.misses if aim.moment == never else events.hits
            counts[aim] += 1
        assert len(events.hits) == min(9, events.hits.total())
    assert 3 <= events.misses.total() <= 9


@pytest.mark.parametrize("seed", range(3))
def test_aimed_plan_provokes_its_events_and_has_a_valid_control(seed: int) -> None:
    base = ResolvedPlan(make_plan(time_limit="90s"))
    experience = Experience(events=make_events(SYNC, REPLAY))
    faults = AimedSchedule(base, (), experience, seed, Random(seed)).sample_aimed_run()
    plan = base.with_changes(nemesis=tuple(faults)).plan
    assert not find_plan_errors(plan)
    triggers = [fault.options["trigger"] for fault in plan.nemesis if is_aimed(fault)]
    assert {"syncs": "wal/*.wal", "targets": "leader"} in triggers
    killed = [fault.options["targets"] for fault in faults if fault.name == "kill"]
    starting = [trigger["targets"] for trigger in triggers if "logs" in trigger]
    assert starting and all(node in killed for node in starting)

    control = randomize_timing(plan)
    assert not find_plan_errors(control)
    assert [fault.name for fault in control.nemesis] == [fault.name for fault in faults]
    assert not any("trigger" in fault.options for fault in control.nemesis)


@pytest.mark.parametrize("size", [3, 5])
def test_handover_crashes_the_nodes_on_which_the_next_majority_depends(size: int) -> None:
    base = ResolvedPlan(make_plan(time_limit="180s", nodes=size))
    experience = Experience(events=make_events(SYNC, NodeMoment("creates *.wal", STARTING)))
    faults = AimedSchedule(base, (), experience, 0, Random(0)).sample_aimed_run()
    index = next(index for index, fault in enumerate(faults) if "label" in fault.options)
    steps = faults[index - 2 : index + 2]
    lagging, absent, crashed, sources = (step.options["targets"]["together"] for step in steps)
    assert crashed == lagging
    assert sorted([*lagging, *absent, *sources]) == list(base.system.nodes)
    assert len(absent) < size / 2 < len(absent) + len(lagging)
    assert faults[index].options["trigger"] == {"creates": "*.wal", "targets": lagging[0]}
    plan = base.with_changes(nemesis=tuple(steps)).plan
    assert not find_plan_errors(plan)
    assert not find_plan_errors(randomize_timing(plan))


def test_merged_shards_count_their_shared_past_once(tmp_path: Path) -> None:
    merged = tmp_path / "merged"
    EventMemory(merged, "etcd").add_run(make_events(SYNC))
    shards = [tmp_path / "first", tmp_path / "second"]
    for shard in shards:
        copy_job_results(merged, shard)
        EventMemory(shard, "etcd").add_run(make_events(SYNC))
    for shard in shards:
        copy_job_results(shard, merged)
    assert EventMemory(merged, "etcd").events.sightings == {(SYNC, NO_CAUSE): 3}
    assert not EventMemory(merged, "etcd 3.4.3").events.sightings


def test_remembered_file_events_wait_for_proof_that_this_host_can_hold(tmp_path: Path) -> None:
    EventMemory(tmp_path, "etcd").add_run(make_events(SYNC, REPLAY))
    tonight = EventMemory(tmp_path, "etcd")
    assert tonight.select_usable_events().list_moments() == [REPLAY]
    tonight.add_run(make_events(NodeMoment("syncs db")))
    assert SYNC in tonight.select_usable_events().list_moments()


def test_concurrent_campaigns_add_up_within_the_limit(tmp_path: Path) -> None:
    for campaign in [EventMemory(tmp_path, "etcd") for _ in range(memory.MAX_CAMPAIGNS + 2)]:
        campaign.add_run(make_events(SYNC))
    assert len(list(tmp_path.rglob("*.json"))) == memory.MAX_CAMPAIGNS
    assert EventMemory(tmp_path, "etcd").events.causes[NO_CAUSE] == memory.MAX_CAMPAIGNS


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("{", "["),
        (",1]", ",-1]"),
        ("leader", "${TOKEN}"),
        ("wal/", "${TOKEN}"),
        ("wal/", "../"),
        (SYNC.event, "logs (a|aa)+$"),
    ],
)
def test_damaged_or_hostile_memory_is_ignored(tmp_path: Path, old: str, new: str) -> None:
    EventMemory(tmp_path, "etcd").add_run(make_events(SYNC))
    [path] = tmp_path.rglob("*.json")
    path.write_text(path.read_text().replace(old, new))
    assert not EventMemory(tmp_path, "etcd").events.list_moments()


def test_simulated_run_has_coverage_but_no_memory(tmp_path: Path) -> None:
    fault = {"fault": "kill", "trigger": "leader", "not_before": "0s", "duration": "100ms"}
    plan = make_plan(fault, system="raft", driver="sim", time_limit="2s", rate=10)
    result = run_plan(plan)
    assert result.trigger_hits == {AimedFault(NodeMoment("leader", "leader"), "kill")}
    tracker = EventTracker([plan], tmp_path)
    tracker.add_run(plan, result)
    assert tracker.summarize()["raft"].hit_events == ["leader"]
    assert tracker.get_events(plan) == LearnedEvents()


def test_worker_collects_events_before_the_run_is_discarded(tmp_path: Path) -> None:
    collector = EventCollector(make_plan(driver_options={"record_file_events": True}))
    options = collector.attach(RunOptions(results_dir=tmp_path, retention=Retention.NONE))
    run_catching_errors(make_plan(system="raft", driver="sim", time_limit="1s", rate=10), options)
    assert pickle.loads(pickle.dumps(collector.events)).causes == {NO_CAUSE: 1}


@pytest.mark.parametrize(
    ("verb", "count", "gap", "kept"),
    [("syncs", 20, MS, 2), ("syncs", 4, MS, 4), ("syncs", 20, SECOND, 20), ("renames", 20, MS, 20)],
)
def test_only_a_long_and_rapid_series_of_syncs_is_shortened(
    verb: str, count: int, gap: int, kept: int
) -> None:
    calls = [EventOccurrence("n1", index * gap, f"{verb} file{index}") for index in range(count)]
    assert len(shorten_sync_series(calls)) == kept
