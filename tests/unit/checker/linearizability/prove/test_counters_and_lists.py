"""Explanations of each kind of violation in append-only lists and counters."""

from __future__ import annotations

import random
from typing import Any

import networkx as nx
import pytest

from tests.support.builders.histories import build_history, ok_op, pending_op
from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from weaklink import MODELS, KvModel, check
from weaklink.checker.interface import Verdict


def cause_or_verdict(*rows: list[Any]) -> str:
    result = check(build_history(*rows), KvModel())
    assert result.data["algorithms"] == {"append-only": 1}
    return result.verdict if result.message is None else result.message


def test_stale_list_read_names_the_missing_append() -> None:
    assert cause_or_verdict(
        ok_op(0, 1, 0, "append", 7),
        ok_op(2, 4, 1, "read", None),
        ok_op(5, 6, 1, "read", [7]),
    ) == (
        "read by process 1 returned nothing at 4 ms, 3 ms after append 7 by process 0 "
        "had been acknowledged"
    )


def test_non_monotonic_reads_are_explained_with_a_cycle() -> None:
    rows = (pending_op(0, 0, "append", 7), ok_op(1, 2, 1, "read", [7]), ok_op(3, 4, 2, "read", []))
    result = check(build_history(*rows), KvModel())
    assert result.message == (
        "read by process 2 returned [] at 4 ms, 2 ms after a read by process 1 had returned [7]"
    )
    assert len(nx.find_cycle(result.anomalies[0].proof.graph)) == 3


def test_diverging_lists_are_explained() -> None:
    assert cause_or_verdict(
        ok_op(0, 9, 2, "append", 1),
        ok_op(0, 9, 3, "append", 2),
        ok_op(2, 3, 0, "read", [1]),
        ok_op(2, 4, 1, "read", [2]),
    ).endswith(
        "neither list is a prefix of the other; at position 1, one has 2 and the other has 1"
    )


def test_duplicate_element_is_explained() -> None:
    assert cause_or_verdict(ok_op(0, 1, 0, "append", 1), ok_op(2, 3, 1, "read", [1, 1])) == (
        "read by process 1 returned [1, 1] at 3 ms, which contains 1 twice, though it was "
        "appended only once"
    )


def test_element_never_appended_is_explained() -> None:
    assert cause_or_verdict(ok_op(2, 3, 1, "read", [5]), ok_op(4, 5, 1, "append", 1)).endswith(
        "with 5, which was never appended"
    )


def test_lost_append_is_explained() -> None:
    assert cause_or_verdict(
        ok_op(0, 1, 0, "append", 1), ok_op(2, 3, 1, "append", 2), ok_op(4, 5, 0, "read", [2])
    ) == (
        "read by process 0 returned [2] at 5 ms, 4 ms after append 1 by process 0 "
        "had been acknowledged"
    )


def test_two_increments_with_same_result_are_explained() -> None:
    rows = [_increment(0, 1, 0, 1), _increment(0, 2, 1, 1), _increment(3, 4, 2, 3)]
    assert cause_or_verdict(*rows) == (
        "increment 1 by process 0 returned 1 at 1 ms, and increment 1 by process 1 returned 1 "
        "at 2 ms: both returned 1"
    )


def echoed_adds(*amounts: int) -> list[list[Any]]:
    """Build adds whose responses echo the amount, as Jepsen records them."""
    return [ok_op(2 * i, 2 * i + 1, i, "add", amount) for i, amount in enumerate(amounts)]


def test_echoed_amounts_are_not_treated_as_totals() -> None:
    for amounts, seen, verdict in (
        ([1, 1], 2, Verdict.VALID),
        ([5, -2], 3, Verdict.VALID),
        ([5, -2], 5, Verdict.INVALID),
    ):
        history = build_history(*echoed_adds(*amounts), ok_op(9, 10, 7, "read", seen))
        assert check(history, "counter").verdict == verdict
    for early in ([], ok_op(0, 0.5, 7, "read", 0)):  # This read reveals nothing.
        assert check(build_history(early, *echoed_adds(1, 1)), "counter").verdict == Verdict.UNKNOWN
    third = [(8, 7, "invoke", "add", 1), (9, 7, "ok", "add", 3)]
    # The third response is not an echo, so all responses are taken as totals.
    assert check(build_history(*echoed_adds(1, 1), third), "counter").verdict == Verdict.INVALID


def test_counter_that_echoes_amounts_causes_no_false_positive(seeds: Seeds) -> None:
    """This holds even with very few responses, or with null responses."""
    valid = 0
    for seed in seeds(200):
        rng = random.Random(f"repeats/{seed}")
        rows = []
        total = 0
        for i in range(0, 2 * rng.randint(1, 6), 2):
            amount = rng.choice((1, 2, -1))
            outcome = rng.choice(("read", "ok", "ok", "null", "lost"))
            if outcome == "read":
                rows.append(ok_op(i, i + 1, i, "read", total))
                continue
            done = []
            if outcome != "lost":
                done.append((i + 1, i, "ok", "add", amount if outcome == "ok" else None))
            rows.append([*pending_op(i, i, "add", amount), *done])
            if outcome != "lost" or rng.random() < 0.5:
                total += amount
        verdict = check(build_history(*rows), "counter").verdict
        assert verdict != Verdict.INVALID, rows
        if verdict == Verdict.VALID:
            valid += 1
    assert valid > seeds.case_count / 2


def test_too_high_counter_read_is_explained() -> None:
    assert cause_or_verdict(pending_op(0, 0, "increment", 1), ok_op(1, 2, 1, "read", 2)) == (
        "read by process 1 returned 2 at 2 ms, which is more than earlier increments can explain; "
        "by then 0 had certainly been added, and up to 1 more may have been"
    )


def test_indeterminate_increments_bound_the_total() -> None:
    indeterminate = [pending_op(i, i, "increment", 1) for i in range(3)]
    late = pending_op(50, 9, "increment", 1)
    assert cause_or_verdict(*indeterminate, _increment(10, 20, 4, 4), late) == "valid"
    assert "can explain" in cause_or_verdict(*indeterminate[:2], _increment(10, 20, 4, 4))
    assert "can explain" in cause_or_verdict(*indeterminate[:2], _increment(10, 20, 4, 4), late)


def _increment(start: float, end: float, process: int, number: int) -> list[Any]:
    invocation, (time, *_, fields) = ok_op(start, end, process, "increment", 1)
    return [invocation, (time, process, "ok", "increment", number, fields)]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["append-list", "counter"])
def test_every_explanation_has_a_cycle_consistent_with_real_time(name: str, seeds: Seeds) -> None:
    model: Any = MODELS[name]()
    checked = 0
    for seed in seeds(150):
        history = linearizability.SmallHistoryGenerator(
            random.Random(f"growth/{name}/{seed}"), model, name
        ).generate()
        result = check(history, model)
        if result.verdict != Verdict.INVALID or result.data["algorithms"] != {"append-only": 1}:
            continue
        checked += 1
        anomaly = result.anomalies[0]
        assert anomaly.proof.culprit in anomaly.proof.ops
        if anomaly.proof.cycle:
            assert nx.find_cycle(anomaly.proof.graph)
        for edge in anomaly.proof.cycle:
            if edge.kind == "rt":
                returned = history.ops[history.partner[edge.source.op]]
                assert returned.time <= history.ops[edge.target.op].time
    assert checked > seeds.case_count / 15


@pytest.mark.parametrize(("seen", "verdict"), [(2, Verdict.VALID), (3, Verdict.INVALID)])
@pytest.mark.parametrize("form", ["key", "map", "txn"])
def test_echoed_amounts_are_recognized_in_multi_key_models(
    form: str, seen: int, verdict: str
) -> None:
    forms: dict[str, Any] = {
        "key": lambda at: ok_op(at, at + 1, 0, "increment", 1, key="x"),
        "map": lambda at: ok_op(at, at + 1, 0, "increment", {"x": 1}),
        "txn": lambda at: ok_op(at, at + 1, 0, "txn", [["increment", "x", 1]]),
    }
    history = build_history(forms[form](0), forms[form](2), ok_op(4, 5, 0, "read", {"x": seen}))
    assert check(history, "multi-kv").verdict == verdict
