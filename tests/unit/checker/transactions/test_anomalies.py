"""Tests that the `transactions` checker names each anomaly in constructed histories."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, fault_op, history_from_rows
from tests.support.builders.transactions import list_txn, txn_history
from weaklink import TransactionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness.history.history import History


def check_history(history: History, **options: Any) -> CheckResult:
    return TransactionChecker(**options).check(history, UnlimitedBudget())


CASES: dict[str, tuple[str, str, History]] = {
    # Case name: (anomaly, strongest satisfied model, history).
    "dirty write": (
        "G0",
        "none",
        txn_history(
            list_txn(0, 0, 9, "ax1 ay1"),
            list_txn(1, 0, 9, "ax2 ay2"),
            list_txn(2, 10, 11, "rx12"),
            list_txn(3, 10, 11, "ry21"),
        ),
    ),
    "dirty write among appends of one key": (
        "G0",
        "none",
        txn_history(
            list_txn(0, 0, 9, "ax1 ax2"), list_txn(1, 0, 9, "ax3"), list_txn(2, 10, 11, "rx132")
        ),
    ),
    "aborted read": (
        "G1a",
        "strong read uncommitted",
        txn_history(list_txn(0, 0, 9, "ax1", "fail"), list_txn(1, 10, 11, "rx1")),
    ),
    "intermediate read": (
        "G1b",
        "strong read uncommitted",
        txn_history(
            list_txn(0, 0, 9, "ax1 ax2"), list_txn(1, 0, 9, "rx1"), list_txn(2, 10, 11, "rx12")
        ),
    ),
    "intermediate read of a write whose final value is never read": (
        "G1b",
        "strong read uncommitted",
        txn_history(list_txn(0, 0, 9, "ax1 ax2", "info"), list_txn(1, 0, 9, "rx1")),
    ),
    "circular information flow": (
        "G1c",
        "strong read uncommitted",
        txn_history(list_txn(0, 0, 9, "ax1 ry1"), list_txn(1, 0, 9, "ay1 rx1")),
    ),
    "read skew": (
        "G-single",
        "strong monotonic atomic view",
        txn_history(list_txn(0, 0, 9, "ax1 ay1"), list_txn(1, 0, 9, "rx ry1")),
    ),
    "read skew of lists that share an earlier writer": (
        "G-single",
        "strong monotonic atomic view",
        txn_history(
            list_txn(2, 0, 1, "ax1 ay1"),
            list_txn(0, 3, 7, "ax2 ay2"),
            list_txn(1, 2, 9, "rx1 ry12"),
        ),
    ),
    "read skew in a repeated read": (
        "G-single",
        "strong read committed",
        txn_history(list_txn(0, 0, 9, "ax1 ay1"), list_txn(1, 0, 9, "rx ry1 rx")),
    ),
    "lost update that a later read shows": (
        "lost-update",
        "strong prefix",
        txn_history(
            list_txn(0, 0, 9, "rx ax1"), list_txn(1, 0, 9, "rx ax2"), list_txn(2, 10, 11, "rx12")
        ),
    ),
    "lost update of a key that is not read again": (
        "lost-update",
        "strong prefix",
        txn_history(list_txn(0, 0, 9, "rx ax1"), list_txn(1, 0, 9, "rx ax2")),
    ),
    "long fork": (
        "G-nonadjacent",
        "strong parallel snapshot isolation",
        txn_history(  # Long fork: two readers see two appends in opposite orders.
            list_txn(0, 0, 9, "ax1"),
            list_txn(1, 0, 9, "ay1"),
            list_txn(2, 0, 9, "rx1 ry"),
            list_txn(3, 0, 9, "rx ry1"),
        ),
    ),
    "write skew": (
        "G2-item",
        "strong snapshot isolation",
        txn_history(
            list_txn(0, 0, 9, "rx ay1"), list_txn(1, 0, 9, "ry ax1"), list_txn(2, 10, 11, "rx1 ry1")
        ),
    ),
    "write skew of keys that are not read again": (
        "G2-item",
        "strong snapshot isolation",
        txn_history(list_txn(0, 0, 9, "rx ay1"), list_txn(1, 0, 9, "ry ax1")),
    ),
    "process misses its own write": (
        "G-single-process",
        "serializable",
        txn_history(list_txn(0, 0, 1, "ax1"), list_txn(0, 1, 9, "rx"), list_txn(1, 10, 11, "rx1")),
    ),
    "stale read": (
        "G-single-realtime",
        "strong session serializable",
        txn_history(list_txn(0, 0, 1, "ax1"), list_txn(1, 2, 3, "rx"), list_txn(2, 10, 11, "rx1")),
    ),
    "stale read of an unobserved write": (
        "G-single-realtime",
        "strong session serializable",
        txn_history(list_txn(0, 0, 1, "ax1"), list_txn(1, 2, 3, "rx")),
    ),
    "appends ordered against real time": (
        "G0-realtime",
        "strong session serializable",
        txn_history(
            list_txn(0, 0, 1, "ax1"), list_txn(1, 2, 3, "ax2"), list_txn(2, 10, 11, "rx21")
        ),
    ),
    "read of an append invoked later": (
        "G1c-realtime",
        "strong session serializable",
        # The read of 1 returned before the append of 1 was invoked.
        txn_history(list_txn(0, 0, 1, "rx1"), list_txn(1, 2, 3, "ax1")),
    ),
    "real-time write skew": (
        "G2-item-realtime",
        "strong session serializable",
        txn_history(
            list_txn(0, 0, 1, "ay1"),
            list_txn(1, 2, 9, "rx"),
            list_txn(2, 0, 9, "ax1 ry"),
            list_txn(3, 10, 11, "rx1 ry1"),
        ),
    ),
    "incompatible order": (
        "incompatible-order",
        "strong read uncommitted",
        txn_history(
            list_txn(0, 0, 9, "ax1"),
            list_txn(1, 0, 9, "ax2"),
            list_txn(2, 10, 11, "rx12"),
            list_txn(3, 10, 11, "rx2"),
        ),
    ),
    "duplicate": (
        "duplicate-elements",
        "none",
        txn_history(list_txn(0, 0, 9, "ax1"), list_txn(1, 10, 11, "rx11")),
    ),
    "an append without the one before it": (
        "partial-append",
        "none",
        txn_history(list_txn(0, 0, 9, "ax1 ax2"), list_txn(1, 10, 11, "rx2")),
    ),
    "appends of one transaction in another order": (
        "partial-append",
        "none",
        txn_history(
            list_txn(0, 0, 9, "ax1 ax2"), list_txn(1, 10, 11, "ax3"), list_txn(2, 12, 13, "rx213")
        ),
    ),
    "value that was never appended": (
        "phantom",
        "none",
        txn_history(list_txn(0, 0, 9, "ax1"), list_txn(1, 10, 11, "rx13")),
    ),
    "read misses its own append": (
        "internal",
        "strong read committed",
        txn_history(list_txn(0, 0, 9, "ax1 rx"), list_txn(1, 10, 11, "rx1")),
    ),
    "non-repeatable read": (
        "unrepeatable",
        "strong monotonic atomic view",
        txn_history(list_txn(0, 0, 9, "rx rx1"), list_txn(1, 0, 9, "ax1")),
    ),
    "future read": (
        "future-read",
        "none",
        txn_history(list_txn(0, 0, 9, "rx1 ax1")),
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_reports_anomaly_name_and_strongest_satisfied_model(case: str) -> None:
    name, strongest, history = CASES[case]
    result = check_history(history)
    assert result.verdict == Verdict.INVALID
    assert name in result.data["names"]
    assert result.data["strongest"] == strongest
    assert (result.message or "").startswith(f"{name} (")


def test_cycle_is_reported_with_one_sentence_and_its_edges() -> None:
    result = check_history(CASES["read skew"][2])
    assert result.message == (
        'G-single (read skew), so not read atomic: T2 read "y" as [1], with T1\'s 1; T2 read "x" '
        "as [], without T1's 1 (T1 is process 0 at 0 ns, T2 is process 1 at 0 ns)"
    )
    (anomaly,) = result.anomalies
    assert anomaly.proof.ops == (0, 1)
    assert [(e.source.op, e.target.op, e.kind, e.reason) for e in anomaly.proof.cycle] == [
        (0, 1, "wr", 'T2 read "y" as [1], with T1\'s 1'),
        (1, 0, "rw", 'T2 read "x" as [], without T1\'s 1'),
    ]


def test_realtime_anomaly_reports_time_gap_and_active_fault() -> None:
    history = build_history(
        list_txn(0, 0, 1, "ax1"),
        fault_op(2, "kill"),
        list_txn(1, 4, 5, "rx"),
        fault_op(6, "start"),
        list_txn(2, 9, 10, "rx1"),
    )
    result = check_history(history)
    assert "T1 had returned 3 ms before T2 was called" in (result.message or "")
    assert "after kill" in (result.message or "")


@pytest.mark.slow
def test_handles_many_readers_and_many_unobserved_writers() -> None:
    readers = [list_txn(i, 0, 9, "rx") for i in range(300)]
    writers = [
        [
            (0, 300 + i, "invoke", "txn", [["append", "x", i]]),
            (9, 300 + i, "ok", "txn", [["append", "x", i]]),
        ]
        for i in range(300)
    ]
    late = list_txn(600, 10, 11, "rx")
    assert check_history(txn_history(*readers, *writers)).verdict == Verdict.VALID
    result = check_history(txn_history(*readers, *writers, late))
    assert set(result.data["names"]) == {"G-single-realtime"}


def test_long_cycle_is_truncated_in_message_but_complete_in_proof() -> None:
    count = 30
    rows = []
    for i in range(count):
        micro_ops = [["append", f"k{i}", 1], ["r", f"k{(i + 1) % count}", None]]
        completed = [micro_ops[0], ["r", micro_ops[1][1], [1]]]
        rows.append([(0, i, "invoke", "txn", micro_ops), (9, i, "ok", "txn", completed)])
    result = check_history(txn_history(*rows))
    assert result.data["names"] == {"G1c": 1}
    assert "the cycle continues back to T1, and has 30 transactions in all" in (
        result.message or ""
    )
    (anomaly,) = result.anomalies
    assert len(anomaly.proof.ops) == len(anomaly.proof.cycle) == len(anomaly.proof.edges) == count


def test_a_correct_history_is_strict_serializable() -> None:
    history = txn_history(
        list_txn(0, 0, 9, "rx ax1 rx1 ay1"),
        list_txn(1, 0, 9, "rx1 ax2"),
        list_txn(2, 10, 11, "rx12 ry1"),
    )
    result = check_history(history)
    assert (result.verdict, result.message) == (Verdict.VALID, None)
    assert result.data["statement"] == "strict serializable"
    assert set(result.data["models"].values()) == {Verdict.VALID}


def test_indeterminate_transaction_counts_only_if_observed() -> None:
    unseen = txn_history(list_txn(0, 0, 1, "ax1", "info"), list_txn(1, 2, 3, "rx"))
    seen_late = txn_history(
        list_txn(0, 0, 1, "ax1", "open"), list_txn(1, 2, 3, "rx"), list_txn(1, 4, 5, "rx1")
    )
    partly_seen = txn_history(
        list_txn(0, 0, 1, "ax1 ay1", "info"), list_txn(1, 2, 3, "rx1"), list_txn(1, 4, 5, "ry")
    )
    assert check_history(unseen).verdict == check_history(seen_late).verdict == Verdict.VALID
    assert check_history(seen_late).data["unknown_but_seen"] == 1
    assert check_history(partly_seen).data["names"] == {"G-single-process": 1}


def test_failed_append_may_be_retried_with_same_element() -> None:
    assert check_history(
        txn_history(
            list_txn(0, 0, 1, "ax1", "fail"), list_txn(0, 2, 3, "ax1"), list_txn(1, 4, 5, "rx1")
        )
    ).verdict == (Verdict.VALID)


def test_unread_keys_cause_no_violation() -> None:
    assert (
        check_history(
            txn_history(list_txn(0, 0, 1, "ax1 ay1"), list_txn(1, 0, 1, "ay2 ax2"))
        ).verdict
        == Verdict.VALID
    )


def test_a_list_that_ends_with_null_is_explained() -> None:
    read = [
        (2, 1, "invoke", "txn", [["r", "x", None]]),
        (3, 1, "ok", "txn", [["r", "x", [1, None]]]),
    ]
    assert 'read "x" as [1, ' in str(
        check_history(txn_history(list_txn(0, 0, 1, "ax1"), read)).message
    )


def test_true_and_one_are_distinct_elements() -> None:
    history = history_from_rows(
        (0, 0, "invoke", "txn", [["append", "x", 1]]),
        (1, 0, "ok", "txn", [["append", "x", 1]]),
        (2, 0, "invoke", "txn", [["append", "x", True]]),
        (3, 0, "ok", "txn", [["append", "x", True]]),
        (4, 0, "invoke", "txn", [["r", "x", None]]),
        (5, 0, "ok", "txn", [["r", "x", [1, True]]]),
    )
    assert check_history(history).verdict == Verdict.VALID


def test_weaker_isolation_level_can_be_requested() -> None:
    history = CASES["write skew"][2]
    assert check_history(history, level="snapshot isolation").verdict == Verdict.VALID
    assert check_history(history, level="serializable").verdict == Verdict.INVALID
    with pytest.raises(ValueError, match=r"unknown level 'serialisable'.*serializable"):
        TransactionChecker(level="serialisable")


def test_result_lists_which_requested_levels_are_violated() -> None:
    result = check_history(CASES["write skew"][2], level="snapshot-isolation,serializable")
    assert result.verdict == Verdict.INVALID
    assert (
        result.data["statement"]
        == "does not satisfy serializable, but satisfies snapshot isolation"
    )


def test_write_conflict_on_unread_key_violates_snapshot_isolation() -> None:
    # Each transaction misses the other's append. Both append to z, so one of them should have
    # aborted.
    history = txn_history(list_txn(0, 0, 9, "rx ay1 az1"), list_txn(1, 0, 9, "ry ax1 az2"))
    result = check_history(history, level="snapshot isolation")
    assert result.verdict == Verdict.INVALID
    proof = result.anomalies[0].proof.edges
    assert {proof[index].reason for index in proof[0].premises} == {
        'suppose that T2 wrote "z" before T1 did',
        'T1 read "x" as [], without T2\'s 1',
    }
    assert result.data["strongest"] == "strong prefix"


@pytest.mark.parametrize(
    ("value", "completed", "message"),
    [
        (5, 5, "a transaction must be"),
        ([["w", "x", 1], ["append", "x", 1]], None, 'r, w or d, not "append"'),
        ([["cas", "x", 1]], None, 'r, d, and either append or w, not "cas"'),
        ([["r", "x"]], [], "a micro-operation must be"),
        ([["r", "x", None]], [["r", "y", []]], "where the invocation has"),
        ([["r", "x", None]], [], "the completion has 0 micro-operations"),
        (
            [["r", "x", None], ["append", "x", 1]],
            [["r", "x", 5], ["append", "x", 1]],
            "a read must return a list, not 5",
        ),
        (
            [["append", "x", 1], ["append", "x", 1], ["r", "x", None]],
            [["append", "x", 1], ["append", "x", 1], ["r", "x", [1, 1, 1]]],
            "appended twice",
        ),
        (
            [["r", "x", None], ["append", "x", None]],
            [["r", "x", [None]], ["append", "x", None]],
            "null cannot be a list element",
        ),
    ],
)
def test_malformed_transaction_is_unknown_with_line_number(
    value: Any, completed: Any, message: str
) -> None:
    history = history_from_rows(
        (0, 0, "invoke", "txn", value),
        (1, 0, "ok", "txn", value if completed is None else completed),
    )
    result = check_history(history)
    assert result.verdict == Verdict.UNKNOWN
    assert message in (result.message or "")
    assert (result.message or "").startswith("line ")


def test_an_empty_history_is_strict_serializable() -> None:
    assert check_history(history_from_rows()).verdict == Verdict.VALID


def test_lost_update_marks_transaction_that_missed_the_write() -> None:
    history = CASES["lost update that a later read shows"][2]
    anomaly = check_history(history).anomalies[0]
    assert history.ops[anomaly.proof.culprit].process == 1
    assert anomaly.headline.endswith(" (lost update)")


@pytest.mark.parametrize(
    ("reader", "other_outcome", "uncommitted", "committed"),
    [
        ("ax1 ax2 rx312", "ok", set(), set()),
        ("ax1 ax2 rx12", "ok", set(), set()),
        ("ax1 ax2 rx132", "ok", {"G0"}, {"G0"}),
        ("ax1 ax2 rx132", "info", {"G0"}, {"G0"}),
        ("ax1 ax2 rx132", "fail", set(), {"G1a"}),
        ("ax1 ax2 rx123", "ok", set(), {"G1c"}),
        ("ax1 rx1 rx13", "ok", set(), {"G1c"}),
        ("ax1 ax2 rx192", "ok", {"phantom"}, {"phantom"}),
        ("ax1 rx12 ax2", "ok", {"future-read"}, {"future-read"}),
    ],
)
def test_elements_among_the_readers_own_appends_are_checked(
    reader: str, other_outcome: str, uncommitted: set[str], committed: set[str]
) -> None:
    history = txn_history(list_txn(0, 0, 9, reader), list_txn(1, 0, 9, "ax3", other_outcome))
    for level, names in (("read-uncommitted", uncommitted), ("read-committed", committed)):
        result = check_history(history, level=level)
        assert result.verdict == ("invalid" if names else "valid")
        assert result.data["names"] == dict.fromkeys(names, 1)


def test_dirty_write_that_only_its_writer_reads_is_explained_by_that_read() -> None:
    history = txn_history(list_txn(0, 0, 9, "ax1 ax2 rx132"), list_txn(1, 0, 9, "ax3"))
    assert check_history(history, level="read-committed").message.count("T1 read [1, 3, 2]") == 2


def test_dirty_write_is_found_although_the_lists_disagree() -> None:
    history = txn_history(list_txn(0, 0, 9, "ax1 rx21 ax3"), list_txn(1, 0, 9, "ax2 rx12 ax4"))
    assert check_history(history, level="read-uncommitted").data["names"] == {"G0": 1}


@pytest.mark.parametrize("outcome", ["fail", "info"])
def test_dirty_read_does_not_hide_a_dirty_write(outcome: str) -> None:
    history = txn_history(
        list_txn(3, 0, 3, "ax9", outcome),
        list_txn(0, 1, 2, "rx9"),
        list_txn(1, 4, 7, "ax1 ay1"),
        list_txn(2, 5, 6, "ax2 ay2"),
        list_txn(0, 8, 9, "rx12 ry21"),
    )
    result = check_history(history, level="read-uncommitted")
    assert result.data["names"] == {"G0": 1}
    proof = result.anomalies[0].proof.edges
    assert [(step.source.position, step.target.position) for step in proof] == [(0, 0), (1, 1)]
    assert check_history(history).data["strongest"] == "none"
