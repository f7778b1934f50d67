"""The array forms of operations and state tables agree with their Python counterparts."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink.checker.linearizability.decide.search.common import EventScan
from weaklink.checker.linearizability.decide.search.native.tables import (
    TabulatedSteps,
    build_state_table,
    tabulate_steps,
)
from weaklink.checker.linearizability.decide.search.state_table import (
    MAX_TABLE_ENTRIES,
    StateArrays,
    StateTable,
)
from weaklink.checker.linearizability.encode.operations import (
    FOREVER,
    Operation,
    OperationTable,
    as_op_table,
)
from weaklink.checker.models.base import UNKNOWN, OpClass
from weaklink.checker.models.lock import MutexModel
from weaklink.checker.models.register import CasRegisterModel, RegisterModel
from weaklink.harness.history.values import values_equal

VALUES: tuple[Any, ...] = (None, 0, 1, True, "a", (1,), 2)


def random_op_class(rng: random.Random) -> OpClass:
    f = rng.choice(("read", "read", "write", "cas", "cas", "refused"))
    value = rng.choice(VALUES)
    result = rng.choice((UNKNOWN, *VALUES))
    if f == "read":
        return f, None, result
    return (f, value, UNKNOWN) if f == "write" else (f, (value, rng.choice(VALUES)), result)


def random_ops(rng: random.Random, count: int, *, gaps: int = 1) -> OperationTable:
    """Generate arbitrary operations, some indeterminate, with ranks at most `gaps` apart."""
    op_classes = [random_op_class(rng) for _ in range(rng.randrange(1, 12))]
    events = [i for i in range(count) for _ in range(2)]
    for i in range(len(events) - 1):
        j = min(len(events) - 1, i + rng.randrange(6))
        events[i], events[j] = events[j], events[i]
    ranks: dict[int, list[int]] = {}
    rank = 0
    for i in events:
        rank += rng.randrange(1, gaps + 1)
        ranks.setdefault(i, []).append(rank)
    generated = [
        Operation(*rng.choice(op_classes), call, FOREVER if rng.random() < 0.2 else ret, 7 * i)
        for i, (call, ret) in ranks.items()
    ]
    return as_op_table(sorted(generated, key=lambda op: op.call))


def table_with_classes(op_classes: Sequence[OpClass]) -> OperationTable:
    return OperationTable([0], [1], [0], [0], op_classes)


def build_scan(model: Any, ops: Sequence[Operation]) -> EventScan:
    scan = EventScan(model, ops)
    assert scan.table.expand_all(MAX_TABLE_ENTRIES, MAX_TABLE_ENTRIES)
    return scan


def assert_same_layout(steps: TabulatedSteps, scan: EventScan) -> None:
    layout = steps.tables
    assert layout.class_of.tolist() == scan.class_of
    assert layout.returns.tolist() == scan.returns
    assert [1 << int(slot) for slot in layout.slot] == scan.bits
    assert layout.bits == scan.max_open + len(scan.indeterminate)
    assert [
        i for i in range(len(layout.order)) if layout.order[i] >= steps.step_count
    ] == scan.indeterminate
    assert layout.order[layout.returns].tolist() == list(range(steps.step_count))
    for k in range(steps.step_count):
        assert steps.return_rank(k) == scan.return_rank(k) == steps.return_ranks()[k]
        assert steps.in_progress_op_ids(k) == scan.in_progress_op_ids(k)
        assert layout.called[k] == sum(op.call < scan.return_rank(k) for op in scan.ops)


@pytest.mark.slow
def test_array_layout_matches_python_scan(seeds: Seeds) -> None:
    dropped = 0
    for seed in seeds(100):
        rng = random.Random(f"lay/{seed}")
        ops = random_ops(rng, rng.randrange(1, 40), gaps=rng.choice((1, 1, 200)))
        model = rng.choice((CasRegisterModel(), CasRegisterModel(1), MutexModel()))
        if type(model) is MutexModel:
            op_classes: list[OpClass] = [("acquire", None, None), ("release", None, None)]
            class_of = [c % 2 for c in ops.as_lists()[2]]
            ops = OperationTable(*ops.as_lists()[:2], class_of, ops.as_lists()[3], op_classes)
        scan = build_scan(model, ops)
        steps = tabulate_steps(model, ops)
        assert steps is not None
        assert_same_layout(steps, scan)
        if sum(op.ret == FOREVER for op in ops) > len(scan.indeterminate):
            dropped += 1
    assert dropped > seeds.case_count / 6


def test_no_table_if_there_are_too_many_states() -> None:
    op_classes: list[OpClass] = [("write", i, None) for i in range(224)]
    assert build_state_table(RegisterModel(), table_with_classes(op_classes)) is None
    found = build_state_table(RegisterModel(), table_with_classes(op_classes[:223]))
    assert found is not None and found.next.shape == (224, 223)


def reachable_states(model: Any, states: StateArrays, classes: Sequence[OpClass]) -> dict[int, Any]:
    """Map each reachable state number to its model state, checking every transition."""
    found = {0: model.initial()}
    todo = [0]
    while todo:
        s = todo.pop()
        for c, op_class in enumerate(classes):
            after = int(states.next[s, c])
            expected = model.step(found[s], *op_class)
            assert (after < 0) == (expected is None), (found[s], op_class)
            if after >= 0 and after not in found:
                found[after] = expected
                todo.append(after)
            assert after < 0 or values_equal(found[after], expected)
    return found


def test_register_table_matches_model(seeds: Seeds) -> None:
    for seed in seeds(200):
        rng = random.Random(f"table/{seed}")
        model = CasRegisterModel(rng.choice((None, 0, True, (1,))))
        classes = list({repr(c): c for c in (random_op_class(rng) for _ in range(12))}.values())
        states = build_state_table(model, table_with_classes(classes))
        assert states is not None
        found = reachable_states(model, states, classes)
        table = StateTable(model, classes)
        assert table.expand_all(MAX_TABLE_ENTRIES, MAX_TABLE_ENTRIES)
        assert states.kinds.tolist() == table.kinds
        assert len(table.states) >= len(found)
        for c, landing in enumerate(table.target_states):
            actual = int(states.target_states[c])
            assert (actual < 0) == (landing < 0)
            assert actual not in found or values_equal(found[actual], table.states[landing])


def test_relaxed_key_keeps_all_but_the_dropped_operations(seeds: Seeds) -> None:
    for seed in seeds(50):
        rng = random.Random(f"easier/{seed}")
        ops = random_ops(rng, 20)
        relaxed = CasRegisterModel().relax(ops.classes)
        assert relaxed is not None
        model, op_classes = relaxed
        relaxed_ops = ops.with_classes(op_classes)
        expected = [
            Operation(*op_class, t.call, t.ret, t.op_id)
            for t, c in zip(ops, ops.as_lists()[2], strict=True)
            for op_class in (op_classes[c],)
            if op_class
        ]
        assert repr(list(relaxed_ops)) == repr(expected)
        if expected:
            steps = tabulate_steps(model, relaxed_ops)
            assert steps is not None
            assert_same_layout(steps, build_scan(model, expected))
