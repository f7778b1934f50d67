"""A violation has the signature of its minimal subset, whichever prover explains it."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op
from tests.support.generators.registers import VIOLATION_KINDS, Shape, generate_register_history
from tests.support.seeds import Seeds
from tests.unit.checker.linearizability.test_oracle import random_small_case
from weaklink import MODELS, LinearizabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.linearizability.prove import findings, key_violation
from weaklink.checker.linearizability.prove.subset.required_responses import ResponseMinimizer
from weaklink.harness.history.history import History


def list_signatures(model: Any, history: History) -> list[Any]:
    result = LinearizabilityChecker(model).check(history, UnlimitedBudget())
    return [(finding.code, finding.identity) for finding in result.findings]


def assert_signatures_are_those_of_the_subset(model: Any, history: History) -> None:
    inferred = list_signatures(model, history)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(findings, "_infer_code", lambda *_: None)
        assert inferred == list_signatures(model, history), history.ops


@pytest.mark.parametrize("name", MODELS)
def test_short_history_has_the_signature_of_its_subset(name: str, seeds: Seeds) -> None:
    for seed in seeds(10):
        case = random_small_case(name, Random(f"signature/{name}/{seed}"))
        assert_signatures_are_those_of_the_subset(*case)


@pytest.mark.slow
@pytest.mark.parametrize("kind", VIOLATION_KINDS)
def test_long_history_has_the_signature_of_its_subset(kind: str, seeds: Seeds) -> None:
    for seed in seeds(3):
        shape = Shape(ops=800, clients=5, cas=True, values=5, bad=kind, seed=seed)
        history = generate_register_history(shape).to_history()
        assert_signatures_are_those_of_the_subset(MODELS["cas-register"](), history)


def test_cycle_is_found_and_classified_without_minimizing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(key_violation, "minimize_counterexample")
    monkeypatch.delattr(ResponseMinimizer, "find_required")
    writes = [ok_op(2 * i, 2 * i + 1, 0, "write", i % 2) for i in range(4)]
    history = build_history(*writes, ok_op(10, 11, 1, "read", 0))
    result = LinearizabilityChecker(MODELS["register"]()).check(history, UnlimitedBudget())
    (anomaly,) = result.anomalies
    assert [edge.kind for edge in anomaly.proof.cycle] == ["rt", "rw"]
    assert result.has_code("real-time-conflict") and anomaly.minimal_proof is None
