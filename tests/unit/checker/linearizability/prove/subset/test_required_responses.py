"""Explanations are complete and correct, and use the terms of their model.

The tests parse what `weaklink check` prints for random invalid histories of every model, and verify
it with the brute-force oracle. `make test` uses 160 histories, and `pytest --real` uses 10,000.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import cache
from random import Random
from typing import Any, NamedTuple

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from tests.support.builders.histories import build_history, keyed_op, ok_op
from tests.support.fakes import transactional_database
from tests.support.oracles import linearizability
from tests.support.paths import DATA
from tests.support.seeds import Seeds
from tests.unit.checker.linearizability.test_oracle import random_small_case
from weaklink import MODELS, LinearizabilityChecker, TransactionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.interface import Verdict
from weaklink.checker.linearizability.checker import choose_partitioning
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.prove.subset.required_responses import ResponseMinimizer
from weaklink.checker.models.base import UNKNOWN, Model
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.exhibits import PartialLinearization
from weaklink.checker.properties.counter import CounterBoundsChecker
from weaklink.checker.properties.queues import UnorderedQueueChecker
from weaklink.harness.history.formatting import format_call_label, format_route
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op
from weaklink.harness.report.edge_kinds import get_edge_kind
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.swimlanes import index_calls
from weaklink.harness.report.text.ascii_timeline import _to_ascii, format_timeline
from weaklink.harness.results.history_loader import load

IRRELEVANT_RESPONSE_NOTE = "its result does not matter"


class ExplainedHistory(NamedTuple):
    """An invalid history with its anomaly and printed timeline."""

    model: Any
    history: History
    anomaly: Anomaly
    text: list[str]

    def __repr__(self) -> str:
        return "\n".join([self.anomaly.description, *self.text, *map(repr, self.history.ops)])


def explain_history(model: Any, history: History) -> ExplainedHistory | None:
    checker = LinearizabilityChecker(model, imported=True, find_minimal_proof=True)
    result = checker.check(history, UnlimitedBudget())
    if result.verdict != Verdict.INVALID:
        return None
    anomaly = result.anomalies[0]
    if anomaly.minimal_proof:
        anomaly = replace(
            anomaly, proof=replace(anomaly.minimal_proof, exhibits=anomaly.proof.exhibits)
        )
    return ExplainedHistory(model, history, anomaly, format_timeline(ProofView(anomaly, history)))


@cache
def first_invalid_case(name: str, seed: int) -> ExplainedHistory:
    """Return the first invalid history for `seed`. Every fourth seed gives two keys."""
    rng = Random(f"complete/{name}/{seed}")
    while True:
        model, history = random_small_case(name, rng)
        ops = list(history.ops)
        if seed % 4 == 0 and not model.multi_key:
            others = [
                replace(op, key="b", process=op.process + 50)
                for op in random_small_case(name, rng)[1]
            ]
            ops = sorted([*(replace(op, key="a") for op in ops), *others], key=lambda op: op.time)
        if explained := explain_history(
            model, History([replace(op, index=i) for i, op in enumerate(ops)])
        ):
            return explained


@pytest.fixture
def cases(name: str, seeds: Seeds, request: pytest.FixtureRequest) -> Iterator[ExplainedHistory]:
    return (
        first_invalid_case(name, seed)
        for seed in seeds(500 if request.config.getoption("--real") else 8)
    )


def is_non_linearizable(model: Any, history: History) -> bool:
    """Return whether brute force finds no linearization for some key.

    If every increment's response equals its amount, the responses are treated as echoes, not as
    totals.
    """
    ops = list(history.ops)
    adds = [i for i, op in enumerate(ops) if op.type == OK and op.f in model.increment_ops]
    responses = [(ops[history.partner[i]].value, ops[i].value) for i in adds] + [
        (invocation[2], completion[2])
        for i, op in enumerate(ops)
        if op.type == OK and op.f == "txn" and op.value
        for invocation, completion in zip(ops[history.partner[i]].value, op.value, strict=True)
        if invocation[0] in model.increment_ops
    ]
    if all(response in (None, amount) for amount, response in responses):
        ops = [replace(op, value=None) if i in adds else op for i, op in enumerate(ops)]
    keys = {op.key for op in ops} if choose_partitioning(history, model, "key")[1] else ()
    parts = [[op for op in ops if op.key == key] for key in keys] or [ops]
    return not all(linearizability.is_linearizable(model, History(part)) for part in parts)


def test_transaction_that_reveals_increment_semantics_is_cited() -> None:
    explained = first_invalid_case("multi-kv", 988789946)
    assert len(explained.anomaly.proof.ops) == 3 and IRRELEVANT_RESPONSE_NOTE not in "".join(
        explained.text
    ), explained


def printed_rows(explained: ExplainedHistory) -> dict[int, str]:
    """Return the printed timeline rows, keyed by the index of the operation's invocation."""
    printed = [line for line in explained.text if re.match(r" ?[A-Z]  process ", line)]
    calls = index_calls(explained.history)
    found = dict(zip(sorted(explained.anomaly.proof.ops)[-len(printed) :], printed, strict=True))
    for i, row in found.items():
        assert (
            _to_ascii(format_route(calls[i])) in row
            and _to_ascii(format_call_label(calls[i])) in row
        )
    return found


def cited_responses(explained: ExplainedHistory) -> dict[int, Op]:
    """Return the responses that the explanation cites, keyed by history index.

    A response is cited by its row (unless it is marked irrelevant), or by a note that covers all
    operations of its kind.
    """
    ops = explained.history.ops
    partner = explained.history.partner
    text = "\n".join(explained.text)
    shown = printed_rows(explained)
    responses = {}
    for i, row in shown.items():
        if partner[i] >= 0 and IRRELEVANT_RESPONSE_NOTE not in row:
            op = ops[i]
            completion = ops[partner[i]]
            is_bare = re.search(r" ok +\|", row) and op.f != "txn"
            is_noted = re.search(rf"^{op.f} .*process {op.process}\b.* returned ", text, re.M)
            responses[partner[i]] = (
                replace(completion, value=None) if is_bare and not is_noted else completion
            )
    kinds = re.search(r"responses to other operations \((.*)\)", text)
    fs = kinds[1].split(", ") if kinds else ()
    return responses | {i: op for i, op in enumerate(ops) if op.type != INVOKE and op.f in fs}


def keep_responses(history: History, responses: Mapping[int, Op]) -> History:
    """Return the history with `responses`, and all other completions made indeterminate."""
    ops = history.ops
    partner = history.partner
    return History(
        [
            op
            if op.type == INVOKE
            else responses.get(i) or replace(ops[partner[i]], index=i, time=op.time, type=INFO)
            for i, op in enumerate(ops)
        ]
    )


def vary_response(explained: ExplainedHistory, at: int) -> Iterator[History]:
    """Yield copies of the history with other well-formed responses to the op at index `at`."""
    ops = explained.history.ops
    line = explained.history.partner[at]
    invocation = replace(ops[at], index=line, time=ops[line].time)
    values = [None, True, False, *range(-1, 5), *(op.value for op in ops)]
    if invocation.f == "txn":
        values = [
            [[f, k, v if a is None else a] for f, k, a in invocation.value] for v in values[:9]
        ]
    values = list({repr(value): value for value in values}.values())
    responses = [replace(invocation, type=INFO), replace(invocation, type=FAIL, error="busy")]
    responses += [replace(invocation, type=OK, value=value) for value in values]
    for error in explained.model.informative_errors:
        responses += [
            replace(invocation, type=FAIL, error=error, observed=v) for v in (UNSET, None, 0, 1)
        ]
    for response in responses:
        history = History([*ops[:line], response, *ops[line + 1 :]])
        try:
            encode_history(history, *choose_partitioning(history, explained.model, "key"))
        except MalformedHistoryError:
            continue
        yield history


@pytest.mark.slow
@pytest.mark.parametrize("name", MODELS)
def test_cited_responses_suffice_to_prove_violation(cases: Iterator[ExplainedHistory]) -> None:
    for explained in cases:
        assert not any("not shown" in line for line in explained.text), explained
        assert is_non_linearizable(
            explained.model, keep_responses(explained.history, cited_responses(explained))
        ), explained


@pytest.mark.parametrize("name", MODELS)
def test_irrelevant_response_can_take_any_value(cases: Iterator[ExplainedHistory]) -> None:
    for explained in cases:
        for at in (
            i for i, row in printed_rows(explained).items() if IRRELEVANT_RESPONSE_NOTE in row
        ):
            if explained.history.partner[at] < 0:
                continue
            for history in vary_response(explained, at):
                assert is_non_linearizable(explained.model, history), (
                    explained,
                    history.ops[history.partner[at]],
                )


REGISTER_TERMS = r"overwrit|written|wrote|\bwrite|version|replaced"
FORBIDDEN_TERMS = {  # Terms that do not apply to these models.
    (
        "fifo-queue",
        "stack",
        "priority-queue",
    ): rf"{REGISTER_TERMS}|\bread|\block|the value (is|could)",
    (
        "set",
        "append-list",
        "counter",
        "unique-ids",
    ): rf"{REGISTER_TERMS}|\block|the value (is|could)",
    tuple(n for n in MODELS if "mutex" in n or "lock" in n): rf"{REGISTER_TERMS}|\bread|\bvalue",
    ("semaphore",): rf"{REGISTER_TERMS}|\bread|\bvalue|\block",
}


@pytest.mark.parametrize("name", [name for names in FORBIDDEN_TERMS for name in names])
def test_explanations_use_the_terms_of_the_model(
    name: str, cases: Iterator[ExplainedHistory]
) -> None:
    forbidden = next(pattern for names, pattern in FORBIDDEN_TERMS.items() if name in names)
    for explained in cases:
        anomaly = explained.anomaly
        legend = [
            word
            for edge in anomaly.proof.cycle
            for word in (edge.reason, get_edge_kind(edge.kind).title)
        ]
        page = [
            refusal.reason
            for attempt in anomaly.proof.list_exhibits(PartialLinearization)
            for refusal in attempt.illegal_next_ops
        ]
        message = "\n".join(
            [anomaly.headline, anomaly.description, *explained.text, *legend, *page]
        )
        message = re.sub(r"\((reads-from|version order)\)", "", message)  # Terms of the field.
        assert not re.search(forbidden, message), message


@pytest.mark.parametrize(
    "case", ["counter-guilty-read-not-named", "two-answers-not-named", "answer-said-not-to-matter"]
)
def test_counter_explanation_regressions(case: str) -> None:
    history = load(DATA / "histories" / f"{case}.jsonl")
    explained = explain_history(
        MODELS["counter"](), History([replace(op, index=i) for i, op in enumerate(history)])
    )
    assert explained
    test_cited_responses_suffice_to_prove_violation(iter([explained]))
    test_irrelevant_response_can_take_any_value(iter([explained]))


def test_a_failed_cas_does_not_make_a_counter_a_register() -> None:
    """For a register, the read of 0 is wrong alone. A counter also needs the increment."""
    rows = keyed_op(0, 1, 0, "increment", 1), keyed_op(2, 3, 0, "read", None, 0)
    explained = explain_history(
        MODELS["kv"](), build_history(*rows, keyed_op(4, 5, 0, "cas", [0, 1], None, "fail"))
    )
    assert (
        explained
        and len(explained.anomaly.proof.ops) == 2
        and IRRELEVANT_RESPONSE_NOTE not in "".join(explained.text)
    )


@pytest.mark.slow
def test_cited_transactions_suffice_to_prove_violation(seeds: Seeds) -> None:
    for seed in seeds([*range(20), 250, 349]):  # The last two depend on a third transaction's read.
        rng = Random(seed)
        history = transactional_database.generate_history(
            rng.choice(transactional_database.STORE_TYPES), seed, rng.randrange(5, 20)
        )
        for anomaly in TransactionChecker().check(history, UnlimitedBudget()).anomalies[:1]:
            ops = history.ops
            ends = [history.partner[index] for index in anomaly.proof.ops]
            left = keep_responses(history, {i: ops[i] for i in ends if i >= 0})
            assert TransactionChecker().check(left, UnlimitedBudget()).verdict == Verdict.INVALID, (
                anomaly.description
            )


@pytest.mark.slow
def test_too_many_responses_are_cited_by_operation_kind() -> None:
    """Without its acknowledgment, any earlier write of 0 could have taken effect late."""
    writes = [ok_op(2 * i, 2 * i + 1, 0, "write", i % 2) for i in range(50)]
    explained = explain_history(
        MODELS["register"](), build_history(*writes, ok_op(100, 101, 2, "read", 0))
    )
    assert explained and len(printed_rows(explained)) == 2
    assert explained.text[-1] == (
        "the violation may also depend on the responses to other operations (write), "
        "which are not shown"
    )


@pytest.mark.parametrize(
    ("checker", "rows", "size", "message"),
    [
        (
            CounterBoundsChecker(),
            [("add", 4, 4, "fail"), ("read", None, 4)],
            1,
            "not counting 1 failed add",
        ),
        (
            UnorderedQueueChecker(),
            [("enqueue", 1, 1)] * 2 + [("dequeue", None, 1)] * 3,
            5,
            "already dequeued",
        ),
        (
            UnorderedQueueChecker(),
            [("enqueue", 1, 1, "fail")] * 2 + [("dequeue", None, 1)],
            3,
            "had failed to enqueue",
        ),
    ],
)
def test_workloads_cite_the_operations_they_counted(
    checker: Any, rows: Any, size: int, message: str
) -> None:
    history = build_history(*(keyed_op(2 * i, 2 * i + 1, 0, *row) for i, row in enumerate(rows)))
    (anomaly,) = checker.check(history, UnlimitedBudget()).anomalies
    assert len(anomaly.proof.ops) == size and anomaly.description.endswith(message)


def test_failed_operation_is_cited_as_a_response() -> None:
    failed = keyed_op(0, 1, 0, "enqueue", 7, 7, "fail")
    explained = explain_history(
        MODELS["fifo-queue"](), build_history(failed, keyed_op(2, 3, 1, "dequeue", None, 7))
    )
    assert explained and list(printed_rows(explained)) == [0, 2]


@pytest.mark.parametrize("name", ["register", "cas-register"])
@pytest.mark.slow
def test_stale_read_is_proved_without_a_recheck(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Apply the shortcut for long histories to short ones, where brute force can verify it."""
    prove = ResponseMinimizer._prove_stale_read
    proofs = []

    def record_proof(minimizer: ResponseMinimizer, completed_ids: set[int]) -> set[int] | None:
        proofs.append(prove(minimizer, completed_ids))
        return proofs[-1]

    monkeypatch.setattr(ResponseMinimizer, "_prove_stale_read", record_proof)
    monkeypatch.setattr(f"{ResponseMinimizer.__module__}.SHORT_HISTORY_OPS", 0)
    rng = Random(name)
    proved_count = 0
    for _ in range(400):
        model, history = random_small_case(name, rng)
        proofs.clear()
        if explain_history(model, history) and proofs and proofs[0]:
            ends = [history.partner[op_id] for op_id in proofs[0]]
            responses = {end: history.ops[end] for end in ends}
            assert is_non_linearizable(model, keep_responses(history, responses)), history.ops
            proved_count += 1
    assert proved_count >= 5


class MailboxModel(Model):
    """A model whose operations have names that the reports do not know."""

    def initial(self) -> Any:
        return ()

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        if f == "post":
            return (*state, value)
        oldest = state[0] if state else None
        return state[1:] if result is UNKNOWN or result == oldest else None


@pytest.mark.slow
@pytest.mark.parametrize(("result", "text"), [(None, "nothing"), (2, "2")])
def test_result_that_looks_like_an_acknowledgment_is_cited_if_the_model_uses_it(
    result: int | None, text: str
) -> None:
    ops = [
        Op(0, 0, 0, INVOKE, "post", 1),
        Op(1, 1, 0, OK, "post", 1),
        Op(2, 2, 1, INVOKE, "collect", result),
        Op(3, 3, 1, OK, "collect", result),
    ]
    explained = explain_history(MailboxModel(), History(ops))
    assert explained
    (note,) = (note for note in explained.anomaly.proof.notes if " returned " in note)
    assert re.fullmatch(f"collect .*process 1 returned {text}", note)


def test_history_that_is_too_long_to_recheck_still_gets_a_counterexample(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(f"{ResponseMinimizer.__module__}.MAX_RECHECK_WORK", 1)
    ops = [
        Op(0, 0, 0, INVOKE, "post", 1),
        Op(1, 1, 0, OK, "post", 1),
        Op(2, 2, 1, INVOKE, "collect", None),
        Op(3, 3, 1, OK, "collect", 2),
    ]
    explained = explain_history(MailboxModel(), History(ops))
    assert explained
    assert explained.anomaly.proof.ops == (0, 2)
    assert "may also depend on the responses" in explained.anomaly.proof.notes[-1]
