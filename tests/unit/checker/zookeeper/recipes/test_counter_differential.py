"""Differential test of the `counter` checker against brute force on small random histories."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

from tests.support.builders.histories import build_history
from tests.support.oracles.zookeeper_counter import is_counter_history_valid
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.zookeeper.recipes.counter import CounterRecipeChecker
from weaklink.harness.history.history import History


def random_counter_history(rng: Random) -> History:
    """Generate up to six operations of a correct counter, and corrupt some values and zxids."""
    value = 0
    parts = []
    for process in range(rng.randrange(2, 7)):
        time = 10 * process + rng.choice((0, 0, 0, 5, -5))
        start = time - rng.randrange(1, 25)
        end = time + rng.randrange(1, 25)
        f = rng.choice(("increment", "increment", "read"))
        is_indeterminate = f == "increment" and rng.random() < 0.35
        if f == "increment" and not (is_indeterminate and rng.random() < 0.5):
            value += 1
        result: Any = value + rng.choice((0, 0, 0, 0, 0, 0, 0, 1, -1))
        invocation = (start, process, "invoke", f, None, {})
        if is_indeterminate:
            result = rng.choice((None, result))
            parts.append([invocation, (end, process, "info", f, result, {"error": "timeout"})])
        else:
            zxid = 20 + 2 * process - rng.choice((0, 0, 0, 0, 2, 4))
            result = max(result, int(f == "increment"))
            parts.append([invocation, (end, process, "ok", f, result, {"position": zxid})])
    return build_history(*parts)


def test_counter_checker_agrees_with_brute_force(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(500):
        history = random_counter_history(Random(seed))
        if not any(op.type == "ok" and op.f == "increment" for op in history.ops):
            continue
        verdict = CounterRecipeChecker().check(history, UnlimitedBudget()).verdict
        assert verdict == ("valid" if is_counter_history_valid(history) else "invalid"), history.ops
        verdicts[verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) > seeds.case_count / 10, verdicts
