"""Tests that each statement of a proof cites the micro-operations that show it."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest
from msgspec.structs import replace

from tests.support.builders.anomalies import with_proof
from tests.support.fakes import transactional_database
from tests.support.oracles import isolation_levels
from tests.support.oracles.proof_citations import CitationVerifier
from tests.support.seeds import Seeds
from tests.unit.checker.transactions.test_anomalies import CASES, check_history
from tests.unit.checker.transactions.test_list_append_differential import random_list_append_history
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.transactions.checker import ALLOWABLE_ANOMALIES
from weaklink.harness.history.history import History

LEVELS = ("strict serializable", "serializable", "strong session si", "si,linearizable-keys")


def generate_anomalies(seed: int) -> Iterator[tuple[History, Anomaly]]:
    """Check histories of lists and of registers with random options."""
    rng = Random(seed)
    store = rng.choice(transactional_database.STORE_TYPES)
    registers = (
        isolation_levels.generate_txns(seed),
        isolation_levels.generate_interleaved_txns(seed, write_locks=False),
        isolation_levels.generate_unconstrained_txns(seed),
    )
    for history in (
        random_list_append_history(seed),
        transactional_database.generate_history(store, seed, 20),
        *map(isolation_levels.to_history, registers),
    ):
        allowed = rng.sample(ALLOWABLE_ANOMALIES, rng.choice((0, 0, 5)))
        for anomaly in check_history(history, level=rng.choice(LEVELS), allow=allowed).anomalies:
            yield history, anomaly


@pytest.mark.slow
def test_citations_of_generated_histories_agree_with_the_oracle(seeds: Seeds) -> None:
    kinds = set()
    # The last three have a refutation within a refutation, and reads of a later append.
    for seed in seeds([*range(30), 673, 101385914, 715875833]):
        for history, anomaly in generate_anomalies(seed):
            CitationVerifier(history, anomaly).verify()
            kinds.update(statement.kind for statement in anomaly.proof.edges)
    assert kinds >= {"wr", "ww", "rw", "rt", "process", "conflict"}


@pytest.mark.parametrize("case", CASES)
def test_citations_of_each_anomaly_agree_with_the_oracle(case: str) -> None:
    history = CASES[case][2]
    anomalies = check_history(history).anomalies
    assert anomalies
    for anomaly in anomalies:
        CitationVerifier(history, anomaly).verify()


def test_proof_of_a_duplicate_cites_the_append() -> None:
    history = CASES["duplicate"][2]
    (statement,) = check_history(history).anomalies[0].proof.edges
    assert statement.source.op == history.calls[0].invoke.index


@pytest.mark.parametrize("case", ["dirty write", "read skew", "write skew", "intermediate read"])
def test_oracle_rejects_an_edge_from_another_micro_op(case: str) -> None:
    history = CASES[case][2]
    anomaly = check_history(history).anomalies[0]
    first, *rest = anomaly.proof.edges
    moved = replace(first, source=replace(first.source, position=1 - first.source.position))
    with pytest.raises(AssertionError):
        CitationVerifier(history, with_proof(anomaly, edges=(moved, *rest))).verify()
