"""Thresholds turn a valid verdict with too little evidence into unknown."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest
import yaml

from tests.support.builders.episodes import stage_row
from tests.support.builders.histories import build_history, ok_op
from weaklink import CasRegisterModel, LinearizabilityChecker, ThresholdChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Checker, CheckResult, Verdict
from weaklink.checker.transactions import TransactionChecker
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.harness.plan.schema import Thresholds

MIN_OK_OPS = "`thresholds.min_ok_ops` requires {}"
READS_PER_NODE = "`thresholds.reads_per_node` requires {}"


def run_checker(checker: Checker, history: History) -> CheckResult:
    return checker.check(history, UnlimitedBudget())


def failed_op(start: float, end: float, process: int, f: str, error: Any) -> list[Any]:
    return [(start, process, "invoke", f, None), (end, process, "fail", f, None, {"error": error})]


def ok_ops(writes: int, reads: dict[str, int]) -> list[list[Any]]:
    """Build sequential ok operations, one per ms: the writes, then the reads of each node."""
    parts = [ok_op(i, i + 0.5, 0, "write", 1, node="n1") for i in range(writes)]
    start = writes
    for node, count in reads.items():
        parts += [ok_op(start + i, start + i + 0.5, 0, "read", 1, node=node) for i in range(count)]
        start += count
    return parts


def check_thresholds(history: History, **thresholds: int) -> CheckResult:
    checker = ThresholdChecker(
        LinearizabilityChecker(CasRegisterModel()),
        Thresholds(**thresholds),
        ("read", "write"),
        ("n1", "n2"),
    )
    assert checker.name == "linearizable"
    return run_checker(checker, history)


def test_enough_evidence_is_valid() -> None:
    assert check_thresholds(build_history(*ok_ops(10, {"n1": 9, "n2": 1}))).verdict == Verdict.VALID


@pytest.mark.parametrize(
    ("parts", "shortfall"),
    [
        (
            ok_ops(9, {"n1": 9, "n2": 1}),
            f"9 `write` operations succeeded, but {MIN_OK_OPS.format(10)}",
        ),
        (ok_ops(10, {"n1": 10}), f"n2 served 0 reads, but {READS_PER_NODE.format(1)}"),
        ([], "0 `read` operations succeeded and 0 `write` operations succeeded, but "
             f"{MIN_OK_OPS.format('10 each')}; n1 served 0 reads and n2 served 0 reads, but "
             f"{READS_PER_NODE.format('1 each')}"),
    ],
)  # fmt: skip
def test_too_little_evidence_is_unknown(parts: list[Any], shortfall: str) -> None:
    result = check_thresholds(build_history(*parts))
    assert (result.verdict, result.message) == (
        Verdict.UNKNOWN,
        f"too little observed: {shortfall}",
    )
    suggested = yaml.safe_load(result.findings[0].remedy.split("`")[-2])["thresholds"]
    assert check_thresholds(build_history(*parts), **suggested).verdict == Verdict.VALID


def test_invalid_stays_invalid_on_little_evidence() -> None:
    assert check_thresholds(build_history(ok_op(0, 1, 0, "read", 9))).verdict == Verdict.INVALID


def test_system_that_fails_every_operation_is_never_valid() -> None:
    history = build_history(*(failed_op(i, i + 0.5, 0, "read", "refused") for i in range(500)))
    assert check_thresholds(history).verdict == Verdict.UNKNOWN


@pytest.mark.parametrize("failing", ["", "r", "append"])
def test_transactions_must_both_write_and_read(failing: str) -> None:
    rows = []
    for at in range(0, 100, 2):
        micro_op = ["append", at, 1] if at % 4 else ["r", 1, []]
        outcome = "fail" if micro_op[0] == failing else "ok"
        rows.append([(at, 0, "invoke", "txn", [micro_op]), (at + 1, 0, outcome, "txn", [micro_op])])
    checker = ThresholdChecker(TransactionChecker("serializable"), Thresholds(), ["txn"], [])
    result = run_checker(checker, build_history(*rows))
    assert result.verdict == (Verdict.UNKNOWN if failing else Verdict.VALID)
    assert ("statement" in result.data) == (not failing)
    assert not any("--time-limit" in finding.remedy for finding in result.findings)


@pytest.mark.parametrize(("writes", "remedy"), [(0, "sent no `write`"), (1, "--time-limit")])
def test_longer_run_is_suggested_only_for_an_operation_that_was_sent(
    writes: int, remedy: str
) -> None:
    reads = [ok_op(i, i + 0.5, 0, "read", None, node=f"n{i % 2 + 1}") for i in range(30)]
    later_writes = [ok_op(40, 41, 0, "write", 1, node="n1") for _ in range(writes)]
    result = check_thresholds(build_history(*reads, *later_writes))
    assert result.verdict == Verdict.UNKNOWN
    assert remedy in result.findings[0].remedy


@pytest.mark.parametrize(
    ("read_times", "thresholds", "verdict"),
    [
        ([9], {}, Verdict.VALID),
        ([], {}, Verdict.UNKNOWN),
        ([1, 9], {}, Verdict.UNKNOWN),
        ([9], {"min_ok_ops": 2}, Verdict.UNKNOWN),
    ],
)
def test_set_that_is_read_only_at_the_end_needs_one_read(
    read_times: list[int], thresholds: Any, verdict: Verdict
) -> None:
    reads = [ok_op(time, time + 0.5, 0, "elements", []) for time in read_times]
    history = build_history(stage_row(5, RunStage.FINAL_READS), *reads)
    valid = Mock(spec=["name", "check"], check=lambda *_: CheckResult(Verdict.VALID))
    checker = ThresholdChecker(valid, Thresholds(**thresholds), ["elements"], ["n1"])
    assert run_checker(checker, history).verdict == verdict


@pytest.mark.parametrize(
    ("checked", "observation"),
    [(0, "Every `read` failed."), (4, "of the workload failed; only 4 of the service check")],
)
def test_operation_that_always_failed_agrees_with_the_count_of_successes(
    checked: int, observation: str
) -> None:
    failures = [failed_op(i, i + 0.5, 0, "read", "status-500") for i in range(30)]
    successes = [ok_op(50 + i, 50.5 + i, 0, "read", None) for i in range(checked)]
    history = build_history(*failures, stage_row(40, RunStage.SERVICE_CHECK), *successes)
    assert observation in check_thresholds(history).findings[0].remedy
