"""Keys that are laid out together are decided as each is by itself."""

from __future__ import annotations

import random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.base import jit
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.linearizability.dispatch.batch import decide_together
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict, now
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.harness.history.history import History


def of_keys(name: str, rng: random.Random, keys: int) -> History:
    """Random histories of a model, each of a key of its own, all at the same time."""
    ops = []
    for key in range(keys):
        for op in linearizability.Dice(rng, MODELS[name](), name).history().ops:
            process = 100_000 * key + int(op.process)
            ops.append(replace(op, key=f"k{key}", process=process))
    return History([replace(op, index=i) for i, op in enumerate(ops)])


def test_keys_are_decided_together_as_each_is_alone(
    monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    monkeypatch.setattr(jit, "MODE", "always")  # all by the kernel, though there are few
    name = "kv-append"
    model: Any = MODELS[name]()
    valid = decided = 0
    for seed in seeds(12):
        rng = random.Random(f"together/{name}/{seed}")
        encoded = encode(of_keys(name, rng, rng.choice((2, 5, 30))), model, "key")
        told: dict[int, KeyVerdict] = {}
        decide_together(model, encoded.tasks, told.__setitem__, Unlimited())
        for place, found in told.items():
            alone, _ = now(model, encoded.tasks[place], 1 << 20)
            assert alone is not None
            assert (found.valid, found.end, found.at) == (alone.valid, alone.end, alone.at)
            valid += found.valid
            decided += 1
    assert decided > 3 * seeds.cases and 0.2 < valid / decided < 0.8
