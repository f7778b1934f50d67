"""The set monitor agrees with brute force, and explains each violation."""

from __future__ import annotations

import random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op
from tests.support.generators import sets as random_sets
from tests.support.generators.unique_collections import to_ranked_ops
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from tests.unit.checker.linearizability.decide.monitors.test_collections import find_first_violation
from weaklink import check
from weaklink.checker.interface import Verdict
from weaklink.checker.linearizability.decide.monitors import registry, sets
from weaklink.checker.linearizability.decide.search.common import run_to_completion
from weaklink.checker.linearizability.encode.operations import Operation, take_prefix

GROW_ONLY_OPS = ("add", "add", "read", "contains")
FULL_READ_OPS = ("add", "read", "read")
PER_ELEMENT_OPS = ("add", "remove", "contains", "contains")


def random_small_ops(rng: random.Random, fs: tuple[str, ...]) -> list[Operation]:
    """Generate a small history that is correct or slightly corrupted."""
    records = random_sets.generate_set_ops(
        rng,
        rng.randint(1, 11),
        clients=rng.randint(1, 5),
        operations=fs,
        elements=rng.choice((0, 1, 2)),
        loss_probability=rng.choice((0.0, 0.2)),
        corruption_probability=rng.choice((0.0, 0.1, 0.3)),
        mean_latency=rng.choice((0.3, 2.0, 5.0)),
    )
    return to_ranked_ops(random_sets.jitter_times(rng, records) if rng.random() < 0.8 else records)


@pytest.mark.parametrize("fs", [GROW_ONLY_OPS, FULL_READ_OPS, PER_ELEMENT_OPS])
def test_set_monitor_agrees_with_brute_force(fs: tuple[str, ...], seeds: Seeds) -> None:
    model = random_sets.MODEL
    invalid_count = 0
    for seed in seeds(500):
        ops = random_small_ops(random.Random(f"{fs}/{seed}"), fs)
        context = str(ops)
        assert sets.is_applicable(model, ops)
        expected = are_ops_linearizable(model, ops)
        end = find_first_violation(sets, model, ops)
        assert (end is None) == expected, context
        if end is None:
            continue
        invalid_count += 1
        assert not are_ops_linearizable(model, take_prefix(ops, end)), context
        assert are_ops_linearizable(model, take_prefix(ops, end - 1)), context
        violation = sets.explain_violation(model, ops, end)
        assert violation is not None
        core = {op.op_id for op in violation.ops}
        kept = [t for t in ops if t.op_id in core or t.f not in ("read", "contains")]
        rechecked = sets.explain_violation(model, kept, end)
        assert rechecked is not None and rechecked.kind == violation.kind, context
        assert not are_ops_linearizable(model, take_prefix(kept, end)), context
    assert 0.2 < invalid_count / seeds.case_count < 0.8


def test_full_reads_with_removes_need_a_search() -> None:
    add = Operation("add", 1, 1, 0, 1, 0)
    read = Operation("read", None, (1,), 2, 3, 1)
    remove = Operation("remove", 1, 1, 4, 5, 2)
    model = random_sets.MODEL
    assert registry.select_monitor(model, [add, read]) is not None
    assert registry.select_monitor(model, [add, remove]) is not None
    assert registry.select_monitor(model, [add, read, remove]) is None
    assert registry.select_monitor(model, [add, add]) is None


def violation_message(*rows: list[Any]) -> str | None:
    result = check(build_history(*rows), "set")
    assert result.verdict == Verdict.INVALID
    assert result.data["algorithms"] == {"set monitor": 1}
    assert result.anomalies[0].proof.verified
    return result.message


def read(start: float, end: float, process: int, seen: list[int]) -> list[Any]:
    return ok_op(start, end, process, "read", seen)


def contains(start: float, end: float, process: int, value: int, result: bool) -> list[Any]:
    return [
        (start, process, "invoke", "contains", value),
        (end, process, "ok", "contains", result),
    ]


ADD_5 = ok_op(0, 1, 0, "add", 5)


def test_stale_read_names_the_missing_add() -> None:
    assert violation_message(ADD_5, read(2, 4, 1, [])) == (
        "read by process 1 returned [] at 4 ms, 3 ms after add 5 by process 0 had been acknowledged"
    )
    assert violation_message(ADD_5, contains(2, 4, 1, 5, False)) == (
        "contains 5 by process 1 returned false at 4 ms, 3 ms after add 5 by process 0 had been "
        "acknowledged"
    )


def test_non_monotonic_reads_are_explained() -> None:
    seen = ok_op(0, 9, 0, "add", 5), read(1, 2, 1, [5])
    assert violation_message(*seen, read(3, 4, 2, [])) == (
        "read by process 2 returned [] at 4 ms, 2 ms after a read by process 1 had returned [5]"
    )


def test_diverging_reads_are_explained() -> None:
    adds = ok_op(0, 9, 0, "add", 5), ok_op(0, 9, 1, "add", 6)
    assert violation_message(*adds, read(1, 2, 2, [5]), read(1, 3, 3, [6])) == (
        "read by process 3 returned [6] at 3 ms, and read by process 2 returned [5] at 2 ms: "
        "neither is a subset of the other"
    )


def test_phantom_and_duplicate_elements_are_explained() -> None:
    assert violation_message(read(1, 2, 2, [5])) == (
        "read by process 2 returned [5] at 2 ms, with 5, which was never added"
    )
    assert violation_message(ADD_5, read(2, 3, 2, [5, 5])) == (
        "read by process 2 returned [5, 5] at 3 ms, with 5 twice"
    )
    assert violation_message(contains(1, 2, 2, 5, True), ok_op(3, 4, 0, "add", 5)) == (
        "contains 5 by process 2 returned true at 2 ms, before add 5 by process 0 was called"
    )


def test_resurrected_element_is_explained() -> None:
    remove = ok_op(2, 3, 0, "remove", 5)
    assert violation_message(ADD_5, remove, contains(4, 5, 1, 5, True)) == (
        "contains 5 by process 1 returned true at 5 ms, which no order of the 3 operations on 5 "
        "allows"
    )
    others = ok_op(0, 1, 3, "add", 6), ok_op(2, 3, 3, "remove", 6)
    assert violation_message(ADD_5, *others, contains(4, 5, 1, 5, False)) == (
        "contains 5 by process 1 returned false at 5 ms, though 5 had been added and no client "
        "had tried to remove it"
    )


def test_violation_in_a_projection_is_confirmed_by_brute_force(seeds: Seeds) -> None:
    model = random_sets.MODEL
    found_count = 0
    for seed in seeds(500):
        ops = random_small_ops(random.Random(seed), (*GROW_ONLY_OPS, "remove", "read"))
        if seed % 3 == 0:  # Repeat elements.
            ops = [replace(op, value=op.value % 3) if op.f == "add" else op for op in ops]
        if (end := run_to_completion(sets.find_element_violation(ops))) is not None:
            found_count += 1
            assert not are_ops_linearizable(model, take_prefix(ops, end)), ops
            violation = sets.explain_element_violation(ops, end)
            assert violation and not are_ops_linearizable(model, list(violation.ops)), ops
    assert found_count > 0.2 * seeds.case_count


@pytest.mark.parametrize(
    ("seen", "size", "message"),
    [([], 2, "without 0,"), ([0, 999], 1, "never added"), ([0, 500], 2, "add 500")],
)
@pytest.mark.slow
def test_bad_read_is_found_among_many_timeouts(seen: list[int], size: int, message: str) -> None:
    rows = [ok_op(0, 1, 0, "add", 0), read(900, 901, 0, seen), ok_op(902, 903, 0, "add", 500)]
    rows += [[(i, i, "invoke", "remove" if i % 2 else "add", i // 2)] for i in range(2, 100)]
    (anomaly,) = check(build_history(*rows), "set").anomalies
    assert anomaly.proof.verified and len(anomaly.proof.ops) == size
    assert message in anomaly.description
