"""Tests for the anomaly page: embedded data, HTML escaping, size limits and JavaScript layout."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Callable, Iterator
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.anomalies import (
    AnomalyBuilder,
    many_processes_example,
    stale_read_example,
)
from weaklink import check
from weaklink.harness.analysis.fault_intervals import find_fault_intervals
from weaklink.harness.base.durations import MS
from weaklink.harness.contracts.checker import Anomaly
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO
from weaklink.harness.report.html import anomaly_page
from weaklink.harness.report.html.anomaly_page import (
    MAX_OPS,
    choose_linearization_points,
    render_anomaly_page,
)
from weaklink.harness.report.html.run_page import TEMPLATES_DIR
from weaklink.harness.report.plots.swimlanes import index_calls

HTML_INJECTION = "</script><script>alert(1)</script>\"'<!--\u2028 &amp; ü ∀"


class ScriptCollector(HTMLParser):
    """A parser that collects tags with their attributes, and the text of each script."""

    def __init__(self) -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.scripts: list[str] = []
        self._in_script = False

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))
        self._in_script = tag == "script"
        if self._in_script:
            self.scripts.append("")

    def handle_endtag(self, tag: str) -> None:
        self._in_script = False

    def handle_data(self, data: str) -> None:
        if self._in_script:
            self.scripts[-1] += data


def render_page(history: History, anomaly: Anomaly) -> str:
    source = anomaly_page.build_page_context(
        history, index_calls(history), find_fault_intervals(history)
    )
    return render_anomaly_page(
        anomaly_page.AnomalyPageInfo("Not linearizable", Path("x.html")), anomaly, source
    )


def parse_page(text: str) -> ScriptCollector:
    parser = ScriptCollector()
    parser.feed(text)
    return parser


def embedded_data(text: str) -> dict[str, Any]:
    page_data: dict[str, Any] = json.loads(parse_page(text).scripts[0])
    return page_data


def first_anomaly(history: History, model: str) -> Anomaly:
    return check(history, model).anomalies[0]


def make_stale_read(value: Any = 4) -> tuple[History, Anomaly]:
    """Return a history with a partition and a stale read, and the checker's anomaly for it."""
    b = AnomalyBuilder()
    b.add_fault(
        "start-partition", 50 * MS, {"fault": "partition", "state": "installed", "description": "x"}
    )
    b.add_op(0, "write", value, 1 * MS, 2 * MS, node="n1")
    b.add_op(1, "write", 7, 30 * MS, 90 * MS)
    b.add_op(3, "read", None, 100 * MS, 120 * MS, result=value, node="n2")
    b.add_op(2, "read", None, 95 * MS, 150 * MS, result=7)
    history = b.build_history()
    return history, first_anomaly(history, "cas-register")


def test_page_embeds_ops_linearizations_faults_and_summary() -> None:
    history, anomaly = make_stale_read()
    text = render_page(history, anomaly)
    page_data = embedded_data(text)
    assert anomaly.description in text
    assert {op["index"]: op["emphasis"] for op in page_data["ops"]} == {0: 2, 2: 2, 6: 0, 7: 2}
    (order,) = page_data["linearizations"]
    assert order["covers_full_prefix"] is False
    assert [(s["op"], s["before"], s["after"]) for s in order["steps"]] == [
        (0, "nothing", "4"),
        (2, "4", "7"),
    ]
    assert order["illegal_next_ops"] == [[7, "returned 4, but the value is 7", 2]]
    assert [shade["label"] for shade in page_data["fault_bands"]] == ["partition x"]
    assert page_data["lanes"][0]["label"] == "process 0 → n1"
    assert page_data["violating_op"] == anomaly.violating_op
    assert sum(page_data["histogram"]["ok"]) == 4
    assert "returned 4, but the value is 7" in text  # also for readers without scripts


def test_page_is_self_contained(example_anomaly: Any) -> None:
    text = render_page(*example_anomaly)
    for tag, attributes in parse_page(text).tags:
        assert tag not in ("link", "img", "iframe", "object")
        assert "src" not in attributes
        assert not (attributes.get("href") or "").startswith(("http", "//"))
    assert "@import" not in text and "url(http" not in text
    assert text.count("http") == text.count("http://www.w3.org/2000/svg")


@pytest.mark.parametrize("field", ["value", "key", "node", "error"])
def test_html_in_history_values_is_escaped(field: str) -> None:
    b = AnomalyBuilder()
    value = HTML_INJECTION if field == "value" else 4
    key = HTML_INJECTION if field == "key" else "k"
    node = {"node": HTML_INJECTION} if field == "node" else {}
    b.add_op(0, "write", value, 1 * MS, 2 * MS, key=key, **node)
    b.add_op(1, "write", "b", 3 * MS, 4 * MS, key=key)
    b.add_op(2, "read", None, 5 * MS, 6 * MS, result=value, key=key)
    error = {"error": HTML_INJECTION} if field == "error" else {}
    b.add_op(3, "write", "c", 5 * MS, 6 * MS, INFO, key=key, **error)
    history = b.build_history()
    text = render_page(history, first_anomaly(history, "register"))
    parser = parse_page(text)
    assert len(parser.scripts) == 2
    assert "alert(1)" not in parser.scripts[1]
    assert "alert(1)" in parser.scripts[0] and "</script>" not in parser.scripts[0]
    assert "<script>alert" not in text
    embedded_json = json.dumps(json.loads(parser.scripts[0]), ensure_ascii=False)
    assert "</script><script>aler" in embedded_json


def test_long_history_is_truncated_with_a_notice() -> None:
    b = AnomalyBuilder()
    for i in range(8_000):
        at = 10 * MS + i * MS
        b.add_op(i % 20 + 10, "read", None, at, at + 15 * MS, result=1)
    b.add_op(0, "write", 1, 1 * MS, 2 * MS)
    b.add_op(1, "write", 2, 6_000 * MS, 6_001 * MS)
    stale_op = b.add_op(2, "read", None, 6_050 * MS, 6_051 * MS, result=1)
    history = b.build_history()
    anomaly = b.build_anomaly(history, [stale_op], stale_op, [], "a stale read")
    text = render_page(history, anomaly)
    page_data = embedded_data(text)
    assert len(page_data["ops"]) == MAX_OPS
    assert len(text) < 300_000
    assert "Showing 800 of 8,003 operations" in text
    assert sum(page_data["histogram"]["ok"]) == 8_003
    start_times = [op["start"] for op in page_data["ops"]]
    assert min(start_times) > 5_000 * MS and max(start_times) < 7_000 * MS


def test_lane_limit_never_drops_counterexample_ops() -> None:
    history, anomaly = many_processes_example(200)
    page_data = embedded_data(render_page(history, anomaly))
    assert len(page_data["lanes"]) <= 64
    assert {op["index"] for op in page_data["ops"]} >= set(anomaly.counterexample)


def test_linearization_points_are_ordered_and_within_their_intervals() -> None:
    spans = [(0, 10), (0, 3), (2, 9), (2, 9), (2, 50), (40, 41), (40, 41)]
    positions = choose_linearization_points(spans)
    assert positions == sorted(positions)
    for (start, end), point in zip(spans, positions, strict=True):
        assert start <= point <= end


JsEvaluator = Callable[[str], Any]


@pytest.fixture(scope="module")
def eval_js() -> Iterator[JsEvaluator]:
    """Yield a function that evaluates JavaScript, with the page's module bound to `m`."""
    node = shutil.which("node")
    if node is None:
        pytest.skip("Node.js is not installed")
    code = (
        f"const m = require({json.dumps(str(TEMPLATES_DIR / 'anomaly.js'))});"
        "require('readline').createInterface({input: process.stdin})"
        ".on('line', line => console.log(JSON.stringify(eval(line))))"
    )
    with subprocess.Popen(
        [node, "-e", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1
    ) as process:
        stdin, stdout = process.stdin, process.stdout
        assert stdin is not None and stdout is not None

        def evaluate(expression: str) -> Any:
            stdin.write(expression + "\n")
            return json.loads(stdout.readline())

        yield evaluate


def test_time_scale_round_trips(eval_js: JsEvaluator) -> None:
    scale = "m.makeScale([0, 10, 1000], [0, 0.5, 1])"
    assert eval_js(f"[0, 5, 10, 505, 1000].map({scale}.to)") == [0, 0.25, 0.5, 0.75, 1]
    assert eval_js(f"[0, 0.25, 0.5, 0.75, 1].map({scale}.from)") == [0, 5, 10, 505, 1000]


def test_lanes_outside_counterexample_are_collapsed_until_expanded(eval_js: JsEvaluator) -> None:
    lanes = "[{emphasis: 0, near: true}, {emphasis: 2, near: true}, {emphasis: 0, near: false}]"
    slim = eval_js(f"m.layOutRows({lanes}, false, 0).rows.map(r => r.height)")
    full = eval_js(f"m.layOutRows({lanes}, true, 0).rows.map(r => r.height)")
    assert slim[1] == full[1] and slim[0] < slim[1] / 3 and full[0] > 3 * slim[0]
    assert slim[2] < slim[0] and full[2] == full[0]


def test_labels_go_inside_long_bars_and_above_short_counterexample_bars(
    eval_js: JsEvaluator,
) -> None:
    spans = [(0, 100, 2), (100, 900, 0), (905, 910, 0), (950, 955, 2)]
    ops = json.dumps(
        [
            {"lane": 0, "start": a, "end": b, "emphasis": emphasis, "text": "read → 4"}
            for a, b, emphasis in spans
        ]
    )
    rows = "m.layOutRows([{emphasis: 2, near: true}], false, 0).rows"
    bars = eval_js(f"m.layOutBars({ops}, {rows}, t => 150 + t, 1200, false, 1200)")
    assert [bool(bar["label"]) for bar in bars] == [True, True, False, True]
    assert [bool(bar.get("above")) for bar in bars] == [False, False, False, True]
    assert [(bar["x"], bar["width"]) for bar in bars] == [
        (150, 100),
        (250, 800),
        (1055, 5),
        (1099.5, 6),
    ]


def test_model_state_changes_at_each_step_and_stops_at_illegal_op(eval_js: JsEvaluator) -> None:
    page_data = embedded_data(render_page(*make_stale_read()))
    linearization, ops = json.dumps(page_data["linearizations"][0]), json.dumps(page_data["ops"])
    cells = eval_js(f"m.computeStateCells({linearization}, {ops})")
    assert [cell["state"] for cell in cells["cells"]] == ["nothing", "4", "7"]
    assert 100 * MS < cells["stop"]["point"] < 120 * MS
    assert cells["stop"]["why"] == "returned 4, but the value is 7"


def test_op_is_described_by_its_role_in_the_linearization(eval_js: JsEvaluator) -> None:
    order = json.dumps(embedded_data(render_page(*make_stale_read()))["linearizations"][0])
    assert eval_js(f"m.describeRole({order}, 1, 2)") == [["step 2 of order 1: 4 → 7", False]]
    reason = "cannot come next, at the end of order 1: returned 4, but the value is 7"
    assert eval_js(f"m.describeRole({order}, 1, 7)") == [[reason, True]]
    assert eval_js(f"m.describeRole({order}, 1, 6)") == [["not in order 1", False]]


def test_only_immediate_real_time_predecessors_are_listed(eval_js: JsEvaluator) -> None:
    ops = json.dumps(
        [
            {"index": i, "start": start, "end": end}
            for i, (start, end) in enumerate([(0, 1), (2, 5), (3, 6), (7, None), (9, 12), (8, 20)])
        ]
    )
    assert eval_js(f"m.findPredecessors({ops}, {ops}[4]).map(o => o.index)") == [1, 2]


def test_pan_and_zoom_stay_within_bounds(eval_js: JsEvaluator) -> None:
    assert eval_js("m.panView([0.2, 0.4], 5)") == [0.8, 1]
    assert eval_js("m.zoomView([0.2, 0.4], 100, 0.3)") == [0, 1]
    zoomed_in = eval_js("m.zoomView([0.2, 0.4], 0.5, 0.3)")
    assert zoomed_in == pytest.approx([0.25, 0.35])


def test_page_renders_without_partial_linearizations_or_cycle() -> None:
    history, anomaly = stale_read_example()
    assert embedded_data(render_page(history, anomaly))["linearizations"] == []
    assert "The cycle" in render_page(history, anomaly)
    acyclic_history, acyclic_anomaly = many_processes_example(30)
    assert "The operations involved" in render_page(acyclic_history, acyclic_anomaly)
