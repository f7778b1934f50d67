"""Tests on well-known anomalies, bug reports of other checkers, and recorded database histories."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from tests.support.oracles.isolation_levels import OracleTransaction, from_history, to_reads_from
from tests.support.oracles.transaction_proofs import check_and_verify
from tests.support.paths import ROOT
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.interface import Verdict
from weaklink.checker.transactions.isolation_levels import LEVELS, IsolationLevel
from weaklink.checker.transactions.micro_ops import parse_transactions
from weaklink.checker.transactions.reads_from import build_reads_from
from weaklink.checker.transactions.solver import check_level
from weaklink.harness.results.history_loader import load

RECORDED_DIR = ROOT.parent / "shared/histories/txn"
LONG_HISTORIES = ("dgraph-bad.jsonl", "polysi-1k.jsonl")


def parse_sessions(*sessions: str) -> list[OracleTransaction]:
    """Parse one string per session, such as "rx_ wx1 | ry2", where "_" is null.

    A "|" separates transactions. The nth transactions of all sessions are concurrent.
    """
    txns = []
    for process, session in enumerate(sessions):
        for i, text in enumerate(session.split("|")):
            parts = [
                (
                    {"r": "r", "w": "w"}[token[0]],
                    token[1],
                    None if token[2] == "_" else int(token[2:]),
                )
                for token in text.split()
            ]
            times = 100 * i + process, 100 * i + 50 + process
            txns.append(OracleTransaction(process, *times, "ok", parts))
    return sorted(txns, key=lambda txn: txn.call)


def violated_levels(txns: Sequence[OracleTransaction], order: str = "") -> set[str]:
    """Return the isolation levels that are violated, among those with the given `order`."""
    observed = to_reads_from(txns)
    return {
        level.isolation
        for level in LEVELS
        if level.order == order
        and check_level(observed, level, UnlimitedBudget()).verdict == Verdict.INVALID
    }


PREFIX_AND_STRONGER = {"prefix", "snapshot isolation", "repeatable read", "serializable"}
ATOMIC_AND_STRONGER = {"read atomic", "causal", "parallel snapshot isolation", *PREFIX_AND_STRONGER}


@pytest.mark.parametrize(
    ("sessions", "plain", "by_session"),
    [
        # Each session reads null, writes, and then reads the other session's write.
        (("rx_ | wx1 | rx2", "rx_ | wx2 | rx1"), set(), ATOMIC_AND_STRONGER),  # elle-cli #47
        (("rx_ rz1", "wx1 | rz_", "wz1"), set(), PREFIX_AND_STRONGER),  # elle #17
        (  # elle #21: wr, session, wr
            ("rx1 wy1", "ry1 | wx1"),
            set(),
            {"read committed", "monotonic atomic view", *ATOMIC_AND_STRONGER},
        ),
        (("rx_ rx1", "wx1"), ATOMIC_AND_STRONGER, ATOMIC_AND_STRONGER),  # null is a value
        (
            ("rx_ wx1", "rx_ wx2"),  # lost update
            {"parallel snapshot isolation", *PREFIX_AND_STRONGER} - {"prefix"},
            {"parallel snapshot isolation", *PREFIX_AND_STRONGER} - {"prefix"},
        ),
        # long fork
        (("wx1", "wy1", "rx1 ry_", "rx_ ry1"), PREFIX_AND_STRONGER, PREFIX_AND_STRONGER),
        (
            ("rx_ ry_ wx1", "rx_ ry_ wy1"),  # write skew
            {"repeatable read", "serializable"},
            {"repeatable read", "serializable"},
        ),
    ],
)
def test_anomaly_violates_exactly_the_expected_levels(
    sessions: Sequence[str], plain: set[str], by_session: set[str]
) -> None:
    assert violated_levels(parse_sessions(*sessions)) == plain
    assert violated_levels(parse_sessions(*sessions), "strong session") == by_session


def test_read_of_own_future_write_violates_every_level() -> None:
    assert "read uncommitted" in violated_levels(parse_sessions("rx1 wx1"))


def test_unwritten_value_is_not_taken_for_initial_state() -> None:
    assert "read uncommitted" in violated_levels(parse_sessions("wx1", "rx2"))


def test_write_of_initial_value_is_rejected() -> None:
    with pytest.raises(MalformedHistoryError, match="null"):
        to_reads_from(parse_sessions("wx_", "rx_"))


def test_value_with_two_writers_is_rejected_only_if_read() -> None:
    to_reads_from(parse_sessions("wx1", "wx1"))
    with pytest.raises(MalformedHistoryError, match="1, which several transactions wrote"):
        to_reads_from(parse_sessions("wx1", "wx1", "rx1"))


def load_recorded_cases() -> list[Any]:
    table = RECORDED_DIR / "VERDICTS.tsv"
    if not table.exists():
        return [pytest.param("", "", "", marks=pytest.mark.skip(f"no histories in {RECORDED_DIR}"))]
    rows = [line.split("\t") for line in table.read_text().splitlines()[1:]]
    return [
        pytest.param(
            name, *verdicts, marks=[pytest.mark.real] if name in LONG_HISTORIES else [], id=name
        )
        for name, _, *verdicts in rows
    ]


@pytest.mark.parametrize(("name", "si_verdict", "serializable_verdict"), load_recorded_cases())
def test_recorded_database_histories_get_known_verdicts(
    name: str, si_verdict: str, serializable_verdict: str
) -> None:
    history = load(RECORDED_DIR / name)
    txns = from_history(history)
    micro_ops = parse_transactions(history)
    observed = build_reads_from(micro_ops)
    for isolation, expected in (
        ("snapshot isolation", si_verdict),
        ("serializable", serializable_verdict),
    ):
        verdict = check_and_verify(
            txns, observed, IsolationLevel(isolation, "strong session"), micro_ops.key_names
        )
        assert verdict.verdict == expected or expected == "not looked at", isolation
