"""The checkers `increments` and `transfers`, and the rule that they share."""

from __future__ import annotations

from collections import Counter
from itertools import chain, islice
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.generators.sums import check_as, simulate_requests
from tests.support.oracles.sums import are_all_pairs_explained, is_pair_explained, list_subset_sums
from tests.support.seeds import Seeds
from weaklink.checker.properties.sum_changes import Amount, find_unexplained_change
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, OK, Op, invoke
from weaklink.workloads.counter import DISTINCT_AMOUNTS


def run_counter(
    rng: Random, adds: int, reads: int, error_rate: float, max_latency: int = 4
) -> tuple[list[Amount], list[Amount]]:
    """Return the adds and reads of a counter that miscounts with the given probability."""
    requests: list[tuple[str, Any]] = [("add", rng.randint(-4, 20)) for _ in range(adds)]
    requests += [("read", None)] * reads
    rng.shuffle(requests)
    total = 0

    def execute(f: str, amount: Any) -> int:
        nonlocal total
        total += (amount or 0) * (rng.choice((0, 2)) if rng.random() < error_rate else 1)
        return total + (rng.randint(-3, 3) if rng.random() < error_rate else 0)

    calls = simulate_requests(requests, execute, rng, max_latency=max_latency).calls
    return (
        [Amount(call, call.invoke.value) for call in calls if call.invoke.f == "add"],
        [Amount(call, call.result) for call in calls if call.invoke.f == "read"],
    )


def run_in_turn(*steps: tuple[str, Any] | tuple[str, Any, str]) -> History:
    """Return a history without overlaps, from `(f, value)` or `(f, value, outcome)` steps."""
    ops: list[Op] = []
    for process, (f, value, *outcome) in enumerate(steps):
        call = invoke(f, None if f == "read" else value, process=process)
        ops += [call, replace(call, type=outcome[0] if outcome else OK, value=value)]
    return History([replace(op, index=index, time=index) for index, op in enumerate(ops)])


def find_code(history: History, model: str) -> str:
    result = check_as(history, model)
    return result.findings[0].code if result.findings else result.verdict


def test_verdict_on_five_reads_is_that_of_the_oracle(seeds: Seeds) -> None:
    verdicts = Counter[bool]()
    for seed in seeds(250):
        adds, reads = run_counter(Random(seed), 7, 5, error_rate=0.12)
        change = find_unexplained_change(adds, reads)
        assert (change is None) == are_all_pairs_explained(adds, reads)
        verdicts[change is None] += 1
    assert len(verdicts) == 2 or verdicts.total() < 20


def test_violation_in_a_longer_history_is_a_proof(seeds: Seeds) -> None:
    for seed in seeds(30):
        adds, reads = run_counter(Random(seed), 14, 90, error_rate=0.01)
        if change := find_unexplained_change(adds, reads):
            assert not is_pair_explained(adds, change.before, change.after)
            possible = [update.value for update in change.possible]
            assert change.after.value - change.expected not in list_subset_sums(possible)


@pytest.mark.parametrize("max_latency", [0, 6, 60])
def test_linearizable_counter_has_no_violation(max_latency: int, seeds: Seeds) -> None:
    for seed in seeds(5):
        adds, reads = run_counter(Random(seed), 80, 100, 0, max_latency)
        assert find_unexplained_change(adds, reads) is None


def test_counter_that_goes_back_is_within_jepsens_bounds() -> None:
    history = run_in_turn(("add", 1, INFO), ("add", 1), ("read", 2), ("read", 1))
    assert find_code(history, "jepsen:counter") == "valid"
    assert find_code(history, "increments") == "counter-decreased"


def test_read_out_of_bounds_is_reported_once() -> None:
    history = run_in_turn(("add", 1), ("read", 1), ("read", 0))
    assert find_code(history, "jepsen:counter") == "counter-too-low"
    assert find_code(history, "increments") == "valid"


@pytest.mark.parametrize(
    ("outcome", "count", "times", "code"),
    [
        (OK, 20, 1, "valid"),
        (INFO, 20, 0, "valid"),
        (INFO, 20, 1, "valid"),
        (OK, 1, 0, "counter-too-low"),
        (OK, 1, 2, "counter-unexplained"),
        (OK, 20, 2, "counter-unexplained"),
        (INFO, 1, 2, "counter-unexplained"),
        (INFO, 20, 2, "counter-unexplained"),
    ],
)
def test_hundreds_of_unknown_outcomes_hide_no_miscount(
    outcome: str, count: int, times: int, code: str
) -> None:
    amounts = chain(*DISTINCT_AMOUNTS)
    unknown = list(islice(amounts, 0, 3000, 10))
    total = sum(unknown[::3])
    steps: list[Any] = [*(("add", amount, INFO) for amount in unknown), ("read", total)]
    last = list(islice(amounts, count))
    steps += [*(("add", amount, outcome) for amount in last), ("read", total + times * sum(last))]
    history = run_in_turn(*steps)
    assert find_code(history, "jepsen:counter") == "valid"
    assert find_code(history, "increments") == code


def test_unknown_add_explains_only_one_change() -> None:
    reads = [("read", 7)] * 10
    history = run_in_turn(("read", 0), ("add", 7, INFO), ("add", 9, INFO), *reads, ("read", 14))
    assert find_code(history, "increments") == "counter-unexplained"


def transfer(source: int, target: int, amount: int) -> dict[str, int]:
    return {"from": source, "to": target, "amount": amount}


@pytest.mark.parametrize(
    ("balances", "code"),
    [
        ([5, 15], "valid"),
        ([3, 17], "valid"),
        ([10, 10], "bank-unexplained-balance"),
        ([8, 12], "bank-unexplained-balance"),
        ([0, 20], "bank-unexplained-balance"),
    ],
)
def test_transfer_stays_visible(balances: list[int], code: str) -> None:
    history = run_in_turn(
        ("read", [10, 10]),
        ("transfer", transfer(0, 1, 2), INFO),
        ("transfer", transfer(0, 1, 5)),
        ("read", balances),
    )
    assert find_code(history, "bank") == "valid"
    assert find_code(history, "transfers") == code


def test_transfer_without_an_amount_gives_no_verdict() -> None:
    history = run_in_turn(("transfer", {"from": 0, "to": 1}), ("read", [1, 1]))
    assert find_code(history, "transfers") == "malformed-history"


def run_bank(rng: Random, loss_rate: float) -> History:
    requests: list[tuple[str, Any]] = [("read", None)] * 5
    for _ in range(7):
        source, target = rng.sample(range(3), 2)
        requests.append(("transfer", transfer(source, target, rng.randint(1, 9))))
    rng.shuffle(requests)
    balances = [10, 10, 10]

    def execute(f: str, value: Any) -> list[int]:
        if value and rng.random() >= loss_rate:
            balances[value["from"]] -= value["amount"]
            balances[value["to"]] += value["amount"]
        return list(balances)

    return simulate_requests(requests, execute, rng)


@pytest.mark.parametrize("loss_rate", [0, 0.3])
def test_bank_verdict_is_that_of_the_oracle(loss_rate: float, seeds: Seeds) -> None:
    for seed in seeds(100):
        history = run_bank(Random(seed), loss_rate)
        is_valid = True
        for account in range(3):
            updates = [
                Amount(call, sign * call.invoke.value["amount"])
                for call in history.calls
                for side, sign in (("from", -1), ("to", 1))
                if call.invoke.value and call.invoke.value[side] == account
            ]
            reads = [Amount(c, c.result[account]) for c in history.calls if c.invoke.f == "read"]
            is_valid &= are_all_pairs_explained(updates, reads)
        assert is_valid or loss_rate
        assert (check_as(history, "transfers").verdict == "valid") == is_valid
