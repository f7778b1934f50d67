"""Tests for the fault bands of histories that Jepsen recorded."""

from __future__ import annotations

from itertools import product
from pathlib import Path

import pytest

from tests.support.builders.histories import build_history, fault_op
from weaklink import MODELS, LinearizabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.harness.base.durations import MS
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.report.fault_bands import list_fault_bands
from weaklink.harness.results.history_loader import load
from weaklink.nemesis.recorded.intervals import find_fault_intervals


@pytest.mark.parametrize(
    ("operations", "bands"),
    [
        ("start stop start stop", [("nemesis", 1, 11), ("nemesis", 21, 31)]),
        ("stop start check-offsets", [("nemesis", 11, 21), ("check-offsets", 20, 21)]),
        ("start kill start", [("kill", 11, 21)]),
        ("kill-db kill-kv start-db start-kv", [("kill-db", 1, 21), ("kill-kv", 11, 31)]),
        ("pause-db start-skew resume-db stop-skew", [("pause-db", 1, 21), ("skew", 11, 31)]),
        ("reset bump reset", [("clock", 11, 21)]),
        ("crash restart crash", [("crash", 1, 11), ("crash", 21, 21)]),
        ("kill restart kill restart", [("kill", 1, 11), ("kill", 21, 31)]),
        ("crash start", [("crash", 1, 11)]),
        ("restart restart", [("restart", 0, 1), ("restart", 10, 11)]),
        ("stop-node start-node", [("stop-node", 1, 11)]),
        ("hang-disk cut heal release-disk", [("hang-disk", 1, 31), ("cut", 11, 21)]),
        ("zap pause resume zap", [("zap", 1, 31), ("pause", 11, 21), ("zap", 31, 31)]),
    ],
)
def test_operations_of_any_name_become_bands(
    operations: str, bands: list[tuple[str, int, int]]
) -> None:
    history = build_history(*(fault_op(10 * i, f) for i, f in enumerate(operations.split())))
    assert [
        (band.label, band.start // MS, band.end // MS) for band in list_fault_bands(history)
    ] == bands


@pytest.mark.parametrize("name", ["zap", "heal", "restart", "resume-db", "grow", "?"])
def test_an_operation_without_a_counterpart_starts_or_ends_a_band(name: str) -> None:
    for before, after in product(["kill", "start", "stop", "crash", "heal"], repeat=2):
        history = build_history(fault_op(0, before), fault_op(10, name), fault_op(20, after))
        assert any(11 * MS in (band.start, band.end) for band in list_fault_bands(history))


def test_an_operation_may_have_a_single_entry() -> None:
    fs = ["crash", "recover", "crash", "recover"]
    history = History([Op(i, i, "nemesis", "info", f) for i, f in enumerate(fs)])
    assert [(band.start, band.end) for band in list_fault_bands(history)] == [(0, 1), (2, 3)]


def test_inferred_faults_are_hidden_from_verdicts() -> None:
    assert find_fault_intervals(build_history(fault_op(0, "bump"), fault_op(5, "reset"))) == []


def test_final_healing_of_a_weaklink_run_is_not_a_fault() -> None:
    assert list_fault_bands(build_history(fault_op(0, "start", state="healed"))) == []


@pytest.mark.parametrize(
    "line",
    ["{{:process {}, :type :{}, :f :{}, :value {}}}\n", "INFO  jepsen.util - {}\t:{}\t:{}\t{}\n"],
    ids=["edn", "log"],
)
@pytest.mark.parametrize(
    ("value", "detail"),
    [
        ('[:isolated {"n1" #{"n3"}, "n2" #{"n3"}, "n3" #{"n2" "n1"}}]', "[n3] | [n1 n2]"),
        ('"Cut off {:n3 #{:n2 :n1}, :n2 #{:n3}, :n1 #{:n3}}"', "[n3] | [n1 n2]"),
        ('"Cut off [:n3 #[:n2 :n1], :n2 #[:n3], :n1 #[:n3]]"', "[n3] | [n1 n2]"),
        ('[:isolated {"n1" #{"n3"}, "n2" #{}}]', "n1 drops messages from n3"),
        ('[:isolated {"n1" 3}]', '["isolated", {"n1": 3}]'),
        ('{"n1" :killed}', '{"n1": "killed"}'),
        ('#{"n2" "n1"}', '["n1", "n2"]'),
    ],
)
def test_value_describes_the_fault(line: str, value: str, detail: str, tmp_path: Path) -> None:
    rows = [
        (0, "invoke", "read", "nil"),
        (":nemesis", "info", "start", "nil"),
        (":nemesis", "info", "start", value),
        (0, "ok", "read", 1),
    ]
    path = tmp_path / "history"
    path.write_text("".join(line.format(*row) for row in rows))
    result = LinearizabilityChecker(MODELS["register"]()).check(load(path), UnlimitedBudget())
    # The history has no times, so there must be no duration.
    assert result.anomalies[0].message.endswith(f"; after the start of nemesis {detail}")
