"""Messages and metrics of the bounded-staleness checker."""

from __future__ import annotations

from typing import Any

from tests.support.builders.histories import build_history, history_from_rows, ok_op, pending_op
from weaklink import BoundedStalenessChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness.base.durations import MS


def check_staleness(*rows: list[Any], bound: float | None = None, **options: Any) -> CheckResult:
    bound_ns = None if bound is None else round(bound * MS)
    return BoundedStalenessChecker(bound=bound_ns, **options).check(
        build_history(*rows), UnlimitedBudget()
    )


def sequential_writes(count: int) -> list[list[Any]]:
    return [ok_op(10 * i, 10 * i + 1, 0, "write", i) for i in range(1, count + 1)]


def test_time_staleness_is_measured_from_the_overwrite() -> None:
    stale = ok_op(50, 51, 1, "read", 2)
    assert check_staleness(*sequential_writes(4), stale, bound=19).verdict == Verdict.VALID
    result = check_staleness(*sequential_writes(4), stale, bound=18)
    assert result.verdict == Verdict.INVALID
    assert result.message == (
        "read by process 1 returned 2 at 51 ms, 20 ms after write 3 by process 0 had been "
        "acknowledged; reads may be at most 18 ms behind"
    )
    assert result.summary == (
        "a read returned 2 after 3 had been written, more than 18 ms earlier (stale read)"
    )
    labels = [e.reason for e in result.anomalies[0].proof.cycle if e.kind == "rt"]
    assert labels == ["B finished 19 ms before C began. Reads may be only 18 ms behind."]


def test_version_staleness_is_counted_at_invocation() -> None:
    appended = [ok_op(10 * i, 10 * i + 1, 0, "append", i) for i in (1, 2, 3, 4)]
    stale = ok_op(50, 51, 1, "read", [1])
    assert check_staleness(*appended, stale, versions=3).verdict == Verdict.VALID
    result = check_staleness(*appended, stale, versions=2)
    assert result.message == (
        "read by process 1 returned [1] at 51 ms, 10 ms after append 4 by process 0 had "
        "been acknowledged: 3 versions behind, but 2 versions are allowed"
    )


def test_register_versions_are_counted_without_positions() -> None:
    stale = ok_op(50, 51, 1, "read", 1)
    assert check_staleness(*sequential_writes(4), stale, versions=3).verdict == Verdict.VALID
    result = check_staleness(*sequential_writes(4), stale, versions=2)
    assert result.verdict == Verdict.INVALID and (result.message or "").endswith(
        "; 2 versions are allowed"
    )


def test_concurrent_writes_do_not_make_a_read_stale() -> None:
    assert (
        check_staleness(
            *sequential_writes(4), ok_op(11, 60, 1, "read", 1), bound=0, versions=0
        ).verdict
        == Verdict.VALID
    )


def test_indeterminate_writes_do_not_make_a_read_stale() -> None:
    indeterminate = [pending_op(12 + i, 2 + i, "write", 100 + i) for i in range(5)]
    stale = ok_op(50, 51, 1, "read", 1)
    assert (
        check_staleness(*sequential_writes(1), *indeterminate, stale, bound=0, versions=0).verdict
        == Verdict.VALID
    )
    seen = ok_op(40, 41, 8, "read", 103)
    assert (
        check_staleness(*sequential_writes(1), *indeterminate, seen, stale, versions=0).verdict
        == Verdict.INVALID
    )
    assert (
        check_staleness(*sequential_writes(1), *indeterminate, seen, stale, versions=1).verdict
        == Verdict.VALID
    )


def test_without_a_bound_only_impossible_reads_are_invalid() -> None:
    assert (
        check_staleness(*sequential_writes(40), ok_op(900, 901, 1, "read", 1)).verdict
        == Verdict.VALID
    )
    assert (
        check_staleness(*sequential_writes(40), ok_op(900, 901, 1, "read", 41)).verdict
        == Verdict.INVALID
    )
    future = check_staleness(ok_op(1, 2, 1, "read", 1), *sequential_writes(1))
    assert (future.message or "").endswith("before write 1 was called")


def test_non_monotonic_reads_at_a_node_are_reported() -> None:
    appended = [ok_op(10 * i, 10 * i + 1, 0, "append", i) for i in (1, 2)]
    reads = [
        ok_op(30, 31, 1, "read", [1, 2], node="n1"),
        ok_op(32, 33, 2, "read", [1], node="n2"),
        ok_op(40, 42, 2, "read", [1], node="n1"),
    ]
    assert check_staleness(*appended, *reads[:2], monotone=True).verdict == Verdict.VALID
    result = check_staleness(*appended, *reads, monotone=True)
    assert result.message == (
        "read by process 2 through n1 returned [1] at 42 ms, 11 ms after a read by process 1 "
        "through n1 had returned [1, 2]: the node went back to an older version"
    )
    assert result.summary == "a node went back to an older version"
    assert result.anomalies[0].proof.label == "went back"
    assert check_staleness(*appended, *reads).verdict == Verdict.VALID


def test_concurrent_reads_at_a_node_may_be_reordered() -> None:
    appended = [ok_op(10 * i, 10 * i + 1, 0, "append", i) for i in (1, 2)]
    reads = [ok_op(30, 35, 1, "read", [1, 2], node="n1"), ok_op(34, 36, 2, "read", [1], node="n1")]
    assert check_staleness(*appended, *reads, monotone=True).verdict == Verdict.VALID


def test_staleness_metrics_are_reported() -> None:
    appended = [ok_op(10 * i, 10 * i + 1, 0, "append", i) for i in (1, 2, 3, 4)]
    reads = [ok_op(50, 51, 1, "read", [1]), ok_op(52, 53, 1, "read", [1, 2, 3, 4])]
    data = check_staleness(*appended, *reads).data
    assert (data["reads"], data["stale_reads"]) == (2, 1)
    assert (data["versions_behind"], data["ms_behind"]) == (3, 29.0)


def test_unsupported_operations_are_unknown() -> None:
    history = history_from_rows((0, 0, "invoke", "enqueue", 1))
    result = BoundedStalenessChecker().check(history, UnlimitedBudget())
    assert result.verdict == Verdict.UNKNOWN and "enqueue" in (result.message or "")
