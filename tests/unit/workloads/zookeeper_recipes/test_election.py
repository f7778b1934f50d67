"""Leader election as clients see it, against a ZooKeeper of one server in memory."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.fakes.recipe_runner import losing, run
from tests.support.fakes.zookeeper_server import World
from tests.support.options import build_workload, invalid_paths
from tests.support.seeds import Seeds
from weaklink.bugs.recipes import VARIANTS
from weaklink.checker.base.budget import Unlimited
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.workloads.zookeeper_recipes.critical_section import Rules
from weaklink.workloads.zookeeper_recipes.election import STOPPED, Candidate, election


def load(seed: int = 1, **options: Any) -> Workload:
    return build_workload(election, nodes=("n1",), rng=Random(seed), **options)


def verdicts(made: Workload, **how: Any) -> dict[str, str]:
    history, _ = run(made, **how)
    return {name: c.check(history, Unlimited()).verdict for name, c in made.checkers.items()}


class Hall:
    """A world, and candidates that are told what to do when (ms)."""

    def __init__(self, **rules: Any) -> None:
        self.world = World(timeout=SECOND, session_timeout=SECOND)
        self._rules = Rules(patience=9 * SECOND, limit=60 * SECOND, **rules)

    def do(self, at: float, process: int, f: str, value: Any = None) -> None:
        name = f"c{process}"
        if name not in self.world.clients:
            self.world.client(name, lambda core: Candidate(core, name, Random(1), self._rules))
        self.world.invoke(name, invoke(f, value, process=process, key=1), at=round(at * MS))

    def ends(self, until: float = 10) -> list[tuple[Any, str, str]]:
        self.world.run(round(until * SECOND))
        ends = [op for op in self.world.history if op.type != "invoke"]
        return [(op.process, op.f, op.type) for op in ends if isinstance(op.process, int)]

    def last(self) -> Op:
        return [op for op in self.world.history if isinstance(op.process, int)][-1]


def test_next_in_line_leads_when_the_leader_resigns():
    hall = Hall()
    hall.do(10, 0, "lead")
    hall.do(30, 1, "lead")
    hall.do(50, 0, "write", 7)
    hall.do(70, 0, "resign")
    assert hall.ends() == [
        (0, "lead", OK),
        (0, "write", OK),
        (0, "resign", OK),
        (1, "lead", OK),
    ]


def test_leader_stops_when_it_hears_that_its_session_has_ended():
    hall = Hall()
    hall.do(10, 0, "lead")
    hall.world.at(50 * MS, lambda: hall.world.expire("c0"))
    hall.do(100, 0, "write", 7)
    assert hall.ends()[-1] == (0, "write", "fail")
    assert hall.last().error == ["unavailable", STOPPED]
    assert hall.world.server.requests["setData"] == hall.world.server.requests["getData"] == 0


def test_leader_whose_session_ends_between_its_look_and_its_write_does_not_write():
    hall = Hall()
    hall.do(10, 0, "lead")
    hall.do(30, 0, "write", 6)
    hall.do(100, 0, "write", 7)
    hall.world.at(round(100.5 * MS), lambda: hall.world.expire("c0"))
    hall.ends()
    assert hall.last().error == ["unavailable", STOPPED]
    assert hall.world.server.znodes["/data-1-a"].data[1] == 6


def test_leader_that_stood_still_past_its_session_stops_and_may_stand_again():
    hall = Hall(freeze=1.0, freeze_for=3 * SECOND)
    hall.do(10, 0, "lead")
    hall.do(30, 1, "lead")
    hall.do(50, 0, "write", 7)
    hall.do(4000, 1, "resign")
    hall.do(4100, 0, "lead")
    assert hall.ends() == [
        (0, "lead", OK),
        (1, "lead", OK),
        (0, "write", "fail"),
        (1, "resign", OK),
        (0, "lead", OK),
    ]


def test_who_does_not_lead_sends_nothing():
    hall = Hall()
    hall.do(10, 0, "write", 7)
    assert hall.ends() == [(0, "write", "fail")]
    assert not hall.world.server.requests


# As a workload, under its own generator


def test_election_is_valid_with_leaders_that_die_or_stand_still(seeds: Seeds):
    for seed in seeds(2):
        found = verdicts(load(seed, pause_probability=0.05, crash_probability=0.05), seed=seed)
        assert set(found.values()) == {"valid"}, found


def test_lost_answers_are_never_taken_for_a_second_leader(seeds: Seeds):
    for seed in seeds(2):
        found = verdicts(load(seed), lose=losing(0.02, seed, requests=True), seed=seed)
        assert "invalid" not in found.values()


def planted(name: str, seed: int = 1, **options: Any) -> Workload:
    made: Workload = VARIANTS[name].make(load(seed, **options))
    return made


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("leader-goes-on", {"pause_probability": 0.1}),
        ("leader-does-not-stop", {"pause_probability": 0.1}),
        ("leader-by-name", {}),
    ],
)
def test_planted_bugs_are_caught(name: str, options: dict[str, Any]):
    assert verdicts(planted(name, **options))["leader"] == "invalid"


@pytest.mark.parametrize("name", ["leader-other-names", "leader-sync-first", "leader-no-guard"])
def test_harmless_variants_are_not_accused(name: str, seeds: Seeds):
    for seed in seeds(1):
        found = verdicts(
            planted(name, seed, pause_probability=0.05, crash_probability=0.02), seed=seed
        )
        assert set(found.values()) == {"valid"}, found


def test_bug_of_another_workload_is_refused():
    with pytest.raises(ValueError, match="goes with election, not 'tree'"):
        VARIANTS["leader-goes-on"].make(
            Workload("tree", frozenset(), None, None, {}),
        )


@pytest.mark.parametrize(
    ("options", "path"),
    [({"pause_probability": 2}, "pause_probability"), ({"terms": 2}, "terms")],
)
def test_invalid_option_is_reported_at_its_path(options: dict[str, Any], path: str):
    assert invalid_paths(load, **options) == [path]
