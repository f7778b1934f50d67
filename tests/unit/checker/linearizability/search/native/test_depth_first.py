"""A dive finds an order exactly where there is one, unless it is lost: then the climb goes on from
there."""

from __future__ import annotations

import random

import pytest

from tests.support.generators.registers import STALE, Shape, generate
from tests.support.oracles import linearizability
from tests.support.oracles.linearizability import is_legal
from tests.support.seeds import Seeds
from weaklink import MODELS, CasRegister
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import columns, until
from weaklink.checker.linearizability.search.native import depth_first
from weaklink.checker.linearizability.search.native.frontier import ALL, CUT, DONE, Walk
from weaklink.checker.linearizability.search.native.tables import laid_out
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex", "kv-append"])
def test_a_dive_finds_an_order_exactly_where_there_is_one(
    name: str, monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    monkeypatch.setattr(depth_first, "SLICE", 2)
    named = MODELS[name]()
    ended = {depth_first.DONE: 0, depth_first.DEAD: 0}
    for seed in seeds(100):
        rng = random.Random(f"dive/{name}/{seed}")
        history = linearizability.Dice(rng, named, name).history()
        model = named.of([item[0] for item in linearizability.items(history)])
        found = encode(history, named, "key").tasks
        steps = laid_out(model, columns(found[0])) if found else None
        if steps is None:
            continue
        it = depth_first.Dive(steps.key)
        while (end := it.go()) == depth_first.STOPPED:
            pass
        ended[end] += 1
        where = str(history.ops)
        assert linearizability.is_linearizable(model, history) == (end == depth_first.DONE), where
        assert (it.step == steps.last) == (end == depth_first.DONE)
        if end == depth_first.DEAD:
            tasks = columns(found[0])
            assert it.step == 0 or is_legal(model, until(tasks, steps.ends(it.step - 1))), where
            assert not is_legal(model, until(tasks, steps.ends(it.step))), where
    assert min(ended.values()) > seeds.cases / 10


def test_a_climb_goes_on_from_where_a_dive_was_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """From the choices that it had made by then, as far as it remembers them."""
    for setting, value in {"PATIENCE": 3, "BACK": 4, "CHOICES": 64}.items():
        monkeypatch.setattr(depth_first, setting, value)
    came_on = 0
    for seed in range(120):
        bad = STALE if seed % 2 else None
        shape = Shape(200, 6, cas=True, values=4, unknown=seed % 3 / 100, bad=bad, seed=seed)
        (tasks,) = encode(generate(shape).history(), CasRegister(), "key").tasks
        steps = laid_out(CasRegister(), tasks)
        assert steps is not None
        it = depth_first.Dive(steps.key)
        if it.go() != depth_first.LOST:
            continue
        for mark in it.marks():
            walk = Walk(steps.key)
            walk.begin(mark)
            is_order = walk.run(1 << 40, walk.last, ALL, CUT, 1 << 40) == DONE
            assert not (is_order and bad), (seed, mark.k)
            came_on += is_order
    assert came_on > 50


def test_no_mark_is_where_some_choices_of_the_step_are_forgotten(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """What they took is not marked as taken, and could be taken twice."""
    for setting, value in {"PATIENCE": 5, "BACK": 1, "CHOICES": 4}.items():
        monkeypatch.setattr(depth_first, setting, value)
    calls = [(0, "cas", [1, 0]), (3, "write", 1), (2, "write", 2), (4, "read", None)]
    returns = [(1, "write", 2), (0, "cas", [1, 0]), (2, "write", 2), (4, "read", 1)]
    lines = [
        *((process, INVOKE, f, value) for process, f, value in [*calls, (1, "write", 2)]),
        *((process, OK, f, value) for process, f, value in returns[:2]),
        (1, INVOKE, "read", None),
        *((process, OK, f, value) for process, f, value in returns[2:]),
        (1, OK, "read", 1),
        (3, OK, "write", 1),
    ]
    history = History([Op(i, i, *line) for i, line in enumerate(lines)])
    assert not linearizability.is_linearizable(CasRegister(), history)
    steps = laid_out(CasRegister(), encode(history, CasRegister(), "key").tasks[0])
    assert steps is not None
    it = depth_first.Dive(steps.key)
    assert it.go() == depth_first.LOST
    for mark in it.marks():
        walk = Walk(steps.key)
        walk.begin(mark)
        assert walk.run(1 << 40, walk.last, ALL, CUT, 1 << 40) != DONE
