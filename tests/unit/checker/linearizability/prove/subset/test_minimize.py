"""Counterexample minimization never makes a linearizable history non-linearizable."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.oracles import linearizability
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import Operation, make_optional
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.counterexample import Counterexample
from weaklink.checker.linearizability.prove.irrelevant_ops import drop_irrelevant_ops
from weaklink.checker.linearizability.prove.minimal_subset import verify_counterexample
from weaklink.checker.linearizability.prove.start_states import HistoryCuts
from weaklink.checker.linearizability.prove.subset import minimize
from weaklink.checker.linearizability.prove.subset.bounded_check import BoundedChecker
from weaklink.checker.linearizability.prove.subset.relaxed_search import RelaxedSearch
from weaklink.checker.linearizability.prove.subset.string_abstraction import (
    abstract_model,
    drop_unobservable_ops,
)
from weaklink.harness.history.history import History


def encode_first_key(history: History, model: Any) -> list[Operation]:
    ops = encode_history(history, model, "key").ops_by_key
    return list(ops[0]) if ops else []


def random_cases(
    name: str, seeds: Iterator[int], max_ops: int = 8
) -> Iterator[tuple[random.Random, Any, list[Operation]]]:
    """Yield `(rng, model, ops)` for each seed whose random history is not empty."""
    for seed in seeds:
        rng = random.Random(f"shrink/{name}/{seed}")
        model = MODELS[name]()
        ops = encode_first_key(
            linearizability.SmallHistoryGenerator(rng, model, name).generate(max_ops), model
        )
        if ops:
            yield rng, model, ops


@pytest.mark.parametrize("name", ["register", "cas-register", "kv", "mutex", "kv-append"])
def test_counterexample_verifier_agrees_with_brute_force(name: str, seeds: Seeds) -> None:
    invalid_count = 0
    for _, model, ops in random_cases(name, seeds(60)):
        legal = are_ops_linearizable(model, ops)
        assert verify.is_nonlinearizable(model, ops) is not legal, ops
        if not legal:
            invalid_count += 1
    assert invalid_count > seeds.case_count / 8


@pytest.mark.parametrize("name", ["register", "cas-register"])
def test_dropping_irrelevant_ops_preserves_verdict(name: str, seeds: Seeds) -> None:
    dropped = 0
    for rng, model, all_ops in random_cases(name, seeds(150)):
        ops = [make_optional(t) if rng.random() < 0.5 else t for t in all_ops]
        remaining = drop_irrelevant_ops(model, ops, [model.initial()])
        if len(remaining) < len(ops):
            dropped += 1
        legal = are_ops_linearizable(model, ops)
        assert are_ops_linearizable(model, remaining) is legal, (ops, remaining)
    assert dropped > seeds.case_count / 8


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex"])
def test_keeping_only_some_responses_causes_no_false_positive(name: str, seeds: Seeds) -> None:
    counterexamples = 0
    for rng, model, ops in random_cases(name, seeds(100)):
        if not are_ops_linearizable(model, ops):
            continue
        required = [t for t in ops if t.is_certain]
        if not required:
            continue
        kept = rng.sample(required, rng.randint(1, len(required)))
        counterexample = minimize.build_counterexample(HistoryCuts(model, ops), kept)
        assert any(
            are_ops_linearizable(model, counterexample.ops, s) for s in counterexample.start_states
        ), (ops, counterexample)
        counterexamples += counterexample.starts_mid_history
    assert counterexamples > seeds.case_count / 8


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex"])
def test_bounded_check_tries_every_start_state(name: str, seeds: Seeds) -> None:
    count = {True: 0, False: 0}
    for rng, model, ops in random_cases(name, seeds(100)):
        starts = HistoryCuts(model, ops).cut_at(0).start_states
        starts = rng.sample(starts, rng.randint(1, len(starts)))
        legal = any(are_ops_linearizable(model, ops, s) for s in starts)
        checker = BoundedChecker(UnlimitedBudget(), 10**6)
        assert checker.is_nonlinearizable(model, Counterexample(ops, starts, 0)) is (not legal), (
            starts,
            ops,
        )
        for start in starts:
            alone = checker.is_nonlinearizable(model, Counterexample(ops, [start], 0))
            assert alone is (not are_ops_linearizable(model, ops, start))
        count[legal] += 1
    assert min(count.values()) > seeds.case_count / 10


def is_linearizable_without_optional_ops(
    model: Any, start: Any, counterexample: Counterexample
) -> bool:
    """Return whether the oracle finds a linearization after omitting some optional ops."""
    out = [t.op_id for t in counterexample.ops if t.op_id in counterexample.optional_ids]
    for size in range(len(out) + 1):
        for omitted in itertools.combinations(out, size):
            if are_ops_linearizable(
                model, [t for t in counterexample.ops if t.op_id not in omitted], start
            ):
                return True
    return False


@pytest.mark.parametrize("name", ["register", "cas-register", "kv", "mutex", "kv-append"])
@pytest.mark.parametrize(
    "minimizer", [minimize.minimize_counterexample, minimize.minimize_by_rechecking]
)
@pytest.mark.slow
def test_every_counterexample_is_non_linearizable(name: str, minimizer: Any, seeds: Seeds) -> None:
    """The oracle finds no linearization from any of the counterexample's start states."""
    counterexamples = 0
    for _, model, ops in random_cases(name, seeds(100), 10):
        if are_ops_linearizable(model, ops):
            continue
        last = max((t for t in ops if t.is_certain), key=lambda t: t.ret)
        counterexample = minimizer(HistoryCuts(model, ops), last, UnlimitedBudget())
        assert last.op_id in {t.op_id for t in counterexample.ops}
        for start in counterexample.start_states:
            assert not is_linearizable_without_optional_ops(model, start, counterexample), (
                ops,
                counterexample,
            )
        assert verify_counterexample(model, counterexample)
        counterexamples += 1
    assert counterexamples > seeds.case_count / 8


@pytest.mark.parametrize("name", ["register", "cas-register", "mutex"])
def test_relaxed_search_linearizes_any_subset_of_valid_history(name: str, seeds: Seeds) -> None:
    """This holds from any cut point, whichever responses are kept."""
    tried = 0
    for rng, model, ops in random_cases(name, seeds(100)):
        if not are_ops_linearizable(model, ops) or not any(t.is_certain for t in ops):
            continue
        cuts = HistoryCuts(model, ops)
        rank = rng.choice([-1, rng.choice(ops).call])
        cut = cuts.cut_at(rank)
        after = [t for t in ops if t.is_certain and t.call >= rank]
        if not cut.start_states or not after:
            continue
        tried += 1
        kept = rng.sample(after, rng.randint(1, len(after)))
        search = RelaxedSearch(model, cut, cuts.is_observer)
        assert search.find_order(kept) is not None, (
            rank,
            kept,
            ops,
        )
    assert tried > seeds.case_count / 8


def find_anchored_counterexample(
    model: Any, ops: list[Operation], last: Operation
) -> Counterexample | None:
    shrinker = minimize.CounterexampleFinder(HistoryCuts(model, ops), last, UnlimitedBudget())
    return shrinker.find_smallest(shrinker.anchor_seeds(), minimize.MAX_ADDED_OPS_WITH_ANCHOR)


@pytest.mark.slow
def test_valid_string_history_has_no_anchored_counterexample(seeds: Seeds) -> None:
    tried = 0
    for _, model, ops in random_cases("kv-append", seeds(100), 12):
        if are_ops_linearizable(model, ops):
            for last in (t for t in ops if t.is_certain):
                assert find_anchored_counterexample(model, ops, last) is None, (ops, last)
                tried += 1
    assert tried > seeds.case_count


def test_anchored_string_counterexample_is_non_linearizable(seeds: Seeds) -> None:
    cut = 0
    for _, model, ops in random_cases("kv-append", seeds(100), 10):
        if are_ops_linearizable(model, ops):
            continue
        counterexample = find_anchored_counterexample(model, ops, max(ops, key=return_rank))
        if counterexample is not None:
            assert not is_linearizable_without_optional_ops(
                model, counterexample.start_states[0], counterexample
            ), (ops, counterexample)
            cut += counterexample.starts_mid_history
    assert cut > seeds.case_count / 8


def return_rank(op: Operation) -> int:
    """Return the rank at which `op` returned, or -1 if it is indeterminate."""
    return op.ret if op.is_certain else -1


def test_merging_unobserved_strings_preserves_verdict(seeds: Seeds) -> None:
    for _, model, ops in random_cases("kv-append", seeds(100)):
        alike = abstract_model(model, ops)
        assert are_ops_linearizable(alike, ops, "") is are_ops_linearizable(model, ops, ""), ops


def test_dropping_ops_on_unobserved_strings_preserves_verdict(seeds: Seeds) -> None:
    dropped = 0
    for rng, model, all_ops in random_cases("kv-append", seeds(150)):
        ops = [make_optional(t) if rng.random() < 0.5 else t for t in all_ops]
        optional = frozenset(t.op_id for t in ops if not t.is_certain)
        remaining = drop_unobservable_ops(
            model, Counterexample(ops, [""], optional_ids=optional)
        ).ops
        if len(remaining) < len(ops):
            dropped += 1
        assert are_ops_linearizable(model, remaining, "") is are_ops_linearizable(model, ops, ""), (
            ops,
            remaining,
        )
    assert dropped > seeds.case_count / 8


def test_unobserved_values_share_one_start_state() -> None:
    model = MODELS["register"]()
    ops = [Operation("read", None, 3, 0, 1, 0), Operation("write", 4, 4, 2, 3, 1)]
    starts = HistoryCuts(model, ops).cut_at(0).start_states
    assert [repr(s[0]) for s in starts] == ["3", "another value"]


def test_minimized_subset_is_sufficient_and_minimal(seeds: Seeds) -> None:
    for seed in seeds(100):
        rng = random.Random(seed)
        sufficient_sets = [set(rng.sample(range(30), rng.randrange(6))) for _ in range(3)]

        def is_enough(kept: list[int], sufficient_sets: list[set[int]] = sufficient_sets) -> bool:
            return any(subset.issubset(kept) for subset in sufficient_sets)

        kept = minimize_subset(range(30), is_enough)
        assert kept == sorted(kept) and is_enough(kept)
        assert not any(is_enough([i for i in kept if i != out]) for out in kept)
        assert is_enough(minimize_subset(range(30), is_enough, max_chunks=1))
