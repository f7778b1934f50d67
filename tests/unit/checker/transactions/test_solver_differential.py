"""Differential tests of the transaction solver against brute force, at every isolation level.

Independent code replays each order that the solver returns, and verifies each edge of each cycle.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from random import Random

import pytest

from tests.support.oracles import isolation_levels
from tests.support.oracles.isolation_levels import OracleTransaction, to_reads_from
from tests.support.oracles.transaction_proofs import RegisterProofVerifier, check_and_verify
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.transactions import solver
from weaklink.checker.transactions.isolation_levels import (
    LEVELS,
    IsolationLevel,
    implied_levels,
    parse_level,
)
from weaklink.checker.transactions.solver import check_all_levels, check_level

SEEDS_NEEDING_SEARCH = (173, 489, 567, 1430, 3479)  # Only a search decides these histories.


def assert_levels_agree(
    txns: Sequence[OracleTransaction], levels: Sequence[IsolationLevel]
) -> Iterator[str]:
    """Compare each of `levels` with brute force, and yield the names of the satisfied ones."""
    observed = to_reads_from(txns)
    for isolation in levels:
        verdict = check_and_verify(txns, observed, isolation)
        assert (verdict.verdict == Verdict.VALID) == isolation_levels.satisfies_level(
            txns, isolation
        ), isolation.name
        if verdict.verdict == Verdict.VALID:
            yield isolation.name


def assert_all_levels_agree(txns: Sequence[OracleTransaction]) -> Iterator[str]:
    """Compare all levels with brute force, and yield the names of the satisfied ones.

    Also replays each order and verifies each proof.
    """
    verdicts = check_all_levels(to_reads_from(txns), UnlimitedBudget())
    proofs: dict[int, IsolationLevel] = {}  # id(proof): the weakest level that it refutes.
    for isolation in LEVELS:
        verdict = verdicts[isolation]
        assert (verdict.verdict == Verdict.VALID) == isolation_levels.satisfies_level(
            txns, isolation
        ), isolation.name
        if verdict.verdict == Verdict.VALID:
            assert isolation_levels.is_valid_schedule(txns, isolation, verdict.order.tolist()), (
                isolation.name
            )
            yield isolation.name
        elif verdict.proof is not None:
            weakest = proofs.setdefault(id(verdict.proof), isolation)
            proofs[id(verdict.proof)] = (
                isolation if isolation in implied_levels(weakest) else weakest
            )
    for isolation in proofs.values():
        RegisterProofVerifier(txns, isolation).verify(verdicts[isolation].proof)


def test_small_histories_agree_with_brute_force(seeds: Seeds) -> None:
    satisfied = Counter(
        name
        for seed in seeds(60)
        for name in assert_all_levels_agree(isolation_levels.generate_txns(seed))
    )
    few = seeds.case_count / 20
    assert all(few < satisfied[level.name] < seeds.case_count - few for level in LEVELS), satisfied


@pytest.mark.slow
def test_dirty_writes_agree_with_brute_force(seeds: Seeds) -> None:
    cases = (
        isolation_levels.generate_interleaved_txns(seed, write_locks=False) for seed in seeds(40)
    )
    satisfied = Counter(name for txns in cases for name in assert_all_levels_agree(txns))
    assert 0 < satisfied["read uncommitted"] < seeds.case_count


@pytest.mark.slow
def test_store_with_write_locks_satisfies_read_uncommitted(seeds: Seeds) -> None:
    for seed in seeds(100):
        txns = isolation_levels.generate_interleaved_txns(seed, write_locks=True)
        assert list(assert_levels_agree(txns, [parse_level("strong read uncommitted")]))


def test_read_atomic_does_not_require_transitive_visibility() -> None:
    txns = [
        OracleTransaction(2, 1, 6, "ok", [("r", "y", 12)]),
        # Still pending when process 1 invokes its read.
        OracleTransaction(0, 3, 12, "ok", [("w", "y", 12)]),
        OracleTransaction(2, 7, 13, "ok", [("w", "y", 21)]),
        OracleTransaction(1, 8, 20, "ok", [("r", "y", None)]),
    ]
    satisfied = set(assert_all_levels_agree(txns))
    assert "strong read atomic" in satisfied
    assert "strong snapshot isolation" not in satisfied


@pytest.mark.slow
def test_search_without_heuristics_agrees_with_brute_force(
    monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    monkeypatch.setattr(solver, "MAX_INITIAL_SWAPS", 0)
    monkeypatch.setattr(solver, "MAX_SWAPS", 0)
    monkeypatch.setattr(solver, "_stronger_levels", lambda level: [])
    levels = [parse_level(name) for name in ("parallel si", "prefix", "si", "serializable")]
    satisfied = Counter(
        name
        for seed in seeds(20)
        for name in assert_levels_agree(isolation_levels.generate_unconstrained_txns(seed), levels)
    )
    assert all(satisfied[isolation.name] > seeds.case_count / 5 for isolation in levels), satisfied


def test_longer_histories_have_an_order_or_a_proof(seeds: Seeds) -> None:
    outcomes = set()
    for seed in seeds(SEEDS_NEEDING_SEARCH):
        txns = isolation_levels.generate_nearly_serial_txns(seed)
        observed = to_reads_from(txns)
        serializable = parse_level("serializable")
        unsearched = (
            solver._WriteOrderSearch(observed, serializable, UnlimitedBudget())
            .solve(max_guesses=0)
            .verdict
        )
        outcomes.add((unsearched, check_and_verify(txns, observed, serializable).verdict))
    assert outcomes == {(Verdict.UNKNOWN, Verdict.VALID), (Verdict.UNKNOWN, Verdict.INVALID)}


class ExpiredBudget:
    def exceeded_limit(self) -> Finding:
        return FindingCode.TIME_LIMIT.finding("time limit of 1 s")


def test_expired_budget_makes_search_unknown() -> None:
    observed = to_reads_from(isolation_levels.generate_nearly_serial_txns(SEEDS_NEEDING_SEARCH[0]))
    verdict = check_level(observed, parse_level("serializable"), ExpiredBudget())
    assert verdict.verdict == Verdict.UNKNOWN
    assert verdict.cause.code == FindingCode.TIME_LIMIT


@pytest.mark.slow
def test_verdicts_do_not_depend_on_how_transactions_are_numbered(seeds: Seeds) -> None:
    for seed in seeds(8):
        original = to_reads_from(isolation_levels.generate_txns(seed))
        shuffled = original.restrict_to(
            Random(seed).sample(range(len(original.committed)), len(original.committed))
        )
        for isolation in LEVELS:
            verdict = check_level(shuffled, isolation, UnlimitedBudget()).verdict
            assert (
                original.anomalies
                or verdict == check_level(original, isolation, UnlimitedBudget()).verdict
            ), isolation.name


@pytest.mark.slow
def test_checking_all_levels_matches_checking_each_level(seeds: Seeds) -> None:
    for seed in seeds(15):
        txns = isolation_levels.generate_txns(seed)
        observed = to_reads_from(txns)
        for isolation, verdict in check_all_levels(observed, UnlimitedBudget()).items():
            assert verdict.verdict == check_level(observed, isolation, UnlimitedBudget()).verdict, (
                isolation.name
            )
            if verdict.verdict == Verdict.VALID:
                assert isolation_levels.is_valid_schedule(txns, isolation, verdict.order.tolist())


def test_level_lookup_accepts_alternative_spellings() -> None:
    for isolation in LEVELS:
        assert (
            parse_level(isolation.name)
            == parse_level(isolation.name.upper().replace(" ", "-"))
            == isolation
        )
    with pytest.raises(ValueError, match="did you mean 'read committed'"):
        parse_level("read comitted")
