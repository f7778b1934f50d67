"""Histories that others judged wrongly or that have names, and recorded ones of real databases."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from tests.support.oracles.isolation_levels import Transaction, seen, transactions
from tests.support.oracles.transaction_proofs import right
from tests.support.paths import ROOT
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.base.op_queries import Unfit
from weaklink.checker.transactions.isolation_levels import LEVELS, Level
from weaklink.checker.transactions.micro_ops import parts
from weaklink.checker.transactions.reads_from import observed as came
from weaklink.checker.transactions.solver import judge
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.store.history_loader import load

RECORDED = ROOT.parent / "shared/histories/txn"
LONG = ("dgraph-bad.jsonl", "polysi-1k.jsonl")


def history(*sessions: str) -> list[Transaction]:
    """Sessions of transactions, as "rx_ wx1 | ry2": the first ones of all overlap, and so on."""
    txns = []
    for process, session in enumerate(sessions):
        for i, text in enumerate(session.split("|")):
            parts = [
                ({"r": "r", "w": "w"}[word[0]], word[1], None if word[2] == "_" else int(word[2:]))
                for word in text.split()
            ]
            times = 100 * i + process, 100 * i + 50 + process
            txns.append(Transaction(process, *times, "ok", parts))
    return sorted(txns, key=lambda txn: txn.call)


def broken(txns: Sequence[Transaction], order: str = "") -> set[str]:
    """The levels that do not hold, of those with this order."""
    observed = seen(txns)
    return {
        level.isolation
        for level in LEVELS
        if level.order == order and judge(observed, level, Unlimited()).verdict == Verdict.INVALID
    }


PREFIX_UP = {"prefix", "snapshot isolation", "repeatable read", "serializable"}
ATOMIC_UP = {"read atomic", "causal", "parallel snapshot isolation", *PREFIX_UP}


@pytest.mark.parametrize(
    ("sessions", "plain", "by_session"),
    [
        # each session reads null, writes, and reads what the other wrote
        (("rx_ | wx1 | rx2", "rx_ | wx2 | rx1"), set(), ATOMIC_UP),  # elle-cli #47
        (("rx_ rz1", "wx1 | rz_", "wz1"), set(), PREFIX_UP),  # elle #17
        (  # elle #21: wr, session, wr
            ("rx1 wy1", "ry1 | wx1"),
            set(),
            {"read committed", "monotonic atomic view", *ATOMIC_UP},
        ),
        (("rx_ rx1", "wx1"), ATOMIC_UP, ATOMIC_UP),  # null is a value
        (
            ("rx_ wx1", "rx_ wx2"),  # lost update
            {"parallel snapshot isolation", *PREFIX_UP} - {"prefix"},
            {"parallel snapshot isolation", *PREFIX_UP} - {"prefix"},
        ),
        (("wx1", "wy1", "rx1 ry_", "rx_ ry1"), PREFIX_UP, PREFIX_UP),  # long fork
        (
            ("rx_ ry_ wx1", "rx_ ry_ wy1"),  # write skew
            {"repeatable read", "serializable"},
            {"repeatable read", "serializable"},
        ),
    ],
)
def test_an_anomaly_breaks_its_levels_and_no_others(
    sessions: Sequence[str], plain: set[str], by_session: set[str]
) -> None:
    assert broken(history(*sessions)) == plain
    assert broken(history(*sessions), "strong session") == by_session


def test_a_read_of_a_later_write_of_its_own_transaction_breaks_every_level() -> None:
    assert "read uncommitted" in broken(history("rx1 wx1"))


def test_a_value_from_nowhere_is_not_the_first_state() -> None:
    assert "read uncommitted" in broken(history("wx1", "rx2"))


def test_a_first_value_that_is_written_too_is_named() -> None:
    with pytest.raises(Unfit, match="null"):
        seen(history("wx_", "rx_"))


def test_a_value_of_two_writers_is_named_once_it_is_read() -> None:
    seen(history("wx1", "wx1"))
    with pytest.raises(Unfit, match="1, which several transactions wrote"):
        seen(history("wx1", "wx1", "rx1"))


def known() -> list[Any]:
    table = RECORDED / "VERDICTS.tsv"
    if not table.exists():
        return [pytest.param("", "", "", marks=pytest.mark.skip(f"no histories in {RECORDED}"))]
    rows = [line.split("\t") for line in table.read_text().splitlines()[1:]]
    return [
        pytest.param(name, *verdicts, marks=[pytest.mark.real] * (name in LONG), id=name)
        for name, _, *verdicts in rows
    ]


@pytest.mark.parametrize(("name", "snapshots", "serial"), known())
def test_recorded_histories_of_databases(name: str, snapshots: str, serial: str) -> None:
    history = load(RECORDED / name)
    txns, asked = transactions(history), parts(history)
    observed = came(asked)
    for isolation, expected in (("snapshot isolation", snapshots), ("serializable", serial)):
        verdict = right(txns, observed, Level(isolation, "strong session"), asked.names)
        assert verdict.verdict == expected or expected == "not looked at", isolation
