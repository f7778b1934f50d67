"""Differential tests of list-append checking, against brute force and simulated databases."""

from __future__ import annotations

from collections import Counter
from itertools import permutations
from random import Random
from typing import Any

import pytest

from tests.support.builders.transactions import list_txn, txn_history
from tests.support.fakes import transactional_database
from tests.support.fakes.transactional_database import TxnClientProfile
from tests.support.oracles import list_append
from tests.support.oracles.isolation_levels import from_history
from tests.support.oracles.transaction_proofs import ListProofVerifier
from tests.support.seeds import Seeds
from weaklink import TransactionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.transactions.isolation_levels import (
    LEVELS,
    NO_ORDER,
    REAL_TIME_ORDER,
    SERIALIZABLE,
    SESSION_ORDER,
    SNAPSHOT,
    IsolationLevel,
)
from weaklink.checker.transactions.micro_ops import parse_transactions
from weaklink.checker.transactions.reads_from import build_reads_from
from weaklink.checker.transactions.solver import check_all_levels, check_level
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

TINY_PROFILE = TxnClientProfile(processes=3, keys=2, max_txn_length=3, loss_probability=0.15)


def check_history(history: History) -> CheckResult:
    return TransactionChecker().check(history, UnlimitedBudget())


def random_list_append_history(seed: int) -> History:
    """Generate a small history whose reads return random, often invalid, lists."""
    rng = Random(seed)
    ops: list[Op] = []
    pending: dict[int, list[Any]] = {}
    elements: dict[str, list[int]] = {"x": [], "y": []}
    process = {0: 0, 1: 1, 2: 2}
    invoked = time = 0
    count = rng.randint(2, 6)
    while invoked < count or pending:
        thread = rng.randrange(3)
        time += rng.randint(0, 2)
        if thread not in pending:
            if invoked == count:
                continue
            invoked += 1
            micro_ops: list[Any] = []
            for _ in range(rng.randint(1, 3)):
                key = rng.choice("xy")
                if rng.random() < 0.5:
                    elements[key].append(len(elements[key]) + 1)
                    micro_ops.append(["append", key, elements[key][-1]])
                else:
                    micro_ops.append(["r", key, None])
            pending[thread] = micro_ops
            ops.append(Op(len(ops), time, process[thread], "invoke", "txn", micro_ops))
            continue
        micro_ops = pending.pop(thread)
        type_ = rng.choices(["ok", "fail", "info"], [8, 1, 1])[0]
        completed = micro_ops
        if type_ == "ok":
            completed = [
                _random_completion(rng, micro_op, micro_ops[:i], elements)
                for i, micro_op in enumerate(micro_ops)
            ]
        ops.append(Op(len(ops), time, process[thread], type_, "txn", completed))
        if type_ == "info":
            process[thread] += 3
    return History(ops)


def _random_completion(
    rng: Random, micro_op: list[Any], preceding: list[Any], elements: dict[str, list[int]]
) -> Any:
    f, key, _ = micro_op
    if f == "append":
        return micro_op
    own = [value for g, k, value in preceding if (g, k) == ("append", key)]
    others = [e for e in elements[key] if e not in own]
    if rng.random() < 0.2:
        rng.shuffle(others)
    length = rng.choice([0, 1, len(others), len(others)])
    return [f, key, [*others[:length], *(own if rng.random() < 0.95 else [])]]


def assert_agrees_with_oracle(history: History) -> str:
    """Verify each proof, and compare serializability and snapshot isolation with brute force.

    Returns the name of the strongest satisfied level.
    """
    observations = build_reads_from(parse_transactions(history))
    verdicts = check_all_levels(observations, UnlimitedBudget())
    for level in LEVELS:
        verdict = check_level(observations, level, UnlimitedBudget())
        assert verdict.verdict == verdicts[level].verdict, level.name
        if verdict.proof is not None:
            ListProofVerifier(from_history(history), level).verify(verdict.proof)
        assert (
            verdict.anomaly is not None
            or verdict.proof is not None
            or verdict.verdict == Verdict.VALID
        )
    orders = (
        (NO_ORDER, {}),
        (SESSION_ORDER, {"process": True}),
        (REAL_TIME_ORDER, {"real_time": True}),
    )
    for order, options in orders:
        is_valid = verdicts[IsolationLevel(SERIALIZABLE, order)].verdict == Verdict.VALID
        assert is_valid == list_append.is_serializable(history, **options), order
    is_valid = verdicts[IsolationLevel(SNAPSHOT)].verdict == Verdict.VALID
    assert is_valid == list_append.is_snapshot_isolated(history)
    return str(check_history(history).data["strongest"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "store_class", transactional_database.STORE_TYPES, ids=lambda store_class: store_class.__name__
)
def test_small_database_histories_agree_with_brute_force(
    store_class: type[transactional_database.SerializableStore], seeds: Seeds
) -> None:
    for seed in seeds(5):
        assert_agrees_with_oracle(
            transactional_database.generate_history(store_class, seed, 7, TINY_PROFILE)
        )


@pytest.mark.slow
def test_small_random_histories_agree_with_brute_force(seeds: Seeds) -> None:
    strongest = Counter(
        assert_agrees_with_oracle(random_list_append_history(seed)) for seed in seeds(100)
    )
    few = seeds.case_count / 80
    assert strongest["strict serializable"] > few, strongest
    assert min(strongest["none"], strongest["strong read uncommitted"]) > few, strongest
    assert len(strongest) > 5, strongest


@pytest.mark.slow
def test_read_committed_agrees_with_a_store_that_buffers_appends(seeds: Seeds) -> None:
    verdicts = set()
    for seed in seeds(150):
        history = random_list_append_history(seed)
        anomalies = build_reads_from(parse_transactions(history)).anomalies
        if any(anomaly.name == "internal" for anomaly in anomalies):
            continue  # Unlike the store, read committed lets a transaction miss its own appends.
        result = TransactionChecker("read-committed").check(history, UnlimitedBudget())
        assert list_append.is_read_committed(history) == (result.verdict == Verdict.VALID)
        verdicts.add(result.verdict)
    assert verdicts == {Verdict.VALID, Verdict.INVALID}


@pytest.mark.parametrize(
    ("final_read", "is_read_committed", "anomaly"),
    [
        ("ry", True, "lost-update"),
        ("rx123", True, "lost-update"),
        ("rx13", False, "incompatible-order"),
    ],
)
def test_own_append_diverges_only_once_another_transaction_reads_it(
    final_read: str, is_read_committed: bool, anomaly: str
) -> None:
    history = txn_history(
        list_txn(0, 1, 2, "ax1"),
        list_txn(1, 3, 4, "ax2", "info"),
        list_txn(2, 5, 6, "rx12"),
        list_txn(3, 7, 8, "ax3 rx13"),
        list_txn(4, 9, 10, final_read),
    )
    result = check_history(history)
    assert list_append.is_read_committed(history) == is_read_committed
    assert (result.data["models"]["read committed"] == Verdict.VALID) == is_read_committed
    assert anomaly in result.data["names"]


@pytest.mark.slow
def test_rolled_back_appends_do_not_hide_dirty_writes(seeds: Seeds) -> None:
    profile = TxnClientProfile(processes=4, keys=2, loss_probability=0, abort_probability=0.3)
    verdicts = set()
    for seed in seeds(60):
        store_class = transactional_database.ReadUncommittedStore
        history = transactional_database.generate_history(store_class, seed, 8, profile)
        result = TransactionChecker("read-uncommitted").check(history, UnlimitedBudget())
        assert list_append.has_one_write_order(history) == (result.verdict == Verdict.VALID), (
            result.message
        )
        verdicts.add(result.verdict)
    assert verdicts == {Verdict.VALID, Verdict.INVALID}


@pytest.mark.parametrize("length", range(5))
@pytest.mark.slow
def test_every_read_of_two_writers_agrees_with_brute_force(length: int) -> None:
    """The reads include [1, 3, 4], which lacks the 2 in the middle."""
    for seen in permutations("1234", length):
        assert_agrees_with_oracle(
            txn_history(
                list_txn(0, 1, 4, "ax1 ax2"),
                list_txn(1, 2, 3, "ax3 ax4"),
                list_txn(2, 2, 6, f"rx{''.join(seen)}"),
            )
        )


@pytest.mark.parametrize("seen", [[None], [None, 1], [1, None]])
def test_null_list_element_is_reported_as_phantom(seen: list[Any]) -> None:
    invocation, completion = list_txn(1, 2, 3, "rx")
    result = check_history(
        txn_history(list_txn(0, 1, 4, "ax1"), [invocation, (*completion[:4], [["r", "x", seen]])])
    )
    assert result.data["names"] == {"phantom": 1}


@pytest.mark.slow
def test_correct_database_has_no_false_positives(seeds: Seeds) -> None:
    for seed in seeds(80):
        rng = Random(seed)
        profile = TxnClientProfile(
            processes=rng.randint(1, 8),
            keys=rng.randint(1, 5),
            append_ratio=rng.choice([0.2, 0.5, 0.8]),
            loss_probability=rng.choice([0.0, 0.1, 0.4]),
            abort_probability=rng.choice([0.0, 0.1, 0.4]),
        )
        result = check_history(
            transactional_database.generate_history(
                transactional_database.SerializableStore, seed, rng.randint(1, 60), profile
            )
        )
        assert result.verdict == Verdict.VALID, result.message


@pytest.mark.slow
@pytest.mark.parametrize(
    ("store_class", "allowed", "expected", "satisfied_level"),
    [
        (
            transactional_database.SnapshotIsolationStore,
            {"G2-item"},
            "G2-item",
            "snapshot isolation",
        ),
        (
            transactional_database.LostUpdateStore,
            {"lost-update", "G-single", "G-nonadjacent", "G2-item"},
            "lost-update",
            "read committed",
        ),
        (
            transactional_database.ReadCommittedStore,
            {"lost-update", "G-single", "G-nonadjacent", "G2-item", "unrepeatable"},
            "unrepeatable",
            "read committed",
        ),
        (transactional_database.StaleReadStore, None, "G-single-process", "serializable"),
        (transactional_database.ReadUncommittedStore, None, "G1a", None),
    ],
    ids=lambda parameter: getattr(parameter, "__name__", None),
)
def test_weak_database_shows_its_expected_anomaly(
    store_class: type[transactional_database.SerializableStore],
    allowed: set[str] | None,
    expected: str,
    satisfied_level: str | None,
    seeds: Seeds,
) -> None:
    detections = 0
    for seed in seeds(4):
        result = check_history(transactional_database.generate_history(store_class, seed, 80))
        names = result.data["names"].keys()
        if expected in names:
            detections += 1
        if satisfied_level is not None:
            assert result.data["models"][satisfied_level] == Verdict.VALID, result.message
        if allowed is not None:
            base_names = {name.removesuffix("-realtime").removesuffix("-process") for name in names}
            assert base_names <= allowed
    assert detections >= 0.4 * seeds.case_count
