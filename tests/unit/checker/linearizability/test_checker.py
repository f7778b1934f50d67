"""Linearizability case by case, and the messages for unknown verdicts."""

from __future__ import annotations

import subprocess
import sys
from typing import Any

import pytest

from tests.support.builders.histories import (
    build_history,
    fault_op,
    history_from_rows,
    ok_op,
    pending_op,
)
from weaklink import (
    UNKNOWN,
    CasRegisterModel,
    KvAppendModel,
    KvModel,
    LinearizabilityChecker,
    MutexModel,
    RegisterModel,
    check,
)
from weaklink.checker.base.budget import TimeBudget, UnlimitedBudget
from weaklink.checker.interface import Verdict
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.history import History

CAS_MISMATCH = {"error": "precondition-failed"}


def check_verdict(history: History, model: Any = CasRegisterModel) -> str:
    return check(history, model).verdict


def test_read_of_overwritten_value_is_invalid() -> None:
    history = build_history(
        ok_op(0, 1, 0, "write", 1), ok_op(2, 3, 0, "write", 2), ok_op(4, 5, 1, "read", 1)
    )
    assert check_verdict(history) == Verdict.INVALID


@pytest.mark.parametrize(
    ("written", "read"),
    [({}, []), ({"a": 1}, [["a", 1]]), ({"a": 1}, {"a": True}), ({1}, {True}), ([{}], [[]])],
)
def test_values_of_different_types_are_distinct(written: Any, read: Any) -> None:
    other = build_history(ok_op(0, 1, 0, "write", written), ok_op(2, 3, 0, "read", read))
    same = build_history(ok_op(0, 1, 0, "write", written), ok_op(2, 3, 0, "read", written))
    assert (check_verdict(other), check_verdict(same)) == (Verdict.INVALID, Verdict.VALID)


def test_overlapping_operations_may_come_in_any_order() -> None:
    history = build_history(
        ok_op(0, 9, 0, "write", 1),
        ok_op(0, 9, 1, "write", 2),
        ok_op(1, 2, 2, "read", 2),
        ok_op(3, 4, 2, "read", 1),
    )
    assert check_verdict(history) == Verdict.VALID


def test_operations_that_share_an_endpoint_overlap() -> None:
    touching = build_history(ok_op(0, 1, 0, "write", 1), ok_op(1, 2, 1, "read", None))
    apart = build_history(ok_op(0, 1, 0, "write", 1), ok_op(1.001, 2, 1, "read", None))
    assert (check_verdict(touching), check_verdict(apart)) == (Verdict.VALID, Verdict.INVALID)


def test_a_write_of_unknown_outcome_may_be_seen_late_or_never() -> None:
    lost = [(0, 0, "invoke", "write", 1), (1, 0, "info", "write", 1, {"error": "timeout"})]
    read = ok_op(50, 51, 1, "read", 1)
    assert check_verdict(build_history(lost, read)) == Verdict.VALID
    assert check_verdict(build_history(lost, ok_op(50, 51, 1, "read", None))) == Verdict.VALID
    assert (
        check_verdict(build_history(lost, read, ok_op(52, 53, 1, "read", None))) == Verdict.INVALID
    )


def test_write_that_never_completed_is_indeterminate() -> None:
    history = build_history(
        [(5, 0, "invoke", "write", 1)], ok_op(0, 1, 1, "read", None), ok_op(7, 8, 1, "read", 1)
    )
    assert check_verdict(history) == Verdict.VALID
    early = build_history([(5, 0, "invoke", "write", 1)], ok_op(0, 1, 1, "read", 1))
    assert check_verdict(early) == Verdict.INVALID


def test_a_failed_write_did_not_happen() -> None:
    failed = [(0, 0, "invoke", "write", 1), (1, 0, "fail", "write", 1, {"error": "busy"})]
    assert check_verdict(build_history(failed, ok_op(2, 3, 1, "read", 1))) == Verdict.INVALID
    assert check_verdict(build_history(failed, ok_op(2, 3, 1, "read", None))) == Verdict.VALID


def cas(start: float, end: float, type_: str, old: Any, new: Any, **fields: Any) -> list[Any]:
    return [(start, 5, "invoke", "cas", [old, new]), (end, 5, type_, "cas", [old, new], fields)]


def test_failed_cas_is_a_read_of_its_observed_value() -> None:
    written = ok_op(0, 1, 0, "write", 1)
    assert (
        check_verdict(build_history(written, cas(2, 3, "fail", 2, 3, **CAS_MISMATCH, observed=1)))
        == Verdict.VALID
    )
    assert (
        check_verdict(build_history(written, cas(2, 3, "fail", 2, 3, **CAS_MISMATCH, observed=7)))
        == Verdict.INVALID
    )
    assert (
        check_verdict(
            build_history(written, cas(2, 3, "fail", 2, 3, **CAS_MISMATCH, observed=None))
        )
        == Verdict.INVALID
    )


def test_failed_cas_that_observed_its_expected_value_is_invalid() -> None:
    written = ok_op(0, 1, 0, "write", 1)
    assert (
        check_verdict(build_history(written, cas(2, 3, "fail", 1, 3, **CAS_MISMATCH, observed=1)))
        == Verdict.INVALID
    )


def test_failed_cas_without_observed_value_implies_only_mismatch() -> None:
    written = ok_op(0, 1, 0, "write", 1)
    assert (
        check_verdict(build_history(written, cas(2, 3, "fail", 2, 3, **CAS_MISMATCH)))
        == Verdict.VALID
    )
    assert (
        check_verdict(build_history(written, cas(2, 3, "fail", 1, 3, **CAS_MISMATCH)))
        == Verdict.INVALID
    )


def test_indeterminate_write_may_explain_a_failed_cas() -> None:
    lost = [(0, 0, "invoke", "write", 9)]
    history = build_history(
        lost, ok_op(0, 1, 1, "write", 1), cas(2, 3, "fail", 1, 3, **CAS_MISMATCH)
    )
    assert check_verdict(history) == Verdict.VALID


@pytest.mark.parametrize("error", ["busy", "bad-version", "not-leader", ["busy", "n2"]])
def test_other_cas_errors_imply_nothing_about_the_value(error: Any) -> None:
    written = ok_op(0, 1, 0, "write", 1)
    assert (
        check_verdict(build_history(written, cas(2, 3, "fail", 1, 3, error=error))) == Verdict.VALID
    )


def test_a_cas_needs_its_old_value() -> None:
    written = ok_op(0, 1, 0, "write", 1)
    assert (
        check_verdict(build_history(written, cas(2, 3, "ok", 1, 2), ok_op(4, 5, 1, "read", 2)))
        == Verdict.VALID
    )
    assert check_verdict(build_history(written, cas(2, 3, "ok", 2, 3))) == Verdict.INVALID


def test_true_is_not_one_and_a_list_is_a_tuple() -> None:
    assert (
        check_verdict(build_history(ok_op(0, 1, 0, "write", 1), ok_op(2, 3, 0, "read", True)))
        == Verdict.INVALID
    )
    assert (
        check_verdict(build_history(ok_op(0, 1, 0, "write", True), ok_op(2, 3, 0, "read", True)))
        == Verdict.VALID
    )
    assert (
        check_verdict(
            build_history(ok_op(0, 1, 0, "write", [1, [2]]), ok_op(2, 3, 0, "read", (1, (2,))))
        )
        == Verdict.VALID
    )
    assert (
        check_verdict(build_history(ok_op(0, 1, 0, "write", [1]), ok_op(2, 3, 0, "read", [True])))
        == Verdict.INVALID
    )
    both = build_history(
        ok_op(0, 1, 0, "write", 1), ok_op(2, 3, 0, "write", True), ok_op(4, 5, 0, "read", 1)
    )
    assert check_verdict(both) == Verdict.INVALID
    tied = build_history(
        ok_op(0, 1, 0, "write", 1),
        ok_op(2, 3, 0, "write", True),
        ok_op(4, 5, 0, "write", 1),
        ok_op(6, 7, 0, "read", True),
    )
    assert check_verdict(tied) == Verdict.INVALID


def test_maps_are_values() -> None:
    history = build_history(
        ok_op(0, 1, 0, "write", {"a": [1], "b": 2}), ok_op(2, 3, 0, "read", {"b": 2, "a": [1]})
    )
    assert check_verdict(history) == Verdict.VALID


def test_keys_are_distinct_by_type_and_checked_separately() -> None:
    parts = [
        ok_op(i, i + 0.5, 0, "write", i, key=key)
        for i, key in enumerate([1, "1", None, True, (1,)])
    ]
    reads = [
        ok_op(9 + i, 9.5 + i, 0, "read", i, key=key)
        for i, key in enumerate([1, "1", None, True, [1]])
    ]
    result = check(build_history(*parts, *reads), CasRegisterModel)
    assert (result.verdict, result.data["keys"]) == (Verdict.VALID, 5)


def test_invalid_keys_are_listed_earliest_first() -> None:
    parts = [
        ok_op(t + k, t + k + 0.5, 0, f, v, key=f"k{k}")
        for k in range(9)
        for t, f, v in ((0, "write", 1), (20 - 2 * k, "read", 1 if k % 3 else 2))
    ]
    result = check(build_history(*parts), CasRegisterModel)
    assert result.data["invalid_keys"] == ["k6", "k3", "k0"]
    assert [a.key for a in result.anomalies] == ["k6", "k3", "k0"]
    assert result.message is not None
    assert result.message.endswith("(and 2 more keys)")


def test_single_key_model_rejects_several_keys() -> None:
    history = build_history(ok_op(0, 1, 0, "write", 1, key=1), ok_op(2, 3, 0, "write", 1, key=2))
    result = check(history, CasRegisterModel, split=None)
    assert (result.verdict, "partition the history by key" in str(result.message)) == (
        Verdict.UNKNOWN,
        True,
    )


def test_a_model_may_take_all_keys_at_once() -> None:
    class ExclusivePairModel:
        """Two keys that must never both hold 1."""

        multi_key = True

        def initial(self) -> Any:
            return ()

        def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
            key, new = value
            state = (*(pair for pair in state if pair[0] != key), (key, new))
            return None if sum(pair[1] == 1 for pair in state) > 1 else tuple(sorted(state))

    good = build_history(
        ok_op(0, 1, 0, "write", 1, key="a"),
        ok_op(2, 3, 0, "write", 0, key="a"),
        ok_op(4, 5, 0, "write", 1, key="b"),
    )
    bad = build_history(ok_op(0, 1, 0, "write", 1, key="a"), ok_op(4, 5, 0, "write", 1, key="b"))
    assert check(good, ExclusivePairModel(), split=None).verdict == Verdict.VALID
    assert check(bad, ExclusivePairModel(), split=None).verdict == Verdict.INVALID


def test_a_users_model_needs_only_two_methods() -> None:
    class Counter:
        """A counter whose increments return the new count."""

        def initial(self) -> int:
            return 0

        def step(self, state: int, f: str, value: Any, result: Any) -> int | None:
            return state + 1 if result in (UNKNOWN, state + 1) else None

    good = build_history(ok_op(0, 5, 0, "add", 2), ok_op(1, 4, 1, "add", 1))
    bad = build_history(ok_op(0, 1, 0, "add", 2), ok_op(2, 4, 1, "add", 1))
    lost = build_history([(0, 0, "invoke", "add", None)], ok_op(2, 4, 1, "add", 2))
    assert [check_verdict(x, Counter()) for x in (good, bad, lost)] == [
        Verdict.VALID,
        Verdict.INVALID,
        Verdict.VALID,
    ]


def test_mutex_and_kv_append() -> None:
    held = build_history(ok_op(0, 1, 0, "acquire", None), ok_op(2, 3, 1, "acquire", None))
    assert check_verdict(held, MutexModel) == Verdict.INVALID
    free = build_history(
        ok_op(0, 1, 0, "acquire", None),
        ok_op(2, 3, 0, "release", None),
        ok_op(4, 5, 1, "acquire", None),
    )
    assert check_verdict(free, MutexModel) == Verdict.VALID
    text = build_history(
        ok_op(0, 1, 0, "put", "a"), ok_op(2, 3, 0, "append", "b"), ok_op(4, 5, 1, "get", "ab")
    )
    assert check_verdict(text, KvAppendModel) == Verdict.VALID
    assert (
        check_verdict(
            build_history(ok_op(0, 1, 0, "append", "a"), ok_op(4, 5, 1, "get", "")), KvAppendModel
        )
        == Verdict.INVALID
    )


@pytest.mark.parametrize("read", [0, "", False])
def test_falsy_value_is_not_the_empty_list(read: Any) -> None:
    assert (
        check_verdict(
            build_history(ok_op(0, 1, 0, "read", read), pending_op(2, 2, "append", 1)), KvModel()
        )
        == Verdict.INVALID
    )
    assert (
        check_verdict(
            build_history(ok_op(0, 1, 0, "read", []), pending_op(2, 2, "append", 1)), KvModel()
        )
        == Verdict.VALID
    )


@pytest.mark.parametrize("read", [[], "", False, True])
def test_non_numeric_read_of_counter_is_invalid(read: Any) -> None:
    assert (
        check_verdict(
            build_history(pending_op(0, 2, "increment", 1), ok_op(2, 3, 0, "read", read)), KvModel()
        )
        == Verdict.INVALID
    )


@pytest.mark.parametrize("half", [0.5, 1])
def test_increment_applies_to_any_number_in_register(half: Any) -> None:
    added = build_history(
        ok_op(0, 1, 0, "write", half),
        [(2, 0, "invoke", "increment", 1), (3, 0, "ok", "increment", half + 1)],
        ok_op(4, 5, 0, "read", half + 1),
    )
    assert check_verdict(added, KvModel()) == Verdict.VALID
    assert (
        check_verdict(
            build_history(write_then_lost_increment("a"), ok_op(4, 5, 0, "read", "a")), KvModel()
        )
        == Verdict.VALID
    )
    assert (
        check_verdict(
            build_history(write_then_lost_increment(True), ok_op(4, 5, 0, "read", 2)), KvModel()
        )
        == Verdict.INVALID
    )


def write_then_lost_increment(value: Any) -> list[Any]:
    """Build a write of `value` followed by an increment that never completes."""
    return [*ok_op(0, 1, 0, "write", value), *pending_op(2, 1, "increment", 1)]


def test_unsupported_operation_is_unknown() -> None:
    result = check(build_history(ok_op(0, 1, 0, "cas", [1, 2])), RegisterModel)
    assert result.verdict == Verdict.UNKNOWN
    known = "read (or get), write (or put)"
    assert result.message == f"line 1: the model has no operation 'cas'; it supports {known}"
    assert check_verdict(build_history(ok_op(0, 1, 0, "cas", 3))) == Verdict.UNKNOWN


def test_response_that_does_not_match_invocation_is_malformed() -> None:
    written = build_history([(0, 0, "invoke", "write", 1), (1, 0, "ok", "write", 2)])
    cause = "line 1: write was invoked with 1, but completed with 2"
    assert check(written, CasRegisterModel).message == cause
    silent = build_history([(0, 0, "invoke", "write", 1), (1, 0, "ok", "write", None)])
    assert check_verdict(silent) == Verdict.VALID
    for seen in (1, None):
        paired = build_history(
            [(0, 0, "invoke", "read", [7, None]), (1, 0, "ok", "read", [7, seen])]
        )
        cause = check(paired, CasRegisterModel).message or ""
        assert cause.endswith(
            "if values are [key, value], partition them by key (--partition-by key)"
        )


@pytest.mark.parametrize("count", [1, 2000])
def test_response_with_different_key_is_malformed(count: int) -> None:
    rows = [ok_op(10 * i, 10 * i + 1, 0, "write", i, key=i % 3) for i in range(count)]
    crossed = [(1e6, 9, "invoke", "read", None, {"key": 1}), (1e6, 9, "ok", "read", 1, {"key": 2})]
    result = check(build_history(*rows, crossed), CasRegisterModel)
    assert result.message == f"line {2 * count + 1}: invoked with key 1, but completed with key 2"


def test_too_deeply_nested_value_is_malformed() -> None:
    deep: list[Any] = []
    for _ in range(2000):
        deep = [deep]
    result = check(build_history(ok_op(0, 1, 0, "write", deep)), CasRegisterModel)
    assert (result.verdict, result.message) == (
        Verdict.UNKNOWN,
        "a value in the history is nested too deeply",
    )


def test_unique_option_rejects_duplicate_writes() -> None:
    once = build_history(ok_op(0, 1, 0, "write", 1, key=1), ok_op(2, 3, 0, "write", 1, key=2))
    unique = LinearizabilityChecker(CasRegisterModel(), require_unique_values=True)
    assert unique.check(once, UnlimitedBudget()).verdict == Verdict.VALID
    twice = build_history(ok_op(0, 1, 0, "write", 1), ok_op(2, 3, 0, "cas", [1, 1]))
    result = unique.check(twice, UnlimitedBudget())
    assert result.verdict == Verdict.UNKNOWN
    assert result.message == ("operations 0 and 2 both write 1, but written values must be unique")
    assert check_verdict(twice) == Verdict.VALID


def test_nemesis_and_watch_events_are_ignored() -> None:
    watch = [(1, "watch", "info", "read", 9)]
    assert (
        check_verdict(build_history(ok_op(0, 1, 0, "write", 1), fault_op(1, "kill"), watch))
        == Verdict.VALID
    )


@pytest.mark.slow
def test_more_than_64_pending_writes_are_supported() -> None:
    lost = [[(i, 100 + i, "invoke", "write", i % 7)] for i in range(100)]
    reads = [ok_op(200 + 2 * i, 201 + 2 * i, 0, "read", i % 7) for i in range(60)]
    assert check_verdict(build_history(*lost, *reads)) == Verdict.VALID
    refused = cas(500, 501, "fail", 3, 4, **CAS_MISMATCH)
    assert (
        check_verdict(build_history(*lost, *reads, refused, ok_op(502, 503, 0, "read", 9)))
        == Verdict.INVALID
    )
    busy = [ok_op(i / 100, 900, i, "write", i % 5) for i in range(100)]
    assert (
        check_verdict(
            build_history(*busy, *[ok_op(2 + i, 2.5 + i, 999, "read", i % 5) for i in range(80)])
        )
        == Verdict.VALID
    )


def hard_history(count: int = 14) -> History:
    """Build a non-linearizable history that is slow to decide.

    There is an indeterminate compare-and-set between every pair of values. The reads alternate
    between the two halves of the values slightly more often than these allow, which a search can
    see only by considering all values together.
    """
    lost = [
        [(a + b / 99, 100 * a + b, "invoke", "cas", [a, b])]
        for a in range(count)
        for b in range(count)
        if a != b
    ]
    half = count // 2
    reads = [
        ok_op(500 + 2 * i, 501 + 2 * i, 0, "read", i // 2 * 3 % half + half * (i % 2))
        for i in range(2 * half * half + 4)
    ]
    return build_history(*lost, ok_op(490, 491, 0, "write", 0), *reads)


def hard_and_easy_history() -> History:
    """Build a history with one hard key and three easy ones."""
    easy = [ok_op(i, i + 0.5, 7777, "write", i, key=i) for i in range(3)]
    rows = [
        (op.time / 1e6, op.process, op.type, op.f, op.value, {"key": "x"}) for op in hard_history()
    ]
    return build_history([(r[0], r[1], r[2], r[3], r[4], r[5]) for r in rows], *easy)


@pytest.mark.slow
def test_time_limit_gives_unknown_with_progress_and_hard_operations() -> None:
    history = hard_and_easy_history()
    ticks = iter(range(10**9))
    budget = TimeBudget(lambda: next(ticks), 20)
    result = LinearizabilityChecker(CasRegisterModel()).check(history, budget)
    assert result.verdict == Verdict.UNKNOWN
    assert result.message is not None
    assert result.message.startswith(
        'processor time limit of 20 ns: 3 of 4 keys decided, all linearizable; key "x": '
        "linearizable until "
    )
    assert (
        '; hardest to order: cas 0 -> 1 of key "x" by process 1 (got no response), '
        in result.message
    )
    (undecided,) = result.data["undecided"]
    assert undecided["key"] == "x" and undecided["operations"] == 285
    at = undecided["proved_until"]
    assert 0 < undecided["proved"] < 285 and any(op.time == at for op in history if op.type == "ok")
    assert 0 < len(undecided["hard"]) <= 10
    assert all(history.ops[i].f == "cas" for i in undecided["hard"])


@pytest.mark.slow
def test_hard_keys_do_not_hide_a_violation_in_a_small_key() -> None:
    hard = [
        (op.time / 1e6, op.process + 10_000 * key, op.type, op.f, op.value, {"key": key})
        for key in range(20)
        for op in hard_history()
    ]
    write = ok_op(900, 901, 9999, "write", 1, key=99)
    read = ok_op(902, 903, 9999, "read", 2, key=99)
    history = build_history(list(hard), write, read)
    ticks = iter(range(10**9))
    checker = LinearizabilityChecker(CasRegisterModel(), explain=False)
    assert checker.check(history, TimeBudget(lambda: next(ticks), 10)).verdict == Verdict.INVALID


def test_a_prefix_that_is_proved_is_linearizable_by_itself() -> None:
    history = hard_history()
    checker = LinearizabilityChecker(CasRegisterModel(), memory_limit=100_000)
    result = checker.check(history, UnlimitedBudget())
    until = result.data["undecided"][0]["proved_until"]
    assert until > 0
    assert check_verdict([op for op in history if op.time <= until]) == Verdict.VALID


def test_a_memory_limit_ends_in_unknown() -> None:
    checker = LinearizabilityChecker(CasRegisterModel(), memory_limit=100_000)
    result = checker.check(hard_history(), UnlimitedBudget())
    assert result.verdict == Verdict.UNKNOWN
    assert result.message is not None
    assert result.message.startswith("memory limit of 97.7 KB: not decided; linearizable until ")


def test_unexplained_verdict_names_operation_but_has_no_anomalies() -> None:
    history = build_history(
        ok_op(0, 1, 0, "write", 1), ok_op(2, 3, 0, "write", 2), ok_op(4, 5, 1, "read", 1)
    )
    unexplained = check(history, CasRegisterModel, explain=False)
    assert (unexplained.verdict, unexplained.anomalies) == (Verdict.INVALID, ())
    assert (
        unexplained.message
        == "read by process 1 returned 1 at 5 ms, which no order of the operations allows"
    )
    assert unexplained.data == check(history, CasRegisterModel).data


def test_check_accepts_model_class_or_name_and_rejects_others() -> None:
    history = build_history(ok_op(0, 1, 0, "write", 1))
    assert (
        check(history, "cas-register").verdict
        == check(history, CasRegisterModel).verdict
        == Verdict.VALID
    )
    with pytest.raises(UserError, match="unknown model 'cas': "):
        check(history, "cas")
    with pytest.raises(UserError, match="split must be 'key' or None"):
        check(history, CasRegisterModel, split="node")


def test_empty_history_is_linearizable() -> None:
    assert check_verdict(history_from_rows()) == Verdict.VALID


@pytest.mark.slow
def test_importing_the_checker_imports_nothing_heavy() -> None:
    code = (
        "import sys, weaklink; from weaklink import check, CasRegisterModel\n"
        "check([], CasRegisterModel)\n"
        "heavy = {'numpy', 'networkx', 'matplotlib'} & set(sys.modules)\n"
        "sys.exit(repr(heavy) if heavy else 0)"
    )
    completed = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=False
    )
    assert (completed.returncode, completed.stderr) == (0, "")
