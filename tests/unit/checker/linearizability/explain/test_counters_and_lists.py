"""Lists and counters in words: what is said of each way in which one can be wrong."""

from __future__ import annotations

import random
from typing import Any

import networkx as nx
import pytest

from tests.support.builders.histories import lost, merged, ok
from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from weaklink import MODELS, Kv, check
from weaklink.harness.contracts.checker import Verdict


def said(*rows: list[Any]) -> str:
    result = check(merged(*rows), Kv())
    assert result.data["algorithms"] == {"growing": 1}
    return result.verdict if result.cause is None else result.cause


def test_a_stale_list_is_told_with_what_it_lacks() -> None:
    assert said(
        ok(0, 1, 0, "append", 7),
        ok(2, 4, 1, "read", None),
        ok(5, 6, 1, "read", [7]),
    ) == (
        "read by process 1 returned nothing at 4 ms, 3 ms after append 7 by process 0 "
        "had been acknowledged"
    )


def test_two_reads_that_go_back_are_told_with_the_change_between() -> None:
    rows = (lost(0, 0, "append", 7), ok(1, 2, 1, "read", [7]), ok(3, 4, 2, "read", []))
    result = check(merged(*rows), Kv())
    assert result.cause == (
        "read by process 2 returned [] at 4 ms, 2 ms after a read by process 1 had returned [7]"
    )
    assert len(nx.find_cycle(result.anomalies[0].graph)) == 3


def test_lists_that_part_are_told() -> None:
    assert said(
        ok(0, 1, 0, "append", 1),
        ok(0, 1, 1, "append", 2),
        ok(2, 3, 0, "read", [1, 2]),
        ok(2, 4, 1, "read", [2]),
    ).endswith(
        "neither list is the beginning of the other, at place 1 the one has 2 and the other 1"
    )


def test_an_element_that_is_there_twice_is_told() -> None:
    assert said(ok(0, 1, 0, "append", 1), ok(2, 3, 1, "read", [1, 1])) == (
        "read by process 1 returned [1, 1] at 3 ms, with 1 twice, which was appended once"
    )


def test_an_element_that_nobody_appended_is_told() -> None:
    assert said(ok(2, 3, 1, "read", [5]), ok(4, 5, 1, "append", 1)).endswith(
        "with 5, which nobody had appended"
    )


def test_a_lost_append_is_told() -> None:
    assert said(ok(0, 1, 0, "append", 1), ok(2, 3, 1, "append", 2), ok(4, 5, 0, "read", [2])) == (
        "read by process 0 returned [2] at 5 ms, 4 ms after append 1 by process 0 "
        "had been acknowledged"
    )


def test_two_increments_to_one_number_are_told() -> None:
    rows = [_increment(0, 1, 0, 1), _increment(0, 2, 1, 1), _increment(3, 4, 2, 3)]
    assert said(*rows) == (
        "increment 1 by process 0 returned 1 at 1 ms, and increment 1 by process 1 returned 1 "
        "at 2 ms: both came to 1"
    )


def added(*amounts: int) -> list[list[Any]]:
    """As Jepsen records it: the answer is what was added."""
    return [ok(2 * i, 2 * i + 1, i, "add", amount) for i, amount in enumerate(amounts)]


def test_answers_that_repeat_what_was_added_are_no_numbers() -> None:
    for amounts, seen, verdict in (
        ([1, 1], 2, Verdict.VALID),
        ([5, -2], 3, Verdict.VALID),
        ([5, -2], 5, Verdict.INVALID),
    ):
        history = merged(*added(*amounts), ok(9, 10, 7, "read", seen))
        assert check(history, "counter").verdict == verdict
    for early in ([], ok(0, 0.5, 7, "read", 0)):  # which tells as little as no read at all
        assert check(merged(early, *added(1, 1)), "counter").verdict == Verdict.UNKNOWN
    third = [(8, 7, "invoke", "add", 1), (9, 7, "ok", "add", 3)]
    assert check(merged(*added(1, 1), third), "counter").verdict == Verdict.INVALID  # new numbers


def test_a_counter_whose_answers_repeat_their_amounts_is_never_accused(seeds: Seeds) -> None:
    """However few the answers are, and also where some are null."""
    valid = 0
    for seed in seeds(200):
        rng, rows, total = random.Random(f"repeats/{seed}"), [], 0
        for i in range(0, 2 * rng.randint(1, 6), 2):
            amount, how = rng.choice((1, 2, -1)), rng.choice(("read", "ok", "ok", "null", "lost"))
            if how == "read":
                rows.append(ok(i, i + 1, i, "read", total))
                continue
            done = [(i + 1, i, "ok", "add", amount if how == "ok" else None)] * (how != "lost")
            rows.append([*lost(i, i, "add", amount), *done])
            total += amount * (how != "lost" or rng.random() < 0.5)
        verdict = check(merged(*rows), "counter").verdict
        assert verdict != Verdict.INVALID, rows
        valid += verdict == Verdict.VALID
    assert valid > seeds.cases / 2


def test_a_number_that_is_too_high_is_told() -> None:
    assert said(lost(0, 0, "increment", 1), ok(1, 2, 1, "read", 2)) == (
        "read by process 1 returned 2 at 2 ms, which is more than all increments add up to; "
        "by then 0 had certainly been added, and up to 1 more may have been"
    )


def test_increments_without_an_answer_fill_what_is_missing_and_no_more() -> None:
    spare = [lost(i, i, "increment", 1) for i in range(3)]
    late = lost(50, 9, "increment", 1)
    assert said(*spare, _increment(10, 20, 4, 4), late) == "valid"
    assert "more than all" in said(*spare[:2], _increment(10, 20, 4, 4))
    assert "more than all" in said(*spare[:2], _increment(10, 20, 4, 4), late)


def _increment(start: float, end: float, process: int, number: int) -> list[Any]:
    asked, (time, *_, fields) = ok(start, end, process, "increment", 1)
    return [asked, (time, process, "ok", "increment", number, fields)]


@pytest.mark.parametrize("name", ["append-list", "counter"])
def test_every_story_names_operations_that_have_no_order(name: str, seeds: Seeds) -> None:
    model: Any = MODELS[name]()
    told = 0
    for seed in seeds(150):
        history = linearizability.Dice(
            random.Random(f"growth/{name}/{seed}"), model, name
        ).history()
        result = check(history, model)
        if result.verdict != Verdict.INVALID or result.data["algorithms"] != {"growing": 1}:
            continue
        told += 1
        anomaly = result.anomalies[0]
        assert anomaly.at in anomaly.core
        if anomaly.edges:
            assert nx.find_cycle(anomaly.graph)
        for edge in anomaly.edges:
            if edge.kind == "rt":
                returned = history.ops[history.partner[edge.source]]
                assert returned.time <= history.ops[edge.target].time
    assert told > seeds.cases / 15


@pytest.mark.parametrize(("seen", "verdict"), [(2, Verdict.VALID), (3, Verdict.INVALID)])
@pytest.mark.parametrize("how", ["key", "map", "txn"])
def test_amounts_are_repeated_also_where_keys_are_one_object(
    how: str, seen: int, verdict: str
) -> None:
    forms: dict[str, Any] = {
        "key": lambda at: ok(at, at + 1, 0, "increment", 1, key="x"),
        "map": lambda at: ok(at, at + 1, 0, "increment", {"x": 1}),
        "txn": lambda at: ok(at, at + 1, 0, "txn", [["increment", "x", 1]]),
    }
    history = merged(forms[how](0), forms[how](2), ok(4, 5, 0, "read", {"x": seen}))
    assert check(history, "multi-kv").verdict == verdict
