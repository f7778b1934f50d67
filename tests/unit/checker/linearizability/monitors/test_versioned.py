"""Versioned registers without a search, against trying every order."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

import pytest
from msgspec import UNSET

from tests.support.fakes import reference_objects
from tests.support.oracles.linearizability import is_legal
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import until
from weaklink.checker.linearizability.monitors import versioned
from weaklink.checker.linearizability.monitors.bad_prefix import UNDECIDED
from weaklink.checker.linearizability.search.common import finished


class Terse(reference_objects.Versioned):
    """A register that seldom says what it saw, and is asked for compare-and-sets of versions that
    were just there or come soon."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        self.told = rng.choice(("version", "pair"))
        self.reads = rng.choice((0.1, 0.4))
        self.writes = rng.choice((0.0, 0.3))

    def ask(self, rng: random.Random, process: int) -> tuple[str, Any, Any]:
        key = super().ask(rng, process)[2]
        kind = rng.random()
        if kind < self.reads:
            return "read", None, key
        if kind < self.reads + self.writes:
            return "write", rng.randrange(3), key
        old = max(0, self.version + rng.choice((-1, -1, 0, 0, 1)))
        return "cas", [old, rng.randrange(2)], key

    def do(self, process: int, f: str, value: Any, key: Any) -> Any:
        refuses = 0.1 if f == "cas" and value[0] == self.version else 0.9
        if f == "cas" and self.rng.random() < refuses:
            raise reference_objects.Refused("bad-version", UNSET)
        return super().do(process, f, value, key)

    def lie(self, rng: random.Random, f: str, answer: Any) -> Any:
        return super().lie(rng, f, answer) if rng.random() < 0.3 else answer


@pytest.mark.parametrize("kind", [reference_objects.Versioned, Terse])
def test_versions_agree_with_trying_every_order(kind: Any, seeds: Seeds) -> None:
    model = MODELS["versioned-register"]()
    kinds: Counter[str] = Counter()
    for seed in seeds(500):
        rng = random.Random(f"versions/{seed}")
        encoded = encode(reference_objects.history(rng, kind(rng), 8), model, "key").tasks
        tasks = encoded[0] if encoded else []
        if not tasks or not versioned.is_fit(model, tasks):
            continue
        end = finished(versioned.first_violation(model, tasks))
        if end == UNDECIDED:
            kinds["undecided"] += 1
            continue
        assert is_legal(model, tasks) == (end is None), tasks
        if end is None:
            kinds["valid"] += 1
            continue
        assert not is_legal(model, until(tasks, end)), tasks
        assert is_legal(model, until(tasks, end - 1)), tasks
        wrong = versioned.violation(model, tasks, end)
        assert wrong is not None
        kinds[wrong.kind] += 1
        if wrong.kind == versioned.REFUSED:
            core = {task.at for task in wrong.tasks}
            assert not is_legal(model, [t for t in until(tasks, end) if t.at in core]), tasks
    assert kinds["valid"] > seeds.cases / 6
    assert kinds["undecided"] < seeds.cases / 50
    assert len(kinds) >= 5
    if kind is Terse:
        assert kinds[versioned.REFUSED] > 1
