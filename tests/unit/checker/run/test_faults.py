"""The checker `faults-applied`: whether each fault took hold."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import MS, fault, merged, ok
from weaklink import (
    Faults,
)
from weaklink.checker.base.budget import Unlimited
from weaklink.harness.analysis.fault_intervals import intervals
from weaklink.harness.contracts.checker import Checker, Result, Verdict
from weaklink.harness.history.history import History


def judge(it: Checker, history: History) -> Result:
    return it.check(history, Unlimited())


def cut(start: float, end: float, package: str = "", **proof: int) -> list[Any]:
    report = {"fault": "partition", "package": package}
    return [
        *fault(start, "start-partition", **report, state="installed", shape="[n1] | [n2]"),
        *fault(end, "stop-partition", **report, state="healed", proof=proof),
    ]


def test_faults_that_happened_are_valid_with_their_figures() -> None:
    history = merged(cut(0, 10, dropped=3), cut(20, 30, dropped=4))
    assert judge(Faults(), history) == Result(
        Verdict.VALID, None, {"partition": {"asked": 2, "installed": 2, "dropped": 7}}
    )
    assert judge(Faults(), merged(ok(0, 1, 0, "read", 1))).verdict == Verdict.VALID


@pytest.mark.parametrize(
    ("rows", "cause"),
    [
        (cut(0, 10), "partition was installed once but dropped no message"),
        (
            fault(0, "start-partition", fault="partition", state="installed"),
            "partition was never healed, so nothing proves that it did anything",
        ),
        (
            fault(0, "kill", fault="kill", state="skipped", why="n1 is down"),
            "kill was asked for once and never took hold (n1 is down)",
        ),
        (fault(0, "pause"), "pause was asked for once and never took hold (it says nothing)"),
        (
            [(0, "nemesis", "info", "pause", None)],
            "pause was asked for once and never took hold (it never came back)",
        ),
        (
            [
                *fault(0, "start-packet", fault="packet", state="installed"),
                *fault(5, "stop-packet", fault="packet", state="healed", proof={"dropped": 3}),
            ],
            "packet was installed once but delayed, lost, doubled and reordered no message",
        ),
        (
            [
                *cut(0, 10, dropped=3),
                *fault(20, "start", fault="kill", state="skipped", why="nothing to heal"),
            ],
            "no kill was ever asked for",
        ),
        (
            [*cut(0, 10, "a", dropped=3), *cut(20, 30, "b")],
            "partition was installed once but dropped no message",
        ),
    ],
)
def test_faults_that_never_took_hold_are_unknown(rows: list[Any], cause: str) -> None:
    result = judge(Faults(), merged(rows))
    assert (result.verdict, result.cause) == (Verdict.UNKNOWN, cause)


def test_kills_and_pauses_are_proved_where_they_start() -> None:
    rows = [
        *fault(0, "kill", fault="kill", state="skipped", why="n1 is down"),
        *fault(2, "kill", fault="kill", state="installed", targets=["n1"], proof={"signal": 9}),
        *fault(9, "pause", fault="pause", state="installed", targets=["n2"]),
    ]
    assert judge(Faults(), merged(rows)).verdict == Verdict.VALID


def test_a_kind_that_was_expected_and_never_asked_for_is_unknown() -> None:
    result = judge(Faults(["kill"]), merged(cut(0, 10, dropped=1)))
    assert (result.verdict, result.cause) == (Verdict.UNKNOWN, "no kill was ever asked for")


def test_bands_overlap_by_package_and_run_to_the_end() -> None:
    history = merged(
        cut(0, 10, "a"), cut(5, 20, "b"), fault(15, "kill", fault="kill", state="installed")
    )
    assert [(b.label, b.start // MS, b.end // MS, b.ended) for b in intervals(history)] == [
        ("partition [n1] | [n2]", 1, 11, True),
        ("partition [n1] | [n2]", 6, 21, True),
        ("kill", 16, 21, False),
    ]
