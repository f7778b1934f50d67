"""Which errors of custom operations are excused, and what the others do to the verdict."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, fault_op
from tests.support.seeds import Seeds
from weaklink.apps.services.checkers.availability import ApplicationAvailabilityChecker
from weaklink.apps.services.checkers.evidence import DeclaredOperation
from weaklink.apps.services.checkers.operation_assertions import OperationAssertionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.durations import SECOND

EXPIRED = {"session_expired": True}
HANDLED = {"is_error_handled": True}
# One letter for each kind of completion.
COMPLETIONS: dict[str, tuple[str, dict[str, Any]]] = {
    ".": ("ok", {}),
    "c": ("ok", {"report": {"checks": 1}}),
    "r": ("fail", {"error": "status-409", "served": True}),
    "n": ("fail", {"error": "status-404", "served": True, "report": {"is_read": True}}),
    "u": ("info", {"error": "status-500", "served": False}),
    "d": ("info", {"error": "unconfirmed", "served": False, "declared": True}),
    "t": ("info", {"error": "timeout"}),
    "s": ("info", {"error": "suspected-error", "served": True}),
    "x": ("info", {"error": ["unexplained-exception", "a.py:1"], "served": True}),
    "a": ("info", {"error": ["assertion-failed", "a.py:1"], "served": False}),
    "h": ("info", {"error": ["assertion-failed", "a.py:1"], "served": False, "report": HANDLED}),
    "A": ("info", {"error": ["assertion-failed", "a.py:1"], "served": True}),
    "e": ("fail", {"error": "status-401", "served": True, "report": EXPIRED}),
    "f": ("fail", {"error": "status-403", "served": True, "report": EXPIRED | {"status": 403}}),
}
KILL = (
    fault_op(2000, "kill", fault="kill", state="installed", targets=["n1"]),
    fault_op(4000, "start", fault="kill", state="healed"),
)


def call(
    letter: str, start: int, duration: int = 10, record: int = 0, node: str = "n1"
) -> list[Any]:
    (op_type, fields) = COMPLETIONS[letter]
    value = {"id": record or start}
    fields = fields if letter == "t" else {**fields, "node": node}
    return [
        (start, start, "invoke", "read", value),
        (start + duration, start, op_type, "read", value, fields),
    ]


def each_second(letters: Iterable[str], offset: int = 500, **options: Any) -> list[list[Any]]:
    return [call(letter, 1000 * i + offset, **options) for i, letter in enumerate(letters)]


def check(*rows: list[Any], uses: Iterable[str] = (), **options: Any) -> CheckResult:
    operations = {"read": DeclaredOperation(dependencies=frozenset(uses))}
    return OperationAssertionChecker(operations, **options).check(
        build_history(*rows), UnlimitedBudget()
    )


def expect_verdict(letters: str, recovery_s: int | None) -> str:
    """Apply the documented rules to one operation per second, with a fault in seconds 2 and 3."""
    window = range(2, 4 + (recovery_s or 5))
    served = [i for i, letter in enumerate(letters) if letter not in "udtah"]
    remaining = set()
    for i, letter in enumerate(letters):
        began = max((j + 1 for j in served if j < i), default=0)
        is_late_recovery = recovery_s is None and began in window
        is_passing = any(j > i for j in served) and (began == 0 or is_late_recovery)
        if i in served or not (i in window or is_passing):
            remaining.add(letter)
    if remaining & set("aAh"):
        return "invalid"
    if "h" in letters:
        return "unknown"
    return "unknown" if remaining & set("utsx") or remaining >= set("cn") else "valid"


@pytest.mark.slow
def test_verdict_agrees_with_the_documented_rules(seeds: Seeds) -> None:
    for seed in seeds(300):
        rng = Random(seed)
        letters = 16 * ["."]
        for _ in range(rng.randint(1, 3)):
            start = rng.randrange(14)
            length = rng.randint(1, 6)
            letters[start : start + length] = length * rng.choice("crnuuudttsxaaAeh")
        recovery_s = rng.choice([None, None, 1, 8])
        text = "".join(letters)
        result = check(*KILL, *each_second(text), recovery_time=recovery_s and recovery_s * SECOND)
        assert result.verdict == expect_verdict(text, recovery_s), (text, recovery_s)
        assert result.verdict != "unknown" or all(finding.remedy for finding in result.findings)


def test_slow_restart_of_one_replica_is_excused_and_counted() -> None:
    other = each_second(14 * ".", offset=700, node="n2")
    result = check(*KILL, *each_second("u.uuuuutuuuu.e"), *other)
    assert result.verdict == "valid"
    assert result.data["excused"] == {"start-up": 1, "faults": 10, "logins": 1}


def test_suggested_recovery_time_excuses_late_errors() -> None:
    rows = [*KILL, *each_second("..uu.u.u.u.u..")]
    assert "`recovery_time: 9s`" in check(*rows).findings[0].remedy
    assert check(*rows, recovery_time=9 * SECOND).verdict == "valid"


def test_late_errors_after_a_lasting_fault_are_attributed_to_it() -> None:
    (finding,) = check(*KILL, *each_second("..uu.u.u.u.u.."), has_lasting_faults=True).findings
    assert "after the fault" in finding.message and "fail_if" not in finding.remedy


def test_errors_until_the_end_are_not_offered_a_declaration() -> None:
    remedy = check(*KILL, *each_second("..uu.u.u.u.u.u")).findings[0].remedy
    assert "probably not recovered" in remedy and "fail_if" not in remedy


@pytest.mark.parametrize(
    ("letters", "gaps"),
    [
        ("..dd" + 8 * "...d", ["errors-not-stopped"]),
        ("..dd" + 8 * "...d" + ".u.", ["errors-not-stopped"]),
        (".ddd" + 8 * "...d", []),
        ("..dd" + 5 * "...d" + 12 * ".", []),
    ],
)
def test_declaration_does_not_hide_errors_that_a_fault_started(letters: str, gaps: Any) -> None:
    history = build_history(*KILL, *each_second(letters))
    result = ApplicationAvailabilityChecker().check(history, UnlimitedBudget())
    assert (result.verdict, [gap.code for gap in result.gaps]) == ("valid", gaps)


@pytest.mark.parametrize(
    ("letters", "rollback_ms", "codes"),
    [
        ("......uuuu..", 10_000, ["errors-not-stopped"]),
        ("......u.u.u.u.....", 13_000, ["errors-not-stopped"]),
        ("......uuu.........", 13_000, []),
        ("......r.r.r.r.", None, ["operation-response-unclassified"]),
        ("......r.r.r.r.....", 13_000, ["operation-response-unclassified"]),
        ("..r...r.r.r.r.", None, []),
        ("......" + 8 * "...u", None, ["recovered-partly"]),
        ("......" + 8 * "...u" + "uuuuu", None, ["recovered-partly"]),
        ("......" + 8 * "...u" + "uuuuu..", None, ["recovered-partly"]),
        ("..u..." + 8 * "...u", None, []),
        ("......" + 8 * "...t", None, []),
    ],
)
def test_errors_that_begin_with_an_upgrade(
    letters: str, rollback_ms: int | None, codes: Any
) -> None:
    rows = [fault_op(6000, "upgrade", fault="upgrade", state="installed", targets=["n1"])]
    if rollback_ms:
        rows.append(fault_op(rollback_ms, "roll-back", fault="upgrade", state="healed"))
    checker = ApplicationAvailabilityChecker(allow_late_recovery=False)
    result = checker.check(build_history(*rows, *each_second(letters)), UnlimitedBudget())
    assert [finding.code for finding in result.findings] + [
        gap.code for gap in result.gaps
    ] == codes


def test_rejected_read_of_an_acknowledged_record_is_unknown() -> None:
    assert check(*each_second(".n.")).verdict == "valid"
    assert check(*each_second(".n."), uses=["order"]).findings[0].code == "operation-found-nothing"


@pytest.mark.parametrize(
    ("duration", "live_clients", "verdict"),
    [(800, 5, "valid"), (800, 0, "unknown"), (800, 3, "unknown"), (4000, 5, "unknown")],
)
def test_stall_excuses_one_timeout_per_client_unless_others_are_served(
    duration: int, live_clients: int, verdict: str
) -> None:
    timeouts = [call("t", 3600 + i, duration) for i in range(5)]
    assert check(*each_second(100 * "."), *timeouts, live_clients=live_clients).verdict == verdict


@pytest.mark.parametrize("letter", "tf")
@pytest.mark.parametrize(("record", "verdict"), [(7, "unknown"), (8, "valid")])
def test_errors_that_persist_for_a_record_are_not_excused(
    letter: str, record: int, verdict: str
) -> None:
    errors = call(letter, 3600, record=7), call(letter, 9600, record=record)
    assert check(*each_second(300 * "."), *errors, live_clients=5).verdict == verdict
