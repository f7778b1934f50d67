"""Counterexamples stay small, and prove the violation, when many operations timed out."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from tests.unit.checker.linearizability.prove.subset.test_minimize import (
    is_linearizable_without_optional_ops,
)
from weaklink import MODELS, LinearizabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.linearizability.prove.counterexample import Counterexample
from weaklink.checker.linearizability.prove.irrelevant_ops import drop_irrelevant_ops
from weaklink.checker.linearizability.prove.start_states import HistoryCuts
from weaklink.checker.linearizability.prove.subset.relaxed_search import RelaxedSearch
from weaklink.checker.linearizability.prove.subset.windows import WindowedFinder
from weaklink.checker.models.base import UNKNOWN
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

MODEL = MODELS["cas-register"]()


def generate_ops(rng: Random) -> list[Operation]:
    """Generate operations on few values, of which the early ones are mostly timeouts."""
    ops = []
    value_count = rng.randint(2, 3)
    timeout_count = rng.randint(1, 4)
    for i in range(10):
        old = rng.randrange(value_count)
        new = rng.randrange(value_count)
        updates = [("write", new, UNKNOWN)] * 2 + [("cas", (old, new), UNKNOWN)]
        observers = [("read", None, old)] * 3 + [("refused", (old, new), UNKNOWN)]
        if i < timeout_count or (i < 9 and rng.random() < 0.1):
            ops.append(Operation(*rng.choice(updates), 20 * i, FOREVER, i))
        else:
            ret = 20 * (i + rng.choice([0, 0, 0, 1, 3])) + i + 1
            ops.append(Operation(*rng.choice(updates + observers), 20 * i, ret, i))
    return ops


def is_linearizable(example: Counterexample) -> bool:
    return any(
        is_linearizable_without_optional_ops(MODEL, state, example)
        for state in example.start_states
    )


@pytest.mark.slow
def test_only_invalid_histories_have_a_counterexample(seeds: Seeds) -> None:
    found = 0
    for seed in seeds(150):
        ops = generate_ops(Random(seed))
        if example := WindowedFinder(HistoryCuts(MODEL, ops), ops[-1], UnlimitedBudget()).find():
            found += 1
            assert not is_linearizable(example) and not are_ops_linearizable(MODEL, ops), ops
    assert found > seeds.case_count / 10


def test_dropping_ops_around_any_kept_ones_preserves_the_verdict(seeds: Seeds) -> None:
    for seed in seeds(150):
        rng = Random(seed)
        ops = generate_ops(rng)
        cuts = HistoryCuts(MODEL, ops)
        kept = rng.sample(ops, rng.randint(3, 10))
        candidate = WindowedFinder(cuts, ops[-1], UnlimitedBudget()).build_candidate(kept)
        is_valid = is_linearizable(cuts.keep_ops(cuts.cut_at(-1), kept))
        assert is_linearizable(candidate) == is_valid, (ops, kept)
        order = RelaxedSearch(MODEL, cuts.cut_at(-1), cuts.is_observer).find_order(kept)
        assert order is not None or not is_valid, (ops, kept)


def test_one_timed_out_write_remains_for_each_read() -> None:
    ops = [Operation("write", 1, UNKNOWN, i, FOREVER, i) for i in range(9)]
    for i, op_class in enumerate([("write", 2, 2), ("read", None, 1)] * 2, 9):
        ops.append(Operation(*op_class, 2 * i, 2 * i + 1, i))
    assert sum(not op.is_certain for op in drop_irrelevant_ops(MODEL, ops, [MODEL.initial()])) == 2


class NoisyHistory:
    """Records a history in which a fifth of the background updates time out."""

    def __init__(self, model_name: str, value_count: int) -> None:
        self.model = MODELS[model_name]()
        self.ops = list[Op]()
        self._value_count = value_count
        self._rng = Random(0)

    def record(self, f: str, value: Any, outcome: str = "ok") -> int:
        """Record an operation by a new process, and return its index."""
        i = len(self.ops)
        self.ops.append(Op(i, i, i, "invoke", f, None if f == "read" else value))
        self.ops.append(Op(i + 1, i + 1, i, outcome, f, value))
        return i

    def record_background(self) -> None:
        for i in range(160):
            old, new = (self._rng.randrange(self._value_count) for _ in range(2))
            if i % 4 == 0:
                updates = {"write": new, "cas": [old, new], "delete": None}
                f = self._rng.choice(sorted(updates.keys() & self.model.operations))
                self.record(f, updates[f], "info")
            self.record("write", old)
            self.record("read", old)

    def explain(self) -> Anomaly:
        checker = LinearizabilityChecker(self.model, find_minimal_proof=True)
        result = checker.check(History(self.ops), UnlimitedBudget())
        (anomaly,) = result.anomalies
        proof = anomaly.minimal_proof or anomaly.proof
        assert proof.verified and not proof.omitted_op_count
        assert all("rest of the history cannot explain this" in note for note in proof.notes)
        return anomaly


@pytest.mark.parametrize(
    ("model_name", "value_count"), [("register", 5), ("cas-register", 5), ("kv", 40)]
)
@pytest.mark.slow
def test_alternating_reads_are_shown_with_their_writes(model_name: str, value_count: int) -> None:
    history = NoisyHistory(model_name, value_count)
    history.record_background()
    writes = [history.record("write", value, "info") for value in (88, 99)]
    reads = [history.record("read", value) for value in (88, 99, 88)]
    assert sorted(history.explain().proof.ops) == writes + reads


@pytest.mark.slow
def test_distant_read_that_consumed_a_timed_out_write_is_shown() -> None:
    history = NoisyHistory("cas-register", 5)
    expected = {history.record("write", 88, "info"), history.record("read", 88)}
    history.record_background()
    expected.add(history.record("read", 88))
    (overwrite,) = expected.symmetric_difference(history.explain().proof.ops)
    assert history.ops[overwrite].f == "write"
