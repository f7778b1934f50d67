"""Transactions over lists: against every order tried, of databases that are correct, and of
databases that are weak in known ways."""

from __future__ import annotations

from collections import Counter
from itertools import permutations
from random import Random
from typing import Any

import pytest

from tests.support.builders.transactions import t, txns
from tests.support.fakes import transactional_database
from tests.support.fakes.transactional_database import Profile
from tests.support.oracles import list_append
from tests.support.oracles.isolation_levels import transactions
from tests.support.oracles.transaction_proofs import ProvenLists
from tests.support.seeds import Seeds
from weaklink import Transactions
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.transactions.isolation_levels import (
    LEVELS,
    PLAIN,
    SERIALIZABLE,
    SESSION,
    SNAPSHOT,
    STRONG,
    Level,
)
from weaklink.checker.transactions.micro_ops import parts
from weaklink.checker.transactions.reads_from import observed
from weaklink.checker.transactions.solver import judge, judge_all
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

TINY = Profile(processes=3, keys=2, max_txn_length=3, lost=0.15)


def judged(history: History) -> Result:
    return Transactions().check(history, Unlimited())


def scrambled(seed: int) -> History:
    """Transactions whose reads are made up: any beginning of any order, and worse."""
    rng = Random(seed)
    ops: list[Op] = []
    open_: dict[int, list[Any]] = {}
    elements: dict[str, list[int]] = {"x": [], "y": []}
    process = {0: 0, 1: 1, 2: 2}
    made = time = 0
    count = rng.randint(2, 6)
    while made < count or open_:
        thread = rng.randrange(3)
        time += rng.randint(0, 2)
        if thread not in open_:
            if made == count:
                continue
            made += 1
            parts: list[Any] = []
            for _ in range(rng.randint(1, 3)):
                key = rng.choice("xy")
                if rng.random() < 0.5:
                    elements[key].append(len(elements[key]) + 1)
                    parts.append(["append", key, elements[key][-1]])
                else:
                    parts.append(["r", key, None])
            open_[thread] = parts
            ops.append(Op(len(ops), time, process[thread], "invoke", "txn", parts))
            continue
        parts = open_.pop(thread)
        type_ = rng.choices(["ok", "fail", "info"], [8, 1, 1])[0]
        told = parts
        if type_ == "ok":
            told = [_answer(rng, part, parts[:i], elements) for i, part in enumerate(parts)]
        ops.append(Op(len(ops), time, process[thread], type_, "txn", told))
        if type_ == "info":
            process[thread] += 3
    return History(ops)


def _answer(rng: Random, part: list[Any], before: list[Any], elements: dict[str, list[int]]) -> Any:
    f, key, _ = part
    if f == "append":
        return part
    own = [value for g, k, value in before if (g, k) == ("append", key)]
    others = [e for e in elements[key] if e not in own]
    if rng.random() < 0.2:
        rng.shuffle(others)
    length = rng.choice([0, 1, len(others), len(others)])
    return [f, key, [*others[:length], *(own if rng.random() < 0.95 else [])]]


def agrees(history: History) -> str:
    """Compare every level that can be tried with every order tried, and check each proof; the
    strongest level."""
    came = observed(parts(history))
    verdicts = judge_all(came, Unlimited())
    for level in LEVELS:
        verdict = judge(came, level, Unlimited())
        assert verdict.verdict == verdicts[level].verdict, level.name
        if verdict.proof is not None:
            ProvenLists(transactions(history), level).check(verdict.proof)
        assert (
            verdict.flaw is not None
            or verdict.proof is not None
            or verdict.verdict == Verdict.VALID
        )
    orders = (PLAIN, {}), (SESSION, {"process": True}), (STRONG, {"real_time": True})
    for order, options in orders:
        is_right = verdicts[Level(SERIALIZABLE, order)].verdict == Verdict.VALID
        assert is_right == list_append.holds(history, **options), order
    is_right = verdicts[Level(SNAPSHOT)].verdict == Verdict.VALID
    assert is_right == list_append.snapshots(history)
    return str(judged(history).data["strongest"])


@pytest.mark.parametrize("make", transactional_database.STORES, ids=lambda make: make.__name__)
def test_small_histories_of_databases_agree_with_every_order_tried(
    make: type[transactional_database.Store], seeds: Seeds
) -> None:
    for seed in seeds(20):
        agrees(transactional_database.history(make, seed, 7, TINY))


def test_small_histories_at_random_agree_with_every_order_tried(seeds: Seeds) -> None:
    strongest = Counter(agrees(scrambled(seed)) for seed in seeds(200))
    few = seeds.cases / 80
    assert strongest["strict serializable"] > few, strongest
    assert min(strongest["none"], strongest["strong read uncommitted"]) > few, strongest
    assert len(strongest) > 5, strongest


@pytest.mark.parametrize("length", range(5))
def test_every_list_of_two_writers_agrees_with_every_order_tried(length: int) -> None:
    """Among them is [1, 3, 4], which has lost the 2 in its middle."""
    for seen in permutations("1234", length):
        agrees(txns(t(0, 1, 4, "ax1 ax2"), t(1, 2, 3, "ax3 ax4"), t(2, 2, 6, f"rx{''.join(seen)}")))


@pytest.mark.parametrize("seen", [[None], [None, 1], [1, None]])
def test_null_in_a_list_is_an_element_that_nobody_appended(seen: list[Any]) -> None:
    call, answer = t(1, 2, 3, "rx")
    result = judged(txns(t(0, 1, 4, "ax1"), [call, (*answer[:4], [["r", "x", seen]])]))
    assert result.data["names"] == {"phantom": 1}


def test_a_correct_database_is_never_accused(seeds: Seeds) -> None:
    for seed in seeds(80):
        rng = Random(seed)
        profile = Profile(
            processes=rng.randint(1, 8),
            keys=rng.randint(1, 5),
            append_share=rng.choice([0.2, 0.5, 0.8]),
            lost=rng.choice([0.0, 0.1, 0.4]),
            aborted=rng.choice([0.0, 0.1, 0.4]),
        )
        result = judged(
            transactional_database.history(
                transactional_database.Store, seed, rng.randint(1, 60), profile
            )
        )
        assert result.verdict == Verdict.VALID, result.cause


@pytest.mark.parametrize(
    ("make", "allowed", "expected", "held"),
    [
        (transactional_database.Snapshots, {"G2-item"}, "G2-item", "snapshot isolation"),
        (
            transactional_database.LostUpdates,
            {"lost-update", "G-single", "G-nonadjacent", "G2-item"},
            "lost-update",
            "read committed",
        ),
        (
            transactional_database.ReadCommitted,
            {"lost-update", "G-single", "G-nonadjacent", "G2-item", "unrepeatable"},
            "unrepeatable",
            "read committed",
        ),
        (transactional_database.StaleReads, None, "G-single-process", "serializable"),
        (transactional_database.ReadUncommitted, None, "G1a", None),
    ],
    ids=lambda it: getattr(it, "__name__", None),
)
def test_a_weak_database_is_called_what_it_is(
    make: type[transactional_database.Store],
    allowed: set[str] | None,
    expected: str,
    held: str | None,
    seeds: Seeds,
) -> None:
    named = 0
    for seed in seeds(8):
        result = judged(transactional_database.history(make, seed, 80))
        names = result.data["names"].keys()
        named += expected in names
        if held is not None:
            assert result.data["models"][held] == Verdict.VALID, result.cause
        if allowed is not None:
            plain = {name.removesuffix("-realtime").removesuffix("-process") for name in names}
            assert plain <= allowed
    assert named >= 0.4 * seeds.cases
