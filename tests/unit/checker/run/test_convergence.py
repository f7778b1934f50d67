"""The `convergence` checker distinguishes diverged nodes from lagging ones."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import history_from_rows, ok_op
from tests.support.seeds import Seeds
from weaklink import ConvergenceChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Checker, CheckResult, Verdict
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeState


def run_checker(checker: Checker, history: History) -> CheckResult:
    return checker.check(history, UnlimitedBudget())


def dump(digest: str) -> NodeState:
    return NodeState([], None, digest)


@pytest.mark.parametrize(
    ("dumps", "verdict", "cause"),
    [
        ({"n1": "a", "n2": "a"}, Verdict.VALID, None),
        (
            {"n1": "a", "n2": "b", "n3": "b"},
            Verdict.INVALID,
            "nodes hold different states at the end: [n2 n3] | [n1]",
        ),
        ({"n1": "a"}, Verdict.UNKNOWN, "only n1 reported its final state"),
        ({}, Verdict.UNKNOWN, "no node reported its final state"),
        ({"n1": "a", "n3": "a"}, Verdict.UNKNOWN, "no final state was reported by n2"),
    ],
)
def test_convergence(dumps: dict[str, str], verdict: str, cause: str | None) -> None:
    rows = [*ok_op(0, 1, 0, "read", 1, node="n1"), *ok_op(2, 3, 0, "read", 1, node="n2")]
    history = history_from_rows(*rows, dumps={node: dump(digest) for node, digest in dumps.items()})
    result = run_checker(ConvergenceChecker(), history)
    assert (result.verdict, result.message) == (verdict, cause)


def test_lagging_node_is_unknown_and_diverged_node_is_invalid() -> None:
    """A lagging node may still catch up, but one with a conflicting log or state cannot."""
    full = NodeState([1, 2, 3], None, "a")

    def verdict(third: NodeState) -> tuple[str, str | None]:
        history = history_from_rows(dumps={"n1": full, "n2": full, "n3": third})
        result = run_checker(ConvergenceChecker(["n1", "n2", "n3"]), history)
        return result.verdict, result.message

    assert verdict(NodeState([1], None, "b")) == (
        Verdict.UNKNOWN,
        "n3 has 1 of 3 log entries at the end",
    )
    assert verdict(NodeState([2], None, "b"))[0] == Verdict.INVALID
    assert verdict(NodeState([1, 2, 3], None, "b"))[0] == Verdict.INVALID
    # The last entry did not change the state.
    assert verdict(NodeState([1, 2], None, "a")) == (Verdict.VALID, None)


@pytest.mark.parametrize(
    ("n1_state", "n2_state", "expected"),
    [
        ([["x", 3, 1], ["y", 1, 5]], [["x", 3, 1], ["y", 2, 6], ["z", 1, 9]],
         '2 of 3 keys differ: "y" ([1, 5] at n1, [2, 6] at n2), "z" (nothing at n1, [1, 9] at n2)'),
        ({"znodes": {"/a": 1}, "sessions": {}}, {"znodes": {}, "sessions": {}},
         "1 of 1 keys differ: /a (1 at n1, nothing at n2)"),
    ],
)  # fmt: skip
def test_differing_keys_are_named(n1_state: Any, n2_state: Any, expected: str) -> None:
    history = history_from_rows(
        dumps={"n1": NodeState([1], n1_state, "a"), "n2": NodeState([2], n2_state, "b")}
    )
    cause = run_checker(ConvergenceChecker(), history).message
    assert cause == f"nodes hold different states at the end: [n1] | [n2]; {expected}"


def test_nodes_of_different_groups_may_differ() -> None:
    def verdict(*groups: str) -> str:
        dumps = {f"n{i + 1}": NodeState([1], None, f"d{i}", g) for i, g in enumerate(groups)}
        return run_checker(ConvergenceChecker(list(dumps)), history_from_rows(dumps=dumps)).verdict

    assert verdict("a", "b", "n3") == Verdict.VALID
    assert verdict("a", "b", "a") == Verdict.INVALID


def log_entries(first: int, last: int) -> list[dict[str, int]]:
    return [{"index": index, "term": 1} for index in range(first, last + 1)]


def test_lag_is_measured_by_log_index_after_snapshot() -> None:
    """After compaction, the lagging node may have the longer log."""

    def verdict(third: list[dict[str, int]]) -> tuple[str, str | None]:
        full = NodeState(log_entries(100, 102), None, "a")
        history = history_from_rows(
            dumps={"n1": full, "n2": full, "n3": NodeState(third, None, "b")}
        )
        result = run_checker(ConvergenceChecker(["n1", "n2", "n3"]), history)
        return result.verdict, result.message

    assert verdict([]) == (Verdict.UNKNOWN, "n3 has 0 of 102 log entries at the end")
    assert verdict(log_entries(60, 90)) == (
        Verdict.UNKNOWN,
        "n3 has 90 of 102 log entries at the end",
    )
    assert verdict(log_entries(1, 101)) == (
        Verdict.UNKNOWN,
        "n3 has 101 of 102 log entries at the end",
    )
    snapshot = {"index": 101, "term": 1, "type": "snapshot"}
    assert verdict([snapshot]) == (Verdict.UNKNOWN, "n3 has 101 of 102 log entries at the end")
    assert verdict([{**snapshot, "index": 102}])[0] == Verdict.INVALID
    assert verdict(log_entries(60, 102))[0] == Verdict.INVALID
    assert verdict([*log_entries(60, 100), {"index": 101, "term": 2}])[0] == Verdict.INVALID


def test_single_node_is_valid_only_if_no_other_is_expected() -> None:
    history = history_from_rows(*ok_op(0, 1, 0, "read", 1, node="n1"), dumps={"n1": dump("a")})
    assert run_checker(ConvergenceChecker(["n1"]), history).verdict == Verdict.VALID
    assert run_checker(ConvergenceChecker(["n1", "n2"]), history).verdict == Verdict.UNKNOWN
    assert run_checker(ConvergenceChecker(), history_from_rows(dumps={})).verdict == Verdict.UNKNOWN


@pytest.mark.parametrize(("log", "may_lag"), [([], True), ([1], False)])
def test_recovery_time_is_suggested_unless_logs_rule_out_a_lag(
    log: list[int], may_lag: bool
) -> None:
    dumps = {"n1": NodeState(log, None, "a"), "n2": NodeState(log, None, "b")}
    result = run_checker(ConvergenceChecker(), history_from_rows(dumps=dumps))
    assert result.verdict == Verdict.INVALID
    assert ("recovery_time" in result.findings[0].remedy) == may_lag


def number_entries(first_index: int, values: str) -> list[Any]:
    return [{"index": index, "value": value} for index, value in enumerate(values, first_index)]


def count_entries(values: str, start: int = 1) -> list[Any]:
    return [[number, value] for number, value in enumerate(values, start)]


def compare_logs(first: list[Any], second: list[Any], second_state: NodeState | None = None) -> str:
    """Return the verdict on two nodes with the same state, or the code of its gap."""
    other = replace(second_state or dump("a"), log=second)
    dumps = {"n1": NodeState(first, None, "a"), "n2": other}
    result = run_checker(ConvergenceChecker(), history_from_rows(dumps=dumps))
    return str(result.gaps[0].code if result.gaps else result.verdict)


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (number_entries(1, "abc"), number_entries(2, "bc"), "valid"),
        (number_entries(1, "ab"), number_entries(2, "x"), "invalid"),
        (count_entries("abcd"), count_entries("abc"), "valid"),
        (count_entries("abc"), count_entries("xbc"), "invalid"),
        (count_entries("abc", 0), count_entries("axcd", 0), "invalid"),
        (count_entries("abcd"), count_entries("bcd", 2), "logs-not-checked"),
        (count_entries("a"), count_entries("x"), "logs-not-checked"),
        (list("abc"), list("ab"), "valid"),
        (list("abc"), list("axc"), "logs-not-checked"),
        (list("abcd"), list("bd"), "logs-not-checked"),
        (list("ab"), list("cd"), "logs-not-checked"),
    ],
)
def test_logs_must_agree_even_if_states_do(first: Any, second: Any, expected: str) -> None:
    assert compare_logs(first, second) == expected


def test_compaction_is_never_a_conflict_and_a_conflict_never_passes(seeds: Seeds) -> None:
    for seed in seeds(200):
        rng = Random(seed)
        log = [["put", rng.random()] for _ in range(rng.randint(1, 8))]
        if rng.random() < 0.5:
            log = [[number, *entry[1:]] for number, entry in enumerate(log, 1)]
        parts = [[entry for entry in log if rng.random() < 0.8] for _ in range(2)]
        assert compare_logs(*parts) != "invalid"
        changed = [list(entry) for entry in log]
        rng.choice(changed)[1] = "other"
        assert compare_logs(log, changed) != "valid"


def test_log_without_indexes_does_not_rule_out_a_lag() -> None:
    changing = NodeState([], None, "b", is_changing=True)
    assert compare_logs(list("cd"), list("bc"), changing) == "unknown"
    assert compare_logs(list("cd"), list("bc"), dump("b")) == "invalid"
