"""Required evidence: a valid verdict on too little is unknown."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import fault, merged, ok
from tests.unit.checker.run.test_faults import cut
from weaklink import (
    CasRegister,
    Linearizable,
    Required,
)
from weaklink.checker.base.budget import Unlimited
from weaklink.harness.contracts.checker import Checker, Result, Verdict
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Thresholds


def judge(it: Checker, history: History) -> Result:
    return it.check(history, Unlimited())


def fails(start: float, end: float, process: int, f: str, error: Any) -> list[Any]:
    return [(start, process, "invoke", f, None), (end, process, "fail", f, None, {"error": error})]


def evidence(writes: int, reads: dict[str, int]) -> list[list[Any]]:
    """That many ok operations, one after the other, 1 ms each."""
    parts = [ok(i, i + 0.5, 0, "write", 1, node="n1") for i in range(writes)]
    start = writes
    for node, count in reads.items():
        parts += [ok(start + i, start + i + 0.5, 0, "read", 1, node=node) for i in range(count)]
        start += count
    return parts


def required(history: History, **require: int) -> Result:
    it = Required(
        Linearizable(CasRegister()), Thresholds(**require), ("read", "write"), ("n1", "n2")
    )
    assert it.name == "linearizable"
    return judge(it, history)


def test_enough_evidence_is_valid() -> None:
    assert required(merged(*evidence(10, {"n1": 9, "n2": 1}))).verdict == Verdict.VALID


@pytest.mark.parametrize(
    ("parts", "lack"),
    [
        (evidence(9, {"n1": 9, "n2": 1}), "9 of 10 ok operations 'write'"),
        (evidence(10, {"n1": 10}), "0 of 1 ok reads answered by n2"),
        (
            [*evidence(10, {"n1": 9, "n2": 1}), cut(50, 60, dropped=1)],
            "0 of 1 ok operations during partition",
        ),
        ([], "0 of 10 ok operations 'read'; 0 of 10 ok operations 'write'; 0 of 1 ok reads "
             "answered by n1; 0 of 1 ok reads answered by n2"),
    ],
)  # fmt: skip
def test_too_little_evidence_is_unknown(parts: list[Any], lack: str) -> None:
    result = required(merged(*parts))
    assert (result.verdict, result.cause) == (Verdict.UNKNOWN, f"too little observed: {lack}")


def test_fault_that_left_no_majority_needs_no_operation_during_it() -> None:
    served = evidence(10, {"n1": 9, "n2": 1})

    def kill(node: str) -> list[Any]:
        return [
            *fault(50, "kill", fault="kill", state="installed", package=node, targets=[node]),
            *fault(90, "start", fault="kill", state="healed", package=node),
        ]

    def verdict(*parts: list[Any]) -> str:
        nodes = ("n1", "n2", "n3")
        it = Required(Linearizable(CasRegister()), Thresholds(reads_per_node=0), ("read",), nodes)
        return judge(it, merged(*served, *parts)).verdict

    cut_off = {"fault": "partition", "package": "", "targets": ["n3"]}
    away = [
        *fault(45, "start-partition", state="installed", **cut_off),
        *fault(80, "stop-partition", state="healed", **cut_off),
    ]
    assert verdict(kill("n1")) == Verdict.UNKNOWN
    assert verdict(kill("n1"), away, ok(46, 48, 0, "read", 1)) == Verdict.VALID


def test_operations_during_a_fault_are_evidence_and_none_may_be_asked_for() -> None:
    during = [*evidence(10, {"n1": 9, "n2": 1}), cut(2, 9, dropped=1)]
    assert required(merged(*during)).verdict == Verdict.VALID
    idle = [*evidence(10, {"n1": 9, "n2": 1}), cut(50, 60, dropped=1)]
    assert required(merged(*idle), min_ok_ops_during_faults=0).verdict == Verdict.VALID


def test_invalid_stays_invalid_on_little_evidence() -> None:
    assert required(merged(ok(0, 1, 0, "read", 9))).verdict == Verdict.INVALID


def test_a_system_that_refuses_everything_is_never_valid() -> None:
    history = merged(*(fails(i, i + 0.5, 0, "read", "refused") for i in range(500)))
    assert required(history).verdict == Verdict.UNKNOWN
