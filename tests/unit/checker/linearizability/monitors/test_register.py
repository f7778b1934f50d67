"""Registers with unique values: the exact algorithm against trying every order."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from tests.support.generators.registers import REFUSED, Shape, generate
from tests.support.generators.unique_registers import UniqueDice
from tests.support.oracles.agreement import run
from tests.support.oracles.certificate import verify
from tests.support.oracles.linearizability import is_legal
from tests.support.seeds import Seeds
from weaklink import CasRegister, check
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, until
from weaklink.checker.linearizability.encode.register_values import prepare
from weaklink.checker.linearizability.monitors import register
from weaklink.checker.linearizability.search.common import finished
from weaklink.checker.linearizability.search.frontier import frontier

pytestmark = pytest.mark.usefixtures("speed")


def draw(seed: str, most: int = 8) -> list[Task]:
    tasks = UniqueDice(random.Random(seed)).tasks(most)
    assert prepare(CasRegister(), tasks) is not None
    return tasks


def test_the_shortest_violating_prefix_is_that_of_trying_every_order(seeds: Seeds) -> None:
    bad = silent = 0
    for seed in seeds(1000):
        tasks = draw(f"unique/{seed}")
        end = finished(register.first_violation(CasRegister(), tasks))
        expected = is_legal(CasRegister(), tasks)
        assert (end is None) == expected, tasks
        if end is not None:
            bad += 1
            wrong = register.violation(CasRegister(), tasks, end)
            silent += wrong is None or wrong.kind == register.KEPT
            assert not is_legal(CasRegister(), until(tasks, end)), tasks
            assert is_legal(CasRegister(), until(tasks, end - 1)), tasks
    assert bad > seeds.cases / 6
    assert (
        silent > seeds.cases / 30
    )  # no order only because of refusals that do not say what they saw


@pytest.mark.parametrize(("most", "usual"), [(8, 300), (60, 300), (400, 30)])
def test_longer_keys_are_judged_as_a_search_judges_them(
    most: int, usual: int, seeds: Seeds
) -> None:
    bad = 0
    for seed in seeds(usual):
        tasks = draw(f"kernel/{most}/{seed}", most)
        said = run(frontier, CasRegister(), tasks)
        end = finished(register.first_violation(CasRegister(), tasks))
        assert end == (None if said.valid else said.end), tasks
        bad += end is not None
    assert 0.15 < bad / seeds.cases < 0.9


@pytest.mark.parametrize("bad", [None, REFUSED])
def test_refusals_of_many_clients_are_judged_as_certified(bad: str | None) -> None:
    made = generate(Shape(5_000, 50, cas=True, unknown=0.005, bad=bad))
    verify(made)
    result = check(made.history(), CasRegister, explain=False)
    assert result.verdict == ("invalid" if bad else "valid")
    assert result.data["algorithms"] == {"unique values": 1}


def test_the_operations_of_a_violation_contradict_one_another_alone_and_are_few(
    seeds: Seeds,
) -> None:
    kinds: Counter[str] = Counter()
    searched = 0
    for seed in seeds(1500):
        tasks = draw(f"core/{seed}", 14)
        end = finished(register.first_violation(CasRegister(), tasks))
        if end is None:
            continue
        wrong = register.violation(CasRegister(), tasks, end)
        if wrong is None:
            searched += 1  # refusals that exclude one another
            continue
        kinds[wrong.kind] += 1
        core = register.standalone(wrong, end)
        again = violation_of(core)
        assert again is not None and again.kind == wrong.kind, wrong
        assert not is_legal(CasRegister(), core), wrong
        if not any(task.f == "cas" for task in core):
            assert len(core) <= 6, wrong
        if wrong.kind in (register.BETWEEN, register.INSIDE, register.DOUBLE_CAS):
            for i in range(len(core)):
                less = violation_of([*core[:i], *core[i + 1 :]])
                assert less is None or less.kind != wrong.kind, (wrong, i)
    assert set(kinds) == {
        register.PHANTOM,
        register.IMPOSSIBLE,
        register.DOUBLE_CAS,
        register.CAS_CYCLE,
        register.INSIDE,
        register.BETWEEN,
        register.KEPT,
    }
    assert searched < 0.05 * kinds[register.KEPT]


def test_a_core_that_was_made_smaller_has_the_writes_of_its_compare_and_sets() -> None:
    tasks = draw("core/126946008", 14)
    end = finished(register.first_violation(CasRegister(), tasks))
    assert end is not None
    wrong = register.violation(CasRegister(), tasks, end)
    assert wrong is not None
    core = [tasks[i] for i in wrong.tasks]
    assert sorted(str(task.result) for task in core) == ["(4, 5)", "(6, 7)", "4", "5", "6"]


def violation_of(tasks: list[Task]) -> register.Conflict | None:
    assert prepare(CasRegister(), tasks) is not None
    return register.violation(CasRegister(), tasks, FOREVER - 1)
