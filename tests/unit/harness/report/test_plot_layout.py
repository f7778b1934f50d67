"""Tests for plot layout: text fitting, time scales, truncation and overlap avoidance."""

from __future__ import annotations

import xml.etree.ElementTree as ET
from itertools import combinations, pairwise
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, strategies as st
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.checker import Anomaly, DependencyEdge
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import FAIL, INFO, invoke, ok
from weaklink.harness.report.plots import anomaly as picture, dependency_graph, latency, timeline
from weaklink.harness.report.plots.anomaly import compute_time_window
from weaklink.harness.report.plots.canvas import (
    build_time_scale,
    measure_text,
    truncate_to_width,
    wrap_to_width,
)
from weaklink.harness.report.plots.swimlanes import (
    MAX_COUNTEREXAMPLE_OPS,
    MAX_LANES,
    index_calls,
    lay_out_lanes,
    select_counterexample_ops,
    select_plot_calls,
)


def svg_text(path: Path) -> str:
    return " ".join(" ".join(ET.parse(path).getroot().itertext()).split())


def test_long_text_is_truncated_or_wrapped_to_width() -> None:
    assert truncate_to_width("a long text", measure_text("a lon…", 9), 9) == "a lon…"
    assert wrap_to_width("one two three", measure_text("one two", 9), 9) == ["one two", "three"]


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


def test_labels_in_a_lane_do_not_overlap(example_anomaly: tuple[History, Anomaly]) -> None:
    history, anomaly = example_anomaly
    calls = index_calls(history)
    span = compute_time_window(anomaly, calls)
    core = frozenset({*anomaly.counterexample, anomaly.violating_op})
    selected = select_plot_calls(anomaly, calls, span)
    time_scale = build_time_scale(span, 130.0, 590.0)
    swimlanes = lay_out_lanes(selected, core, time_scale, 126.0, 600.0)
    assert len(swimlanes) <= max(MAX_LANES, len(anomaly.counterexample))
    for lane in swimlanes:
        texts = [
            (
                bar.text_row,
                bar.text_x - measure_text(bar.text, 9) / 2,
                bar.text_x + measure_text(bar.text, 9) / 2,
            )
            for bar in lane.bars
            if bar.text
        ]
        for (row, a, b), (other_row, c, d) in combinations(texts, 2):
            assert row != other_row or b <= c or d <= a
    labeled_ops = {bar.call.invoke.index for lane in swimlanes for bar in lane.bars if bar.text}
    assert core <= labeled_ops


def test_nodes_of_the_graph_do_not_overlap(example_anomaly: tuple[History, Anomaly]) -> None:
    history, anomaly = example_anomaly
    calls = index_calls(history)
    nodes = dependency_graph.select_graph_nodes(anomaly, calls)
    area = (640.0, 140.0, 990.0, 400.0)
    cycle_length = len(dependency_graph.find_shortest_cycle(anomaly))
    boxes = dependency_graph.lay_out_nodes(nodes, anomaly.edges, calls, cycle_length, area)
    assert set(boxes) == set(nodes)
    assert all(a.overlap_area(b) == 0 for a, b in combinations(boxes.values(), 2))
    assert all(box.x - box.w / 2 >= 640 and box.x + box.w / 2 <= 990 for box in boxes.values())


def test_cycle_includes_the_violating_op() -> None:
    pairs = [(1, 2), (2, 1), (2, 3), (3, 4), (4, 2)]
    edges = tuple(DependencyEdge(a, b, "rt") for a, b in pairs)
    anomaly = Anomaly(
        "", violating_op=4, counterexample=(1, 2, 3, 4), window_ops=(), window=(0, 1), edges=edges
    )
    assert dependency_graph.find_shortest_cycle(anomaly) == [2, 3, 4]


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
        violating_op=history.calls[700].invoke.index,
        counterexample=(),
        window_ops=(),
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
    calls = {i: Call(invoke("read", time=i * MS, process=i), None) for i in range(0, 400, 2)}
    anomaly = Anomaly(
        "",
        violating_op=200,
        counterexample=tuple(calls),
        window_ops=tuple(calls),
        window=(0, 400 * MS),
    )
    core = select_counterexample_ops(anomaly, calls)
    assert len(core) == MAX_COUNTEREXAMPLE_OPS and 200 in core and min(core) == 178
    assert 200 in dependency_graph.select_graph_nodes(anomaly, calls)
    assert len(dependency_graph.select_graph_nodes(anomaly, calls)) == dependency_graph.MAX_NODES


def test_ops_without_index_are_indexed_by_position() -> None:
    read = invoke("read", process=3, time=5)
    calls = index_calls(History([read, ok(read, 7)]))
    assert {i: (call.invoke.index, call.invoke.process) for i, call in calls.items()} == {0: (0, 3)}


@pytest.mark.slow
def test_real_time_edge_is_plotted_once(tmp_path: Path, stale_read_anomaly: Any) -> None:
    history, anomaly = stale_read_anomaly
    old, new, _ = anomaly.counterexample
    with_duplicate_edge = replace(
        anomaly, edges=(*anomaly.edges, DependencyEdge(old, new, "rt", "so it was"))
    )
    picture.plot_anomaly(
        tmp_path / "a.svg", with_duplicate_edge, index_calls(history), [], title="t", png=False
    )
    text = svg_text(tmp_path / "a.svg")
    assert "so it was" not in text
    assert "write 4 returned before write" in text


def test_failed_and_indeterminate_reads_are_not_plotted(builder: Any) -> None:
    core = [builder.add_op(0, "write", 1, 0, MS), builder.add_op(1, "read", None, 8 * MS, 9 * MS)]
    builder.add_op(2, "write", 2, 2 * MS, 3 * MS, INFO)
    for process, op_type in enumerate((INFO, FAIL), 3):
        builder.add_op(process, "read", None, 2 * MS, 3 * MS, op_type)
    history = builder.build_history()
    anomaly = builder.build_anomaly(history, core, core[1], [], "")
    calls = index_calls(history)
    selected = select_plot_calls(anomaly, calls, compute_time_window(anomaly, calls))
    assert [call.invoke.process for call in selected] == [0, 2, 1]


@pytest.mark.slow
def test_no_arrow_runs_behind_a_box(builder: Any) -> None:
    add = builder.add_op(0, "add", 353, 0, MS)
    reads = [
        builder.add_op(i, "elements", None, 2 * MS, 3 * MS, result=list(range(100, 140)))
        for i in range(1, dependency_graph.MAX_NODES)
    ]
    history = builder.build_history()
    area = (634.0, 150.0, 986.0, 430.0)
    for count in range(2, len(reads) + 1):
        edges = [(add, read, "rt", "353 is missing") for read in reads[:count]]
        anomaly = builder.build_anomaly(history, [add, *reads[:count]], reads[0], edges, "")
        boxes = dependency_graph.lay_out_nodes(
            anomaly.counterexample, anomaly.edges, index_calls(history), 0, area
        )
        curves = dependency_graph._route_edges(anomaly.edges, boxes, area)
        for edge, curve in zip(anomaly.edges, curves, strict=True):
            others = [box for at, box in boxes.items() if at not in (edge.source, edge.target)]
            assert not any(
                box.contains(p) for box in others for p in dependency_graph._subdivide(curve, 20)
            )
