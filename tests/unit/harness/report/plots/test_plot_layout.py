"""Tests for plot layout: text fitting, time scales, truncation and overlap avoidance."""

from __future__ import annotations

import xml.etree.ElementTree as ET
from itertools import pairwise
from pathlib import Path
from typing import Any

from hypothesis import given, strategies as st

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import Proof, make_vertices
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, invoke, ok
from weaklink.harness.report.plots import latency, timeline
from weaklink.harness.report.plots.fonts import Font
from weaklink.harness.report.plots.time_scale import build_time_scale
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.swimlanes import index_calls


def svg_text(path: Path) -> str:
    return " ".join(" ".join(ET.parse(path).getroot().itertext()).split())


def test_long_text_is_truncated_or_wrapped_to_width() -> None:
    font = Font(9)
    assert font.truncate("a long text", font.measure("a lon…")) == "a lon…"
    assert font.wrap("one two three", font.measure("one two")) == ["one two", "three"]
    assert font.wrap("0123456789", font.measure("0000") + 1) == ["0123", "4567", "89"]
    assert font.wrap("1 22 33 44", font.measure("22 33"), max_lines=1) == ["1 2…"]


@given(st.lists(st.integers(0, 100 * SECOND), min_size=2, max_size=14, unique=True))
def test_scale_preserves_order_and_minimum_spacing(times: list[int]) -> None:
    time_scale = build_time_scale(times, 100.0, 500.0)
    xs = [time_scale(t) for t in sorted(times)]
    assert abs(xs[0] - 100) < 1e-6 and abs(xs[-1] - 500) < 1e-6
    assert min(b - a for a, b in pairwise(xs)) >= min(0.012, 0.6 / (len(xs) - 1)) * 400 - 1e-6


def test_scale_is_linear_when_all_times_are_distinguishable() -> None:
    even = build_time_scale([0, 10, 20, 35], 0, 70)
    uneven = build_time_scale([0, 10, 1_000_000], 0, 70)
    assert even.is_linear
    assert [round(even(t), 6) for t in (0, 5, 35)] == [0, 10, 70]
    assert not uneven.is_linear


def make_read_history(builder: Any, count: int) -> History:
    for i in range(count):
        type_ = {7: FAIL, 9: INFO}.get(i, "ok")
        builder.add_op(i, "read", None, i * MS, i * MS + MS, type_)
    history: History = builder.build_history()
    return history


def test_latency_plot_reports_downsampling_and_keeps_rare_outcomes(
    builder: Any, tmp_path: Path
) -> None:
    history = make_read_history(builder, 1000)
    latency.plot_latency(tmp_path / "all.svg", history, [])
    latency.plot_latency(tmp_path / "some.svg", history, [], max_points=300)
    assert "1,000 operations" in svg_text(tmp_path / "all.svg")
    assert "102 of 1,000 points shown" in svg_text(tmp_path / "some.svg")
    assert "998 ok, 1 outcome unknown, 1 refused or failed" in svg_text(tmp_path / "some.svg")


def test_timeline_reports_truncation(builder: Any, tmp_path: Path) -> None:
    history = make_read_history(builder, 1000)
    error = Anomaly(
        "",
        Proof(make_vertices((), culprit=history.calls[700].invoke.index)),
        window=(0, 1),
    )
    timeline.plot_timeline(tmp_path / "t.svg", history, [], [error], concurrency=10, max_ops=300)
    assert "300 of 1,000 operations shown: those nearest to the first error" in svg_text(
        tmp_path / "t.svg"
    )
    assert "first error, 0.700 s" in svg_text(tmp_path / "t.svg")


def test_nearest_ops_are_centered_on_the_given_time(builder: Any) -> None:
    calls = make_read_history(builder, 100).calls
    times = [call.invoke.time // MS for call in timeline.select_nearest_calls(calls, 50 * MS, 10)]
    assert times == list(range(times[0], times[0] + 10))
    assert times[0] in (45, 46)
    assert timeline.select_nearest_calls(calls, 0, 10)[0] is calls[0]
    assert timeline.select_nearest_calls(calls, 10**12, 10)[-1] is calls[-1]


def test_large_counterexample_plots_ops_nearest_to_the_violation() -> None:
    history = History([invoke("read", time=i * MS, process=i) for i in range(400)])
    calls = range(0, 400, 2)
    anomaly = Anomaly(
        "",
        Proof(make_vertices(tuple(calls), culprit=200)),
        window=(0, 400 * MS),
    )
    core = ProofView(anomaly, history).select_calls(12)
    assert len(core) == 12 and 200 in core and min(core) == 178


def test_ops_without_index_are_indexed_by_position() -> None:
    read = invoke("read", process=3, time=5)
    calls = index_calls(History([read, ok(read, 7)]))
    assert {i: (call.invoke.index, call.invoke.process) for i, call in calls.items()} == {0: (0, 3)}
