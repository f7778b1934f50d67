"""Tests for finding and verifying the linearization of a valid history."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from tests.support.generators import unique_collections
from tests.support.generators.any_model import ModelHistoryGenerator
from tests.support.seeds import Seeds
from weaklink import check
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.linearizability import witness
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.models import MODELS
from weaklink.checker.models.base import UNKNOWN
from weaklink.checker.models.register import RegisterModel


@pytest.mark.parametrize("name", MODELS)
@pytest.mark.slow
def test_every_valid_history_gets_a_linearization(name: str, seeds: Seeds) -> None:
    for seed in seeds(30):
        history = ModelHistoryGenerator(random.Random(seed), MODELS[name]()).generate()
        result = check(history, name, explain=False, find_linearization=True)
        if result.verdict != "valid":
            assert "linearization" not in result.data
            continue
        found = result.data["linearization"]
        assert all(key["steps"] is not None for key in found), seed
        acknowledged = {call.invoke.index for call in history.calls if call.is_ok}
        ordered = {history.ops[step["index"]].index for key in found for step in key["steps"]}
        assert acknowledged <= ordered, seed


@pytest.mark.parametrize("name", unique_collections.MODELS)
def test_search_recovers_from_an_early_wrong_choice(name: str) -> None:
    model = unique_collections.MODELS[name]
    timed = unique_collections.generate_collection_ops(random.Random(1), model, 400, clients=10)
    ops = unique_collections.to_ranked_ops(timed)
    assert witness.find_linearization(model, ops, UnlimitedBudget())


def test_verification_rejects_each_kind_of_wrong_order() -> None:
    first = Operation("write", 1, 1, 0, 1, 0)
    second = Operation("write", 2, 2, 2, 5, 1)
    read = Operation("read", None, 2, 3, 4, 2)
    lost = Operation("write", 3, UNKNOWN, 6, FOREVER, 3)

    def is_accepted(*order: Operation) -> bool:
        return witness.is_linearization(RegisterModel(), [first, second, read, lost], order)

    assert is_accepted(first, second, read) and is_accepted(first, second, read, lost)
    assert not is_accepted(second, read, first)  # Violates real time.
    assert not is_accepted(first, read, second)  # The read is illegal.
    assert not is_accepted(first, second)
    assert not is_accepted(first, second, read, read)
    assert not is_accepted(first, replace(read, result=1), second)
