"""Each reported partial linearization is legal, and ends for the reported reasons."""

from __future__ import annotations

import random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op, pending_op
from tests.support.oracles import linearizability
from tests.support.paths import DATA
from tests.support.seeds import Seeds
from tests.unit.checker.linearizability.test_oracle import random_small_case
from weaklink import MODELS, CasRegisterModel, KvAppendModel, MutexModel, RegisterModel, check
from weaklink.checker.interface import Verdict
from weaklink.checker.linearizability.checker import choose_partitioning
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove import provers
from weaklink.checker.linearizability.prove.counterexample import make_observer_predicate
from weaklink.checker.models.base import Model
from weaklink.checker.proof.exhibits import PartialLinearization
from weaklink.harness.history.history import History
from weaklink.harness.results.history_loader import load


def partial_linearizations(history: History, model: Any) -> tuple[PartialLinearization, ...]:
    result = check(history, model)
    assert result.verdict == Verdict.INVALID
    return result.anomalies[0].proof.list_exhibits(PartialLinearization)


def describe_linearization(partial: PartialLinearization) -> list[str]:
    """Return a line of the states, then a line with the reason for each illegal next op."""
    states = [partial.start, *(step.after for step in partial.steps)]
    return [
        " ".join(states),
        *(f"{r.op}@{r.position}: {r.reason}" for r in partial.illegal_next_ops),
    ]


def test_stale_read_is_illegal_at_end_of_partial_linearization() -> None:
    history = build_history(
        ok_op(1, 2, 0, "write", 4), ok_op(3, 9, 1, "write", 7), ok_op(10, 12, 3, "read", 4)
    )
    (only,) = partial_linearizations(history, CasRegisterModel)
    assert [step.op for step in only.steps] == [0, 2]
    assert describe_linearization(only) == ["nothing 4 7", "4@2: returned 4, but the value is 7"]
    assert (only.omitted_steps, only.assumed) == (0, False)


def test_long_read_lists_every_position_where_it_is_illegal() -> None:
    history = build_history(
        ok_op(0, 1, 0, "write", 1),
        ok_op(2, 20, 1, "read", 9),
        ok_op(3, 4, 0, "write", 2),
        ok_op(5, 6, 0, "write", 1),
        pending_op(7, 2, "write", 3),
        ok_op(21, 22, 0, "write", 9),
    )
    first, second = partial_linearizations(history, RegisterModel)
    assert describe_linearization(first) == [
        "nothing 1 2 1",
        "2@3: returned 9, but the value is 1",
        "7@3: is legal and leads to 3, but the operation that must come next is still illegal",
        "2@1: returned 9, but the value is 1",
        "2@2: returned 9, but the value is 2",
    ]
    assert describe_linearization(second)[0] == "nothing 1 2 1 3"


@pytest.mark.parametrize(
    ("model", "rows", "reason"),
    [
        (MutexModel, [("acquire", None), ("acquire", None)],
         "is not possible, because the lock is held"),
        (KvAppendModel, [("put", "a"), ("append", "b"), ("get", "a")],
         'returned "a", but the value is "ab"'),
        (CasRegisterModel, [("write", 1), ("cas", [2, 3])],
         "compares with 2, but the value is 1"),
    ],
)  # fmt: skip
def test_rejection_reason_is_model_specific(model: Any, rows: list[Any], reason: str) -> None:
    history = build_history(
        *(ok_op(2 * i, 2 * i + 1, i, f, value) for i, (f, value) in enumerate(rows))
    )
    (only,) = partial_linearizations(history, model)
    assert only.illegal_next_ops[0].reason == reason
    assert len(only.steps) == len(rows) - 1


def test_list_state_shows_all_appended_elements() -> None:
    appends = [ok_op(2 * i, 2 * i + 1, 0, "append", i) for i in range(3)]
    (only,) = partial_linearizations(
        build_history(*appends, ok_op(10, 11, 1, "read", [0, 1])), "append-list"
    )
    assert describe_linearization(only)[1] == "6@3: returned [0, 1], but the list is [0, 1, 2]"


@pytest.mark.slow
def test_counterexample_from_mid_history_marks_state_as_assumed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Neither a cycle nor a story assumes a state.
    monkeypatch.setattr(provers, "PROVERS", provers.PROVERS[-1:])
    many = [ok_op(2 * i, 2 * i + 1, 0, "write", i % 2) for i in range(40)]
    reads = [ok_op(2 * i + 1.2, 2 * i + 1.5, 1, "read", i % 2) for i in range(40)]
    partials = partial_linearizations(
        build_history(*many, *reads, ok_op(100, 101, 2, "read", 0)), CasRegisterModel
    )
    *assumed, whole = partials
    assert assumed
    assert all(partial.assumed and not partial.covers_full_prefix for partial in assumed)
    assert whole.covers_full_prefix and not whole.assumed
    assert (len(whole.steps), whole.omitted_steps) == (60, 20)


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex", "kv-append", "append-list"])
def test_partial_linearizations_are_legal_ordered_and_maximal(name: str, seeds: Seeds) -> None:
    checked = 0
    for seed in seeds(60):
        rng = random.Random(f"attempts/{name}/{seed}")
        history = linearizability.SmallHistoryGenerator(rng, MODELS[name](), name).generate()
        result = check(history, name)
        if result.verdict != Verdict.INVALID:
            continue
        model = MODELS[name]().specialize([op.f for op in history.ops])
        partials = result.anomalies[0].proof.list_exhibits(PartialLinearization)
        assert partials, history.ops
        ops = {
            operation.op_id: operation
            for operation in encode_history(history, MODELS[name](), "key").ops_by_key[0]
        }
        for partial in partials:
            checked += 1
            order = [ops[step.op] for step in partial.steps]
            for i, operation in enumerate(order):
                assert all(operation.ret > before.call for before in order[:i]), (
                    history.ops,
                    partial,
                )
            states = [partial.start, *(step.after for step in partial.steps)]
            assert states[:-1] == [step.before for step in partial.steps]
            if not partial.assumed:
                _replay(model, ops, partial, history)
    assert checked > seeds.case_count / 7


def _replay(
    model: Any, ops: dict[int, Any], partial: PartialLinearization, history: History
) -> None:
    state = model.initial()
    assert partial.start == model.format_state(state)
    order = [ops[step.op] for step in partial.steps]
    for step, op in zip(partial.steps, order, strict=True):
        assert step.before == model.format_state(state)
        state = model.step(state, op.f, op.value, op.result)
        assert state is not None, (history.ops, partial)
        assert step.after == model.format_state(state)
    rejected_op = ops[partial.illegal_next_ops[0].op]
    assert model.step(state, rejected_op.f, rejected_op.value, rejected_op.result) is None
    assert rejected_op.op_id not in {op.op_id for op in order}


def sequential_history(*rows: Any) -> History:
    """Build a sequential history from `(f, argument[, result, process, key])` rows."""
    calls = []
    for i, (f, value, *rest) in enumerate(rows):
        result, process, key = [*rest, *(value, i, None)[len(rest) :]]
        fields = {} if key is None else {"key": key}
        call = (10 * i, process, "invoke", f, value, fields)
        calls.append([call, (10 * i + 5, process, "ok", f, result, fields)])
    return build_history(*calls)


@pytest.mark.parametrize(
    ("name", "rows", "reason"),
    [
        ("versioned-register", [("write", 4, 1), ("cas", [2, 5], 2)],
         "compares with 2, but the value is 4 at version 1"),
        ("multi-register",
         [("write", 4, 4, 0, "x"), ("txn", [["r", "x", None]], [["r", "x", 5]])],
         'returned [["r", "x", 5]], but the keys are {"x" = 4}'),
        ("set", [("add", 1), ("add", 2), ("read", None, [1])],
         "returned [1], but the set is {1, 2}"),
        ("fifo-queue", [("enqueue", 1), ("enqueue", 2), ("dequeue", None, 2)],
         "returned 2, but the queue is [1, 2]"),
        ("fifo-queue", [("enqueue", 1), ("dequeue", None, None)],
         "returned nothing, but the queue is [1]"),
        ("stack", [("push", 1), ("push", 2), ("pop", None, 1)],
         "returned 1, but the stack is [1, 2]"),
        ("priority-queue", [("insert", 3), ("insert", 1), ("extract-min", None, 3)],
         "returned 3, but the queue is [1, 3]"),
        ("counter", [("increment", 2, 2), ("increment", 2, 5)],
         "returned 5, but the counter is 2 and would be 4"),
        ("unique-ids", [("generate", None, 7), ("generate", None, 7)],
         "returned 7, but the ids are given out: 7"),
        ("owner-mutex", [("acquire", None), ("release", None)],
         "is not possible, because the lock is held by 0"),
        ("fenced-lock", [("acquire", None, 3, 0), ("release", None, None, 0),
                         ("acquire", None, 2, 1)],
         "returned 2, but the lock is free, after token 3"),
        ("leased-lock", [("acquire", None, 3, 0), ("acquire", None, 3, 1)],
         "returned 3, but the lock is held by 0, after token 3"),
        ("semaphore", [("acquire", None), ("acquire", None)],
         "is not possible, because the number of permits taken is 1"),
    ],
)  # fmt: skip
def test_every_model_describes_its_state_and_rejection_reason(
    name: str, rows: Any, reason: str
) -> None:
    partials = partial_linearizations(sequential_history(*rows), name)
    assert partials[0].illegal_next_ops[0].reason == reason
    assert len(partials[0].steps) >= 1


def test_reentrant_lock_reports_hold_count() -> None:
    """The counterexample needs only one of process 0's acquires, but a linearization has both."""
    partials = partial_linearizations(
        sequential_history(*(("acquire", None, None, process) for process in (0, 0, 1))),
        "reentrant-mutex",
    )
    assert [partial.illegal_next_ops[0].reason for partial in partials] == [
        "is not possible, because the lock is held by 0, 2 times"
    ]


def test_lock_state_includes_release_outside_counterexample() -> None:
    history = load(DATA / "histories" / "token-given-twice.jsonl")
    (only,) = partial_linearizations(history, "fenced-lock")
    assert only.illegal_next_ops[0].reason == "returned 34, but the lock is free, after token 34"


def test_register_state_includes_write_outside_counterexample() -> None:
    writes = [("write", value) for value in (1, 2, 1, 3)]
    partials = partial_linearizations(
        sequential_history(*writes, ("cas", [3, 2]), ("read", None, 1)), "cas-register"
    )
    assert partials
    for partial in partials:
        assert partial.illegal_next_ops[0].reason == "returned 1, but the value is 2"


@pytest.mark.slow
def test_cas_chain_may_start_outside_counterexample() -> None:
    chain = [("cas", [i, i + 1]) for i in range(2_500)]
    partials = partial_linearizations(
        sequential_history(("write", 0), *chain, ("read", None, 2_498)), "cas-register"
    )
    assert all(
        partial.illegal_next_ops[0].reason.startswith("returned 2498") for partial in partials
    )


@pytest.mark.parametrize("name", MODELS)
@pytest.mark.slow
def test_partial_linearization_omits_no_needed_update(name: str, seeds: Seeds) -> None:
    """A partial linearization includes every update that returned before the illegal op.

    For a register it may omit writes, except those that would make that op legal.
    """
    checked = 0
    for seed in seeds(30):
        model, history = random_small_case(name, random.Random(f"left out/{name}/{seed}"))
        history = History([replace(op, index=i) for i, op in enumerate(history)])
        result = check(history, model)
        if result.verdict != Verdict.INVALID:
            continue
        model, split = choose_partitioning(history, model, "key")
        encoded = encode_history(history, model, split)
        anomaly = result.anomalies[0]
        ops = {
            operation.op_id: operation
            for operation in encoded.ops_by_key[encoded.keys.index(anomaly.key)]
        }
        model = model.specialize([operation.f for operation in ops.values()])
        is_observer = make_observer_predicate(model, list(ops.values()))
        updates = [operation for operation in ops.values() if not is_observer(operation)]
        for partial in (
            candidate
            for candidate in anomaly.proof.list_exhibits(PartialLinearization)
            if not candidate.assumed
        ):
            checked += 1
            rejected_op = ops[partial.illegal_next_ops[0].op]
            order = [ops[s.op] for s in partial.steps]
            left_out = [
                operation
                for operation in updates
                if operation.ret < rejected_op.ret and operation not in order
            ]
            if type(model) in (RegisterModel, CasRegisterModel):
                late = (t for t in left_out if all(t.ret > step.call for step in order))
                head = rejected_op.f, rejected_op.value, rejected_op.result
                left_out = [t for t in late if model.step((t.written_value,), *head)]
            elif not model.overrides(Model.kind):  # Its observers may not have been recognized.
                left_out = [op for op in left_out if not fits_without_effect(model, op, order)]
            assert not left_out, (history.ops, partial)
    assert checked > seeds.case_count / 20


def fits_without_effect(model: Model, op: Operation, order: list[Operation]) -> bool:
    """Return whether the operation is legal somewhere in the order, and changes nothing there."""
    states = [model.initial()]
    for step in order:
        states.append(model.step(states[-1], step.f, step.value, step.result))
    return any(model.step(state, op.f, op.value, op.result) == state for state in states)
