"""Allowing one kind of anomaly tolerates that kind, and hides no other."""

from __future__ import annotations

from itertools import permutations, product
from random import Random
from typing import Any

import pytest

from tests.support.builders.transactions import list_txn, parse_micro_ops, txn_history
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.transactions import allowed_anomalies
from weaklink.checker.transactions.checker import TransactionChecker
from weaklink.checker.transactions.reads_from import WEAKEST_VIOLATED_LEVEL

# Scripts are phases separated by ";". The transactions of a phase, separated by "|", are
# concurrent, and "!" marks one that aborts. "^" stands for the elements that the list had before.
READ_ANOMALIES = {
    "phantom": "rx^9",
    "duplicate-elements": "ax3; rx^33",
    "future-read": "rx^3 ax3",
    "partial-append": "ax3 ax4; rx^4",
    "incompatible-order": "ax3 | ax4; rx^34; rx^43",
    "G1a": "!ax3; rx^3",
    "G1b": "ax3 ax4 | rx^3",
    "internal": "ax3 rx^",
    "unrepeatable": "ax3 | rx^ rx^3",
}
CYCLES = {
    "G0": "ay5 az5 | ay6 az6; ry56 rz65",
    "G1c": "ay5 rz6 | az6 ry5",
    "lost-update": "ry ay5 | ry ay6",
    "G-single": "ay5 az5 | ry rz5",
    "G2-item": "ry az5 | rz ay6",
    "G-single-realtime": "ay5; rz | ry",
    "G-single-process": "ay5; ry",
}


def check_script(script: str, allow: str = "", level: str = "strict") -> CheckResult:
    return TransactionChecker(level, allow=allow).check(
        txn_history(
            *(
                list_txn(i, 2 * t, 2 * t + 1, text.strip("! "), "fail" if "!" in text else "ok")
                for t, phase in enumerate(script.split(";"))
                for i, text in enumerate(phase.split("|"))
            )
        ),
        UnlimitedBudget(),
    )


def test_every_kind_that_can_be_allowed_has_a_script() -> None:
    assert READ_ANOMALIES.keys() == WEAKEST_VIOLATED_LEVEL.keys() - {"missed-delete"}


@pytest.mark.parametrize("kind", READ_ANOMALIES)
def test_allowed_anomaly_alone_passes_with_a_qualified_statement(kind: str) -> None:
    script = "ax1; ax2; rx12; " + READ_ANOMALIES[kind].replace("^", "12")
    assert kind in check_script(script).data["names"]
    result = check_script(script, kind)
    assert (result.verdict, result.data["allowed"]) == ("valid", {kind: 1})
    assert "only if the allowed anomalies are ignored" in result.data["statement"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "other"),
    [pair for pair in product(READ_ANOMALIES, READ_ANOMALIES | CYCLES) if pair[0] != pair[1]],
)
def test_other_anomaly_is_reported(kind: str, other: str) -> None:
    second = (READ_ANOMALIES | CYCLES)[other].replace("x", "y").replace("^", "")
    result = check_script(f"{READ_ANOMALIES[kind].replace('^', '')}; {second}", kind)
    assert other in result.data["names"] and kind not in result.data["names"]


@pytest.mark.slow
@pytest.mark.parametrize("level", ["strict", "strong-session-si", "linearizable-keys"])
@pytest.mark.parametrize("kind", READ_ANOMALIES)
@pytest.mark.parametrize("seen", ["", "1", "2", "128"])
def test_read_with_allowed_anomaly_must_still_have_the_right_elements(
    kind: str, seen: str, level: str
) -> None:
    """The anomalous reads also miss an acknowledged append, or contain a later one."""
    script = f"ax1; ax2; {READ_ANOMALIES[kind].replace('^', seen)}; ax8"
    if level == "strong-session-si" and kind in ("G1b", "unrepeatable"):
        script = f"ax1; ax2; {'|'.join(READ_ANOMALIES[kind].split('|')[::-1])}; ax8"
    result = check_script(script.replace("^", seen), kind, level)
    assert result.verdict == "invalid" and kind not in result.data["names"]


@pytest.mark.parametrize(
    ("allow", "level", "script", "name"),
    [
        ("duplicate-elements", "strict", "ax1; ax2; ry | rx11", "G-single-realtime"),
        ("incompatible-order", "strict", "ax1; ax2; rx12; ax3; rx3", "G-nonadjacent"),
        ("incompatible-order", "si", "rx ax1 | rx ax2; rx12; rx21", "lost-update"),
        ("incompatible-order", "read-atomic", "ax1 ay1 | ax2 | ax3; rx123; rx32 ry1", "G-single"),
        ("incompatible-order", "strict", "ax1 | ax2 | !ax3; rx12; rx231", "G1a"),
        ("incompatible-order", "strict", "ax1 | ax2; rx12; rx211", "duplicate-elements"),
        ("unrepeatable", "strict", "ax1; rx1 rx", "G-single-realtime"),
        ("unrepeatable", "strong-session-si", "ax1; rx1 rx", "G-single-process"),
        ("unrepeatable", "strict", "rx rx1; ax1", "G1c-realtime"),
        ("unrepeatable", "read-committed", "ay1 rx rx1 | ry1 ax1", "G1c"),
        ("internal", "strict", "ax2 rx23 | ax3", "G1c"),
        ("internal", "strict", "ax1; ax2 rx23 | ax3", "G0-process"),
        ("internal", "strict", "ax2 rx23 | ax3; ax4 rx324", "incompatible-order"),
    ],
)
def test_anomaly_that_only_the_allowed_read_shows_is_reported(
    allow: str, level: str, script: str, name: str
) -> None:
    assert name in check_script(script, allow, level).data["names"]


def test_lists_that_are_too_long_to_check_as_sets_are_unknown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(allowed_anomalies, "MAX_MEMBERSHIP_READS", 3)
    assert check_script("ax1 | ax2; rx12; rx21", "incompatible-order").verdict == "unknown"


def has_serial_order_of_sets(txns: list[tuple[int, str]]) -> bool:
    """Try all orders that respect the phases; each read must have exactly the earlier appends."""

    def replays(order: Any) -> bool:
        state: set[Any] = set()
        for _, text in order:
            for f, _, value in parse_micro_ops(text):
                if f == "append":
                    state.add(value)
                elif set(value or ()) != state:
                    return False
        return True

    return any(
        replays(order)
        for order in permutations(txns)
        if [phase for phase, _ in order] == sorted(phase for phase, _ in txns)
    )


@pytest.mark.slow
def test_lists_with_allowed_order_and_duplicates_agree_with_brute_force(seeds: Seeds) -> None:
    for seed in seeds(75):
        rng = Random(seed)
        txns = [(0, "ax1"), (0, "ax2"), (1, "rx12"), (1, "rx21")]
        state = ["1", "2"]
        for element in "345":
            seen = [other for other in state if rng.random() < 0.93]
            seen += rng.choices([*state, *state, *state, "5"], k=rng.randrange(2))
            rng.shuffle(seen)
            text = rng.choice([f"ax{element}", "rx{}", f"rx{{}} ax{element}"])
            txns.append((txns[-1][0] + rng.randrange(2), text.format("".join(seen))))
            if "a" in text:
                state += [element]
        phases = sorted({phase for phase, _ in txns})
        script = ";".join("|".join(text for at, text in txns if at == phase) for phase in phases)
        result = check_script(script, "incompatible-order,duplicate-elements")
        assert (result.verdict == "valid") == has_serial_order_of_sets(txns), script
