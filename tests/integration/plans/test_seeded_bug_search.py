"""Hunts: how long they go on, what they keep, and that they go on where they were."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from weaklink.bugs import command, hunts
from weaklink.bugs.command import _all_of, _plans_of
from weaklink.bugs.hunts import FEW, MANY, Ledger, Trial, hunt, tally
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.contracts.state_machine import Core
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.seeded_bugs import workload_bugs
from weaklink.systems.toy import Toy


def short(name: str, **fields: object) -> Plan:
    return replace(load_plan(bundled_plan(name)), **{"time_limit": 3 * SECOND, **fields})


def trials(*hit_after: int) -> list[Trial]:
    """Hunts that hit in their trial of this number (from 1)."""
    return [
        Trial(c, n, "p", n, 1.0, accused_by="linearizable" if n + 1 == last else "")
        for c, last in enumerate(hit_after)
        for n in range(last)
    ]


def test_a_trial_that_is_not_as_expected_is_accused_by_its_checker() -> None:
    plan = short("toy-split-brain", expect={}, time_limit=12 * SECOND)
    hit = next(t for seed in range(20) if (t := hunts.trial_of(plan, seed, 0, 0)).accused_by)
    assert hit.accused_by == "linearizable"
    assert hit.cause and hit.ok > 0 and hit.cpu_s > 0


def test_a_trial_as_expected_is_not_accused() -> None:
    trial = hunts.trial_of(short("craq-kill-tail", nemesis=()), 1, 0, 0)
    assert (trial.accused_by, trial.unknown) == ("", False)


def test_a_node_that_ends_by_itself_is_accused_but_for_what_is_planted_in_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plan = short("toy-split-brain")
    system = replace(plan.system, name=f"{__name__}:Crashing", options={})
    trial = hunts.trial_of(replace(plan, system=system), 1, 0, 0)
    assert trial.accused_by == "invariants"
    assert "n1 ended by itself with KeyError in " in trial.cause
    assert "Broken.start, line " in trial.cause and ": 'a node broke'" in trial.cause
    exec("def start(self, *_): raise KeyError", planted := {"__name__": "weaklink.bugs.toy"})
    monkeypatch.setattr(Broken, "start", planted["start"])
    with pytest.raises(AssertionError, match="a mistake in what is planted"):
        hunts.trial_of(replace(plan, system=system), 1, 0, 0)


def test_an_error_of_ours_is_raised() -> None:
    plan = short("toy-split-brain", workload=Named("register", {"keys": "many"}))
    with pytest.raises(PlanError, match="keys"):
        hunts.trial_of(plan, 1, 0, 0)


def test_trials_of_other_planted_bugs_do_not_count(tmp_path: Path) -> None:
    (tmp_path / "bench/bugs").mkdir(parents=True)
    before = hunts.state_of(tmp_path)
    (tmp_path / "bench/bugs/craq.py").write_text("VARIANTS = {}")
    assert hunts.state_of(tmp_path) != before


def test_the_table_of_bugs_names_the_system_that_each_is_planted_in() -> None:
    for system, rooms in {"raft": {"raft"}, "zookeeper": {"zookeeper", "raft"}}.items():
        assert {bug.room for bug in command._all_of(system, ()).values()} == rooms


def test_an_early_first_hit_asks_for_ten_hunts_and_a_late_one_for_three() -> None:
    for made, wanted in ((trials(5), MANY), (trials(40), FEW)):
        assert hunts._wanted(made, 300) == wanted


def test_a_hunt_goes_on_where_it_was_stopped(tmp_path: Path) -> None:
    plan = short("toy-split-brain", expect={})
    whole = Ledger(tmp_path / "whole.jsonl", "code")
    hunt([plan], whole, 6)
    stopped = Ledger(tmp_path / "stopped.jsonl", "code")
    left = iter([True, True, True, False])
    hunt([plan], stopped, 6, lambda: next(left))
    again = Ledger(tmp_path / "stopped.jsonl", "code")
    assert len(again.trials) == 3
    hunt([plan], again, 6)
    same = [replace(t, cpu_s=0.0) for t in again.trials]
    assert same == [replace(t, cpu_s=0.0) for t in whole.trials]


def test_a_torn_line_is_left_out_and_other_code_begins_afresh(tmp_path: Path) -> None:
    path = tmp_path / "bug.jsonl"
    ledger = Ledger(path, "one")
    for trial in trials(3):
        ledger.add(trial)
    path.write_bytes(path.read_bytes()[:-5])
    assert len(Ledger(path, "one").trials) == 2
    assert Ledger(path, "two").trials == []
    assert msgspec.json.decode(path.read_bytes().split(b"\n")[0]) == {"code": "two"}
    assert path.with_suffix(".old").exists()


def test_the_median_is_over_all_hunts_also_those_that_missed() -> None:
    found = tally(trials(2, 8, 4), limit=300)
    assert (found.hunts, found.hits, found.median) == (3, (2, 8, 4), 4)
    missed = [*trials(2), *[Trial(c, n, "p", n, 1.0) for c in (1, 2) for n in range(10)]]
    assert tally(missed, limit=10).median is None
    assert tally(missed, limit=10).hits == (2,)


class Broken:
    """A node that breaks at once."""

    def start(self, stored: Any, now: int) -> Any:
        raise KeyError("a node broke")


class Crashing(Toy):
    """The toy, with such nodes."""

    def node(self, me: str, rng: Random) -> Core:
        return Broken()  # type: ignore[return-value]


def test_search_for_zookeeper_bugs_includes_every_recipe_bug() -> None:
    searched = _all_of("zookeeper", _plans_of("zookeeper"))
    assert workload_bugs() and workload_bugs().keys() <= searched.keys()
