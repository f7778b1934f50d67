"""The `limits` check."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import MS, build_history, fault_op, keyed_op, pending_op
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.limits import LimitChecker
from weaklink.harness.base.options import convert_options
from weaklink.harness.interfaces.performance import PerformanceLimit, RunPhase

FAULT = [
    *fault_op(3_000, "kill", fault="kill", state="installed", targets=["n1"]),
    *fault_op(5_999, "start", fault="kill", state="healed"),
]
READS = [keyed_op(at, at + 1, 0, "read") for at in range(0, 10_000, 100)]
GENEROUS_BOUNDS = [
    {"p50": "1h"},
    {"max_latency": "1h"},
    {"max_outage": "1h"},
    {"min_throughput": 1},
]


def check(rows: list[Any], **keys: Any) -> str:
    checker = LimitChecker([convert_options(PerformanceLimit, keys)], 10_000 * MS)
    result = checker.check(build_history(*rows), UnlimitedBudget())
    assert result.verdict != "unknown" or result.findings[0].remedy
    return result.verdict


def failed_write(at: int, process: int = 1) -> list[Any]:
    return keyed_op(at, at + 1, process, "write", outcome="fail", error="unavailable")


@pytest.mark.parametrize("bound", GENEROUS_BOUNDS)
def test_operation_that_is_never_served_breaches_every_limit(bound: dict[str, Any]) -> None:
    for phase in RunPhase:
        for write in (failed_write(50), pending_op(50, 1, "write", 1)):
            assert check([FAULT, write], phase=phase.value, **bound) == "invalid"
            rows = [FAULT, write, *READS]
            assert check(rows, phase=phase.value, operation="write", **bound) == "invalid"
            assert check(rows, phase=phase.value, operation="read", **bound) == "valid"


@pytest.mark.parametrize("bound", GENEROUS_BOUNDS)
def test_limit_without_a_measurement_is_unknown(bound: dict[str, Any]) -> None:
    assert check([], **bound) == "unknown"
    assert check(READS, operation="write", **bound) == "unknown"
    assert check(READS, phase="during", **bound) == "unknown"
    rows = [FAULT, *READS, keyed_op(50, 51, 1, "write")]
    assert check(rows, operation="write", phase="during", **bound) == "unknown"


def test_breach_does_not_hide_a_limit_that_was_not_measured() -> None:
    limits = [PerformanceLimit(p50=1), PerformanceLimit(operation="write", p50=MS)]
    result = LimitChecker(limits, 10_000 * MS).check(build_history(*READS), UnlimitedBudget())
    assert result.verdict == "invalid" and [gap.code for gap in result.gaps] == ["check-skipped"]


def test_latency_verdict_agrees_with_counting_late_requests(seeds: Seeds) -> None:
    for seed in seeds(100):
        rng = Random(seed)
        bound, percent, needed = rng.choice([("p50", 50, 5), ("p95", 95, 20), ("p99", 99, 100)])
        count = rng.randint(2, 2 * needed)
        late = rng.randint(0, min(count - 1, 5))
        rows = [READS[0]]
        for process in range(1, count + 1):
            if process > late:
                rows.append(keyed_op(10, 20, process, "write"))
            else:
                slow_write = keyed_op(10, 21, process, "write")
                rows.append(rng.choice([slow_write, failed_write(10, process)]))

        expected = "valid" if count >= needed else "unknown"
        if 100 * late > (100 - percent) * max(count, needed):
            expected = "invalid"
        assert check(rows, operation="write", **{bound: "10ms"}) == expected


def test_throughput_counts_the_completions_within_the_phase() -> None:
    assert check([FAULT, *READS], phase="during", min_throughput=10) == "valid"
    assert check([FAULT, *READS], phase="during", min_throughput=10.1) == "invalid"
    held = [keyed_op(4_000, 6_100, process, "write") for process in range(1, 30)]
    rows = [FAULT, *READS, *held]
    assert check(rows, operation="write", phase="during", min_throughput=2) == "unknown"
    assert check(rows, operation="write", phase="during", min_throughput=20) == "invalid"


@pytest.mark.parametrize(
    ("write_ms", "verdicts"),
    [(150, ["valid", "invalid", "invalid"]), (151, ["unknown", "unknown", "invalid"])],
)
def test_imprecise_throughput_decides_only_if_it_is_far_too_low(
    write_ms: int, verdicts: list[str]
) -> None:
    rows = [FAULT, *READS, keyed_op(4_000, 4_000 + write_ms, 1, "write")]
    for required, verdict in zip((10, 20, 21), verdicts, strict=True):
        assert check(rows, operation="read", phase="during", min_throughput=required) == verdict


@pytest.mark.parametrize(
    ("phase", "length_ms"), [("before", 100), ("during", 4_100), ("after", 1_000), ("all", 4_100)]
)
def test_outage_counts_for_each_phase_that_it_overlaps(phase: str, length_ms: int) -> None:
    times = [(1_000, 1_001), (2_900, 7_000), (8_000, 8_001)]
    rows = [FAULT, *READS, *(keyed_op(start, end, 1, "write") for start, end in times)]
    assert check(rows, phase=phase, max_outage=f"{length_ms}ms") == "valid"
    assert check(rows, phase=phase, max_outage=f"{length_ms - 1}ms") == "invalid"
    assert check(rows, phase=phase, operation="read", max_outage="1ms") == "valid"


def test_start_up_and_final_reads_have_no_latency() -> None:
    rows = [keyed_op(0, 900, 1, "read"), *READS[10:], keyed_op(15_000, 16_000, 1, "read")]
    assert check(rows, max_latency="1ms") == "valid"
    assert check([*rows, keyed_op(9_999, 11_000, 2, "read")], max_latency="1s") == "invalid"


@pytest.mark.parametrize("bound", [{"p50": "1ms"}, {"max_outage": "100ms"}, {"min_throughput": 5}])
@pytest.mark.parametrize(
    ("startup_ms", "verdict"), [(500, "valid"), (4_900, "valid"), (5_000, "unknown")]
)
def test_run_that_was_mostly_start_up_meets_no_limit(
    bound: dict[str, Any], startup_ms: int, verdict: str
) -> None:
    reads = READS[startup_ms // 100 :]
    refused = [
        keyed_op(at, at + 1, 1, "read", outcome="fail", error="unavailable")
        for at in range(0, startup_ms, 50)
    ]
    held = keyed_op(0, startup_ms, 1, "read")
    lost = keyed_op(0, startup_ms, 1, "read", outcome="fail", error="timeout")
    for rows in ([*refused, *reads], [held, *reads], [lost, *READS]):
        assert check(rows, **bound) == verdict
    assert check(reads, **bound) == "valid"  # No client was waiting.


def test_long_start_up_hides_no_breach_and_can_be_an_acceptable_outage() -> None:
    rows = [keyed_op(0, 8_000, 1, "read"), *READS[80:]]
    assert check(rows, p50="1us") == "invalid"
    assert check(rows, max_outage="8s") == "valid"
    assert check(rows, max_outage="7999ms") == "unknown"
