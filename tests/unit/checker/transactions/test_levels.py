"""The engine of transactions against every order tried, at every level; each order that it gives is
replayed, and each cycle checked edge by edge, by code that knows nothing of it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from random import Random

import pytest

from tests.support.oracles import isolation_levels
from tests.support.oracles.isolation_levels import Transaction, seen
from tests.support.oracles.transaction_proofs import Proven, right
from tests.support.seeds import Seeds
from weaklink.checker.base import jit
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.transactions import solver
from weaklink.checker.transactions.isolation_levels import LEVELS, Level, implied, level
from weaklink.checker.transactions.solver import judge, judge_all
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.findings import Code, Finding

SEARCHED = (173, 489, 567, 1430, 3479)  # of which nothing but trying orders decides


def agrees(txns: Sequence[Transaction], levels: Sequence[Level]) -> Iterator[str]:
    """Compare with every order tried; the levels that held."""
    observed = seen(txns)
    for each in levels:
        verdict = right(txns, observed, each)
        assert (verdict.verdict == Verdict.VALID) == isolation_levels.holds(txns, each), each.name
        if verdict.verdict == Verdict.VALID:
            yield each.name


def agrees_everywhere(txns: Sequence[Transaction]) -> Iterator[str]:
    """Compare all levels with every order tried, replay each order and check each proof; the levels
    that held."""
    verdicts = judge_all(seen(txns), Unlimited())
    proofs: dict[int, Level] = {}  # each with the weakest level that it is of
    for each in LEVELS:
        verdict = verdicts[each]
        assert (verdict.verdict == Verdict.VALID) == isolation_levels.holds(txns, each), each.name
        if verdict.verdict == Verdict.VALID:
            assert isolation_levels.replays(txns, each, verdict.order.tolist()), each.name
            yield each.name
        elif verdict.proof is not None:
            known = proofs.setdefault(id(verdict.proof), each)
            proofs[id(verdict.proof)] = each if each in implied(known) else known
    for each in proofs.values():
        Proven(txns, each).check(verdicts[each].proof)


def test_small_histories_are_judged_as_by_trying_every_order(seeds: Seeds) -> None:
    held = Counter(
        name for seed in seeds(60) for name in agrees_everywhere(isolation_levels.drawn(seed))
    )
    few = seeds.cases / 20
    assert all(few < held[level.name] < seeds.cases - few for level in LEVELS), held


def test_with_read_atomic_one_may_see_a_reader_and_not_what_it_read() -> None:
    txns = [
        Transaction(2, 1, 6, "ok", [("r", "y", 12)]),
        Transaction(0, 3, 12, "ok", [("w", "y", 12)]),  # which had not returned when 1 was called
        Transaction(2, 7, 13, "ok", [("w", "y", 21)]),
        Transaction(1, 8, 20, "ok", [("r", "y", None)]),
    ]
    held = {*agrees_everywhere(txns)}
    assert "strong read atomic" in held
    assert "strong snapshot isolation" not in held


def test_orders_that_are_tried_are_as_good_as_those_that_are_found(
    monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    monkeypatch.setattr(solver, "FEW", 0)
    monkeypatch.setattr(solver, "SWAPS", 0)
    monkeypatch.setattr(solver, "_helpers", lambda level: [])
    levels = [level(name) for name in ("parallel si", "prefix", "si", "serializable")]
    held = Counter(
        name for seed in seeds(40) for name in agrees(isolation_levels.crossed(seed), levels)
    )
    assert all(held[each.name] > seeds.cases / 5 for each in levels), held


def test_longer_histories_have_an_order_or_a_proof(seeds: Seeds) -> None:
    found = set()
    for seed in seeds(SEARCHED):
        txns = isolation_levels.nearly_serial(seed)
        observed, asked = seen(txns), level("serializable")
        unsearched = solver._Search(observed, asked, Unlimited()).verdict(most=0).verdict
        found.add((unsearched, right(txns, observed, asked).verdict))
    assert found == {(Verdict.UNKNOWN, Verdict.VALID), (Verdict.UNKNOWN, Verdict.INVALID)}


class Spent:
    """A budget that has nothing left."""

    def expired(self) -> Finding:
        return Code.TIME_LIMIT.finding("time limit of 1 s")


def test_a_search_that_may_not_go_on_leaves_it_unknown() -> None:
    observed = seen(isolation_levels.nearly_serial(SEARCHED[0]))
    verdict = judge(observed, level("serializable"), Spent())
    assert verdict.verdict == Verdict.UNKNOWN
    assert verdict.cause.code == Code.TIME_LIMIT


def test_compiled_loops_say_what_plain_python_says(
    monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    for seed in seeds(10):
        observed = seen(isolation_levels.drawn(seed, 12))
        for each in LEVELS:
            said = []
            for mode in ("never", "always"):
                monkeypatch.setattr(jit, "MODE", mode)
                verdict = judge(observed, each, Unlimited())
                order = None if verdict.order is None else verdict.order.tolist()
                said.append((verdict.verdict, order, verdict.proof))
            assert said[0] == said[1], each.name


def test_verdicts_do_not_depend_on_how_transactions_are_numbered(seeds: Seeds) -> None:
    for seed in seeds(15):
        one = seen(isolation_levels.drawn(seed))
        other = one.only(Random(seed).sample(range(len(one.happened)), len(one.happened)))
        for each in LEVELS:
            verdict = judge(other, each, Unlimited()).verdict
            assert one.flaws or verdict == judge(one, each, Unlimited()).verdict, each.name


def test_all_levels_at_once_are_judged_as_one_by_one(seeds: Seeds) -> None:
    for seed in seeds(30):
        txns = isolation_levels.drawn(seed)
        observed = seen(txns)
        for each, verdict in judge_all(observed, Unlimited()).items():
            assert verdict.verdict == judge(observed, each, Unlimited()).verdict, each.name
            if verdict.verdict == Verdict.VALID:
                assert isolation_levels.replays(txns, each, verdict.order.tolist())


def test_a_level_is_found_by_its_name_as_others_write_it() -> None:
    for each in LEVELS:
        assert level(each.name) == level(each.name.upper().replace(" ", "-")) == each
    with pytest.raises(ValueError, match="did you mean 'read committed'"):
        level("read comitted")
