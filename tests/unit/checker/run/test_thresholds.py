"""Thresholds turn a valid verdict with too little evidence into unknown."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from tests.support.builders.histories import build_history, fault_op, ok_op
from tests.unit.checker.run.test_faults_applied import partition_events
from weaklink import CasRegisterModel, LinearizabilityChecker, ThresholdChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.stats import StatsChecker
from weaklink.checker.transactions import TransactionChecker
from weaklink.harness.contracts.checker import Checker, CheckResult, Verdict
from weaklink.harness.history.history import History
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
        (
            [*ok_ops(10, {"n1": 9, "n2": 1}), partition_events(50, 60, dropped=1)],
            "0 operations succeeded during `partition` faults, but "
            "`thresholds.min_ok_ops_during_faults` requires 1",
        ),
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


def test_fault_that_left_no_majority_needs_no_operation_during_it() -> None:
    served = ok_ops(10, {"n1": 9, "n2": 1})

    def kill(node: str) -> list[Any]:
        return [
            *fault_op(50, "kill", fault="kill", state="installed", package=node, targets=[node]),
            *fault_op(90, "start", fault="kill", state="healed", package=node),
        ]

    def verdict(*parts: list[Any]) -> str:
        nodes = ("n1", "n2", "n3")
        checker = ThresholdChecker(
            LinearizabilityChecker(CasRegisterModel()),
            Thresholds(reads_per_node=0),
            ("read",),
            nodes,
        )
        return run_checker(checker, build_history(*served, *parts)).verdict

    partition_fields = {"fault": "partition", "package": "", "targets": ["n3"]}
    isolate_n3 = [
        *fault_op(45, "start-partition", state="installed", **partition_fields),
        *fault_op(80, "stop-partition", state="healed", **partition_fields),
    ]
    assert verdict(kill("n1")) == Verdict.UNKNOWN
    assert verdict(kill("n1"), isolate_n3, ok_op(46, 48, 0, "read", 1)) == Verdict.VALID


def test_ok_ops_during_faults_threshold_can_be_met_or_disabled() -> None:
    during = [*ok_ops(10, {"n1": 9, "n2": 1}), partition_events(2, 9, dropped=1)]
    assert check_thresholds(build_history(*during)).verdict == Verdict.VALID
    idle = [*ok_ops(10, {"n1": 9, "n2": 1}), partition_events(50, 60, dropped=1)]
    assert (
        check_thresholds(build_history(*idle), min_ok_ops_during_faults=0).verdict == Verdict.VALID
    )


@pytest.mark.parametrize(("f", "is_enough"), [("assign", False), ("send", True)])
def test_local_operation_is_no_success_during_a_fault(f: str, is_enough: bool) -> None:
    history = build_history(partition_events(50, 60, dropped=1), ok_op(54, 55, 0, f, [1]))
    checker = ThresholdChecker(StatsChecker(), Thresholds(), (), ("n1", "n2", "n3"))
    expected = Verdict.VALID if is_enough else Verdict.UNKNOWN
    assert run_checker(checker, history).verdict == expected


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
