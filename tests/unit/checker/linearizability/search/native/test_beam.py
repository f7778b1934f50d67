"""The search from both sides agrees with trying every order, also where all of it is needed: marks
at every step, frontiers of one configuration, windows of one step, and coarse ones."""

from __future__ import annotations

import random

import pytest

from tests.support.oracles import linearizability
from tests.support.oracles.agreement import climbed
from tests.support.oracles.linearizability import is_legal
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import columns, until
from weaklink.checker.linearizability.search.native import beam, depth_first, frontier
from weaklink.checker.linearizability.search.native.beam import partitions, project
from weaklink.checker.linearizability.search.native.frontier import DEAD, JOIN, Walk
from weaklink.checker.linearizability.search.native.tables import laid_out


@pytest.fixture(params=["climb", "dive"])
def narrow(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> None:
    """With a dive before, which is soon lost and forgets, or without one."""
    small = {"BASE": 1, "EVERY": 1, "MOST_MARKS": 4, "SHORT": 1, "BEYOND": 2}
    for name, value in small.items():
        monkeypatch.setattr(beam, name, value)
    monkeypatch.setattr(frontier, "FIRST_ROOM", 2)
    monkeypatch.setattr(frontier, "SLICE", 3)
    small = {"PATIENCE": 3, "CHOICES": 4, "SLICE": 1, "BACK": 1}
    for name, value in small.items() if request.param == "dive" else [("BITS", 0)]:
        monkeypatch.setattr(depth_first, name, value)


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex"])
def test_a_search_from_both_sides_agrees_with_trying_every_order(
    name: str, narrow: None, seeds: Seeds
) -> None:
    named = MODELS[name]()
    bad = decided = dead = 0
    for seed in seeds(80):
        rng = random.Random(f"climb/{name}/{seed}")
        history = linearizability.Dice(rng, named, name).history()
        model = named.of([item[0] for item in linearizability.items(history)])
        found = encode(history, named, "key").tasks
        steps = laid_out(model, columns(found[0])) if found else None
        if steps is None:
            continue
        tasks = columns(found[0])
        where = str(history.ops)
        expected = linearizability.is_linearizable(model, history)
        decided += 1
        bad += not expected
        said = climbed(model, steps)
        assert said.valid == expected, where
        if not expected:
            assert not is_legal(model, until(tasks, said.end)), where
            assert not said.shortest or is_legal(model, until(tasks, said.end - 1)), where
        key = steps.key
        easier = [blocks for apart in (1, 2) for blocks in partitions(len(key.next), apart)]
        made = [project(key, blocks) for blocks in easier]
        for walk, places in [(Walk(key), range(steps.last)), *(m for m in made if m is not None)]:
            for k in range(walk.last + 1):
                walk.begin(walk.window(k))
                if walk.run(1 << 40, walk.last, rng.choice((0, 1, 1000)), JOIN, 1 << 40) == DEAD:
                    dead += 1
                    end = steps.ends(places[walk.step - 1])
                    assert not is_legal(model, until(tasks, end)), where
    assert decided > seeds.cases / 2
    assert 0.2 < bad / decided < 0.8
    assert dead > 20
