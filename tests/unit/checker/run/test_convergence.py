"""The checker `convergence`: nodes that differ, and nodes that are only behind."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import h, ok
from weaklink import (
    Convergence,
)
from weaklink.checker.base.budget import Unlimited
from weaklink.harness.contracts.checker import Checker, Result, Verdict
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import Dump


def judge(it: Checker, history: History) -> Result:
    return it.check(history, Unlimited())


def dump(digest: str) -> Dump:
    return Dump([], None, digest)


@pytest.mark.parametrize(
    ("dumps", "verdict", "cause"),
    [
        ({"n1": "a", "n2": "a"}, Verdict.VALID, None),
        (
            {"n1": "a", "n2": "b", "n3": "b"},
            Verdict.INVALID,
            "nodes hold different states at the end: [n2 n3] | [n1]",
        ),
        ({"n1": "a"}, Verdict.UNKNOWN, "only n1 said what it holds at the end"),
        ({}, Verdict.UNKNOWN, "no node said what it holds at the end"),
        ({"n1": "a", "n3": "a"}, Verdict.UNKNOWN, "n2 did not say what it holds at the end"),
    ],
)
def test_convergence(dumps: dict[str, str], verdict: str, cause: str | None) -> None:
    rows = [*ok(0, 1, 0, "read", 1, node="n1"), *ok(2, 3, 0, "read", 1, node="n2")]
    history = h(*rows, dumps={node: dump(digest) for node, digest in dumps.items()})
    result = judge(Convergence(), history)
    assert (result.verdict, result.cause) == (verdict, cause)


def test_a_node_that_is_behind_is_unknown_and_one_that_went_elsewhere_is_invalid() -> None:
    """A slow node may yet get there; one whose log or state contradicts the others' cannot."""
    full = Dump([1, 2, 3], None, "a")

    def verdict(third: Dump) -> tuple[str, str | None]:
        history = h(dumps={"n1": full, "n2": full, "n3": third})
        result = judge(Convergence(["n1", "n2", "n3"]), history)
        return result.verdict, result.cause

    assert verdict(Dump([1], None, "b")) == (
        Verdict.UNKNOWN,
        "n3 has 1 of 3 log entries at the end",
    )
    assert verdict(Dump([2], None, "b"))[0] == Verdict.INVALID
    assert verdict(Dump([1, 2, 3], None, "b"))[0] == Verdict.INVALID
    assert verdict(Dump([1, 2], None, "a")) == (Verdict.VALID, None)  # the last one changed nothing


@pytest.mark.parametrize(
    ("one", "other", "said"),
    [
        ([["x", 3, 1], ["y", 1, 5]], [["x", 3, 1], ["y", 2, 6], ["z", 1, 9]],
         '2 of 3 keys differ: "y" ([1, 5] at n1, [2, 6] at n2), "z" (nothing at n1, [1, 9] at n2)'),
        ({"znodes": {"/a": 1}, "sessions": {}}, {"znodes": {}, "sessions": {}},
         "1 of 1 keys differ: /a (1 at n1, nothing at n2)"),
    ],
)  # fmt: skip
def test_keys_that_nodes_hold_differently_are_named(one: Any, other: Any, said: str) -> None:
    history = h(dumps={"n1": Dump([1], one, "a"), "n2": Dump([2], other, "b")})
    cause = judge(Convergence(), history).cause
    assert cause == f"nodes hold different states at the end: [n1] | [n2]; {said}"


def test_nodes_of_different_groups_need_not_hold_the_same() -> None:
    def verdict(*groups: str) -> str:
        held = {f"n{i + 1}": Dump([1], None, f"d{i}", g) for i, g in enumerate(groups)}
        return judge(Convergence(list(held)), h(dumps=held)).verdict

    assert verdict("a", "b", "n3") == Verdict.VALID
    assert verdict("a", "b", "a") == Verdict.INVALID


def lines(first: int, last: int) -> list[dict[str, int]]:
    return [{"index": index, "term": 1} for index in range(first, last + 1)]


def test_a_node_is_behind_by_its_index_where_a_snapshot_stands_for_what_others_had() -> None:
    """Its log may be the longer one."""

    def verdict(third: list[dict[str, int]]) -> tuple[str, str | None]:
        full = Dump(lines(100, 102), None, "a")
        history = h(dumps={"n1": full, "n2": full, "n3": Dump(third, None, "b")})
        result = judge(Convergence(["n1", "n2", "n3"]), history)
        return result.verdict, result.cause

    assert verdict([]) == (Verdict.UNKNOWN, "n3 has 0 of 102 log entries at the end")
    assert verdict(lines(60, 90)) == (Verdict.UNKNOWN, "n3 has 90 of 102 log entries at the end")
    assert verdict(lines(1, 101)) == (Verdict.UNKNOWN, "n3 has 101 of 102 log entries at the end")
    began = {"index": 101, "term": 1, "type": "snapshot"}
    assert verdict([began]) == (Verdict.UNKNOWN, "n3 has 101 of 102 log entries at the end")
    assert verdict([{**began, "index": 102}])[0] == Verdict.INVALID
    assert verdict(lines(60, 102))[0] == Verdict.INVALID
    assert verdict([*lines(60, 100), {"index": 101, "term": 2}])[0] == Verdict.INVALID


def test_a_single_node_agrees_with_itself_where_no_other_was_to_be() -> None:
    history = h(*ok(0, 1, 0, "read", 1, node="n1"), dumps={"n1": dump("a")})
    assert judge(Convergence(["n1"]), history).verdict == Verdict.VALID
    assert judge(Convergence(["n1", "n2"]), history).verdict == Verdict.UNKNOWN
    assert judge(Convergence(), h(dumps={})).verdict == Verdict.UNKNOWN
