"""Differential tests of the workload checkers against literal versions of Jepsen's definitions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import combinations
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.checker.proof.findings import Finding
from weaklink.checker.properties.bank import BankChecker
from weaklink.checker.properties.counter import CounterBoundsChecker
from weaklink.checker.properties.isolation_anomalies import (
    CausalReverseChecker,
    LongForkChecker,
    SequentialChecker,
    WriteSkewChecker,
)
from weaklink.checker.properties.queues import TotalQueueChecker, UnorderedQueueChecker
from weaklink.checker.properties.sets import SetChecker, SetFullChecker
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

CASE_COUNT = 150


class UnlimitedBudget:
    def exceeded_limit(self) -> Finding | None:
        return None


def random_history(
    rng: Random, write_f: str, values: Any, read_result: Any, steps: int = 24
) -> History:
    """Generate a history of concurrent reads and writes, some failed or indeterminate.

    Args:
        rng: The source of randomness.
        write_f: The name of the write operation.
        values: An iterator over the values to write.
        read_result: Computes a read's result from the values of all writes invoked so far.
        steps: The number of history entries.
    """
    ops: list[Op] = []
    pending: dict[int, Op] = {}
    attempted: list[Any] = []
    process = 3
    for _ in range(steps):
        thread = rng.randrange(3)
        call = pending.pop(thread, None)
        if call is None:
            f = rng.choice((write_f, "read"))
            value = next(values) if f == write_f else None
            attempted += [value] if f == write_f else []
            process += 3
            call = pending[thread] = Op(len(ops), len(ops), process + thread, "invoke", f, value)
            ops.append(call)
            continue
        type_ = rng.choice(("ok", "ok", "ok", "ok", "fail", "info"))
        value = read_result(attempted) if call.f == "read" and type_ == "ok" else call.value
        ops.append(Op(len(ops), len(ops), call.process, type_, call.f, value))
    return History(ops)


def random_subset_reader(rng: Random, probability: float) -> Any:
    """Return a `read_result` function that includes each value with the given probability."""
    return lambda attempted: [value for value in attempted if rng.random() < probability]


def _random_integers(rng: Random, limit: int) -> Iterator[int]:
    while True:
        yield rng.randrange(limit)


def _approximate_sum(rng: Random, attempted: list[int]) -> int:
    return sum(attempted) - rng.randrange(3)


def _random_element(rng: Random, attempted: list[int]) -> int:
    return rng.choice([*attempted, 0])


def run_checker(checker: Any, history: History) -> tuple[str, dict[str, Any]]:
    """Return the verdict and the data of the checker's result."""
    result = checker.check(history, UnlimitedBudget())
    return result.verdict, result.data


def test_counter_agrees_with_jepsen(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(CASE_COUNT):
        rng = Random(seed)
        history = random_history(
            rng, "add", _random_integers(rng, 4), partial(_approximate_sum, rng)
        )
        verdict, data = run_checker(CounterBoundsChecker(), history)
        failed = {op.process for op in history if op.type == "fail"}
        lower = upper = 0
        pending: dict[Any, int] = {}
        reads = []
        for op in history:
            if op.process in failed:
                continue
            if op.f == "add":
                upper += op.value if op.type == "invoke" else 0
                lower += op.value if op.type == "ok" else 0
            elif op.type == "invoke":
                pending[op.process] = lower
            elif op.type == "ok":
                reads.append([pending[op.process], op.value, upper])
        assert data["reads"] == reads
        assert data["errors"] == [row for row in reads if row != sorted(row)]
        verdicts[verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) > CASE_COUNT / 10


@pytest.mark.slow
def test_set_full_agrees_with_jepsen(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(CASE_COUNT):
        rng = Random(seed)
        history = random_history(
            rng, "add", iter(range(99)), random_subset_reader(rng, rng.choice((0.7, 0.98, 1))), 40
        )
        verdict, data = run_checker(SetFullChecker(), history)
        outcomes = [
            _reference_element_outcome(history, op.value)
            for op in history
            if op.f == "add" and _is_invocation(op)
        ]
        for name in ("stable", "lost", "never-read"):
            assert data[f"{name}-count"] == outcomes.count(name), seed
        lost = "lost" in outcomes
        stable = "stable" in outcomes
        if lost:
            assert verdict == "invalid"
        else:
            assert verdict == ("valid" if stable else "unknown")
        verdicts[verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) > CASE_COUNT / 10


def _is_invocation(op: Op) -> bool:
    return op.type == "invoke"


def _reference_element_outcome(history: History, element: int) -> str:
    """Classify an element as "stable", "lost" or "never-read", like Jepsen's SetFullElement.

    There is one difference. In Jepsen, an element that was read is stable only if no read invoked
    later lacks it, even if that read was invoked before the element was known.
    """
    known = present = absent = -1
    begun = False
    calls = {op.process: op.index for op in history if _is_invocation(op)}
    for op in history:
        if op.f == "add" and op.value == element:
            begun = True
            known = op.index if op.type == "ok" and known < 0 else known
        elif begun and op.f == "read" and op.type == "ok":
            if element in op.value:
                known = op.index if known < 0 else known
                present = max(present, calls[op.process])
            else:
                absent = max(absent, calls[op.process])
    if 0 <= known < absent and present < absent:
        return "lost"
    return "stable" if present >= 0 else "never-read"


def test_causal_reverse_agrees_with_jepsen(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(CASE_COUNT):
        rng = Random(seed)
        history = random_history(
            rng, "write", iter(range(99)), random_subset_reader(rng, rng.choice((0.9, 1)))
        )
        verdict, data = run_checker(CausalReverseChecker(), history)
        completed: set[int] = set()
        expected: dict[int, set[int]] = {}
        errors = []
        for op in history:
            if op.f == "write" and _is_invocation(op):
                expected[op.value] = set(completed)
            elif op.f == "write" and op.type == "ok":
                completed.add(op.value)
            elif op.type == "ok":
                required = set().union(*(expected[value] for value in op.value))
                if required - set(op.value):
                    errors.append((op.index, sorted(required - set(op.value)), len(required)))
        reported = [(e["index"], e["missing"], e["expected-count"]) for e in data["errors"]]
        assert reported == errors
        verdicts[verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) > CASE_COUNT / 10


def test_long_fork_agrees_with_jepsen(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(CASE_COUNT):
        rng = Random(seed)
        order = rng.sample(range(4), 4)
        reads = []
        for _ in range(rng.randrange(2, 8)):
            seen = set(order[: rng.randrange(5)]) ^ (
                {rng.randrange(4)} if rng.random() < 0.1 else set()
            )
            reads.append(seen)
        ops = []
        for seen in reads:
            keys = rng.sample(range(4), 4)
            read_value = [["r", key, 1 if key in seen else None] for key in keys]
            for type_, value in (
                ("invoke", [["r", key, None] for key in keys]),
                ("ok", read_value),
            ):
                ops.append(Op(len(ops), len(ops), 0, type_, "read", value))
        verdict, _ = run_checker(LongForkChecker(), History(ops))
        forks = [pair for pair in combinations(reads, 2) if pair[0] - pair[1] and pair[1] - pair[0]]
        assert (verdict == "invalid") == bool(forks)
        verdicts[verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) > CASE_COUNT / 10


def test_unordered_queue_agrees_with_jepsen(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(CASE_COUNT):
        rng = Random(seed)
        generated = random_history(
            rng, "enqueue", _random_integers(rng, 6), partial(_random_element, rng), 16
        )
        ops = [replace(op, f=op.f.replace("read", "dequeue")) for op in generated]
        verdict, _ = run_checker(UnorderedQueueChecker(), History(ops))
        failed = {op.process for op in ops if op.type == "fail"}
        queued = Counter[int]()
        is_invalid = False
        for op in ops:
            if op.f == "enqueue" and _is_invocation(op) and op.process not in failed:
                queued[op.value] += 1
            elif op.f == "dequeue" and op.type == "ok":
                queued[op.value] -= 1
                is_invalid |= queued[op.value] < 0
        assert (verdict == "invalid") == is_invalid
        verdicts[verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) > CASE_COUNT / 10


def test_total_queue_agrees_with_jepsen(seeds: Seeds) -> None:
    for seed in seeds(CASE_COUNT):
        rng = Random(seed)
        generated = random_history(
            rng, "enqueue", _random_integers(rng, 6), partial(_random_element, rng), 16
        )
        ops = [replace(op, f=op.f.replace("read", "dequeue")) for op in generated]
        ops.append(Op(len(ops), len(ops), 0, "invoke", "drain"))
        ops.append(Op(len(ops), len(ops), 0, "ok", "drain", [rng.randrange(6)]))
        verdict, data = run_checker(TotalQueueChecker(), History(ops))
        attempted = [op.value for op in ops if op.f == "enqueue" and _is_invocation(op)]
        lost = [op.value for op in ops if op.f == "enqueue" and op.type == "ok"]
        dequeued = [op.value for op in ops if op.f == "dequeue" and op.type == "ok"] + ops[-1].value
        for value in dequeued:
            if value in lost:
                lost.remove(value)
        unexpected = [value for value in dequeued if value not in attempted]
        assert (data["lost"], data["unexpected"]) == (sorted(lost), sorted(unexpected))
        assert data["ok-count"] + data["duplicated-count"] + len(unexpected) == len(dequeued)
        completed = {op.process for op in ops if op.type in ("ok", "fail")}
        indeterminate = sum(
            op.f == "dequeue" and _is_invocation(op) and op.process not in completed for op in ops
        )
        is_lost = len(lost) > indeterminate
        assert (verdict == "invalid") == (is_lost or bool(unexpected))


def test_final_read_set_agrees_with_jepsen(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(CASE_COUNT):
        rng = Random(seed)
        generated = random_history(rng, "add", iter(range(99)), random_subset_reader(rng, 0.9))
        adds = [op for op in generated if op.f == "add"]
        read_value = [op.value for op in adds if _is_invocation(op) and rng.random() < 0.98]
        end = len(generated)
        last = (
            Op(end, end, 0, "invoke", "read"),
            Op(end + 1, end + 1, 0, "ok", "read", read_value),
        )
        verdict, data = run_checker(SetChecker(), History([*generated, *last]))
        acked = {op.value for op in adds if op.type == "ok"}
        assert data["lost-count"] == len(acked - set(read_value))
        assert data["recovered-count"] == len(set(read_value) - acked)
        assert verdict == ("invalid" if acked - set(read_value) else "valid")
        verdicts[verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) > CASE_COUNT / 20


def test_bank_agrees_with_jepsen(seeds: Seeds) -> None:
    error_kinds = Counter[str]()
    for seed in seeds(CASE_COUNT):
        rng = Random(seed)
        accounts = rng.choice((range(3), range(3), range(1, 4)))
        balances = {a: rng.choice((2, 2, 2, 2, 5, -1, None)) for a in accounts}
        invocation, completion = (
            Op(i, i, 0, type_, "read") for i, type_ in enumerate(("invoke", "ok"))
        )
        verdict, data = run_checker(
            BankChecker(6, range(3)), History([invocation, replace(completion, value=balances)])
        )
        assert list(data["errors"]) == [kind for kind in [_reference_bank_error(balances)] if kind]
        assert verdict == ("invalid" if data["errors"] else "valid")
        error_kinds[_reference_bank_error(balances)] += 1
    assert len(error_kinds) == 5


def _reference_bank_error(balances: dict[int, int | None]) -> str:
    """As in check-op of jepsen.tests.bank, for three accounts with a total of 6."""
    if not balances.keys() <= {0, 1, 2}:
        return "unexpected-key"
    known = [balance for balance in balances.values() if balance is not None]
    if len(known) < len(balances):
        return "nil-balance"
    if sum(known) != 6:
        return "wrong-total"
    return "negative-value" if min(known) < 0 else ""


def test_sequential_and_adya_agree_with_jepsen(seeds: Seeds) -> None:
    for seed in seeds(CASE_COUNT):
        rng = Random(seed)
        parts = [[rng.choice((None, "x")) for _ in range(3)] for _ in range(2)]
        ops = []
        for read_value in parts:
            for type_, value in (("invoke", [7, None]), ("ok", [7, read_value])):
                ops.append(Op(len(ops), len(ops), 0, type_, "read", value))
        is_bad = any(
            "x" in read_value[:i] and read_value[i] is None
            for read_value in parts
            for i in range(3)
        )
        assert run_checker(SequentialChecker(), History(ops))[0] == (
            "invalid" if is_bad else "valid"
        )

        ops = []
        oks = Counter[int]()
        for _ in range(4):
            key = rng.randrange(5)
            type_ = rng.choice(("ok", "ok", "fail"))
            if type_ == "ok":
                oks[key] += 1
            for kind in ("invoke", type_):
                ops.append(Op(len(ops), len(ops), 0, kind, "insert", [key, [None, 1]]))
        verdict, data = run_checker(WriteSkewChecker(), History(ops))
        assert (verdict == "invalid") == (max(oks.values(), default=0) > 1)
        assert data["illegal"] == {str(key): n for key, n in oks.items() if n > 1}
