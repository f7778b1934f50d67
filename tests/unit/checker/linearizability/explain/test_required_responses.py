"""Explanations are complete and true, and use the model's own words.

Each test reads what `weaklink check` prints of random invalid histories of every model, and asks
the judge that tries every order. `make test` has 300 histories, `pytest --real` 10,000.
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

from tests.support.builders.histories import call, merged, ok
from tests.support.fakes import transactional_database
from tests.support.oracles import linearizability
from tests.support.paths import DATA
from tests.support.seeds import Seeds
from tests.unit.checker.linearizability.test_oracle import small
from weaklink import MODELS, Linearizable, Transactions
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.base.op_queries import Unfit
from weaklink.checker.linearizability.checker import division
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.workloads.counter import Counter
from weaklink.checker.workloads.queues import UnorderedQueue
from weaklink.harness.base.durations import show
from weaklink.harness.contracts.checker import Anomaly, Verdict
from weaklink.harness.history.formatting import describe, route
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op
from weaklink.harness.report.ascii_timeline import _plain, lines
from weaklink.harness.report.plots.dependency_graph import KINDS
from weaklink.harness.report.plots.swimlanes import index_calls
from weaklink.harness.store.history_loader import load

FREE = "its answer does not matter"


class Told(NamedTuple):
    """An invalid history, and what is printed of it."""

    model: Any
    history: History
    anomaly: Anomaly
    text: list[str]

    def __repr__(self) -> str:
        return "\n".join([self.anomaly.sentence, *self.text, *map(repr, self.history.ops)])


def told(model: Any, history: History) -> Told | None:
    result = Linearizable(model, foreign=True).check(history, Unlimited())
    if result.verdict != Verdict.INVALID:
        return None
    anomaly = result.anomalies[0]
    return Told(model, history, anomaly, lines(anomaly, index_calls(history)))


@cache
def invalid(name: str, seed: int) -> Told:
    """The first invalid history that a seed gives; every fourth has two keys."""
    rng = Random(f"complete/{name}/{seed}")
    while True:
        model, history = small(name, rng)
        ops = list(history.ops)
        if seed % 4 == 0 and not model.keyed:
            others = [replace(op, key="b", process=op.process + 50) for op in small(name, rng)[1]]
            ops = sorted([*(replace(op, key="a") for op in ops), *others], key=lambda op: op.time)
        if one := told(model, History([replace(op, index=i) for i, op in enumerate(ops)])):
            return one


@pytest.fixture
def cases(name: str, seeds: Seeds, request: pytest.FixtureRequest) -> Iterator[Told]:
    return (
        invalid(name, seed) for seed in seeds(500 if request.config.getoption("--real") else 15)
    )


def is_impossible(model: Any, history: History) -> bool:
    """By trying every order, of each key. Where every increment repeats its amount, that may be all
    that the answers mean."""
    ops = list(history.ops)
    adds = [i for i, op in enumerate(ops) if op.type == OK and op.f in model.amounts]
    answers = [(ops[history.partner[i]].value, ops[i].value) for i in adds] + [
        (asked[2], done[2])
        for i, op in enumerate(ops)
        if op.type == OK and op.f == "txn" and op.value
        for asked, done in zip(ops[history.partner[i]].value, op.value, strict=True)
        if asked[0] in model.amounts
    ]
    if all(answer in (None, amount) for amount, answer in answers):
        ops = [replace(op, value=None) if i in adds else op for i, op in enumerate(ops)]
    keys = {op.key for op in ops} if division(history, model, "key")[1] else ()
    parts = [[op for op in ops if op.key == key] for key in keys] or [ops]
    return not all(linearizability.is_linearizable(model, History(part)) for part in parts)


def test_a_transaction_that_shows_what_increments_are_answered_with_is_named() -> None:
    one = invalid("multi-kv", 988789946)
    assert len(one.anomaly.core) == 3 and FREE not in "".join(one.text), one


def rows(one: Told) -> dict[int, str]:
    """The printed rows, by the line on which their operation was called."""
    printed = [line for line in one.text if re.match(r" ?\d+  process ", line)]
    calls = index_calls(one.history)
    found = dict(zip(sorted(one.anomaly.core)[-len(printed) :], printed, strict=True))
    for i, row in found.items():
        assert _plain(route(calls[i])) in row and _plain(describe(calls[i])) in row
    return found


def named(one: Told) -> dict[int, Op]:
    """The answers that a reader is told of, by their lines: in a row, unless it says that the
    answer does not matter; in a chain between two rows; or by a note on all of a kind."""
    ops, partner, text = one.history.ops, one.history.partner, "\n".join(one.text)
    shown, answers = rows(one), {}
    for i, row in shown.items():
        if partner[i] >= 0 and FREE not in row:
            op, done = ops[i], ops[partner[i]]
            is_bare = re.search(r" ok +\|", row) and op.f != "txn"
            is_noted = re.search(rf"^{op.f} .*process {op.process}\b.* returned ", text, re.M)
            answers[partner[i]] = replace(done, value=None) if is_bare and not is_noted else done
    for first, count in re.findall(r"(\d+) before \d+ .*a chain of (\d+) compare-and-sets", text):
        link = ops[list(shown)[int(first) - 1]]
        for _ in range(int(count)):
            value = link.value[1] if link.f == "cas" else link.value
            (i,) = (
                i
                for i in one.history.invoked
                if (ops[i].f, ops[i].key) == ("cas", link.key) and ops[i].value[0] == value
                if any(i in fold.ops for fold in one.anomaly.folded)
            )
            link = ops[i]
            answers.update({partner[i]: ops[partner[i]]} if partner[i] >= 0 else {})
    kinds = re.search(r"answers to other operations \((.*)\)", text)
    fs = kinds[1].split(", ") if kinds else ()
    return answers | {i: op for i, op in enumerate(ops) if op.type != INVOKE and op.f in fs}


def only(history: History, answers: Mapping[int, Op]) -> History:
    """The history with these answers, and no others."""
    ops, partner = history.ops, history.partner
    return History(
        [
            op
            if op.type == INVOKE
            else answers.get(i) or replace(ops[partner[i]], index=i, time=op.time, type=INFO)
            for i, op in enumerate(ops)
        ]
    )


def other_answers(one: Told, at: int) -> Iterator[History]:
    """The history with each other answer to an operation that has a meaning for the model."""
    ops, line = one.history.ops, one.history.partner[at]
    asked = replace(ops[at], index=line, time=ops[line].time)
    values = [None, True, False, *range(-1, 5), *(op.value for op in ops)]
    if asked.f == "txn":
        values = [[[f, k, v if a is None else a] for f, k, a in asked.value] for v in values[:9]]
    values = list({repr(value): value for value in values}.values())
    answers = [replace(asked, type=INFO), replace(asked, type=FAIL, error="busy")]
    answers += [replace(asked, type=OK, value=value) for value in values]
    for error in one.model.refusals:
        answers += [replace(asked, type=FAIL, error=error, observed=v) for v in (UNSET, None, 0, 1)]
    for answer in answers:
        history = History([*ops[:line], answer, *ops[line + 1 :]])
        try:
            encode(history, *division(history, one.model, "key"))
        except Unfit:
            continue
        yield history


@pytest.mark.parametrize("name", MODELS)
def test_the_answers_that_are_named_are_impossible_without_any_other(cases: Iterator[Told]) -> None:
    for one in cases:
        assert not any("not shown" in line for line in one.text), one
        assert is_impossible(one.model, only(one.history, named(one))), one


@pytest.mark.parametrize("name", MODELS)
def test_an_answer_that_does_not_matter_can_be_any_other(cases: Iterator[Told]) -> None:
    for one in cases:
        for at in (i for i, row in rows(one).items() if FREE in row):
            for history in other_answers(one, at) if one.history.partner[at] >= 0 else ():
                assert is_impossible(one.model, history), (one, history.ops[history.partner[at]])


OF_REGISTERS = r"overwrit|written|wrote|\bwrite|version|replaced"
FOREIGN = {  # words that a model does not have
    (
        "fifo-queue",
        "stack",
        "priority-queue",
    ): rf"{OF_REGISTERS}|\bread|\block|the value (is|could)",
    ("set", "append-list", "counter", "unique-ids"): rf"{OF_REGISTERS}|\block|the value (is|could)",
    tuple(n for n in MODELS if "mutex" in n or "lock" in n): rf"{OF_REGISTERS}|\bread|\bvalue",
    ("semaphore",): rf"{OF_REGISTERS}|\bread|\bvalue|\block",
}


@pytest.mark.parametrize("name", [name for names in FOREIGN for name in names])
def test_sentences_use_the_words_of_the_model(name: str, cases: Iterator[Told]) -> None:
    foreign = next(words for names, words in FOREIGN.items() if name in names)
    for one in cases:
        anomaly = one.anomaly
        legend = [word for edge in anomaly.edges for word in (edge.label, *KINDS[edge.kind][1:])]
        page = [refusal.why for attempt in anomaly.attempts for refusal in attempt.refusals]
        said = "\n".join([anomaly.headline, anomaly.sentence, *one.text, *legend, *page])
        assert not re.search(foreign, said), said


@pytest.mark.parametrize(
    "case", ["counter-guilty-read-not-named", "two-answers-not-named", "answer-said-not-to-matter"]
)
def test_counters_that_were_once_explained_wrongly(case: str) -> None:
    history = load(DATA / "histories" / f"{case}.jsonl")
    one = told(MODELS["counter"](), History([replace(op, index=i) for i, op in enumerate(history)]))
    assert one
    test_the_answers_that_are_named_are_impossible_without_any_other(iter([one]))
    test_an_answer_that_does_not_matter_can_be_any_other(iter([one]))


def test_a_failed_cas_does_not_make_a_counter_a_register() -> None:
    """In a register a read of 0 is wrong by itself. In a counter it takes the increment."""
    rows = call(0, 1, 0, "increment", 1), call(2, 3, 0, "read", None, 0)
    one = told(MODELS["kv"](), merged(*rows, call(4, 5, 0, "cas", [0, 1], None, "fail")))
    assert one and len(one.anomaly.core) == 2 and FREE not in "".join(one.text)


def test_the_transactions_that_are_named_are_invalid_without_any_other(seeds: Seeds) -> None:
    for seed in seeds([*range(20), 250, 349]):  # the last two rest on a third transaction's read
        rng = Random(seed)
        history = transactional_database.history(
            rng.choice(transactional_database.STORES), seed, rng.randrange(5, 20)
        )
        for anomaly in Transactions().check(history, Unlimited()).anomalies[:1]:
            ops, text = history.ops, " ".join([anomaly.sentence, *anomaly.notes])
            if "and so on over" in text:
                continue  # a long cycle says that it is cut short
            ends = [
                history.partner[i]
                for i in history.invoked
                if f"is process {ops[i].process} at {show(ops[i].time)}" in text
            ]
            left = only(history, {i: ops[i] for i in ends if i >= 0})
            assert Transactions().check(left, Unlimited()).verdict == Verdict.INVALID, text


def test_answers_that_are_too_many_to_list_are_named_by_their_kind() -> None:
    """Any of the earlier writes of 0 could have come late, had it not been acknowledged."""
    writes = [ok(2 * i, 2 * i + 1, 0, "write", i % 2) for i in range(50)]
    one = told(MODELS["register"](), merged(*writes, ok(100, 101, 2, "read", 0)))
    assert one and len(rows(one)) == 2
    assert one.text[-1] == (
        "this may also rest on the answers to other operations (write), which are not shown"
    )


@pytest.mark.parametrize(
    ("checker", "rows", "core", "said"),
    [
        (Counter(), [("add", 4, 4, "fail"), ("read", None, 4)], 1, "not counting 1 failed add"),
        (UnorderedQueue(), [("enqueue", 1, 1)] * 2 + [("dequeue", None, 1)] * 3, 5, "already"),
        (UnorderedQueue(), [("enqueue", 1, 1, "fail")] * 2 + [("dequeue", None, 1)], 3, "put in"),
    ],
)
def test_workloads_name_what_they_counted(checker: Any, rows: Any, core: int, said: str) -> None:
    history = merged(*(call(2 * i, 2 * i + 1, 0, *row) for i, row in enumerate(rows)))
    (anomaly,) = checker.check(history, Unlimited()).anomalies
    assert len(anomaly.core) == core and anomaly.sentence.endswith(said)


def test_a_failure_is_an_answer_too() -> None:
    failed = call(0, 1, 0, "enqueue", 7, 7, "fail")
    one = told(MODELS["fifo-queue"](), merged(failed, call(2, 3, 1, "dequeue", None, 7)))
    assert one and list(rows(one)) == [0, 2]
