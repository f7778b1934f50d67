"""The monitor for versioned registers agrees with brute force."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

import pytest
from msgspec import UNSET

from tests.support.fakes import reference_objects
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.linearizability.decide.monitors import versioned
from weaklink.checker.linearizability.decide.monitors.bad_prefix import UNDECIDED
from weaklink.checker.linearizability.decide.search.common import run_to_completion
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import take_prefix


class TerseVersionedRegister(reference_objects.ReferenceVersionedRegister):
    """A register whose failed compare-and-sets seldom report the observed version.

    Its compare-and-sets target the previous, current or next version.
    """

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        self.result_format = rng.choice(("version", "pair"))
        self.reads = rng.choice((0.1, 0.4))
        self.writes = rng.choice((0.0, 0.3))

    def random_op(self, rng: random.Random, process: int) -> tuple[str, Any, Any]:
        key = super().random_op(rng, process)[2]
        kind = rng.random()
        if kind < self.reads:
            return "read", None, key
        if kind < self.reads + self.writes:
            return "write", rng.randrange(3), key
        old = max(0, self.version + rng.choice((-1, -1, 0, 0, 1)))
        return "cas", [old, rng.randrange(2)], key

    def apply(self, process: int, f: str, value: Any, key: Any) -> Any:
        refuses = 0.1 if f == "cas" and value[0] == self.version else 0.9
        if f == "cas" and self.rng.random() < refuses:
            raise reference_objects.OperationRejectedError("bad-version", UNSET)
        return super().apply(process, f, value, key)

    def corrupt_result(self, rng: random.Random, f: str, result: Any) -> Any:
        return super().corrupt_result(rng, f, result) if rng.random() < 0.3 else result


@pytest.mark.parametrize(
    "kind", [reference_objects.ReferenceVersionedRegister, TerseVersionedRegister]
)
def test_versioned_monitor_agrees_with_brute_force(kind: Any, seeds: Seeds) -> None:
    model = MODELS["versioned-register"]()
    kinds: Counter[str] = Counter()
    for seed in seeds(500):
        rng = random.Random(f"versions/{seed}")
        encoded = encode_history(
            reference_objects.generate_history(rng, kind(rng), 8), model, "key"
        ).ops_by_key
        ops = encoded[0] if encoded else []
        if not ops or not versioned.is_applicable(model, ops):
            continue
        end = run_to_completion(versioned.find_first_violation(model, ops))
        if end == UNDECIDED:
            kinds["undecided"] += 1
            continue
        assert are_ops_linearizable(model, ops) == (end is None), ops
        if end is None:
            kinds["valid"] += 1
            continue
        assert not are_ops_linearizable(model, take_prefix(ops, end)), ops
        assert are_ops_linearizable(model, take_prefix(ops, end - 1)), ops
        violation = versioned.explain_violation(model, ops, end)
        assert violation is not None
        kinds[violation.kind] += 1
        if violation.kind == versioned.SPURIOUS_CAS_FAILURE:
            core = {op.op_id for op in violation.ops}
            assert not are_ops_linearizable(
                model, [t for t in take_prefix(ops, end) if t.op_id in core]
            ), ops
    assert kinds["valid"] > seeds.case_count / 6
    assert kinds["undecided"] < seeds.case_count / 50
    assert len(kinds) >= 5
    if kind is TerseVersionedRegister:
        assert kinds[versioned.SPURIOUS_CAS_FAILURE] > 1
