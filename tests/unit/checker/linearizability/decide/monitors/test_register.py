"""The monitor for registers with unique values agrees with brute force."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from tests.support.generators.registers import WRONGLY_FAILED_CAS, Shape, generate_register_history
from tests.support.generators.unique_registers import UniqueRegisterGenerator
from tests.support.oracles.algorithm_agreement import run_search
from tests.support.oracles.linearizability import are_ops_linearizable
from tests.support.oracles.register_certificate import verify_certificate
from tests.support.seeds import Seeds
from weaklink import CasRegisterModel, check
from weaklink.checker.linearizability.decide.monitors import register
from weaklink.checker.linearizability.decide.search.common import run_to_completion
from weaklink.checker.linearizability.decide.search.frontier import frontier_search
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, take_prefix
from weaklink.checker.linearizability.encode.register_values import encode_unique_register


def random_unique_ops(seed: str, max_ops: int = 8) -> list[Operation]:
    ops = UniqueRegisterGenerator(random.Random(seed)).generate(max_ops)
    assert encode_unique_register(CasRegisterModel(), ops) is not None
    return ops


def test_shortest_violating_prefix_agrees_with_brute_force(seeds: Seeds) -> None:
    invalid_count = silent = 0
    for seed in seeds(1000):
        ops = random_unique_ops(f"unique/{seed}")
        end = run_to_completion(register.find_first_violation(CasRegisterModel(), ops))
        expected = are_ops_linearizable(CasRegisterModel(), ops)
        assert (end is None) == expected, ops
        if end is not None:
            invalid_count += 1
            violation = register.explain_violation(CasRegisterModel(), ops, end)
            if violation is None or violation.kind == register.SPURIOUS_CAS_FAILURE:
                silent += 1
            assert not are_ops_linearizable(CasRegisterModel(), take_prefix(ops, end)), ops
            assert are_ops_linearizable(CasRegisterModel(), take_prefix(ops, end - 1)), ops
    assert invalid_count > seeds.case_count / 6
    # Violations caused only by failed CAS operations that report no observed value.
    assert silent > seeds.case_count / 30


@pytest.mark.parametrize(("max_ops", "seed_count"), [(8, 300), (60, 300), (400, 30)])
@pytest.mark.slow
def test_monitor_agrees_with_search_on_long_histories(
    max_ops: int, seed_count: int, seeds: Seeds
) -> None:
    invalid_count = 0
    for seed in seeds(seed_count):
        ops = random_unique_ops(f"kernel/{max_ops}/{seed}", max_ops)
        expected = run_search(frontier_search, CasRegisterModel(), ops)
        end = run_to_completion(register.find_first_violation(CasRegisterModel(), ops))
        assert end == (None if expected.valid else expected.violation_rank), ops
        if end is not None:
            invalid_count += 1
    assert 0.15 < invalid_count / seeds.case_count < 0.9


@pytest.mark.parametrize("invalid_count", [None, WRONGLY_FAILED_CAS])
def test_failed_cas_with_many_clients_matches_certificate(invalid_count: str | None) -> None:
    generated = generate_register_history(
        Shape(5_000, 50, cas=True, unknown=0.005, bad=invalid_count)
    )
    verify_certificate(generated)
    result = check(generated.to_history(), CasRegisterModel, explain=False)
    assert result.verdict == ("invalid" if invalid_count else "valid")
    assert result.data["algorithms"] == {"unique values": 1}


@pytest.mark.slow
def test_counterexamples_are_small_and_non_linearizable(
    seeds: Seeds,
) -> None:
    kinds: Counter[str] = Counter()
    searched = 0
    for seed in seeds(1500):
        ops = random_unique_ops(f"core/{seed}", 14)
        end = run_to_completion(register.find_first_violation(CasRegisterModel(), ops))
        if end is None:
            continue
        violation = register.explain_violation(CasRegisterModel(), ops, end)
        if violation is None:
            searched += 1  # Failed CAS operations that conflict with each other.
            continue
        kinds[violation.kind] += 1
        counterexample = register.standalone_ops(violation, end)
        rechecked = find_violation(counterexample)
        assert rechecked is not None and rechecked.kind == violation.kind, violation
        assert not are_ops_linearizable(CasRegisterModel(), counterexample), violation
        if not any(op.f == "cas" for op in counterexample):
            assert len(counterexample) <= 6, violation
        if violation.kind in (
            register.ORDER_BETWEEN_BLOCKS,
            register.ORDER_WITHIN_BLOCK,
            register.DOUBLE_CAS,
        ):
            for i in range(len(counterexample)):
                reduced = find_violation([*counterexample[:i], *counterexample[i + 1 :]])
                assert reduced is None or reduced.kind != violation.kind, (violation, i)
    assert set(kinds) == {
        register.PHANTOM,
        register.IMPOSSIBLE_CAS_FAILURE,
        register.DOUBLE_CAS,
        register.CAS_CYCLE,
        register.ORDER_WITHIN_BLOCK,
        register.ORDER_BETWEEN_BLOCKS,
        register.SPURIOUS_CAS_FAILURE,
    }
    assert searched < 0.05 * kinds[register.SPURIOUS_CAS_FAILURE]


def test_minimized_counterexample_keeps_writes_that_cas_needs() -> None:
    ops = random_unique_ops("core/126946008", 14)
    end = run_to_completion(register.find_first_violation(CasRegisterModel(), ops))
    assert end is not None
    violation = register.explain_violation(CasRegisterModel(), ops, end)
    assert violation is not None
    counterexample = [ops[i] for i in violation.ops]
    assert sorted(str(op.result) for op in counterexample) == ["(4, 5)", "(6, 7)", "4", "5", "6"]


def find_violation(ops: list[Operation]) -> register.RegisterConflict | None:
    assert encode_unique_register(CasRegisterModel(), ops) is not None
    return register.explain_violation(CasRegisterModel(), ops, FOREVER - 1)
