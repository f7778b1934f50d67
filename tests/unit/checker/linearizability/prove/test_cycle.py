"""The picture of a violation is a proof: one cycle whose arrows follow from what is drawn."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import count
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, keyed_op, ok_op, pending_op
from tests.support.generators.any_model import ModelHistoryGenerator
from tests.support.generators.faulty_objects import generate_faulty_ops, to_history
from tests.support.oracles import linearizability
from tests.support.oracles.drawn_cycles import SPECIFICATIONS, DrawnOp, find_flaw, has_valid_order
from tests.support.seeds import Seeds
from weaklink import MODELS, LinearizabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.linearizability.checker import choose_partitioning
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.initial_state import initial_value_hints
from weaklink.checker.linearizability.prove.cycle import SourceIndex, find_cycle
from weaklink.checker.linearizability.prove.objects.registry import select_cell_view
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import ProofEdge
from weaklink.checker.properties.queues import TotalQueueChecker, UnorderedQueueChecker
from weaklink.checker.properties.sets import SetChecker, SetFullChecker
from weaklink.harness.history.history import History
from weaklink.harness.report.edge_kinds import EDGE_KINDS

REGISTER = SPECIFICATIONS["register"]


def find_anomaly(history: History, model: str) -> Anomaly | None:
    anomalies = LinearizabilityChecker(MODELS[model]()).check(history, UnlimitedBudget()).anomalies
    return anomalies[0] if anomalies else None


def explain(model: str, *rows: list[Any]) -> Anomaly:
    anomaly = find_anomaly(build_history(*rows), model)
    assert anomaly is not None
    return anomaly


def restrict_to_picture(history: History, anomaly: Anomaly) -> History:
    shown = anomaly.proof.ops
    return History([op for op in history.ops if {op.index, history.partner[op.index]} & {*shown}])


def iter_violations(
    rng: Random, model: str, is_unique: bool
) -> Iterator[tuple[History, dict[int, DrawnOp], Anomaly]]:
    for _ in count():
        history, by_index = to_history(generate_faulty_ops(rng, model, is_unique=is_unique))
        if anomaly := find_anomaly(history, model):
            yield history, by_index, anomaly


def verify_picture(
    model: str, history: History, by_index: dict[int, DrawnOp], anomaly: Anomaly
) -> None:
    assert anomaly.proof.culprit in anomaly.proof.ops
    assert not linearizability.is_linearizable(
        MODELS[model](), restrict_to_picture(history, anomaly)
    )
    if not anomaly.proof.edges:
        return
    spec = SPECIFICATIONS[model]
    drawn = [by_index[index] for index in anomaly.proof.ops]
    assert find_flaw(spec, drawn, anomaly.proof.edges) is None, (drawn, anomaly.proof.edges)
    assert all(edge.kind in EDGE_KINDS and edge.reason for edge in anomaly.proof.edges)
    omitted = [op for op in by_index.values() if op not in drawn and op.outcome in ("ok", "info")]
    updates = [op for op in omitted if op.f not in ("read", "contains")]
    assert not has_valid_order(spec, drawn, updates)


# The model, whether values are unique, the size of the full sample, and its least share of cycles.
# The rest of the locks' and the counter's violations are duplicates, or need counting.
SAMPLES = [
    ("register", True, 400, 0.99),
    ("register", False, 400, 0.97),
    ("cas-register", True, 400, 0.95),
    ("cas-register", False, 400, 0.9),
    ("kv", True, 200, 0.95),
    ("kv", False, 200, 0.9),
    ("set", True, 200, 0.97),
    ("set", False, 200, 0.97),
    ("append-list", True, 200, 0.97),
    ("fifo-queue", True, 200, 0.9),
    ("stack", True, 200, 0.9),
    ("priority-queue", True, 200, 0.9),
    ("mutex", True, 200, 0.7),
    ("owner-mutex", True, 200, 0.85),
    ("reentrant-mutex", True, 200, 0.3),
    ("fenced-lock", True, 200, 0.7),
    ("leased-lock", True, 200, 0.65),
    ("counter", True, 200, 0.35),
]


@pytest.mark.parametrize(("model", "is_unique"), [sample[:2] for sample in SAMPLES])
def test_a_few_generated_pictures_are_proofs(model: str, is_unique: bool) -> None:
    violations = iter_violations(Random(1), model, is_unique)
    for _ in range(4):
        verify_picture(model, *next(violations))


@pytest.mark.slow
@pytest.mark.parametrize(("model", "is_unique", "size", "least_share"), SAMPLES)
def test_generated_pictures_are_proofs_and_most_have_a_cycle(
    model: str, is_unique: bool, size: int, least_share: float
) -> None:
    violations = iter_violations(Random(f"{model}/{is_unique}"), model, is_unique)
    has_cycle = Counter[bool]()
    for _ in range(size):
        history, by_index, anomaly = next(violations)
        verify_picture(model, history, by_index, anomaly)
        if anomaly.finding.code == "divergent-reads":  # The two reads are the proof.
            assert sum(by_index[index].f == "read" for index in anomaly.proof.ops) >= 2
            assert anomaly.proof.edges or "whichever read came second" in anomaly.proof.notes[0]
        else:
            has_cycle[bool(anomaly.proof.edges)] += 1
    assert has_cycle[True] >= least_share * has_cycle.total()


@pytest.mark.slow
@pytest.mark.parametrize("name", MODELS)
def test_linearizable_history_has_no_cycle(name: str, seeds: Seeds) -> None:
    for seed in seeds(150):
        history = ModelHistoryGenerator(Random(f"sound/{name}/{seed}"), MODELS[name]()).generate()
        model, split = choose_partitioning(history, MODELS[name](), "key")
        if not linearizability.is_linearizable(MODELS[name](), history):
            continue
        for ops in encode_history(history, model, split).ops_by_key:
            key_model = model.specialize([op.f for op in ops])
            view = select_cell_view(key_model, ops)
            if view and ops:
                index = SourceIndex(view(key_model, ops, list(ops)))
                assert find_cycle(index, ops[0]) is None, history.ops


# The lecture's example: two readers disagree about the order of two concurrent writes.
TWO_READERS = [
    DrawnOp(0, 0, 10, "write", 0),
    DrawnOp(1, 20, 100, "write", 1),
    DrawnOp(2, 25, 100, "write", 2),
    DrawnOp(3, 30, 50, "read", None, 2),
    DrawnOp(4, 32, 52, "read", None, 1),
    DrawnOp(5, 60, 80, "read", None, 1),
    DrawnOp(6, 62, 82, "read", None, 2),
]


def test_cycle_passes_through_both_readers_who_disagree() -> None:
    processes = [0, 0, 1, 2, 3, 2, 3]
    rows = (
        ok_op(op.start, op.end, process, op.f, op.result or op.argument)
        for op, process in zip(TWO_READERS, processes, strict=True)
    )
    anomaly = explain("register", *rows)
    assert anomaly.headline == "readers saw two writes in opposite orders"
    assert anomaly.description == "process 3 read 1 and then 2, but process 2 read 2 and then 1"
    assert [
        (edge.source.op, edge.kind, tuple(anomaly.proof.list_evidence(edge)))
        for edge in anomaly.proof.edges
    ] == [
        (2, "wr", ()),
        (5, "rw", (9,)),
        (3, "wr", ()),
        (4, "rw", (8,)),
    ]
    assert anomaly.proof.edges[1].reason == (
        "F read 2, and B is the only write of 2. But D read 1, and D finished before F began. "
        "D cannot come between B and F, so D must come before B."
    )


def arrow(source: int, kind: str, target: int, *evidence: int) -> ProofEdge:
    return ProofEdge.between(source, target, kind, evidence=evidence)


def test_oracle_rejects_a_proof_with_a_missing_reversed_or_superfluous_part() -> None:
    ops = TWO_READERS[1:]
    proof = [arrow(1, "wr", 4), arrow(4, "rw", 2, 6), arrow(2, "wr", 3), arrow(3, "rw", 1, 5)]
    assert find_flaw(REGISTER, ops, proof) is None

    assert find_flaw(REGISTER, ops, proof[1:]) == "the arrows are not a cycle"
    without_reader = [*proof[:3], arrow(3, "rw", 1)]
    assert "not the drawn operations" in str(find_flaw(REGISTER, ops, without_reader))
    assert find_flaw(REGISTER, [*ops[:4], ops[5]], without_reader) == "the operations are valid"
    swapped = [proof[0], arrow(4, "rw", 2, 5), proof[2], arrow(3, "rw", 1, 6)]
    assert find_flaw(REGISTER, ops, swapped) == "the arrow from 4 to 2 does not follow"
    backwards = [replace(e, source=e.target, target=e.source) for e in reversed(proof)]
    assert "does not follow" in str(find_flaw(REGISTER, ops, backwards))
    padded = [arrow(1, "wr", 4, 0), *proof[1:]]
    assert find_flaw(REGISTER, TWO_READERS, padded) == "operation 0 is superfluous"
    # One reader's two reads are valid without the other reader.
    one_reader = [arrow(3, "rt", 5), arrow(5, "rw", 3, 1, 2)]
    assert find_flaw(REGISTER, [*ops[:3], ops[4]], one_reader) == "the operations are valid"


def test_oracle_does_not_accept_an_arrow_because_its_evidence_is_contradictory() -> None:
    ops = [
        DrawnOp(0, 0, 1, "write", 1),
        DrawnOp(1, 2, 3, "write", 2),
        DrawnOp(2, 4, 5, "read", None, 1),
        DrawnOp(3, 0, 9, "write", 3),
        DrawnOp(4, 0, 9, "write", 4),
    ]
    assert find_flaw(REGISTER, ops[:3], [arrow(1, "rt", 2), arrow(2, "rw", 1, 0)]) is None
    vacuous = [arrow(3, "ww", 4, 0, 1, 2), arrow(4, "ww", 3, 0, 1, 2)]
    assert find_flaw(REGISTER, ops, vacuous) == "the arrow from 3 to 4 does not follow"
    detour = [arrow(1, "rt", 5), arrow(5, "rt", 2), arrow(2, "rw", 1, 0)]
    bystander = DrawnOp(5, 3.2, 3.8, "read", None, 2)
    assert find_flaw(REGISTER, [*ops[:3], bystander], detour) == "operation 5 is superfluous"


@pytest.mark.parametrize("repeated", [[], [7, 7]], ids=["unique", "repeated"])
def test_value_from_another_key_is_shown_with_its_write(repeated: list[int]) -> None:
    bystanders = [pending_op(i, 10 + i, "write", v, key=1) for i, v in enumerate([3, *repeated])]
    history = build_history(
        *bystanders, ok_op(5, 10, 0, "write", 591, key=6), ok_op(20, 30, 1, "read", 591, key=1)
    )
    anomaly = find_anomaly(history, "register")
    assert anomaly is not None
    assert anomaly.headline == (
        "a read returned 591, which was written only to key 6 (value from another key)"
    )
    assert [history.ops[index].key for index in anomaly.proof.ops] == [6, 1]
    assert not anomaly.proof.edges
    assert initial_value_hints(history, "register", [anomaly], UnlimitedBudget()) == []


def test_value_that_many_keys_have_is_not_traced_to_one() -> None:
    writes = [ok_op(0, 1, key, "write", 0, key=key) for key in (5, 6)]
    anomaly = explain("register", *writes, ok_op(2, 3, 1, "read", 0, key=1))
    assert anomaly.headline == "a read returned 0, which was never written"
    assert len(anomaly.proof.ops) == 1


@pytest.mark.parametrize(
    ("model", "put", "take", "result", "verb"),
    [
        ("register", "write", "read", 9, "written"),
        ("set", "add", "read", [9], "added"),
        ("append-list", "append", "read", [9], "added"),
        ("fifo-queue", "enqueue", "dequeue", 9, "added"),
    ],
)
def test_value_from_a_later_a_failed_or_a_misplaced_write_is_shown_with_it(
    model: str, put: str, take: str, result: Any, verb: str
) -> None:
    seen = keyed_op(2, 3, 0, take, None, result)
    later = explain(model, seen, keyed_op(4, 5, 1, put, 9, 9))
    assert later.headline.endswith(f"returned 9 before it was {verb} (value from the future)")
    assert [edge.kind for edge in later.proof.cycle] == ["rt", "wr"]

    failed = explain(model, keyed_op(0, 1, 1, put, 9, 9, "fail"), seen)
    assert "failed" in failed.headline and f"only the failed {put}" in failed.description
    misplaced = explain(model, ok_op(0, 1, 1, put, 9, key="z"), seen)
    assert f'which was {verb} only to key "z"' in misplaced.headline
    for anomaly in (failed, misplaced):
        assert (anomaly.proof.ops, anomaly.proof.edges) == ((0, 2), ())


def test_lost_update_omits_the_chain_behind_it() -> None:
    chain = [ok_op(2 * i, 2 * i + 1, 0, "cas", [i or None, i + 1]) for i in range(30)]
    anomaly = explain("cas-register", *chain, ok_op(70, 71, 1, "cas", [29, 99]))
    assert anomaly.headline.endswith("(lost update)")
    assert anomaly.proof.ops == (56, 58, 60)


def test_chain_that_the_proof_needs_is_one_arrow() -> None:
    chain = [pending_op(i, i, "cas", [i, i + 1]) for i in range(1, 6)]
    reads = ok_op(10, 11, 8, "read", 6), ok_op(12, 13, 9, "write", 1)
    anomaly = explain("cas-register", *chain, *reads)
    assert [(edge.kind, len(edge.evidence)) for edge in anomaly.proof.edges] == [
        ("wr", 0),
        ("rt", 0),
        ("ww", 4),
    ]


def test_too_many_acquires_are_counted_if_no_cycle_shows_them() -> None:
    acquires = [ok_op(2, 9 + process, process, "acquire", None) for process in range(3)]
    failed = [(0, 5, "invoke", "release", None), (1, 5, "fail", "release", None)]
    anomaly = explain("semaphore", failed, *acquires, ok_op(3, 8, 4, "release", None))
    assert anomaly.description.endswith(
        "clients acquired 3 permits and released at most 1, and there are only 1"
    )
    assert (len(anomaly.proof.ops), anomaly.proof.edges) == (4, ())


def test_acquires_are_counted_from_the_start_if_the_lock_is_always_contended() -> None:
    """Each acquire is called before the previous holder's, so no short period has a surplus."""
    acquires = [ok_op(10 * i - 15, 10 * i + 2, i, "acquire", None) for i in range(2, 22)]
    releases = [ok_op(10 * i + 3, 10 * i + 4, i, "release", None) for i in range(2, 20)]
    anomaly = explain("mutex", *acquires, *releases)
    assert anomaly.description.endswith(
        "in a period with 38 operations clients acquired the lock 20 times, and released it at "
        "most 18 times"
    )
    assert (len(anomaly.proof.ops), anomaly.proof.omitted_op_count) == (20, 18)


def test_holder_of_a_reentrant_lock_is_shown_with_its_holds() -> None:
    steps = ["acquire", "release", "acquire", "acquire", "release"]
    holder = [ok_op(2 * i, 2 * i + 1, 0, f, None) for i, f in enumerate(steps)]
    anomaly = explain("reentrant-mutex", *holder, ok_op(20, 21, 1, "acquire", None))
    assert anomaly.description.endswith(
        "another client acquired the lock 2 times, and released it at most 1 time"
    )
    assert (anomaly.proof.ops, anomaly.proof.edges) == ((4, 6, 8, 10), ())


@pytest.mark.parametrize(
    ("checker", "model", "steps"),
    [
        (SetChecker(), "set", [("add", 1, None), ("read", None, ())]),
        (SetFullChecker(), "set", [("add", 1, None), ("read", None, (1,)), ("read", None, ())]),
        (TotalQueueChecker(), "fifo-queue", [("enqueue", 1, None), ("dequeue", None, None)]),
        (UnorderedQueueChecker(), "fifo-queue", [("dequeue", None, 1), ("enqueue", 1, None)]),
    ],
)
def test_cycles_of_workload_checkers_are_proofs(checker: Any, model: str, steps: list[Any]) -> None:
    ops = [DrawnOp(i, 2 * i, 2 * i + 1, *step) for i, step in enumerate(steps)]
    history, by_index = to_history(ops)
    (anomaly,) = checker.check(history, UnlimitedBudget()).anomalies
    drawn = [by_index[index] for index in anomaly.proof.ops]
    assert find_flaw(SPECIFICATIONS[model], drawn, anomaly.proof.edges) is None


def test_lost_value_has_no_cycle_if_an_unanswered_dequeue_may_have_taken_it() -> None:
    enqueues = [keyed_op(value, value + 0.5, 0, "enqueue", value, value) for value in (1, 2)]
    history = build_history(
        *enqueues, pending_op(3, 1, "dequeue", None, key=1), keyed_op(4, 5, 0, "drain", None, [])
    )
    (anomaly,) = TotalQueueChecker().check(history, UnlimitedBudget()).anomalies
    assert not anomaly.proof.edges
    assert anomaly.proof.notes == (
        "A enqueued 1, and B left the queue empty. So each acknowledged value had to be delivered, "
        "but no response accounts for 2 of them.",
        "The other dequeues are too few to have removed all missing values.",
    )
