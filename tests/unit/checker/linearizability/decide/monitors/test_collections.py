"""The queue, stack and priority queue monitors agree with brute force."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op, pending_op
from tests.support.generators import unique_collections
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from weaklink import UNKNOWN, check
from weaklink.checker.interface import Verdict
from weaklink.checker.linearizability.decide.monitors import registry
from weaklink.checker.linearizability.decide.monitors.collections import (
    CollectionMonitor,
    CollectionViolation,
)
from weaklink.checker.linearizability.decide.search.common import (
    EventScan,
    SearchProgress,
    run_to_completion,
)
from weaklink.checker.linearizability.decide.search.depth_first import depth_first_search
from weaklink.checker.linearizability.decide.search.lazy_insert import (
    PUT_OPERATIONS,
    LazyInsertScan,
    lazy_insert_search,
)
from weaklink.checker.linearizability.encode.operations import Operation, take_prefix

MONITORS: dict[str, CollectionMonitor] = {
    "fifo-queue": registry.MONITORS["queue monitor"].algorithm,
    "stack": registry.MONITORS["stack monitor"].algorithm,
    "priority-queue": registry.MONITORS["priority queue monitor"].algorithm,
}


def find_first_violation(monitor: Any, model: Any, ops: list[Operation]) -> int | None:
    end: int | None = run_to_completion(monitor.find_first_violation(model, ops))
    return end


def random_small_ops(rng: random.Random, model: Any) -> list[Operation]:
    """Generate a small history that is correct or slightly corrupted."""
    records = unique_collections.generate_collection_ops(
        rng,
        model,
        rng.randint(1, 11),
        clients=rng.randint(1, 5),
        lost_put_probability=rng.choice((0.0, 0.15)),
        lost_take_probability=rng.choice((0.0, 0.0, 0.3)),
        corruption_probability=rng.choice((0.0, 0.0, 0.2)),
        put_ratio=rng.choice((0.4, 0.5, 0.6)),
        mean_latency=rng.choice((0.3, 2.0, 5.0)),
    )
    return unique_collections.to_ranked_ops(
        unique_collections.perturb_ops(rng, model, records) if rng.random() < 0.8 else records
    )


@pytest.mark.parametrize("name", MONITORS)
def test_monitor_agrees_with_brute_force(name: str, seeds: Seeds) -> None:
    model = unique_collections.MODELS[name]
    monitor = MONITORS[name]
    invalid_count = 0
    for seed in seeds(500):
        ops = random_small_ops(random.Random(f"{name}/{seed}"), model)
        context = str(ops)
        assert monitor.is_applicable(model, ops)
        expected = are_ops_linearizable(model, ops)
        end = find_first_violation(monitor, model, ops)
        assert (end is None) == expected, context
        if end is None:
            continue
        invalid_count += 1
        assert not are_ops_linearizable(model, take_prefix(ops, end)), context
        assert are_ops_linearizable(model, take_prefix(ops, end - 1)), context
        violation = monitor.explain_violation(model, ops, end)
        assert violation is not None
        blind_takes = [op for op in ops if op.f == model.take_op and op.result is UNKNOWN]
        core = {op.op_id: op for op in (*violation.ops, *blind_takes)}
        assert not are_ops_linearizable(
            model, take_prefix(sorted(core.values(), key=lambda t: t.call), end)
        ), context
    assert 0.2 < invalid_count / seeds.case_count < 0.8


def try_general_search(model: Any, ops: Any) -> bool | None:
    """Return whether a search finds a linearization, or None if it exceeds five slices."""
    if type(model) in PUT_OPERATIONS:
        search = lazy_insert_search(LazyInsertScan(model, ops), SearchProgress())
    else:
        search = depth_first_search(EventScan(model, ops), SearchProgress())
    try:
        for _ in range(5):
            next(search)
    except StopIteration as stop:
        return stop.value is None
    return None


@pytest.mark.slow
@pytest.mark.parametrize("name", MONITORS)
def test_monitor_agrees_with_search_on_long_histories(name: str, seeds: Seeds) -> None:
    """Uncorrupted histories are valid, and a violation is small and non-linearizable alone.

    A search linearizes the prefix before the violation, unless too many operations overlap.
    """
    model = unique_collections.MODELS[name]
    monitor = MONITORS[name]
    invalid_count = confirmed = 0
    for seed in seeds(50):
        rng = random.Random(f"twin/{name}/{seed}")
        records = unique_collections.generate_collection_ops(
            rng,
            model,
            rng.randint(1, 150),
            clients=rng.choice((3, 8, 20, 40)),
            lost_put_probability=rng.choice((0.0, 0.05)),
            put_ratio=rng.choice((0.45, 0.5, 0.6)),
            mean_latency=rng.choice((1.0, 5.0)),
        )
        ops = unique_collections.to_ranked_ops(
            records if seed % 3 == 0 else unique_collections.perturb_one_op(rng, model, records)
        )
        end = find_first_violation(monitor, model, ops)
        assert end is None or seed % 3, str(ops)
        is_valid = try_general_search(model, ops if end is None else take_prefix(ops, end - 1))
        assert is_valid is not False, str(ops)
        if is_valid:
            confirmed += 1
        if end is not None:
            invalid_count += 1
            violation = monitor.explain_violation(model, ops, end)
            assert violation is not None
            assert not isinstance(violation, CollectionViolation) or len(violation.pairs) < 20
            assert not are_ops_linearizable(model, take_prefix(violation.ops, end)), str(ops)
    assert confirmed > seeds.case_count / 2
    assert 0.1 < invalid_count / seeds.case_count < 0.8


def test_monitor_does_not_apply_to_duplicate_values() -> None:
    twice = [Operation("push", 1, 1, 0, 1, 0), Operation("push", 1, 1, 2, 3, 1)]
    assert registry.select_monitor(unique_collections.MODELS["stack"], twice) is None
    assert registry.select_monitor(unique_collections.MODELS["stack"], twice[:1]) is not None


def test_indeterminate_take_may_have_taken_any_value() -> None:
    rows = ok_op(0, 1, 0, "push", 1), pending_op(2, 1, "pop", None), take_op(3, 4, 0, "pop", None)
    assert check(build_history(*rows), "stack").data["algorithms"] == {"stack monitor": 1}
    assert check(build_history(*rows), "stack").verdict == Verdict.VALID
    late = ok_op(0, 1, 0, "push", 1), take_op(3, 4, 0, "pop", None), pending_op(5, 1, "pop", None)
    assert check(build_history(*late), "stack").verdict == Verdict.INVALID
    two = ok_op(0, 1, 2, "push", 1), ok_op(0, 1, 3, "push", 2), *rows[1:]
    assert check(build_history(*two), "stack").verdict == Verdict.INVALID


def test_too_many_indeterminate_takes_fall_back_to_search(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        "weaklink.checker.linearizability.decide.monitors.collections.MAX_ASSIGNMENTS", 1
    )
    puts = [ok_op(0, 1, p, "push", p) for p in range(3)]
    rows = (
        *puts,
        *[pending_op(2, p, "pop", None) for p in range(3, 5)],
        take_op(3, 4, 0, "pop", None),
    )
    result = check(build_history(*rows), "stack")
    assert result.verdict == Verdict.INVALID
    assert "stack monitor" not in result.data["algorithms"]
    assert (
        check(build_history(*rows, pending_op(2, 5, "pop", None)), "stack").verdict == Verdict.VALID
    )


def violation_message(model: str, *rows: list[Any]) -> str | None:
    result = check(build_history(*rows), model)
    assert result.verdict == Verdict.INVALID
    assert list(result.data["algorithms"]) == [
        f"{model.replace('fifo-', '').replace('-', ' ')} monitor"
    ]
    assert result.anomalies[0].proof.verified
    return result.message


def take_op(start: float, end: float, process: int, f: str, value: Any) -> list[Any]:
    return [(start, process, "invoke", f, None), (end, process, "ok", f, value)]


def test_fifo_order_violation_is_explained() -> None:
    puts = ok_op(0, 1, 0, "enqueue", 4), ok_op(2, 3, 0, "enqueue", 5)
    first = take_op(4, 5, 1, "dequeue", 5)
    assert violation_message("fifo-queue", *puts, first) == (
        "dequeue by process 1 returned 5 at 5 ms, though 4 had been enqueued before it and was "
        "still there"
    )
    assert violation_message("fifo-queue", *puts, first, take_op(6, 7, 2, "dequeue", 4)) == (
        "dequeue by process 1 returned 5 at 5 ms, though 4 had been enqueued before it and was "
        "still there"
    )


def test_false_empty_response_names_the_contents() -> None:
    puts = ok_op(0, 1, 0, "enqueue", 4), ok_op(2, 4, 0, "enqueue", 5)
    assert violation_message("fifo-queue", puts[0], take_op(2, 3, 1, "dequeue", None)) == (
        "dequeue by process 1 found nothing at 3 ms, though 4 was present the whole time"
    )
    both = take_op(3, 9, 1, "dequeue", None), take_op(5, 6, 2, "dequeue", 4)
    assert violation_message("fifo-queue", *puts, *both) == (
        "dequeue by process 1 found nothing at 9 ms, though at every moment one of 4 and 5 was "
        "present"
    )


def test_lifo_order_violation_is_explained() -> None:
    puts = ok_op(0, 1, 0, "push", 4), ok_op(2, 3, 0, "push", 5)
    takes = take_op(4, 5, 1, "pop", 4), take_op(6, 7, 1, "pop", 5)
    assert violation_message("stack", *puts, *takes[:1]) == (
        "pop by process 1 returned 4 at 5 ms, though 5 had been pushed onto it and was still there"
    )


def test_priority_order_violation_is_explained() -> None:
    puts = ok_op(0, 1, 0, "insert", [1, "a"]), ok_op(2, 3, 0, "insert", [2, "b"])
    assert violation_message(
        "priority-queue", *puts, take_op(4, 5, 1, "extract-min", [2, "b"])
    ) == (
        'extract-min by process 1 returned [2, "b"] at 5 ms, though [1, "a"] was present the whole '
        "time and takes priority"
    )


def test_phantom_and_duplicate_takes_are_explained() -> None:
    put = ok_op(0, 1, 0, "enqueue", 4)
    first = take_op(2, 3, 1, "dequeue", 4)
    second = take_op(4, 5, 2, "dequeue", 4)
    assert violation_message("fifo-queue", first) == (
        "dequeue by process 1 returned 4 at 3 ms, which was never put in"
    )
    assert violation_message("fifo-queue", first, ok_op(4, 5, 0, "enqueue", 4)) == (
        "dequeue by process 1 returned 4 at 3 ms, before enqueue 4 by process 0 was called"
    )
    assert violation_message("fifo-queue", put, first, second) == (
        "dequeue by process 2 returned 4 at 5 ms, and dequeue by process 1 returned 4 at 3 ms: "
        "it was enqueued once"
    )


def test_taken_value_without_priority_is_invalid_at_any_length() -> None:
    puts = [ok_op(2 * i, 2 * i + 1, 0, "insert", [i, "x"]) for i in range(300)]
    odd = ok_op(900, 901, 0, "extract-min", [[1, 2], "x"])
    assert check(build_history(*puts, odd), "priority-queue").verdict == Verdict.INVALID
    assert check(build_history(*puts[:20], odd), "priority-queue").verdict == Verdict.INVALID
