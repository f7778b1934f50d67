"""Every algorithm, and check() as a whole, agrees with trying every order, for every model."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.fakes import reference_objects
from tests.support.generators.any_model import Drawn
from tests.support.generators.small_collections import CollectionDice
from tests.support.oracles import linearizability
from tests.support.oracles.agreement import Said, judge, smallest
from tests.support.seeds import Seeds
from weaklink import MODELS, Register
from weaklink.harness.history.history import History, encode
from weaklink.harness.history.op import INVOKE, OK, Op

COLLECTIONS = ("set", "fifo-queue", "stack", "priority-queue")


def small(name: str, rng: random.Random) -> tuple[Any, History]:
    """A model and a history of it: of any operations, of those that clients are likely to ask for,
    or of what an object really did and sometimes lied about."""
    model: Any = MODELS[name]()
    ways = [lambda: (model, Drawn(rng, model).history(rng.choice((4, 6, 8, 8, 9))))]
    if name in linearizability.DICE:
        ways.append(lambda: (model, linearizability.Dice(rng, model, name).history()))
    if name in COLLECTIONS:
        ways.append(lambda: (model, CollectionDice(rng, model, name).history()))
    if name in reference_objects.OBJECTS:
        ways.append(
            lambda: (
                reference_objects.model_of(name),
                reference_objects.history(rng, reference_objects.OBJECTS[name](rng), 7),
            )
        )
    return rng.choice(ways)()


@pytest.mark.parametrize("name", MODELS)
def test_every_algorithm_agrees_with_trying_every_order(name: str, seeds: Seeds) -> None:
    bad, by = 0, set()
    for seed in seeds(80):
        model, history = small(name, random.Random(f"{name}/{seed}"))
        judged = judge(model, history, thorough=seed % 4 == 0)
        assert judged.wrong is None, explained(model, history, judged.wrong)
        bad += not judged.valid
        by |= set(judged.by)
    assert 0.1 < bad / seeds.cases < 0.8
    assert by > {"frontier", "depth-first", "frontier kernel, by steps"}


def explained(model: Any, history: History, wrong: str) -> str:
    """What is wrong, and the smallest history that shows it, as a file that can be checked."""
    less = smallest(history, lambda less: judge(model, less).wrong is not None)
    return "\n".join([wrong, *(encode(op).decode().strip() for op in less.ops)])


def test_every_operation_of_every_model_is_drawn_with_a_right_answer() -> None:
    for name, make in MODELS.items():
        model = make()
        aliases, left = model.aliases, set(model.fs)
        for case in range(300):
            if not left:
                break
            history = Drawn(random.Random(f"{name}/{case}"), model).history()
            if linearizability.is_linearizable(model, history):
                left -= {aliases.get(op.f, op.f) for op in history.ops if op.type == OK}
        assert not left, name


class Wrong(Register):
    """A register of which the checker is told the wrong kinds."""

    name = "wrong"

    def kind(self, f: str, value: Any, result: Any) -> int:
        return 1  # even writes only look


def test_a_wrong_model_is_found_and_the_history_that_shows_it_is_small() -> None:
    def is_bad(history: History) -> bool:
        return judge(Wrong(), history).wrong is not None

    drawn = (Drawn(random.Random(case), Wrong()).history() for case in range(1000))
    history = next(history for history in drawn if is_bad(history))
    small = smallest(history, is_bad)
    assert is_bad(small)
    assert 0 < sum(op.type == INVOKE for op in small.ops) <= 3


def test_the_oracle_tries_every_order() -> None:
    def ops(*rows: tuple[int, int, str, str, Any]) -> History:
        return History([Op(i, *row) for i, row in enumerate(rows)])

    write = [(0, 0, INVOKE, "write", 1), (9, 0, OK, "write", 1)]
    read = [(1, 1, INVOKE, "read", None), (2, 1, OK, "read", 1)]
    again = [(3, 1, INVOKE, "read", None), (4, 1, OK, "read", None)]
    legal = ops(write[0], *read, write[1])
    assert linearizability.is_linearizable(Register(), legal)
    assert not linearizability.is_linearizable(Register(), ops(write[0], *read, *again, write[1]))
    assert judge(Register(), legal).by["frontier"] == Said(True)
