"""Promises judged from a history alone: by the answers in it, and what clients had been told."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.budget import default_budget
from weaklink.checker.run.properties import Judged, Kept
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.checker import Result
from weaklink.harness.contracts.op_templates import custom_operations
from weaklink.harness.contracts.properties import QueryProperty, parse_properties
from weaklink.harness.history.history import History
from weaklink.harness.history.op import PROMISE, Op, fail, info, invoke, ok, seen
from weaklink.harness.report.plots.anomaly import window

KINDS = custom_operations({"operations": {"order": {"post": "/", "json": {"id": "{unique}"}}}})
LATE = {
    "name": "each order is there",
    "eventually": {"sql": "select", "expect": {"contains_each": "{order.id}"}},
}
SOON = {
    "name": "each order is there",
    "always": {"sql": "select", "expect": {"contains_each": "{order.id}"}},
}


def order(process: int, number: int, at: int, ends: Any, lasts: int = 1) -> list[Op]:
    """An order that begins at this second, and its end."""
    asked = invoke("order", {"id": number}, process=process, time=at * SECOND)
    done = ends(asked, {"id": number}) if ends is ok else ends(asked, "timeout")
    return [asked, replace(done, time=(at + lasts) * SECOND)]


def answer(at: int, given: Any, asked: int | None = None, **more: Any) -> Op:
    """The answer to a question that was asked a second before."""
    line = {"promise": "each order is there", "asked": (asked or at - 1) * SECOND, **more}
    return replace(seen(PROMISE, line if more else {**line, "answer": given}), time=at * SECOND)


def judged(promise: dict[str, Any], *ops: Op) -> Result:
    (made,) = parse_properties([promise], KINDS)
    assert isinstance(made, QueryProperty)
    return Kept(made).check(history_of(*ops), default_budget())


def history_of(*ops: Op) -> History:
    lines = sorted(ops, key=lambda op: op.time)
    return History([replace(op, index=i) for i, op in enumerate(lines)])


def test_what_was_answered_ok_has_to_be_there_and_what_nobody_knows_may_be() -> None:
    orders = [*order(0, 1, 1, ok), *order(1, 2, 2, info), *order(2, 3, 3, fail)]
    assert judged(LATE, *orders, answer(20, [[1]])).verdict == "valid"
    assert judged(LATE, *orders, answer(20, [[1], [2]])).verdict == "valid"
    result = judged(LATE, *orders, answer(20, [[2]]))
    assert result.verdict == "invalid" and "1 of 1 missing: 1, still after 30 s" in result.cause
    (anomaly,) = result.anomalies
    assert anomaly.name == "missing" and anomaly.core == (0,)


def test_picture_of_a_lost_order_goes_on_until_the_next_fault() -> None:
    kills = [
        Op(
            index=0,
            process="nemesis",
            type="info",
            f="kill",
            time=at * SECOND,
            value={"shape": who},
        )
        for at, who in ((5, "worker1"), (5, "worker1"), (9, "worker2"), (9, "worker2"))
    ]
    lines = [*order(0, 1, 1, ok), *kills, answer(20, [])]
    (anomaly,) = judged(LATE, *lines).anomalies
    assert anomaly.sentence.endswith(" was acknowledged at 2 s, 3 s before kill worker1")
    start, end = window(anomaly, {0: history_of(*lines).calls[0]})
    assert start < 1 * SECOND and 5 * SECOND < end < 9 * SECOND


def test_order_that_was_still_open_when_the_question_was_asked_need_not_be_there() -> None:
    orders = [*order(0, 1, 1, ok), *order(1, 2, 2, ok, lasts=5)]
    assert judged(SOON, *orders, answer(5, [[1]])).verdict == "valid"
    assert judged(SOON, *orders, answer(5, [[1], [2], [2]])).verdict == "invalid"
    assert judged(SOON, *orders, answer(9, [[1]])).verdict == "invalid"


def test_question_that_could_not_be_asked_breaks_nothing_and_one_that_never_could_is_unknown() -> (
    None
):
    orders = order(0, 1, 1, ok)
    silent = answer(4, None, error="connection refused")
    assert judged(SOON, *orders, silent, answer(6, [[1]])).verdict == "valid"
    result = judged(SOON, *orders, silent)
    assert result.verdict == "unknown" and "could never be asked: connection" in result.cause
    assert judged(SOON, *orders).cause == "nobody asked"


def test_function_says_what_is_wrong_with_the_whole_history() -> None:
    history = History([])
    assert Judged("p", lambda h: None).check(history, default_budget()).verdict == "valid"
    result = Judged("p", lambda h: f"{len(h.ops)} ops").check(history, default_budget())
    assert (result.verdict, result.cause) == ("invalid", "0 ops")
    assert Judged("p", None).check(history, default_budget()).verdict == "unknown"


def test_headline_counts_in_the_users_own_nouns() -> None:
    orders = [*order(0, 1, 1, ok), *order(1, 2, 1, ok), *order(2, 3, 1, info)]
    breaks = ', which breaks "each order is there"'
    lost, twice = (judged(LATE, *orders, answer(9, found)) for found in ([2], [1, 2, 2]))
    assert lost.anomalies[0].headline == f"1 of 2 acknowledged orders lost{breaks}"
    assert twice.anomalies[0].headline == f"1 of 3 orders duplicated{breaks}"


def test_all_that_are_missing_are_marked() -> None:
    orders = [*order(0, 1, 1, ok), *order(1, 2, 2, ok), *order(2, 3, 3, ok)]
    (anomaly,) = judged(LATE, *orders, answer(9, [2])).anomalies
    assert len(anomaly.alike) == 1 and {anomaly.at, *anomaly.alike} == {*anomaly.core}
