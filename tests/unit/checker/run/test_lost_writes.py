"""The `lost-writes` checker: acknowledged elements that are missing at the end."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations, permutations, product
from typing import Any

from tests.support.builders.histories import build_history, keyed_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op


def check_lost_writes(*lines: tuple[Any, ...], duplicates: bool = False) -> CheckResult:
    """Check sequential operations, each given as `(f, completion type, value[, node])`."""
    ops = []
    for i, (f, type_, value, *node) in enumerate(lines):
        argument = None if f == "elements" else value
        ops.append(Op(2 * i, 2 * i, i, "invoke", f, argument, key=1))
        node_field = {"node": node[0]} if node else {}
        ops.append(Op(2 * i + 1, 2 * i + 1, i, type_, f, value, key=1, **node_field))
    return LostWritesChecker(allow_duplicates=duplicates).check(History(ops), UnlimitedBudget())


def test_acknowledged_element_missing_from_final_reads_is_lost() -> None:
    result = check_lost_writes(("add", "ok", 1), ("add", "ok", 2), ("elements", "ok", [2]))
    assert result.verdict == Verdict.INVALID
    assert (
        result.message == "1 of 2 acknowledged elements are lost: 1, the first acknowledged at 1 ns"
    )
    assert result.data["lost"] == 1 and result.data["acknowledged"] == 2


def test_last_read_of_each_node_counts() -> None:
    adds = ("add", "ok", 1), ("add", "ok", 2)
    late = check_lost_writes(*adds, ("elements", "ok", [], "n1"), ("elements", "ok", [1, 2], "n1"))
    assert late.verdict == Verdict.VALID
    gone = check_lost_writes(*adds, ("elements", "ok", [1, 2], "n1"), ("elements", "ok", [1], "n1"))
    assert gone.verdict == Verdict.INVALID and gone.data["lost"] == 1


def test_element_missing_at_one_node_is_reported() -> None:
    result = check_lost_writes(
        *(("add", "ok", i) for i in range(6)),
        ("elements", "ok", [0], "n1"),
        ("elements", "ok", [0, 1, 2, 3, 4], "n2"),
    )
    assert result.verdict == Verdict.INVALID
    assert result.message == (
        "1 of 6 acknowledged elements are lost: 5, the first acknowledged at 11 ns; "
        "4 of 6 acknowledged elements are missing at n1: 1, 2, 3 and 1 more, "
        "the first acknowledged at 3 ns"
    )
    assert result.data["missing"] == {"n1": 4}


def test_read_before_the_last_add_is_unknown() -> None:
    result = check_lost_writes(("add", "ok", 1), ("elements", "ok", [1]), ("add", "ok", 2))
    assert result.verdict == Verdict.UNKNOWN and "not read after" in str(result.message)


def test_indeterminate_element_may_be_present_or_absent() -> None:
    result = check_lost_writes(("add", "ok", 1), ("add", "info", 2), ("elements", "ok", [1, 2]))
    assert result.verdict == Verdict.VALID and result.data["recovered"] == 1
    assert (
        check_lost_writes(("add", "ok", 1), ("add", "info", 2), ("elements", "ok", [1])).verdict
        == Verdict.VALID
    )


def test_failed_element_that_is_present_is_unexpected() -> None:
    result = check_lost_writes(("add", "ok", 1), ("add", "fail", 2), ("elements", "ok", [1, 2]))
    assert result.verdict == Verdict.INVALID and result.data["unexpected"] == 1


def test_failed_element_that_was_added_again_may_be_present() -> None:
    assert (
        check_lost_writes(("add", "fail", 1), ("add", "ok", 1), ("elements", "ok", [1])).verdict
        == Verdict.VALID
    )


def test_phantom_element_is_reported_alongside_lost_one() -> None:
    assert (
        check_lost_writes(("add", "ok", 1), ("elements", "ok", [1, 7])).verdict == Verdict.INVALID
    )
    both = check_lost_writes(("add", "ok", 1), ("elements", "ok", [7])).message
    assert both and "are lost: 1" in both and both.endswith("had added successfully: 7")


def test_unexpected_element_is_shown_with_its_failed_add() -> None:
    result = check_lost_writes(("add", "ok", 1), ("add", "fail", 7), ("elements", "ok", [1, 7]))
    assert result.message and result.message.endswith("the add of 7 was reported as failed")
    (anomaly,) = result.anomalies
    assert (anomaly.proof.ops, anomaly.proof.cycle) == ((2, 4), ())


def test_set_to_which_nothing_was_added_is_unknown() -> None:
    assert check_lost_writes(("add", "fail", 1), ("elements", "ok", [])).verdict == Verdict.UNKNOWN


def test_keys_of_different_types_are_distinct_sets() -> None:
    ops = []
    for i, (f, key, value) in enumerate(
        [("add", 1, 5), ("add", "1", 6), ("elements", 1, [5]), ("elements", "1", [6])]
    ):
        ops.append(Op(-1, 2 * i, i, "invoke", f, value if f == "add" else None, key=key))
        ops.append(Op(-1, 2 * i + 1, i, "ok", f, value, key=key))
    assert LostWritesChecker().check(History(ops), UnlimitedBudget()).verdict == Verdict.VALID


def test_duplicate_element_is_invalid_unless_allowed() -> None:
    lines = (("add", "ok", 1), ("elements", "ok", [1, 1]), ("elements", "ok", [1]))
    result = check_lost_writes(*lines)
    assert result.verdict == Verdict.INVALID and result.data["duplicated"] == 1
    assert result.message == "1 element is present more than once: 1"
    assert result.anomalies[0].proof.label == "1 is there twice"
    assert check_lost_writes(*lines, duplicates=True).verdict == Verdict.VALID


def test_empty_replica_is_another_failure_than_one_with_holes() -> None:
    intact = ("add", "ok", 1), ("add", "ok", 2), ("elements", "ok", [1, 2], "n1")
    for elements, extent in (([], "all"), ([2], "some")):
        result = check_lost_writes(*intact, ("elements", "ok", elements, "n2"))
        assert result.findings[0].identity == {"extent": extent}


def test_pass_counts_the_reads_that_lacked_an_acknowledged_element() -> None:
    start = ("add", "ok", 1), ("add", "info", 2)
    end = ("add", "ok", 3), ("elements", "ok", [1, 2, 3])
    stale = check_lost_writes(*start, ("elements", "ok", [2]), *end)
    assert stale.verdict == Verdict.VALID
    assert stale.data["stale_reads"] == 1
    assert "1 earlier read" in stale.data["statement"]
    assert "statement" not in check_lost_writes(*start, ("elements", "ok", [1]), *end).data


def test_lag_is_suggested_only_if_another_node_has_the_element() -> None:
    start = ("add", "ok", 1), ("elements", "ok", [], "n1")
    missing = check_lost_writes(*start, ("elements", "ok", [1], "n2"))
    assert "recovery_time" in missing.findings[0].remedy
    assert not check_lost_writes(*start).findings[0].remedy


def test_element_that_is_present_after_its_remove_is_resurrected() -> None:
    updates = ("add", "ok", 1), ("add", "ok", 2), ("remove", "ok", 2)
    assert check_lost_writes(*updates, ("elements", "ok", [1])).verdict == Verdict.VALID
    result = check_lost_writes(
        *updates, ("elements", "ok", [1], "n1"), ("elements", "ok", [1, 2], "n2")
    )
    (finding,) = result.findings
    assert finding.code == FindingCode.ELEMENT_RESURRECTED and finding.details["node"] == "n2"
    assert (result.data["removed"], result.data["resurrected"]) == (1, 1)


def test_read_before_the_last_remove_is_unknown() -> None:
    result = check_lost_writes(("add", "ok", 1), ("elements", "ok", [1]), ("remove", "ok", 1))
    assert result.has_code(FindingCode.NO_FINAL_READ)


def test_replica_that_is_still_catching_up_may_have_a_removed_element() -> None:
    updates = ("add", "ok", 1), ("remove", "ok", 1), ("add", "ok", 2)
    reads = ("elements", "ok", [2], "n1"), ("elements", "ok", [1], "n2")
    result = check_lost_writes(*updates, *reads, ("elements", "ok", [1, 2], "n2"))
    assert result.has_code(FindingCode.REPLICA_BEHIND)


def list_possible_states(updates: Sequence[tuple[int, int, str, str]]) -> set[bool]:
    """Return whether an element is present after each legal order of `(start, end, f, outcome)`."""
    states = set()
    for size in range(len(updates) + 1):
        for order in permutations(updates, size):
            is_complete = all(update in order for update in updates if update[3] == "ok")
            is_legal = all(outcome != "fail" for *_, outcome in order) and not any(
                later[3] == "ok" and later[1] < earlier[0]
                for earlier, later in combinations(order, 2)
            )
            if is_complete and is_legal:
                states.add(bool(order) and order[-1][2] == "add")
    return states


def test_verdicts_with_removes_agree_with_trying_every_order() -> None:
    outcomes = ("ok", "info", "fail")
    for start, add, first, second, is_present in product(
        (0, 4, 8), outcomes, outcomes, outcomes, (False, True)
    ):
        updates = [
            (3, 6, "add", add),
            (start, start + 1, "remove", first),
            (2, 7, "remove", second),
        ]
        history = build_history(
            keyed_op(0, 1, 8, "add", 0),
            *(
                keyed_op(begin, end, process, f, 1, outcome=outcome)
                for process, (begin, end, f, outcome) in enumerate(updates)
            ),
            keyed_op(20, 21, 9, "elements", result=[0, 1] if is_present else [0]),
        )
        verdict = LostWritesChecker().check(history, UnlimitedBudget()).verdict
        is_possible = is_present in list_possible_states(updates)
        assert (verdict == Verdict.VALID) == is_possible, (updates, is_present)
