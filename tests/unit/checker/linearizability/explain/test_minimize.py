"""What makes a core smaller never makes a legal history illegal."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.oracles import linearizability
from tests.support.oracles.linearizability import is_legal
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.base.minimize import fewest
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import Task, forget
from weaklink.checker.linearizability.explain import minimize, verify
from weaklink.checker.linearizability.explain.bounded_check import Trials
from weaklink.checker.linearizability.explain.counterexample import Core
from weaklink.checker.linearizability.explain.from_search import contradicts
from weaklink.checker.linearizability.explain.irrelevant_ops import without_idle
from weaklink.checker.linearizability.explain.relaxed_search import RelaxedSearch
from weaklink.checker.linearizability.explain.start_states import Cuts
from weaklink.checker.linearizability.explain.string_abstraction import live, without_dark
from weaklink.harness.history.history import History


def of(history: History, model: Any) -> list[Task]:
    tasks = encode(history, model, "key").tasks
    return list(tasks[0]) if tasks else []


def some(
    name: str, seeds: Iterator[int], most: int = 8
) -> Iterator[tuple[random.Random, Any, list[Task]]]:
    """A small history of each seed, unless it is empty, with dice and model."""
    for seed in seeds:
        rng, model = random.Random(f"shrink/{name}/{seed}"), MODELS[name]()
        tasks = of(linearizability.Dice(rng, model, name).history(most), model)
        if tasks:
            yield rng, model, tasks


@pytest.mark.parametrize("name", ["register", "cas-register", "kv", "mutex", "kv-append"])
def test_a_core_judged_alone_is_judged_as_by_the_oracle(name: str, seeds: Seeds) -> None:
    bad = 0
    for _, model, tasks in some(name, seeds(60)):
        legal = is_legal(model, tasks)
        assert verify.has_no_order(model, tasks) is not legal, tasks
        bad += not legal
    assert bad > seeds.cases / 8


@pytest.mark.parametrize("name", ["register", "cas-register"])
def test_what_is_dropped_as_idle_makes_no_difference(name: str, seeds: Seeds) -> None:
    dropped = 0
    for rng, model, whole in some(name, seeds(150)):
        tasks = [forget(t) if rng.random() < 0.5 else t for t in whole]
        left = without_idle(model, tasks, [model.initial()])
        dropped += len(left) < len(tasks)
        legal = is_legal(model, tasks)
        assert is_legal(model, left) is legal, (tasks, left)
    assert dropped > seeds.cases / 8


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex"])
def test_keeping_only_some_answers_never_accuses(name: str, seeds: Seeds) -> None:
    cores = 0
    for rng, model, tasks in some(name, seeds(100)):
        if not is_legal(model, tasks):
            continue
        must = [t for t in tasks if t.must]
        if not must:
            continue
        kept = rng.sample(must, rng.randint(1, len(must)))
        core = minimize.core_of(Cuts(model, tasks), kept)
        assert any(is_legal(model, core.tasks, s) for s in core.starts), (tasks, core)
        cores += core.is_cut
    assert cores > seeds.cases / 8


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex"])
def test_an_order_from_anywhere_is_one_from_some_state(name: str, seeds: Seeds) -> None:
    count = {True: 0, False: 0}
    for rng, model, tasks in some(name, seeds(100)):
        starts = Cuts(model, tasks).at(0).starts
        starts = rng.sample(starts, rng.randint(1, len(starts)))
        legal = any(is_legal(model, tasks, s) for s in starts)
        trials = Trials(Unlimited(), 10**6)
        assert trials.has_no_order(model, Core(tasks, starts, 0)) is (not legal), (starts, tasks)
        for start in starts:
            alone = trials.has_no_order(model, Core(tasks, [start], 0))
            assert alone is (not is_legal(model, tasks, start))
        count[legal] += 1
    assert min(count.values()) > seeds.cases / 10


def has_order_without_some(model: Any, start: Any, core: Core) -> bool:
    """By the oracle, for every choice of the operations that may be left out."""
    out = [t.at for t in core.tasks if t.at in core.optional]
    for size in range(len(out) + 1):
        for without in itertools.combinations(out, size):
            if is_legal(model, [t for t in core.tasks if t.at not in without], start):
                return True
    return False


@pytest.mark.parametrize("name", ["register", "cas-register", "kv", "mutex", "kv-append"])
@pytest.mark.parametrize("how", [minimize.shrink, minimize.by_trials])
def test_every_core_contradicts_itself(name: str, how: Any, seeds: Seeds) -> None:
    """The oracle finds no order of the core, from any state that it may begin in."""
    cores = 0
    for _, model, tasks in some(name, seeds(200), 10):
        if is_legal(model, tasks):
            continue
        last = max((t for t in tasks if t.must), key=lambda t: t.ret)
        core = how(Cuts(model, tasks), last, Unlimited())
        assert last.at in {t.at for t in core.tasks}
        for start in core.starts:
            assert not has_order_without_some(model, start, core), (tasks, core)
        assert contradicts(model, core)
        cores += 1
    assert cores > seeds.cases / 8


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex"])
def test_an_order_of_the_history_is_one_whatever_is_kept(name: str, seeds: Seeds) -> None:
    """No legal history has a contradiction, from any moment on, whatever is kept."""
    tried = 0
    for rng, model, tasks in some(name, seeds(100)):
        if not is_legal(model, tasks) or not any(t.must for t in tasks):
            continue
        cuts, moment = Cuts(model, tasks), rng.choice([-1, rng.choice(tasks).call])
        cut = cuts.at(moment)
        after = [t for t in tasks if t.must and t.call >= moment]
        if not cut.starts or not after:
            continue
        tried += 1
        kept = rng.sample(after, rng.randint(1, len(after)))
        search = RelaxedSearch(model, cut, cuts.observes)
        assert search.order(kept) is not None, (
            moment,
            kept,
            tasks,
        )
    assert tried > seeds.cases / 8


def anchored(model: Any, tasks: list[Task], last: Task) -> Core | None:
    hunt = minimize.Hunt(Cuts(model, tasks), last, Unlimited())
    return hunt.smallest(hunt.anchors(), minimize.MOST_ANCHORED)


def test_no_legal_store_of_texts_has_a_core_that_begins_with_an_anchor(seeds: Seeds) -> None:
    tried = 0
    for _, model, tasks in some("kv-append", seeds(100), 12):
        if is_legal(model, tasks):
            for last in (t for t in tasks if t.must):
                assert anchored(model, tasks, last) is None, (tasks, last)
                tried += 1
    assert tried > seeds.cases


def test_a_core_of_texts_that_begins_with_an_anchor_contradicts_itself(seeds: Seeds) -> None:
    cut = 0
    for _, model, tasks in some("kv-append", seeds(100), 10):
        if is_legal(model, tasks):
            continue
        core = anchored(model, tasks, max(tasks, key=returned))
        if core is not None:
            assert not has_order_without_some(model, core.starts[0], core), (tasks, core)
            cut += core.is_cut
    assert cut > seeds.cases / 8


def returned(task: Task) -> int:
    """When a task returned; before all others if it never did."""
    return task.ret if task.must else -1


def test_texts_that_nobody_looks_for_are_as_legal_as_any_other(seeds: Seeds) -> None:
    for _, model, tasks in some("kv-append", seeds(100)):
        alike = live(model, tasks)
        assert is_legal(alike, tasks, "") is is_legal(model, tasks, ""), tasks


def test_what_leads_only_to_texts_that_nobody_looks_for_makes_no_difference(seeds: Seeds) -> None:
    dropped = 0
    for rng, model, whole in some("kv-append", seeds(150)):
        tasks = [forget(t) if rng.random() < 0.5 else t for t in whole]
        optional = frozenset(t.at for t in tasks if not t.must)
        left = without_dark(model, Core(tasks, [""], optional=optional)).tasks
        dropped += len(left) < len(tasks)
        assert is_legal(model, left, "") is is_legal(model, tasks, ""), (tasks, left)
    assert dropped > seeds.cases / 8


def test_all_values_that_nobody_looks_for_are_one() -> None:
    model = MODELS["register"]()
    tasks = [Task("read", None, 3, 0, 1, 0), Task("write", 4, 4, 2, 3, 1)]
    starts = Cuts(model, tasks).at(0).starts
    assert [repr(s[0]) for s in starts] == ["3", "another value"]


def test_the_fewest_are_enough_and_none_of_them_can_go(seeds: Seeds) -> None:
    for seed in seeds(100):
        rng = random.Random(seed)
        ways = [set(rng.sample(range(30), rng.randrange(6))) for _ in range(3)]

        def is_enough(kept: list[int], ways: list[set[int]] = ways) -> bool:
            return any(way.issubset(kept) for way in ways)

        kept = fewest(range(30), is_enough)
        assert kept == sorted(kept) and is_enough(kept)
        assert not any(is_enough([i for i in kept if i != out]) for out in kept)
        assert is_enough(fewest(range(30), is_enough, most=1))
