"""The steps with which an episode brings about its effect."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.fakes.scripted_store import run_script
from weaklink.harness.base.durations import MS, parse_duration
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.nemesis.recorded.episodes import count_episodes, find_episodes
from weaklink.nemesis.recorded.intervals import find_fault_intervals


def run(nemesis: Any, *only: str, **keys: Any) -> History:
    """Return the history of a passing run, with `only` some of the episodes."""
    defaults = {"system": "raft", "workload": "register", "time_limit": "1ms", "concurrency": 12}
    plan = load_plan({"name": "steps", "nemesis": nemesis, **defaults, **keys})
    if only:
        kept = tuple(fault for fault in plan.nemesis if fault.options["episode"] in only)
        plan = replace(plan, nemesis=kept)
    histories = []
    options = RunOptions(
        findings_only=True, on_checked=lambda history, _: histories.append(history)
    )
    assert run_plan(plan, options).exit_code == EXIT_OK
    return histories[0]


def list_new_leaders(history: History, start: int, end: int) -> list[str | None]:
    roles = history.observations("role")
    return [
        event.node for event in roles if event.value[0] == "leader" and start < event.time < end
    ]


@pytest.mark.parametrize("election_timeout", ["300ms", "2s"])
def test_pause_lasts_a_share_of_the_measured_failover(election_timeout: str) -> None:
    isolate = {"episode": "a", "fault": "partition", "targets": "leader", "duration": "100ms"}
    pause = {"episode": "b", "fault": "pause", "targets": "leader", "failovers": 0.25}
    system = {"name": "raft", "election_timeout": election_timeout}
    history = run([isolate, pause], system=system, rate=30)
    _, paused = find_fault_intervals(history)
    failover_time = find_episodes(history)[0].outcome.failover_time
    assert paused.end - paused.start == pytest.approx(failover_time / 4, abs=50 * MS)


def test_delay_follows_the_measured_failover_and_survives_shrinking() -> None:
    isolate = {"episode": "a", "fault": "partition", "targets": "leader", "duration": "100ms"}
    slow = {"episode": "b", "fault": "slow", "targets": "n1", "delay": "1ms", "delay_failovers": 2}
    history = run([isolate, slow], rate=30)
    plan = load_plan({"system": "raft", "workload": "register", "nemesis": [isolate, slow]})
    _, repeated = extract_applied_faults(plan, history)
    delay = 2 * find_episodes(history)[0].outcome.failover_time
    assert parse_duration(repeated.options["delay"]) == delay
    reports = [op.value for op in history.ops if op.f == "start-packet" and "state" in op.value]
    assert [report["max_link_delay"] for report in reports] == [delay]
    assert "delay_failovers" not in repeated.options


def test_labeled_fault_is_healed_while_the_others_last() -> None:
    slow = {"episode": "a", "fault": "slow-disk", "targets": "n1", "duration": "0s"}
    kill = {"episode": "a", "fault": "kill", "label": "down", "duration": "100ms"}
    heal = {"episode": "a", "fault": "none", "heals": ["down"], "duration": "400ms"}
    slowed, killed = find_fault_intervals(run([slow, kill, heal]))
    assert slowed.end - killed.end >= 400 * MS


def test_node_that_was_far_behind_leads_once_it_has_caught_up() -> None:
    history = run("standard", "far-behind", rate=30)
    partition, *_, last_kill = find_fault_intervals(history)
    assert list_new_leaders(history, last_kill.start, last_kill.end) == list(partition.nodes)


def test_followers_recover_from_their_torn_writes_on_healthy_disks() -> None:
    history = run("standard", "torn-write-all", rate=30)
    *slow_disks, tear = find_fault_intervals(history)[:3]
    assert all(slow.end <= tear.end for slow in slow_disks)
    assert "accepted no write" not in str(find_episodes(history)[0].outcome.missed_effects)


def test_manager_restarts_while_a_replica_is_out() -> None:
    history = run("standard", "two-services", system="craq", rate=30)
    partition, kill = find_fault_intervals(history)
    assert partition.nodes[0].startswith("n") and kill.nodes[0].startswith("m")
    assert partition.start < kill.start < kill.end < partition.end


def test_tear_of_a_node_that_has_synced_everything_is_a_missed_effect() -> None:
    pause = {"episode": "a", "fault": "partition", "targets": "follower", "duration": "200ms"}
    (episode,) = find_episodes(run([pause, {"episode": "a", "fault": "torn-write"}]))
    assert episode.outcome.missed_effects == ("no write was torn",)


def test_visit_stands_for_those_that_would_be_alike() -> None:
    ranks = {"one_of": ["busiest", "second-node", "third-node"]}
    faults = [
        {"episode": name, "fault": "pause", "targets": ranks, "duration": "100ms"} for name in "ab"
    ]
    result, history = run_script(lambda request: None, nemesis=faults, time_limit="1ms")
    assert result.exit_code == EXIT_OK
    episodes = find_episodes(history)
    assert [episode.header.name for episode in episodes] == ["a", "a", "a", "b"]
    assert {episode.outcome.nodes for episode in episodes[:3]} == {("n1",), ("n2",), ("n3",)}
    assert count_episodes(episodes).is_complete


def test_busiest_node_is_the_one_that_alone_serves_updates() -> None:
    def refuse_at_followers(request):
        return request.node != "n2" and "status-503"

    faults = [{"episode": name, "fault": "slow", "targets": "busiest"} for name in "ab"]
    _, history = run_script(refuse_at_followers, nemesis=faults, time_limit="1ms")
    assert [episode.outcome.nodes for episode in find_episodes(history)] == [("n2",), ("n2",)]


@pytest.mark.parametrize(
    "link, exit_code", [(["busiest", "second-node"], EXIT_OK), (["n1", "n2"], EXIT_UNKNOWN)]
)
def test_only_a_guessed_link_may_carry_no_messages(link: list[str], exit_code: int) -> None:
    cut = {"episode": "cut", "fault": "partition", "links": [link]}
    result, _ = run_script(lambda _: None, nemesis=[cut], time_limit="1ms")
    assert result.exit_code == exit_code
    is_remarked = "carried no messages" in str(result.last_visit.outcome.missed_effects)
    assert is_remarked == (exit_code == EXIT_OK)
