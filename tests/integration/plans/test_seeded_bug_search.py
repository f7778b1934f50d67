"""Tests of the search for seeded bugs: its length, saved trials and resumption."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from bench.bugs import cli, search
from bench.bugs.cli import list_plan_names, load_variants
from bench.bugs.search import (
    SEARCHES_IF_QUICK,
    SEARCHES_IF_SLOW,
    BugTrial,
    TrialLog,
    search_for_bug,
    summarize_trials,
)
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.seeded_bugs import workload_bugs
from weaklink.harness.interfaces.state_machine import NodeStateMachine
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.base_plans import load_base_plans
from weaklink.harness.search.random_plans import select_base_plans
from weaklink.systems.toy import ToySystem


def short_plan(name: str, **fields: object) -> Plan:
    return replace(load_plan(find_bundled_plan(name)), **{"time_limit": 3 * SECOND, **fields})


def test_search_generates_the_plans_that_its_reproduce_command_does() -> None:
    searched = select_base_plans(list(map(cli.load_sim_plan, list_plan_names("zookeeper"))))
    fuzzed, _ = load_base_plans(["zookeeper"], PlanOverrides(driver="sim"))
    assert [plan.name for plan in searched] == [plan.name for plan in fuzzed]


def make_trials(*hit_positions: int) -> list[BugTrial]:
    """Build one search per argument, which finds the bug in that trial (counted from 1)."""
    return [
        BugTrial(c, n, "p", n, 1.0, failed_check="linearizable" if n + 1 == last else "")
        for c, last in enumerate(hit_positions)
        for n in range(last)
    ]


def test_failing_trial_names_the_checker_that_detected_it() -> None:
    plan = short_plan("toy-split-brain", expect={}, time_limit=12 * SECOND)
    hit = next(t for seed in range(20) if (t := search.run_trial(plan, seed, 0, 0)).failed_check)
    assert hit.failed_check == "linearizable"
    assert hit.message and hit.ok > 0 and hit.cpu_s > 0


def test_passing_trial_reports_no_violation() -> None:
    trial = search.run_trial(short_plan("craq-kill-tail", nemesis=()), 1, 0, 0)
    assert (trial.failed_check, trial.unknown) == ("", False)


def test_node_crash_is_a_violation_unless_raised_by_seeded_bug_code(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plan = short_plan("toy-split-brain")
    system = replace(plan.system, name=f"{__name__}:Crashing", options={})
    trial = search.run_trial(replace(plan, system=system), 1, 0, 0)
    assert trial.failed_check == "invariants"
    assert "n1 exited unexpectedly with KeyError in " in trial.message
    assert "Broken.start, line " in trial.message and ": 'a node broke'" in trial.message
    exec("def start(self, *_): raise KeyError", namespace := {"__name__": "bench.bugs.toy"})
    monkeypatch.setattr(Broken, "start", namespace["start"])
    with pytest.raises(AssertionError, match="the seeded bug's own code crashed"):
        search.run_trial(replace(plan, system=system), 1, 0, 0)


def test_plan_error_propagates_from_trial() -> None:
    plan = short_plan("toy-split-brain", workload=ComponentSpec("register", {"keys": "many"}))
    with pytest.raises(PlanError, match="keys"):
        search.run_trial(plan, 1, 0, 0)


def test_changing_seeded_bugs_invalidates_saved_trials(tmp_path: Path) -> None:
    (tmp_path / "bench/bugs").mkdir(parents=True)
    before = search.hash_sources(tmp_path)
    (tmp_path / "bench/bugs/craq.py").write_text("VARIANTS = {}")
    assert search.hash_sources(tmp_path) != before


def test_bug_table_names_the_system_of_each_seeded_bug() -> None:
    for system, packages in {"raft": {"raft"}, "zookeeper": {"zookeeper", "raft"}}.items():
        assert {bug.component for bug in cli.load_variants(system, ()).values()} == packages


def test_early_first_hit_needs_ten_searches_and_late_one_three() -> None:
    for completed, expected in (
        (make_trials(5), SEARCHES_IF_QUICK),
        (make_trials(40), SEARCHES_IF_SLOW),
    ):
        assert search._count_required_searches(completed, 300) == expected


def test_interrupted_search_resumes_where_it_stopped(tmp_path: Path) -> None:
    plan = short_plan("toy-split-brain", expect={})
    uninterrupted = TrialLog(tmp_path / "whole.jsonl", "code")
    search_for_bug([plan], uninterrupted, 6)
    stopped = TrialLog(tmp_path / "stopped.jsonl", "code")
    should_continue = iter([True, True, True, False])
    search_for_bug([plan], stopped, 6, lambda: next(should_continue))
    resumed = TrialLog(tmp_path / "stopped.jsonl", "code")
    assert len(resumed.trials) == 3
    search_for_bug([plan], resumed, 6)
    resumed_trials = [replace(t, cpu_s=0.0) for t in resumed.trials]
    assert resumed_trials == [replace(t, cpu_s=0.0) for t in uninterrupted.trials]


def test_torn_line_is_dropped_and_changed_code_resets_saved_trials(tmp_path: Path) -> None:
    path = tmp_path / "bug.jsonl"
    ledger = TrialLog(path, "one")
    for trial in make_trials(3):
        ledger.add(trial)
    path.write_bytes(path.read_bytes()[:-5])
    assert len(TrialLog(path, "one").trials) == 2
    assert TrialLog(path, "two").trials == []
    assert msgspec.json.decode(path.read_bytes().split(b"\n")[0]) == {"code": "two"}
    assert path.with_suffix(".old").exists()


def test_median_includes_searches_that_missed() -> None:
    summary = summarize_trials(make_trials(2, 8, 4), max_trials=300)
    assert (summary.searches, summary.trials_to_hit, summary.median) == (3, (2, 8, 4), 4)
    missed = [*make_trials(2), *[BugTrial(c, n, "p", n, 1.0) for c in (1, 2) for n in range(10)]]
    assert summarize_trials(missed, max_trials=10).median is None
    assert summarize_trials(missed, max_trials=10).trials_to_hit == (2,)


class Broken:
    """A node that crashes on startup."""

    def start(self, stored: Any, now: int) -> Any:
        raise KeyError("a node broke")


class Crashing(ToySystem):
    """A toy system whose nodes crash on startup."""

    def node(self, node_id: str, rng: Random) -> NodeStateMachine:
        return Broken()  # type: ignore[return-value]


def test_search_for_zookeeper_bugs_includes_every_recipe_bug() -> None:
    searched = load_variants("zookeeper", list_plan_names("zookeeper"))
    assert workload_bugs() and workload_bugs().keys() <= searched.keys()


@pytest.mark.parametrize("system", ["craq", "raft", "zookeeper"])
def test_seeded_bugs_load_outside_the_checkout(system: str, tmp_path: Path) -> None:
    code = f"from weaklink.harness.build import seeded_bugs; seeded_bugs.system_bugs({system!r})"
    subprocess.run([sys.executable, "-I", "-c", code], cwd=tmp_path, check=True)
