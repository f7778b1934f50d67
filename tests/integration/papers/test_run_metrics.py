"""Tests of the metrics behind the paper claims: rates, gaps, crossovers and dirty reads."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.papers.craq_figures import split_clean_and_dirty_reads
from bench.papers.experiment import (
    ExperimentRun,
    ExperimentRunner,
    MeasurementWindow,
    compute_rate_series,
    longest_gap_ms,
    median_latency_ms,
    ops_per_second,
    select_ok_calls,
)
from bench.papers.message_trace import MessageTrace
from bench.papers.zookeeper_figures import READ_RATIOS, find_crossover
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, invoke, ok
from weaklink.harness.plan.schema import ComponentSpec, Plan

PLAN = Plan("x", ComponentSpec("toy"), ComponentSpec("load"))


def make_run(*calls: tuple[str, int, int, bool]) -> ExperimentRun:
    """Build a run from `(f, start_ms, end_ms, is_ok)` tuples, with one process per call."""
    ops: list[Op] = []
    for process, (f, start_ms, end_ms, is_ok) in enumerate(calls):
        call = invoke(f, process=process, time=start_ms * MS)
        ops += [call, replace(ok(call, 1) if is_ok else fail(call, "busy"), time=end_ms * MS)]
    ops.sort(key=lambda op: op.time)
    numbered = [replace(op, index=i) for i, op in enumerate(ops)]
    return ExperimentRun(PLAN, History(numbered), {}, {}, MessageTrace())


def test_rate_counts_ok_completions_in_the_window() -> None:
    run = make_run(
        ("read", 50, 99, True),  # Completes before the window.
        ("read", 90, 100, True),
        ("write", 90, 110, True),
        ("read", 110, 120, False),
        ("read", 110, 199, True),
        ("read", 150, 200, True),  # Completes after the window.
    )
    window = MeasurementWindow(100 * MS, 200 * MS)
    assert [call.invoke.time for call in select_ok_calls(run, "read", window)] == [
        90 * MS,
        110 * MS,
    ]
    assert ops_per_second(run, "read", window) == 20
    assert median_latency_ms(select_ok_calls(run, "read", window)) == (10 + 89) / 2


def test_series_has_one_rate_per_bucket_midpoint() -> None:
    run = make_run(("read", 0, 10, True), ("read", 0, 50, True), ("read", 0, 250, True))
    assert compute_rate_series(run, "read", 100 * MS, 300 * MS) == [
        (0.05, pytest.approx(20)),
        (pytest.approx(0.15), 0),
        (0.25, pytest.approx(10)),
    ]


def test_longest_gap_includes_window_boundaries() -> None:
    run = make_run(("write", 0, 100, True), ("write", 100, 350, True), ("read", 0, 900, True))
    assert longest_gap_ms(run, "write", MeasurementWindow(0, 400 * MS)) == 250
    assert longest_gap_ms(run, "write", MeasurementWindow(0, 1 * SECOND)) == 650


def test_crossover_is_where_larger_ensemble_becomes_faster() -> None:
    flat = dict.fromkeys(READ_RATIOS, 100.0)
    rising = {ratio: 25.0 if ratio < 0.8 else 400.0 for ratio in READ_RATIOS}
    # The curves cross halfway between 0.6 and 0.8 when throughput is on a log scale.
    assert find_crossover(flat, rising) == pytest.approx(0.7)
    assert find_crossover(rising, flat) is None
    assert find_crossover(flat, {**rising, 0.9: 50.0}) is None


def test_clean_and_dirty_reads_are_distinguished(tmp_path: Path) -> None:
    lab = ExperimentRunner(tmp_path, tmp_path)
    run = lab.simulate("craq-latency", "time_limit=200ms", check=False, trace=True)
    clean, dirty = split_clean_and_dirty_reads(run)
    assert len(clean) > 10 * len(dirty) > 0
    hops = {
        kind: median_latency_ms(calls) / 0.22
        for kind, calls in (("clean", clean), ("dirty", dirty))
    }
    assert 2 < hops["clean"] < 3 and 4 < hops["dirty"] < 5.5
    tail = [call for call in dirty if call.completion and call.completion.node == "n3"]
    assert tail == []


def test_craq_read_throughput_scales_with_chain_length(tmp_path: Path) -> None:
    lab = ExperimentRunner(tmp_path, tmp_path)
    window = MeasurementWindow(40 * MS, 80 * MS)
    tail_only_rate, apportioned_rate = (
        ops_per_second(
            lab.simulate("craq-throughput", "time_limit=80ms", *overrides), "read", window
        )
        for overrides in (("system.apportioned=false",), ("nodes=5",))
    )
    assert 4.8 < apportioned_rate / tail_only_rate < 5.1
