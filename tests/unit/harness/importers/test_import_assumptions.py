"""Tests for the notes that list the assumptions made about an ambiguous history."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.importers.import_assumptions import describe_assumptions
from weaklink.harness.results.history_loader import load


def make_history(*rows: tuple[int, int, str, str, object]) -> History:
    return History([Op(i, *row) for i, row in enumerate(rows)])


def test_unambiguous_history_has_no_notes() -> None:
    plain = make_history(
        (0, 0, "invoke", "write", 1),
        (5, 0, "ok", "write", 1),
        (5, 0, "invoke", "read", None),
        (6, 0, "ok", "read", 1),
    )
    assert describe_assumptions(plain) == []


def test_timestamp_ties_are_noted_as_concurrent() -> None:
    tied = make_history(
        (0, 0, "invoke", "write", 1),
        (5, 0, "ok", "write", 1),
        (5, 1, "invoke", "read", None),
        (6, 1, "ok", "read", 1),
    )
    assert describe_assumptions(tied) == [
        "an operation begins at exactly the time at which an operation of another process ends: "
        "treating them as concurrent"
    ]


def test_out_of_order_lines_are_noted() -> None:
    history = make_history(
        (5, 1, "invoke", "read", None),
        (6, 1, "ok", "read", None),
        (0, 0, "invoke", "write", 1),
        (1, 0, "ok", "write", 1),
    )
    assert describe_assumptions(history) == ["the lines are not in time order: using the times"]


def test_overlapping_operations_of_one_process_are_an_error() -> None:
    with pytest.raises(HistoryError) as raised:
        make_history(
            (0, 0, "invoke", "write", 1),
            (9, 0, "ok", "write", 1),
            (4, 0, "invoke", "read", None),
            (5, 0, "ok", "read", 1),
        )
    assert str(raised.value) == (
        "history:3: process 0 invokes 'read' at 4, while its 'write' is pending until 9 (line 2)"
    )


def test_process_reuse_after_info_is_noted() -> None:
    history = make_history(
        (0, 0, "invoke", "write", 1),
        (1, 0, "info", "write", 1),
        (2, 0, "invoke", "read", None),
        (3, 0, "ok", "read", 1),
    )
    assert describe_assumptions(history) == [
        "a process continues after an indeterminate operation: treating that operation as still "
        "pending"
    ]


def test_history_without_times_uses_line_order(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    path.write_text(
        "{:process 0 :type :invoke :f :read :value nil}\n"
        "{:process 0 :type :ok :f :read :value nil}\n"
    )
    assert describe_assumptions(load(path)) == [
        "the history has no times: using the order of the lines"
    ]


@pytest.mark.parametrize("prefix", ["INFO  jepsen.util - ", ""])
def test_failures_without_a_reason_are_counted(tmp_path: Path, prefix: str) -> None:
    path = tmp_path / "history"
    invocation = f"{prefix}0 :invoke :cas [1 2]\n"
    plain = f"{prefix}0 :fail :cas [1 2]\n"
    nested = f"{prefix}0 :fail :cas [1 [2 3]]\n"
    with_reason = f"{prefix}0 :fail :cas [1 2] :precondition-failed\n"
    path.write_text(invocation + plain + invocation + with_reason)
    assert describe_assumptions(load(path))[1:] == [
        "a compare-and-set failed without a reason: assumed to imply nothing about the value "
        "(use --failed-cas-means-mismatch to treat it as a mismatch)"
    ]
    path.write_text((invocation + plain) * 1_000 + invocation + nested)
    assert describe_assumptions(load(path), cas_mismatch=True)[1:] == [
        "1,001 compare-and-sets failed without a reason: treated as a value mismatch "
        "(--failed-cas-means-mismatch)"
    ]
    path.write_text(invocation + with_reason)
    assert len(describe_assumptions(load(path))) == 1
