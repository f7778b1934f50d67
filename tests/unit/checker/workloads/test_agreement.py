"""Quick checkers agree with Jepsen's definitions, taken word by word, on random histories."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import combinations
from random import Random
from typing import Any

from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.checker.workloads.bank import Bank
from weaklink.checker.workloads.counter import Counter as CounterWorkload
from weaklink.checker.workloads.isolation_anomalies import (
    CausalReverse,
    LongFork,
    Sequential,
    WriteSkew,
)
from weaklink.checker.workloads.queues import TotalQueue, UnorderedQueue
from weaklink.checker.workloads.sets import EveryRead, LastRead
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

CASES = 150


class Forever:
    """A budget that is never spent."""

    def expired(self) -> Finding | None:
        """It is not."""
        return None


def history(rng: Random, writes: str, values: Any, answer: Any, steps: int = 24) -> History:
    """Processes that write (`writes` with one of `values`) or read: what a read is answered is
    `answer(values asked to be written so far)`. Some fail, some never return."""
    ops: list[Op] = []
    open_: dict[int, Op] = {}
    tried: list[Any] = []
    process = 3
    for _ in range(steps):
        thread = rng.randrange(3)
        call = open_.pop(thread, None)
        if call is None:
            f = rng.choice((writes, "read"))
            value = next(values) if f == writes else None
            tried += [value] if f == writes else []
            process += 3
            call = open_[thread] = Op(len(ops), len(ops), process + thread, "invoke", f, value)
            ops.append(call)
            continue
        type_ = rng.choice(("ok", "ok", "ok", "ok", "fail", "info"))
        value = answer(tried) if call.f == "read" and type_ == "ok" else call.value
        ops.append(Op(len(ops), len(ops), call.process, type_, call.f, value))
    return History(ops)


def subset(rng: Random, share: float) -> Any:
    """An answer that has most of what was written."""
    return lambda tried: [value for value in tried if rng.random() < share]


def _numbers(rng: Random, below: int) -> Iterator[int]:
    while True:
        yield rng.randrange(below)


def _about(rng: Random, tried: list[int]) -> int:
    return sum(tried) - rng.randrange(3)


def _one(rng: Random, tried: list[int]) -> int:
    return rng.choice([*tried, 0])


def check(checker: Any, judged: History) -> tuple[str, dict[str, Any]]:
    """The verdict, and what is reported."""
    result = checker.check(judged, Forever())
    return result.verdict, result.data


def test_counter_agrees(seeds: Seeds) -> None:
    found = Counter[str]()
    for seed in seeds(CASES):
        rng = Random(seed)
        judged = history(rng, "add", _numbers(rng, 4), partial(_about, rng))
        verdict, data = check(CounterWorkload(), judged)
        failed = {op.process for op in judged if op.type == "fail"}
        lower = upper = 0
        pending: dict[Any, int] = {}
        reads = []
        for op in judged:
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
        found[verdict] += 1
    assert min(found["valid"], found["invalid"]) > CASES / 10


def test_set_full_agrees(seeds: Seeds) -> None:
    found = Counter[str]()
    for seed in seeds(CASES):
        rng = Random(seed)
        judged = history(rng, "add", iter(range(99)), subset(rng, rng.choice((0.7, 0.98, 1))), 40)
        verdict, data = check(EveryRead(), judged)
        outcomes = [_outcome(judged, op.value) for op in judged if op.f == "add" and _asks(op)]
        for name in ("stable", "lost", "never-read"):
            assert data[f"{name}-count"] == outcomes.count(name), seed
        lost, stable = "lost" in outcomes, "stable" in outcomes
        assert verdict == ("invalid" if lost else "valid" if stable else "unknown")
        found[verdict] += 1
    assert min(found["valid"], found["invalid"]) > CASES / 10


def _asks(op: Op) -> bool:
    return op.type == "invoke"


def _outcome(judged: History, element: int) -> str:
    """As in SetFullElement of jepsen.checker, line by line, but for one thing: there, what was read
    is stable only if no read that was called later lacks it, even one before it was known."""
    known = present = absent = -1
    begun = False
    calls = {op.process: op.index for op in judged if _asks(op)}
    for op in judged:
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


def test_causal_reverse_agrees(seeds: Seeds) -> None:
    found = Counter[str]()
    for seed in seeds(CASES):
        rng = Random(seed)
        judged = history(rng, "write", iter(range(99)), subset(rng, rng.choice((0.9, 1))))
        verdict, data = check(CausalReverse(), judged)
        completed: set[int] = set()
        expected: dict[int, set[int]] = {}
        errors = []
        for op in judged:
            if op.f == "write" and _asks(op):
                expected[op.value] = set(completed)
            elif op.f == "write" and op.type == "ok":
                completed.add(op.value)
            elif op.type == "ok":
                due = set().union(*(expected[value] for value in op.value))
                if due - set(op.value):
                    errors.append((op.index, sorted(due - set(op.value)), len(due)))
        told = [(e["index"], e["missing"], e["expected-count"]) for e in data["errors"]]
        assert told == errors
        found[verdict] += 1
    assert min(found["valid"], found["invalid"]) > CASES / 10


def test_long_fork_agrees(seeds: Seeds) -> None:
    found = Counter[str]()
    for seed in seeds(CASES):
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
            told = [["r", key, 1 if key in seen else None] for key in keys]
            for type_, value in (("invoke", [["r", key, None] for key in keys]), ("ok", told)):
                ops.append(Op(len(ops), len(ops), 0, type_, "read", value))
        verdict, _ = check(LongFork(), History(ops))
        forks = [pair for pair in combinations(reads, 2) if pair[0] - pair[1] and pair[1] - pair[0]]
        assert (verdict == "invalid") == bool(forks)
        found[verdict] += 1
    assert min(found["valid"], found["invalid"]) > CASES / 10


def test_unordered_queue_agrees(seeds: Seeds) -> None:
    found = Counter[str]()
    for seed in seeds(CASES):
        rng = Random(seed)
        drawn = history(rng, "enqueue", _numbers(rng, 6), partial(_one, rng), 16)
        ops = [replace(op, f=op.f.replace("read", "dequeue")) for op in drawn]
        verdict, _ = check(UnorderedQueue(), History(ops))
        failed = {op.process for op in ops if op.type == "fail"}
        inside = Counter[int]()
        is_wrong = False
        for op in ops:
            if op.f == "enqueue" and _asks(op) and op.process not in failed:
                inside[op.value] += 1
            elif op.f == "dequeue" and op.type == "ok":
                inside[op.value] -= 1
                is_wrong |= inside[op.value] < 0
        assert (verdict == "invalid") == is_wrong
        found[verdict] += 1
    assert min(found["valid"], found["invalid"]) > CASES / 10


def test_total_queue_agrees(seeds: Seeds) -> None:
    for seed in seeds(CASES):
        rng = Random(seed)
        drawn = history(rng, "enqueue", _numbers(rng, 6), partial(_one, rng), 16)
        ops = [replace(op, f=op.f.replace("read", "dequeue")) for op in drawn]
        ops.append(Op(len(ops), len(ops), 0, "invoke", "drain"))
        ops.append(Op(len(ops), len(ops), 0, "ok", "drain", [rng.randrange(6)]))
        verdict, data = check(TotalQueue(), History(ops))
        tried = [op.value for op in ops if op.f == "enqueue" and _asks(op)]
        lost = [op.value for op in ops if op.f == "enqueue" and op.type == "ok"]
        out = [op.value for op in ops if op.f == "dequeue" and op.type == "ok"] + ops[-1].value
        for value in out:
            if value in lost:
                lost.remove(value)
        unexpected = [value for value in out if value not in tried]
        assert (data["lost"], data["unexpected"]) == (sorted(lost), sorted(unexpected))
        assert data["ok-count"] + data["duplicated-count"] + len(unexpected) == len(out)
        ended = {op.process for op in ops if op.type in ("ok", "fail")}
        unsure = sum(op.f == "dequeue" and _asks(op) and op.process not in ended for op in ops)
        is_lost = len(lost) > unsure
        assert (verdict == "invalid") == (is_lost or bool(unexpected))


def test_last_read_agrees(seeds: Seeds) -> None:
    found = Counter[str]()
    for seed in seeds(CASES):
        rng = Random(seed)
        drawn = history(rng, "add", iter(range(99)), subset(rng, 0.9))
        adds = [op for op in drawn if op.f == "add"]
        told = [op.value for op in adds if _asks(op) and rng.random() < 0.98]
        end = len(drawn)
        last = (Op(end, end, 0, "invoke", "read"), Op(end + 1, end + 1, 0, "ok", "read", told))
        verdict, data = check(LastRead(), History([*drawn, *last]))
        acked = {op.value for op in adds if op.type == "ok"}
        assert data["lost-count"] == len(acked - set(told))
        assert data["recovered-count"] == len(set(told) - acked)
        assert verdict == ("invalid" if acked - set(told) else "valid")
        found[verdict] += 1
    assert min(found["valid"], found["invalid"]) > CASES / 20


def test_bank_agrees(seeds: Seeds) -> None:
    found = Counter[str]()
    for seed in seeds(CASES):
        rng = Random(seed)
        accounts = rng.choice((range(3), range(3), range(1, 4)))
        balances = {a: rng.choice((2, 2, 2, 2, 5, -1, None)) for a in accounts}
        asked, told = (Op(i, i, 0, type_, "read") for i, type_ in enumerate(("invoke", "ok")))
        verdict, data = check(Bank(6, range(3)), History([asked, replace(told, value=balances)]))
        assert list(data["errors"]) == [kind for kind in [_error(balances)] if kind]
        assert verdict == ("invalid" if data["errors"] else "valid")
        found[_error(balances)] += 1
    assert len(found) == 5


def _error(balances: dict[int, int | None]) -> str:
    """As in check-op of jepsen.tests.bank, for three accounts with a total of 6."""
    if not balances.keys() <= {0, 1, 2}:
        return "unexpected-key"
    known = [balance for balance in balances.values() if balance is not None]
    if len(known) < len(balances):
        return "nil-balance"
    return "wrong-total" if sum(known) != 6 else "negative-value" if min(known) < 0 else ""


def test_sequential_and_adya_agree(seeds: Seeds) -> None:
    for seed in seeds(CASES):
        rng = Random(seed)
        parts = [[rng.choice((None, "x")) for _ in range(3)] for _ in range(2)]
        ops = []
        for told in parts:
            for type_, value in (("invoke", [7, None]), ("ok", [7, told])):
                ops.append(Op(len(ops), len(ops), 0, type_, "read", value))
        is_bad = any("x" in told[:i] and told[i] is None for told in parts for i in range(3))
        assert check(Sequential(), History(ops))[0] == ("invalid" if is_bad else "valid")

        ops, oks = [], Counter[int]()
        for _ in range(4):
            key, type_ = rng.randrange(5), rng.choice(("ok", "ok", "fail"))
            oks[key] += type_ == "ok"
            for kind in ("invoke", type_):
                ops.append(Op(len(ops), len(ops), 0, kind, "insert", [key, [None, 1]]))
        verdict, data = check(WriteSkew(), History(ops))
        assert (verdict == "invalid") == (max(oks.values()) > 1)
        assert data["illegal"] == {str(key): n for key, n in oks.items() if n > 1}
