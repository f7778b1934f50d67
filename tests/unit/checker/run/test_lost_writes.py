"""The checker `lost-writes`: elements that were acknowledged and are not there at the end."""

from __future__ import annotations

from typing import Any

from weaklink.checker.base.budget import Unlimited
from weaklink.checker.run.lost_writes import Lost
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op


def judge(*lines: tuple[Any, ...], duplicates: bool = False) -> Result:
    """Of operations one after another: f, how it ended, its value (a read's answer), and perhaps
    the node that answered."""
    ops = []
    for at, (f, type_, value, *node) in enumerate(lines):
        asked = value if f == "add" else None
        ops.append(Op(-1, 2 * at, at, "invoke", f, asked, key=1))
        by = {"node": node[0]} if node else {}
        ops.append(Op(-1, 2 * at + 1, at, type_, f, value, key=1, **by))
    return Lost(duplicates=duplicates).check(History(ops), Unlimited())


def test_acknowledged_element_in_no_read_at_the_end_is_lost() -> None:
    found = judge(("add", "ok", 1), ("add", "ok", 2), ("elements", "ok", [2]))
    assert found.verdict == Verdict.INVALID
    assert found.cause == "1 of 2 acknowledged elements are lost: 1, acknowledged from 1 ns on"
    assert found.data["lost"] == 1 and found.data["acknowledged"] == 2


def test_of_each_node_the_last_read_counts() -> None:
    adds = ("add", "ok", 1), ("add", "ok", 2)
    late = judge(*adds, ("elements", "ok", [], "n1"), ("elements", "ok", [1, 2], "n1"))
    assert late.verdict == Verdict.VALID
    gone = judge(*adds, ("elements", "ok", [1, 2], "n1"), ("elements", "ok", [1], "n1"))
    assert gone.verdict == Verdict.INVALID and gone.data["lost"] == 1


def test_what_a_node_lacks_is_no_better_for_being_at_another() -> None:
    found = judge(
        *(("add", "ok", i) for i in range(6)),
        ("elements", "ok", [0], "n1"),
        ("elements", "ok", [0, 1, 2, 3, 4], "n2"),
    )
    assert found.verdict == Verdict.INVALID
    assert found.cause == (
        "1 of 6 acknowledged elements are lost: 5, acknowledged from 11 ns on; "
        "4 of 6 acknowledged elements are missing at n1: 1, 2, 3 and 1 more, "
        "acknowledged from 3 ns on"
    )
    assert found.data["missing"] == {"n1": 4}


def test_read_before_the_last_add_says_nothing() -> None:
    found = judge(("add", "ok", 1), ("elements", "ok", [1]), ("add", "ok", 2))
    assert found.verdict == Verdict.UNKNOWN and "not read after" in str(found.cause)


def test_element_of_unknown_outcome_may_be_there_or_not() -> None:
    there = judge(("add", "ok", 1), ("add", "info", 2), ("elements", "ok", [1, 2]))
    assert there.verdict == Verdict.VALID and there.data["recovered"] == 1
    assert (
        judge(("add", "ok", 1), ("add", "info", 2), ("elements", "ok", [1])).verdict
        == Verdict.VALID
    )


def test_refused_element_that_is_there_is_unexpected() -> None:
    found = judge(("add", "ok", 1), ("add", "fail", 2), ("elements", "ok", [1, 2]))
    assert found.verdict == Verdict.INVALID and found.data["unexpected"] == 1


def test_refused_element_that_was_added_again_may_be_there() -> None:
    assert (
        judge(("add", "fail", 1), ("add", "ok", 1), ("elements", "ok", [1])).verdict
        == Verdict.VALID
    )


def test_element_that_nobody_added_is_named_also_where_another_is_lost() -> None:
    assert judge(("add", "ok", 1), ("elements", "ok", [1, 7])).verdict == Verdict.INVALID
    both = judge(("add", "ok", 1), ("elements", "ok", [7])).cause
    assert both and "are lost: 1" in both and both.endswith("that nobody had added: 7")


def test_set_to_which_nothing_was_added_is_unknown() -> None:
    assert judge(("add", "fail", 1), ("elements", "ok", [])).verdict == Verdict.UNKNOWN


def test_keys_of_other_types_are_other_sets() -> None:
    ops = []
    for at, (f, key, value) in enumerate(
        [("add", 1, 5), ("add", "1", 6), ("elements", 1, [5]), ("elements", "1", [6])]
    ):
        ops.append(Op(-1, 2 * at, at, "invoke", f, value if f == "add" else None, key=key))
        ops.append(Op(-1, 2 * at + 1, at, "ok", f, value, key=key))
    assert Lost().check(History(ops), Unlimited()).verdict == Verdict.VALID


def test_element_that_a_read_has_twice_is_wrong_unless_the_plan_allows_it() -> None:
    lines = (("add", "ok", 1), ("elements", "ok", [1, 1]), ("elements", "ok", [1]))
    found = judge(*lines)
    assert found.verdict == Verdict.INVALID and found.data["duplicated"] == 1
    assert found.cause == "1 element is there more than once: 1"
    assert found.anomalies[0].name == "1 is there twice"
    assert judge(*lines, duplicates=True).verdict == Verdict.VALID
