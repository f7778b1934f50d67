"""The workload rw-register: what it says of a level that does not hold, and of recorded histories.

Sessions are written as "rx_ wx1 | ry2": the first transactions of all overlap, then the second.
"""

from __future__ import annotations

from itertools import zip_longest
from typing import Any

import pytest

from tests.support.paths import ROOT
from weaklink import Transactions
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.transactions import solver
from weaklink.checker.transactions.isolation_levels import Level
from weaklink.checker.transactions.reads_from import Observed
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.store.history_loader import load

RECORDED = ROOT.parent / "shared/histories/txn/cockroach-or-galera-si-only-2.jsonl"

MS = 1_000_000


class Spent:
    """A budget that has nothing left."""

    def expired(self) -> Finding:
        return Code.TIME_LIMIT.finding("time limit of 1 s")


def judged(
    *sessions: str, level: str = "strict serializable", budget: Budget | None = None
) -> Result:
    """A transaction that begins with "fail" or "info" comes out so."""
    ops: list[Op] = []
    for texts in zip_longest(*(session.split("|") for session in sessions)):
        answers = []
        for process, text in enumerate(texts):
            if text is None:
                continue
            type_ = next((word for word in ("fail", "info") if word in text), "ok")
            parts: list[Any] = [
                [word[0], word[1], None if word[2] == "_" else int(word[2:])]
                for word in text.replace(type_, "").split()
            ]
            asked = [[f, key, None if f == "r" else value] for f, key, value in parts]
            ops.append(Op(len(ops), (len(ops) + 1) * MS, process, "invoke", "txn", asked))
            answers.append((process, type_, parts if type_ == "ok" else asked))
        for process, type_, value in answers:
            ops.append(Op(len(ops), (len(ops) + 1) * MS, process, type_, "txn", value))
    return Transactions(level).check(History(ops), budget or Unlimited())


LOST_UPDATE = ("rx_ wx1", "rx_ wx2")
SKEW = ("rx_ ry_ wx1", "rx_ ry_ wy1")


@pytest.mark.parametrize(
    ("sessions", "strongest"),
    [
        (("wx1 | rx1", "rx_ | wx2"), "strict serializable"),
        (("wx1", "ry_ | rx_"), "strong session serializable"),
        (SKEW, "strong snapshot isolation"),
        (("wx1", "wy1", "rx1 ry_", "rx_ ry1"), "strong parallel snapshot isolation"),  # long fork
        (LOST_UPDATE, "strong prefix"),
        (("wx1 wy1", "rx_ ry1"), "strong monotonic atomic view"),  # read skew
    ],
)
def test_the_strongest_level_that_holds_is_named(sessions: tuple[str, ...], strongest: str) -> None:
    result = judged(*sessions)
    assert result.data["strongest"] == strongest
    assert result.data["models"][strongest] == Verdict.VALID
    assert result.verdict == (
        Verdict.VALID if strongest == "strict serializable" else Verdict.INVALID
    )
    assert judged(*sessions, level=strongest.replace(" ", "-")).verdict == Verdict.VALID


def test_the_cycle_is_told_and_drawn() -> None:
    result = judged(*SKEW)
    assert result.cause == (
        "G2-item (write skew), so not serializable: "
        'T1 read "y" as null before T2 overwrote it; T2 read "x" as null before T1 overwrote it '
        "(T1 is process 0 at 1 ms, T2 is process 1 at 2 ms)"
    )
    (anomaly,) = result.anomalies
    assert anomaly.core == (0, 1)
    assert {(edge.source, edge.target, edge.kind) for edge in anomaly.edges} == {
        (0, 1, "rw"),
        (1, 0, "rw"),
    }


@pytest.mark.parametrize(
    ("sessions", "said"),
    [
        (("wx1", "rx2"), 'read "x" as 2, which nobody wrote'),
        (("rx1 wx1",), 'read "x" as 1, before it wrote that itself'),
        (("fail wx1", "rx1"), 'read "x" as 1, which T2 wrote, and that failed for certain'),
        (("wx1 wx2", "rx1"), 'read "x" as 1, which T2 wrote, and not what it wrote after that'),
        (("wx1 rx_",), 'read "x" as null, though it had written 1 before'),
        (("wx1", "rx_ rx1"), 'read "x" as 1, and as null in another read'),
        (("info wx1", "rx1 | rx_"), "T2 was done before T3 by the same process"),
        (("wx1", "ry_ | rx_"), "T1 had returned 2 ms before T2 was called"),
        (
            ("wx1 | wx2", "rz_ | rz_ | rx1"),
            'T1 had returned 2 ms before T2 was called; T2 read "x" as 1 before T1 overwrote it',
        ),
    ],
)
def test_each_reason_is_told(sessions: tuple[str, ...], said: str) -> None:
    result = judged(*sessions)
    assert result.cause is not None and said in result.cause


def test_what_cannot_be_judged_is_unknown_with_its_line() -> None:
    result = judged("wx1", "wx1", "rx1")
    assert result.verdict == Verdict.UNKNOWN
    assert result.cause == "line 6: this one read 1, which several transactions wrote"
    both = [Op(i, 0, i, "invoke", "txn", [[f, "x", 1]]) for i, f in enumerate(("w", "append"))]
    result = Transactions().check(History(both), Unlimited())
    assert result.cause == 'line 2: a transaction has r and w here, not "append"'


def test_levels_that_the_time_did_not_reach_are_left_out() -> None:
    result = judged(*SKEW, budget=Spent())
    assert result.verdict == Verdict.INVALID
    assert result.data["strongest"] == "none"
    assert set(result.data["models"]) == {"strict serializable", "strong repeatable read"}


def test_a_level_that_is_not_decided_itself_is_settled_by_a_weaker_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def judge(observed: Observed, level: Level, budget: Budget) -> solver.LevelResult:
        if level.name == "snapshot isolation":
            return solver.LevelResult(Verdict.UNKNOWN, cause="too many")
        return decide(observed, level, budget)

    decide = solver.judge
    monkeypatch.setattr(solver, "judge", judge)
    assert judged(*LOST_UPDATE, level="si").verdict == Verdict.INVALID
    assert judged("wx1", level="si").verdict == Verdict.VALID


@pytest.mark.skipif(not RECORDED.exists(), reason=f"no {RECORDED}")
def test_a_recorded_history_keeps_snapshots_and_no_more() -> None:
    result = Transactions("strong session serializable").check(load(RECORDED), Unlimited())
    assert result.verdict == Verdict.INVALID
    assert result.data["strongest"] == "strong session snapshot isolation"
