"""Checking keys in a batch gives the same verdicts as checking them one at a time."""

from __future__ import annotations

import random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.base import jit
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.linearizability.dispatch.batch import decide_keys_in_batches
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict, decide_bounded
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.harness.history.history import History


def multi_key_history(name: str, rng: random.Random, keys: int) -> History:
    """Combine one random history per key into a history in which all keys run concurrently."""
    ops = []
    for key in range(keys):
        for op in linearizability.SmallHistoryGenerator(rng, MODELS[name](), name).generate().ops:
            process = 100_000 * key + int(op.process)
            ops.append(replace(op, key=f"k{key}", process=process))
    return History([replace(op, index=i) for i, op in enumerate(ops)])


def test_batched_verdicts_match_per_key_verdicts(
    monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    monkeypatch.setattr(jit, "COMPILE_MODE", "always")  # Compile even for small inputs.
    name = "kv-append"
    model: Any = MODELS[name]()
    valid = decided = 0
    for seed in seeds(12):
        rng = random.Random(f"together/{name}/{seed}")
        encoded = encode_history(multi_key_history(name, rng, rng.choice((2, 5, 30))), model, "key")
        verdicts: dict[int, KeyVerdict] = {}
        decide_keys_in_batches(model, encoded.ops_by_key, verdicts.__setitem__, UnlimitedBudget())
        for key_index, batched in verdicts.items():
            alone, _ = decide_bounded(model, encoded.ops_by_key[key_index], 1 << 20)
            assert alone is not None
            assert (batched.valid, batched.end_rank, batched.op_id) == (
                alone.valid,
                alone.end_rank,
                alone.op_id,
            )
            valid += batched.valid
            decided += 1
    assert decided > 3 * seeds.case_count and 0.2 < valid / decided < 0.8
