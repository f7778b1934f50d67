"""Correct histories are accepted, and removing information never makes one invalid."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from weaklink import MODELS, check
from weaklink.checker.interface import Verdict
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op

MODEL_NAMES = ("register", "cas-register", "kv-append", "mutex", "append-list", "counter", "kv")


def valid_histories(
    seeds: Iterator[int], seed_prefix: str
) -> Iterator[tuple[random.Random, Any, History]]:
    """Yield `(rng, model, history)` for each seed whose random history is valid."""
    for seed in seeds:
        rng = random.Random(f"{seed_prefix}/{seed}")
        name = rng.choice(MODEL_NAMES)
        model = MODELS[name]()
        history = linearizability.SmallHistoryGenerator(rng, model, name).generate(20)
        if check(history, model).verdict == Verdict.VALID:
            yield rng, model, history


@pytest.mark.slow
def test_dropping_a_response_keeps_history_valid(seeds: Seeds) -> None:
    tried = 0
    for rng, model, history in valid_histories(seeds(150), "forget"):
        done = [i for i, op in enumerate(history.ops) if op.type in (OK, FAIL)]
        if not done:
            continue
        lost = rng.choice(done)
        invocation = history.ops[history.partner[lost]]
        if history.ops[lost].type == FAIL and invocation.f not in ("read", "get"):
            continue  # A failed update would become indeterminate, which changes the history.
        ops = [
            replace(op, process=10_000) if i > lost and op.process == invocation.process else op
            for i, op in enumerate(history.ops)
            if i != lost
        ]
        assert check(History(ops), model).verdict == Verdict.VALID, (lost, history.ops)
        tried += 1
    assert tried > seeds.case_count / 8


@pytest.mark.slow
def test_prefix_of_valid_history_is_valid(seeds: Seeds) -> None:
    tried = 0
    for rng, model, history in valid_histories(seeds(150), "until"):
        end = rng.randint(-1, history.end_time)
        before = [op for op in history.ops if op.time <= end]
        assert check(History(before), model).verdict == Verdict.VALID, (end, history.ops)
        tried += 1
    assert tried > seeds.case_count / 6


def test_read_may_see_write_with_same_time_later_in_file() -> None:
    read = (Op(0, 0, 0, INVOKE, "read"), Op(1, 0, 0, OK, "read", 0))
    write = (Op(2, 0, 1, INVOKE, "write", 0), Op(3, 1, 1, OK, "write", 0))
    assert check(History([*read, *write]), "register").verdict == Verdict.VALID
    assert check(History(read), "register").verdict == Verdict.INVALID


@pytest.mark.slow
def test_delaying_responses_keeps_history_valid(seeds: Seeds) -> None:
    tried = 0
    for _, model, history in valid_histories(seeds(150), "later"):
        # Use one process per operation, because the stretched operations may overlap.
        process = {}
        for i, op in enumerate(history.ops):
            process[i] = i if op.type == INVOKE else process[history.partner[i]]
        ops = [
            replace(op, process=process[i], time=op.time if op.type == INVOKE else op.time + 3)
            for i, op in enumerate(history.ops)
        ]
        assert check(History(ops), model).verdict == Verdict.VALID, history.ops
        tried += 1
    assert tried > seeds.case_count / 6


def simulate_correct_register(
    rng: random.Random, clients: int, count: int, unknown: float
) -> History:
    """Simulate a correct CAS register that loses a fraction `unknown` of its responses."""
    free = [0] * clients
    incarnations = [0] * clients
    plan = []
    for _ in range(count):
        c = rng.randrange(clients)
        call = free[c] + rng.randint(0, 3)
        ret = call + rng.randint(1, 30)
        free[c] = ret + 1
        plan.append((rng.uniform(call, ret), c, call, ret))
    lines = []
    state = None
    values = rng.randint(2, 5)
    for _, c, call, ret in sorted(plan):
        f = rng.choice(("read", "write", "cas"))
        new = rng.randrange(values)
        old = rng.choice([state, rng.randrange(values)])
        value: Any = {"read": None, "write": new}.get(f, [old, new])
        process = c + 1000 * incarnations[c]
        type_ = OK
        result = value
        error = None
        if f == "read":
            result = state
        elif f == "cas" and old != state:
            type_ = FAIL
            error = "precondition-failed"
        lost = rng.random() < unknown
        if f != "read" and error is None and not (lost and rng.random() < 0.3):
            state = new
        if lost:
            type_ = INFO
            error = "timeout"
            incarnations[c] += 1
        lines.append((call, 0, len(lines), Op(-1, call, process, INVOKE, f, value)))
        done = Op(-1, ret, process, type_, f, result)
        lines.append((ret, 1, len(lines), done if error is None else replace(done, error=error)))
    lines.sort(key=lambda line: line[:3])
    return History([replace(op, index=i) for i, (_, _, _, op) in enumerate(lines)])


@pytest.mark.slow
def test_correct_register_causes_no_false_positive(seeds: Seeds) -> None:
    for seed in seeds(30):
        rng = random.Random(seed)
        history = simulate_correct_register(
            rng, rng.randint(2, 12), 150, rng.choice((0.0, 0.02, 0.1))
        )
        result = check(history, "cas-register", time_limit=20)
        assert result.verdict == Verdict.VALID, result.message
