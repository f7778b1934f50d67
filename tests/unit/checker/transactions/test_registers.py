"""Tests for the verdicts and messages of the `rw-register` workload.

A session is written as "rx_ wx1 | ry2", where "_" is null and "|" separates transactions. The nth
transactions of all sessions are concurrent.
"""

from __future__ import annotations

from itertools import zip_longest
from typing import Any

import pytest

from tests.support.paths import ROOT
from weaklink import TransactionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.transactions import solver
from weaklink.checker.transactions.isolation_levels import IsolationLevel
from weaklink.checker.transactions.reads_from import ReadsFrom
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.results.history_loader import load

RECORDED_HISTORY = ROOT.parent / "shared/histories/txn/cockroach-or-galera-si-only-2.jsonl"

MS = 1_000_000


class ExpiredBudget:
    def exceeded_limit(self) -> Finding:
        return FindingCode.TIME_LIMIT.finding("time limit of 1 s")


def check_sessions(
    *sessions: str, level: str = "strict serializable", budget: CheckBudget | None = None
) -> CheckResult:
    """Check the sessions. A transaction prefixed with "fail" or "info" has that outcome."""
    ops: list[Op] = []
    for texts in zip_longest(*(session.split("|") for session in sessions)):
        completions = []
        for process, text in enumerate(texts):
            if text is None:
                continue
            type_ = next((token for token in ("fail", "info") if token in text), "ok")
            parts: list[Any] = [
                [token[0], token[1], None if token[2] == "_" else int(token[2:])]
                for token in text.replace(type_, "").split()
            ]
            invoked = [[f, key, None if f == "r" else value] for f, key, value in parts]
            ops.append(Op(len(ops), (len(ops) + 1) * MS, process, "invoke", "txn", invoked))
            completions.append((process, type_, parts if type_ == "ok" else invoked))
        for process, type_, value in completions:
            ops.append(Op(len(ops), (len(ops) + 1) * MS, process, type_, "txn", value))
    return TransactionChecker(level).check(History(ops), budget or UnlimitedBudget())


LOST_UPDATE = ("rx_ wx1", "rx_ wx2")
WRITE_SKEW = ("rx_ ry_ wx1", "rx_ ry_ wy1")


@pytest.mark.parametrize(
    ("sessions", "strongest"),
    [
        (("wx1 | rx1", "rx_ | wx2"), "strict serializable"),
        (("wx1", "ry_ | rx_"), "strong session serializable"),
        (WRITE_SKEW, "strong snapshot isolation"),
        (("wx1", "wy1", "rx1 ry_", "rx_ ry1"), "strong parallel snapshot isolation"),  # long fork
        (LOST_UPDATE, "strong prefix"),
        (("wx1 wy1", "rx_ ry1"), "strong monotonic atomic view"),  # read skew
    ],
)
def test_reports_strongest_satisfied_level(sessions: tuple[str, ...], strongest: str) -> None:
    result = check_sessions(*sessions)
    assert result.data["strongest"] == strongest
    assert result.data["models"][strongest] == Verdict.VALID
    assert result.verdict == (
        Verdict.VALID if strongest == "strict serializable" else Verdict.INVALID
    )
    assert check_sessions(*sessions, level=strongest.replace(" ", "-")).verdict == Verdict.VALID


@pytest.mark.parametrize(
    ("sessions", "anomaly"),
    [
        (("wx21 rx70 wx22", "rx21 wx70 rx22 wx71"), "G0"),
        (("wx1 ry2 wy1", "wy2 rx1 wx2"), "G0"),
        (("wx1 ry2 wy1", "wy2 rz3 wz2", "wz3 rx1 wx3"), "G0"),
        (("rx2 wx1 | wx2",), "G0-process"),
        (("wy1 rx2 wx1", "info wx2 ry1 wy2"), None),  # The second transaction may have aborted.
        (("wx1 ry2", "wy2 rx1"), None),  # Only the reads are dirty.
        (("wx1 wx3", "rx1 wx2"), None),  # The second write may have waited for a lock.
        (("wx1 rx2 wx3", "wx2"), None),  # The first write may have been buffered.
    ],
)
def test_write_follows_the_version_that_its_transaction_read(
    sessions: tuple[str, ...], anomaly: str | None
) -> None:
    result = check_sessions(*sessions, level="strong session read uncommitted")
    assert result.verdict == (Verdict.INVALID if anomaly else Verdict.VALID)
    assert result.data["names"] == ({anomaly: 1} if anomaly else {})


def test_cycle_is_reported_with_message_and_edges() -> None:
    result = check_sessions(*WRITE_SKEW)
    assert result.message == (
        "G2-item (write skew), so not serializable: "
        'T1 read "y" as null, without seeing T2\'s write of 1; '
        'T2 read "x" as null, without seeing T1\'s write of 1 '
        "(T1 is process 0 at 1 ms, T2 is process 1 at 2 ms)"
    )
    (anomaly,) = result.anomalies
    assert anomaly.proof.ops == (0, 1)
    assert {(edge.source.op, edge.target.op, edge.kind) for edge in anomaly.proof.cycle} == {
        (0, 1, "rw"),
        (1, 0, "rw"),
    }


@pytest.mark.parametrize(
    ("sessions", "message"),
    [
        (("wx1", "rx2"), 'read "x" as 2, which was never written'),
        (("rx1 wx1",), 'read "x" as 1, before writing that value itself'),
        (("fail wx1", "rx1"), 'read "x" as 1, which T2 wrote, but that transaction aborted'),
        (
            ("wx1 wx2", "rx1"),
            'read "x" as 1, which T2 wrote, but did not see that transaction\'s later write of 2',
        ),
        (("wx1 rx_",), 'read "x" as null, though it had itself written 1 earlier'),
        (("wx1", "rx_ rx1"), 'read "x" as 1, but another of its reads returned null'),
        (("info wx1", "rx1 | rx_"), "the same client ran T2 before T3"),
        (("wx1", "ry_ | rx_"), "T1 had returned 2 ms before T2 was called"),
        (
            ("wx1 | wx2", "rz_ | rz_ | rx1"),
            'before T2 was called; T2 read "x" as 1, which T3 wrote, without seeing T1',
        ),
    ],
)
def test_message_explains_each_kind_of_violation(sessions: tuple[str, ...], message: str) -> None:
    result = check_sessions(*sessions)
    assert result.message is not None and message in result.message


def test_uncheckable_history_is_unknown_with_line_number() -> None:
    result = check_sessions("wx1", "wx1", "rx1")
    assert result.verdict == Verdict.UNKNOWN
    assert result.message == (
        "line 6: this transaction read 1, which several transactions wrote; "
        "written values must be unique"
    )
    mixed_ops = [Op(i, 0, i, "invoke", "txn", [[f, "x", 1]]) for i, f in enumerate(("w", "append"))]
    result = TransactionChecker().check(History(mixed_ops), UnlimitedBudget())
    assert (
        result.message
        == 'line 2: the micro-operations in this history must be r, w or d, not "append"'
    )


def test_levels_not_checked_before_timeout_are_omitted() -> None:
    result = check_sessions(*WRITE_SKEW, budget=ExpiredBudget())
    assert result.verdict == Verdict.INVALID
    assert result.data["strongest"] == "none"
    assert set(result.data["models"]) == {"strict serializable", "strong repeatable read"}


def test_undecided_level_is_inferred_from_other_levels(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def fake_check(
        observed: ReadsFrom, level: IsolationLevel, budget: CheckBudget
    ) -> solver.LevelResult:
        if level.name == "snapshot isolation":
            return solver.LevelResult(Verdict.UNKNOWN, cause="too many")
        return real_check(observed, level, budget)

    real_check = solver.check_level
    monkeypatch.setattr(solver, "check_level", fake_check)
    assert check_sessions(*LOST_UPDATE, level="si").verdict == Verdict.INVALID
    assert check_sessions("wx1", level="si").verdict == Verdict.VALID


@pytest.mark.skipif(not RECORDED_HISTORY.exists(), reason=f"no {RECORDED_HISTORY}")
def test_recorded_history_satisfies_only_snapshot_isolation() -> None:
    result = TransactionChecker("strong session serializable").check(
        load(RECORDED_HISTORY), UnlimitedBudget()
    )
    assert result.verdict == Verdict.INVALID
    assert result.data["strongest"] == "strong session snapshot isolation"
