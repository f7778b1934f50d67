"""Generate invalid histories of transactions, with the anomalies that the checker reports."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from tests.support.fakes import transactional_database
from tests.support.oracles import isolation_levels, session_guarantees
from tests.unit.checker.transactions.test_list_append_differential import random_list_append_history
from weaklink import TransactionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.transactions.isolation_levels import LEVELS
from weaklink.harness.history.history import History

LEVEL_NAMES = [*(level.name for level in LEVELS), "linearizable keys"]


def generate_invalid_histories(seed: int) -> Iterator[tuple[History, tuple[Anomaly, ...]]]:
    """Check several histories of lists and of registers, each at a random level."""
    rng = Random(seed)
    store = rng.choice(transactional_database.STORE_TYPES)
    registers = (
        isolation_levels.generate_txns(seed),
        isolation_levels.generate_interleaved_txns(seed, write_locks=False),
        isolation_levels.generate_unconstrained_txns(seed),
        isolation_levels.generate_nearly_serial_txns(seed),
    )
    histories = (
        random_list_append_history(seed),
        transactional_database.generate_history(store, seed, 40),
        *map(isolation_levels.to_history, registers),
    )
    cases = [(history, rng.choice(LEVEL_NAMES)) for history in histories]
    plain = session_guarantees.to_history(session_guarantees.generate_plain_ops(seed))
    cases.append((plain, ",".join(session_guarantees.WEAK_LEVELS)))
    for history, level in cases:
        result = TransactionChecker(level).check(history, UnlimitedBudget())
        if result.verdict == "invalid":
            yield history, result.anomalies
