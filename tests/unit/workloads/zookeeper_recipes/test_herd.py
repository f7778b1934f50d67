"""Tests that the lock recipes send exactly the predicted number of messages."""

from __future__ import annotations

from random import Random

import pytest

from bench.bugs.zookeeper_recipes import VARIANTS
from tests.support.fakes.recipe_runner import run_recipe
from tests.support.options import build_workload, invalid_paths
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.zookeeper.recipes.herd_effect import expected_message_count
from weaklink.harness.base.durations import parse_duration
from weaklink.harness.base.options import convert_options
from weaklink.harness.cli.summary import format_checks
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.workloads.zookeeper_recipes.lock import HerdOptions, herd


def run_and_count_messages(kind: str, n: int, **options: object) -> CheckResult:
    workload = build_workload(herd, nodes=("n1",), rng=Random(1), kind=kind, **options)
    history, env = run_recipe(workload, seconds=60, concurrency=n, rate=1e6, session_timeout_s=1000)
    result: CheckResult = workload.checkers["messages"].check(history, UnlimitedBudget())
    assert result.data["events"] == sum(env.server.event_counts.values())
    return result


@pytest.mark.parametrize("n", [1, 2, 10, 30])
def test_simple_lock_sends_a_message_for_every_pair_of_clients(n: int):
    result = run_and_count_messages("simple", n)
    assert result.verdict == "valid"
    expected = {
        "n": n,
        "requests": n * n + n,
        "events": n * (n - 1) // 2,
        "messages": expected_message_count("simple", n),
        "expected": expected_message_count("simple", n),
    }
    assert result.data.items() >= expected.items()


@pytest.mark.parametrize("n", [1, 2, 10, 30])
def test_scalable_lock_sends_six_messages_for_every_client(n: int):
    result = run_and_count_messages("scalable", n)
    assert result.verdict == "valid"
    expected = {
        "n": n,
        "requests": 5 * n - 2,
        "events": n - 1,
        "messages": expected_message_count("scalable", n),
        "expected": expected_message_count("scalable", n),
    }
    assert result.data.items() >= expected.items()


def test_message_counts_for_100_and_1000_clients():
    assert [expected_message_count("simple", n) for n in (100, 1000)] == [15_050, 1_500_500]
    assert [expected_message_count("scalable", n) for n in (100, 1000)] == [597, 5_997]


def test_watch_lowest_variant_exceeds_scalable_message_count():
    workload = VARIANTS["watch-lowest"].apply(
        build_workload(herd, nodes=("n1",), rng=Random(1), kind="scalable")
    )
    history, _ = run_recipe(workload, seconds=60, concurrency=10, rate=1e6, session_timeout_s=1000)
    result = workload.checkers["messages"].check(history, UnlimitedBudget())
    assert result.verdict == "invalid"
    assert result.data["events"] == 45
    assert "not 57" in result.message


def test_exact_count_is_stated_with_its_formula_on_the_command_line():
    result = run_and_count_messages("simple", 30)
    statement = (
        "1,365 messages (930 requests + 435 watch events), which is 1.5 n^2 + 0.5 n for n = 30"
    )
    assert result.data["statement"] == statement
    check_result = CheckOutcome(Verdict.VALID, Verdict.VALID, data=result.data)
    assert format_checks({"messages": check_result}) == [f"messages  valid: {statement}"]


@pytest.mark.parametrize("kind", ["simple", "scalable"])
def test_run_too_short_for_all_acquires_ends_as_unknown(kind: str):
    workload = build_workload(herd, nodes=("n1",), rng=Random(1), kind=kind, hold_time="1s")
    history, _ = run_recipe(workload, seconds=3, concurrency=10, rate=1e6, session_timeout_s=1000)
    result = workload.checkers["messages"].check(history, UnlimitedBudget())
    assert result.verdict == "unknown"
    assert "statement" not in result.data
    assert max(op.time for op in history.ops) < parse_duration("3m")


def test_acquire_respects_retry_timeout():
    workload = build_workload(
        herd, nodes=("n1",), rng=Random(1), hold_time="1s", retry_timeout="5s"
    )
    history, _ = run_recipe(workload, seconds=60, concurrency=10, rate=1e6, session_timeout_s=1000)
    busy = [op for op in history.ops if op.f == "acquire" and op.type == "fail"]
    assert busy
    assert {op.error[0] for op in busy} == {"busy"}
    assert workload.checkers["messages"].check(history, UnlimitedBudget()).verdict == "unknown"


def test_hold_time_too_short_for_exact_count_is_rejected() -> None:
    assert invalid_paths(convert_options, HerdOptions, {"hold_time": "49ms"}) == ["hold_time"]
