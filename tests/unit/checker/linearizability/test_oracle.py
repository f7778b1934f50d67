"""Every algorithm, and `check()` as a whole, agrees with brute force for every model."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.fakes import reference_objects
from tests.support.generators.any_model import ModelHistoryGenerator
from tests.support.generators.small_collections import CollectionHistoryGenerator
from tests.support.oracles import linearizability
from tests.support.oracles.algorithm_agreement import (
    AlgorithmVerdict,
    compare_algorithms,
    minimize_history,
)
from tests.support.seeds import Seeds
from weaklink import MODELS, RegisterModel
from weaklink.harness.history.history import History, encode_jsonl_line
from weaklink.harness.history.op import INVOKE, OK, Op

COLLECTIONS = ("set", "fifo-queue", "stack", "priority-queue")


def random_small_case(name: str, rng: random.Random) -> tuple[Any, History]:
    """Return a model and a small history from a randomly chosen generator.

    The generators produce arbitrary operations, typical client operations, or the operations of a
    reference object with some corrupted responses.
    """
    model: Any = MODELS[name]()
    generators = [
        lambda: (model, ModelHistoryGenerator(rng, model).generate(rng.choice((4, 6, 8, 8, 9))))
    ]
    if name in linearizability.GENERATED_MODELS:
        generators.append(
            lambda: (model, linearizability.SmallHistoryGenerator(rng, model, name).generate())
        )
    if name in COLLECTIONS:
        generators.append(lambda: (model, CollectionHistoryGenerator(rng, model, name).generate()))
    if name in reference_objects.REFERENCE_OBJECTS:
        generators.append(
            lambda: (
                reference_objects.make_model(name),
                reference_objects.generate_history(
                    rng, reference_objects.REFERENCE_OBJECTS[name](rng), 7
                ),
            )
        )
    return rng.choice(generators)()


@pytest.mark.parametrize("name", MODELS)
def test_every_algorithm_agrees_with_brute_force(name: str, seeds: Seeds) -> None:
    invalid_count = 0
    algorithms = set()
    for seed in seeds(40):
        model, history = random_small_case(name, random.Random(f"{name}/{seed}"))
        agreement = compare_algorithms(model, history, thorough=seed % 4 == 0)
        assert agreement.disagreement is None, format_disagreement(
            model, history, agreement.disagreement
        )
        if not agreement.valid:
            invalid_count += 1
        algorithms |= set(agreement.verdicts)
    assert 0.1 < invalid_count / seeds.case_count < 0.8
    assert algorithms > {"frontier", "depth-first", "frontier-native, by steps"}


def format_disagreement(model: Any, history: History, disagreement: str) -> str:
    """Return the disagreement followed by a minimized history, as JSON lines."""
    shrunk = minimize_history(
        history, lambda shrunk: compare_algorithms(model, shrunk).disagreement is not None
    )
    return "\n".join([disagreement, *(encode_jsonl_line(op).decode().strip() for op in shrunk.ops)])


def test_generator_covers_every_operation_of_every_model() -> None:
    for name, make in MODELS.items():
        model = make()
        aliases = model.aliases
        uncovered = set(model.operations)
        for case in range(300):
            if not uncovered:
                break
            history = ModelHistoryGenerator(random.Random(f"{name}/{case}"), model).generate()
            if linearizability.is_linearizable(model, history):
                uncovered -= {aliases.get(op.f, op.f) for op in history.ops if op.type == OK}
        assert not uncovered, name


class MisclassifyingRegister(RegisterModel):
    """A register that reports wrong operation kinds to the checker."""

    name = "wrong"

    def kind(self, f: str, value: Any, result: Any) -> int:
        return 1  # Classifies even writes as observers.


def test_faulty_model_is_detected_with_a_small_history() -> None:
    def disagrees(history: History) -> bool:
        return compare_algorithms(MisclassifyingRegister(), history).disagreement is not None

    histories = (
        ModelHistoryGenerator(random.Random(case), MisclassifyingRegister()).generate()
        for case in range(1000)
    )
    history = next(history for history in histories if disagrees(history))
    shrunk = minimize_history(history, disagrees)
    assert disagrees(shrunk)
    assert 0 < sum(op.type == INVOKE for op in shrunk.ops) <= 3


def test_the_oracle_tries_every_order() -> None:
    def ops(*rows: tuple[int, int, str, str, Any]) -> History:
        return History([Op(i, *row) for i, row in enumerate(rows)])

    write = [(0, 0, INVOKE, "write", 1), (9, 0, OK, "write", 1)]
    read = [(1, 1, INVOKE, "read", None), (2, 1, OK, "read", 1)]
    again = [(3, 1, INVOKE, "read", None), (4, 1, OK, "read", None)]
    legal = ops(write[0], *read, write[1])
    assert linearizability.is_linearizable(RegisterModel(), legal)
    assert not linearizability.is_linearizable(
        RegisterModel(), ops(write[0], *read, *again, write[1])
    )
    assert compare_algorithms(RegisterModel(), legal).verdicts["frontier"] == AlgorithmVerdict(True)
