"""Transactions that delete keys: known anomalies, brute-force oracles, and simulated databases."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any, Literal

import pytest

from tests.support.builders.histories import build_history, keyed_op
from tests.support.fakes.deleting_database import (
    GUARANTEED_LEVELS,
    DatabaseProfile,
    corrupt_read,
    run_transactions,
)
from tests.support.oracles import deletes, session_guarantees
from tests.support.oracles.isolation_levels import OracleTransaction, to_history
from tests.support.seeds import Seeds
from weaklink import TransactionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.transactions.isolation_levels import (
    LEVELS,
    PREFIX,
    SERIALIZABLE,
    SNAPSHOT,
    STRICT_SERIALIZABLE,
)

SCHEDULED_LEVELS = [
    level for level in LEVELS if level.isolation in (SERIALIZABLE, SNAPSHOT, PREFIX)
]


def parse_txns(text: str) -> list[OracleTransaction]:
    """Parse transactions such as "wx1; dx | rx1 ry; dx ?", each of its own process.

    `;` separates transactions in real time, and `|` concurrent ones. `?` marks a timeout, and `!` a
    failure. If there is an append (`ax1`), the digits of a read are a list.
    """
    txns: list[OracleTransaction] = []
    for step, group in enumerate(text.split(";")):
        for part in group.split("|"):
            tokens = part.split()
            outcome = {"?": "info", "!": "fail"}.get(tokens[-1], "ok")
            micro_ops = [_parse_micro_op(token, "a" in text) for token in tokens if len(token) > 1]
            ret = FOREVER if outcome == "info" else 10 * step + 5
            txns.append(OracleTransaction(len(txns), 10 * step, ret, outcome, micro_ops))
    return txns


def _parse_micro_op(token: str, has_lists: bool) -> tuple[str, str, Any]:
    f, key, digits = token[0], token[1], token[2:]
    if f == "r" and has_lists:
        return f, key, list(map(int, digits))
    return "append" if f == "a" else f, key, int(digits) if digits else None


def check_txns(txns: list[OracleTransaction], level: str) -> CheckResult:
    return TransactionChecker(level).check(to_history(txns), UnlimitedBudget())


@pytest.mark.parametrize(
    ("text", "level"),
    [
        ("wx1; dx; rx", "strict-serializable"),
        ("ax1; rx1; dx; rx; ax2; rx2", "strict-serializable"),
        ("ax1; dx ax2 rx2; rx2", "strict-serializable"),
        ("wx1; dx ?; wx2; rx", "strict-serializable"),  # The delete took effect late.
        ("wx1; dx; wx2 | dx; rx", "strict-serializable"),
        ("wx1; dx; rx1", "serializable"),
        ("wx1; dx; wx2; rx", "serializable"),
        ("rx wx1; rx dx", "serializable"),  # The second transaction is a stale read.
        ("rx dx wy1 | ry wx2", "strong-snapshot-isolation"),  # The delete found nothing to lock.
        ("dx ax2 rx12 | ax1; rx12", "strong-read-committed"),
        ("ax1; dx; ax2; rx2", "strong-read-committed"),
    ],
)
def test_legal_history_with_deletes_is_valid(text: str, level: str) -> None:
    assert check_txns(parse_txns(text), level).verdict == Verdict.VALID


@pytest.mark.parametrize(
    ("text", "level", "anomaly"),
    [
        ("wx1; dx; rx1", "strict-serializable", "G-single-realtime"),
        ("wx1; dx; rx1", "strong-snapshot-isolation", "G-single-realtime"),
        ("wx1; dx; rx1", "linearizable-keys", "G-single-realtime"),
        ("wx1; dx; wx2; rx", "strict-serializable", "G-single-realtime"),
        ("wx1; dx; dx; wx2; rx", "strong-read-atomic", "G-single-realtime"),
        ("wx1; dx !; rx", "strict-serializable", "G-single-realtime"),
        ("wx1; rx; dx", "strict-serializable", "G-single-realtime"),
        ("wx1 wy1; rx1 ry1 dx wy2; ry2 rx1", "read-atomic", "G-single"),
        ("wx1 wy1; rx1 ry1 dx wy2; ry1 rx", "read-atomic", "G-single"),
        ("wx1; rx1 dx | rx1 wx2", "snapshot-isolation", "lost-update"),
        ("wx1; rx1 dx wz1; rx wy2 | rz1 ry wx3", "serializable", "G2-item"),
        ("wx1 dx; rx1", "read-committed", "G1b"),
        ("wx1; dx rx1", "read-atomic", "missed-delete"),
        ("ax1; dx ax2; rx12", "snapshot-isolation", "missed-delete"),
        ("ax1; dx; ax2; rx12", "strict-serializable", "G0-realtime"),
        ("ax1; dx; ax2; ax3; rx3", "strong-read-committed", "G0-realtime"),
        ("ax1; dx; ax2; ax3; ax4; rx24", "strong-read-committed", "G0-realtime"),
        ("ax1; ax2; rx12; dx; rx2", "read-committed", "incompatible-order"),
        ("ax1 | ax2; rx1; rx2; dx", "read-committed", "incompatible-order"),
    ],
)
def test_anomaly_with_deletes_is_reported(text: str, level: str, anomaly: str) -> None:
    result = check_txns(parse_txns(text), level)
    assert result.verdict == Verdict.INVALID
    assert result.anomalies[0].kind == anomaly


def test_pass_counts_the_absent_reads_that_it_left_out() -> None:
    result = check_txns(parse_txns("wx1 | dx | rx; wx2; dx; rx"), "strict-serializable")
    assert (result.verdict, result.data["unchecked_reads"]) == (Verdict.VALID, 1)


def test_pass_claims_no_level_that_was_not_checked_with_the_deletes() -> None:
    result = check_txns(parse_txns("wx1; dx; rx1"), "serializable")
    assert "strict serializable" not in result.data["models"]


@pytest.mark.parametrize("options", [{"allow": "G1a"}, {"initial": 0}])
def test_options_that_cannot_handle_deletes_give_no_verdict(options: dict[str, Any]) -> None:
    history = to_history(parse_txns("wx1; dx; rx"))
    result = TransactionChecker(**options).check(history, UnlimitedBudget())
    assert result.has_code(FindingCode.MALFORMED_HISTORY)


@pytest.mark.parametrize("level", ["read-your-writes", "pram", "causal", "sequential"])
@pytest.mark.parametrize(("found", "verdict"), [(None, Verdict.VALID), (1, Verdict.INVALID)])
def test_session_must_see_its_own_delete(level: str, found: int | None, verdict: Verdict) -> None:
    history = build_history(
        keyed_op(0, 1, 0, "write", 1, 1),
        keyed_op(2, 3, 0, "delete"),
        keyed_op(4, 5, 0, "read", result=found),
    )
    assert TransactionChecker(level).check(history, UnlimitedBudget()).verdict == verdict


def generate_small_history(seed: int, write_f: str, max_size: int) -> list[OracleTransaction]:
    rng = Random(seed)
    profile = DatabaseProfile(
        rng.choice(list(GUARANTEED_LEVELS)),
        write_f,
        rng.choice(("", "ignore-delete", "resurrect", "lose-write")),
        bug_probability=0.4,
        processes=rng.randint(1, 3),
        keys=rng.randint(1, 2),
    )
    txns = run_transactions(profile, seed, rng.randint(3, max_size))
    return corrupt_read(txns, seed) if rng.random() < 0.5 else txns


def assert_sound_and_nearly_complete(outcomes: Counter[tuple[bool, Verdict]]) -> None:
    """Assert on the number of cases with each verdict of the oracle and of the checker."""
    assert outcomes.keys() <= {
        (True, Verdict.VALID),
        (False, Verdict.INVALID),
        (False, Verdict.VALID),
    }
    assert outcomes[False, Verdict.INVALID] > 10 * outcomes[False, Verdict.VALID], outcomes


@pytest.mark.slow
@pytest.mark.parametrize("write_f", ["w", "append"])
def test_verdicts_agree_with_a_search_of_all_schedules(write_f: str, seeds: Seeds) -> None:
    outcomes = Counter[tuple[bool, Verdict]]()
    for seed in seeds(100):
        txns = generate_small_history(seed, write_f, 7)
        for level in (STRICT_SERIALIZABLE, Random(seed).choice(SCHEDULED_LEVELS)):
            is_legal = deletes.has_legal_schedule(txns, level)
            verdict = check_txns(txns, level.name).verdict
            assert verdict == Verdict.VALID or not is_legal, (seed, level.name)
            outcomes[is_legal, verdict] += 1
    assert_sound_and_nearly_complete(outcomes)


@pytest.mark.slow
def test_verdicts_of_every_level_agree_with_trying_all_resolutions(seeds: Seeds) -> None:
    outcomes = Counter[tuple[bool, Verdict]]()
    for seed in seeds(150):
        txns = generate_small_history(seed, "w", 4)
        for level in Random(seed).sample(LEVELS, 2):
            is_legal = deletes.satisfies_level_with_deletes(txns, level)
            verdict = check_txns(txns, level.name).verdict
            assert verdict == Verdict.VALID or not is_legal, (seed, level.name)
            outcomes[is_legal, verdict] += 1
    assert_sound_and_nearly_complete(outcomes)


@pytest.mark.slow
def test_weak_levels_report_only_what_no_resolution_explains(seeds: Seeds) -> None:
    violations = 0
    for seed in seeds(200):
        ops = session_guarantees.generate_plain_ops(seed)[:8]
        for index, op in enumerate(ops):
            if op.value in (2, 4):  # These writes become deletes.
                ops[index] = op._replace(f="delete" if op.f == "write" else op.f, value=None)
        level = Random(seed).choice(session_guarantees.WEAK_LEVELS)
        history = session_guarantees.to_history(ops)
        if TransactionChecker(level).check(history, UnlimitedBudget()).verdict != Verdict.VALID:
            assert not deletes.satisfies_weak_level_with_deletes(ops, level), (seed, level)
            violations += 1
    assert violations > seeds.case_count / 20


@pytest.mark.slow
@pytest.mark.parametrize("write_f", ["w", "append"])
@pytest.mark.parametrize("kind", GUARANTEED_LEVELS)
def test_correct_database_with_deletes_passes(kind: str, write_f: str, seeds: Seeds) -> None:
    profile = DatabaseProfile(kind, write_f, processes=6, keys=3, writes_per_key=12)
    for seed in seeds(2):
        result = check_txns(run_transactions(profile, seed, 300), GUARANTEED_LEVELS[kind])
        assert result.verdict == Verdict.VALID, result.message


@pytest.mark.slow
@pytest.mark.parametrize("write_f", ["w", "append"])
@pytest.mark.parametrize("kind", ["serial", "snapshot"])
@pytest.mark.parametrize("bug", ["ignore-delete", "resurrect", "lose-write"])
def test_database_with_a_bug_in_its_deletes_fails(
    bug: Literal["ignore-delete", "resurrect", "lose-write"], kind: str, write_f: str
) -> None:
    profile = DatabaseProfile(kind, write_f, bug, 0.3, keys=3, writes_per_key=12)
    result = check_txns(run_transactions(profile, 0, 500), GUARANTEED_LEVELS[kind])
    assert result.verdict == Verdict.INVALID
