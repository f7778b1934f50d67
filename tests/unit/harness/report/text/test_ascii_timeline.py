"""Tests for the text timeline of an anomaly, as shown in the terminal."""

from __future__ import annotations

from typing import Any

import msgspec

from tests.support.builders.anomalies import with_proof
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import ProofEdge, make_vertices
from weaklink.harness.history.history import History
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.swimlanes import index_calls
from weaklink.harness.report.text.anomaly_json import anomaly_to_dict
from weaklink.harness.report.text.ascii_timeline import format_timeline


def test_bars_show_real_time_order(stale_read_anomaly: tuple[History, Anomaly]) -> None:
    history, anomaly = stale_read_anomaly
    output = format_timeline(ProofView(anomaly, history))
    bars = {line.split()[2]: line for line in output if "process" in line}
    assert len(bars) == 3
    assert bars["2"].rindex("|") < bars["3"].index("|")
    assert "|===|" in bars["3"] and bars["3"].endswith("cannot be linearized")


def test_timeline_is_ascii_except_for_history_values(
    example_anomaly: tuple[History, Anomaly],
) -> None:
    history, anomaly = example_anomaly
    non_ascii = {
        c for line in format_timeline(ProofView(anomaly, history)) for c in line if ord(c) > 127
    }
    assert non_ascii <= {"ü"}  # This character occurs in a value in the history.


def test_timeline_needs_only_the_counterexample_calls(
    stale_read_anomaly: tuple[History, Anomaly],
) -> None:
    history, anomaly = stale_read_anomaly
    selected_calls = index_calls(history, set(anomaly.proof.ops))
    assert set(selected_calls) == set(anomaly.proof.ops)
    assert selected_calls.items() <= index_calls(history).items()


def test_start_states_and_irrelevant_response_are_marked(builder: Any) -> None:
    b = builder
    first = b.add_op(0, "write", 1, 10, 20)
    links = [b.add_op(0, "cas", [n, n + 1], 20 * n + 10, 20 * n + 20) for n in (1, 2, 3)]
    read = b.add_op(1, "read", None, 100, 110, result=1)
    history = b.build_history()
    core = [first, links[-1], read]
    edges = [
        ProofEdge.between(links[-1], read, "rt"),
        ProofEdge.between(read, links[-1], "rw", "C saw A."),
    ]
    base_anomaly = b.build_anomaly(history, core, read, edges, "said")
    indices = [b.history_index(op_id) for op_id in core]
    anomaly = with_proof(
        base_anomaly,
        vertices=make_vertices(indices, culprit=indices[-1], optional_ops=indices[:1]),
        verified=True,
        start_states=("1", "another value"),
    )
    text = format_timeline(ProofView(anomaly, history))
    assert text[0] == (
        "3 operations that cannot be put in any valid order, from any starting state "
        "(checked in isolation):"
    )
    assert text[1].endswith("may already have taken effect")
    assert text[-2:] == [
        "B before C (real-time order): finished before the next one began",
        "C before B (anti-dependency): C saw A.",
    ]
    data = anomaly_to_dict(anomaly, index_calls(history))
    assert data["verified"] is True and data["start_states"] == ["1", "another value"]


def test_untimed_history_shows_no_timestamps(stale_read_anomaly: tuple[History, Anomaly]) -> None:
    history, anomaly = stale_read_anomaly
    assert not any(
        " s" in line
        for line in format_timeline(ProofView(anomaly, History(history.ops, is_timed=False)))[1:4]
    )


def test_large_counterexample_shows_last_ops_and_total_count(builder: Any) -> None:
    b = builder
    writes = [b.add_op(0, "write", n, 20 * n, 20 * n + 10) for n in range(30)]
    history = b.build_history()
    anomaly = with_proof(
        b.build_anomaly(history, writes, writes[-1], [], "said"),
        verified=True,
        omitted_op_count=70,
    )
    text = format_timeline(ProofView(anomaly, history))
    assert (
        text[0] == "the last 20 of 100 operations that cannot be put in any valid order "
        "(checked in isolation):"
    )
    assert len(text) == 1 + 20
    single_op_anomaly = with_proof(
        b.build_anomaly(history, writes[:1], writes[0], [], "said"), verified=True
    )
    header = "one operation that cannot be put in any valid order (checked in isolation):"
    assert format_timeline(ProofView(single_op_anomaly, history))[0] == header


def test_short_op_late_in_history_shows_its_duration(builder: Any) -> None:
    b = builder
    read = b.add_op(0, "read", None, 5_547_000_100_000, 5_547_000_112_000, result=1)
    write = b.add_op(1, "write", 1, 10, 20)
    history = b.build_history()
    text = format_timeline(
        ProofView(b.build_anomaly(history, [write, read], read, [], "said"), history)
    )
    assert text[1].endswith("10 ns to 20 ns")
    assert text[2].endswith("5547.000 s, for 12 us; cannot be linearized")


def test_json_summary_preserves_history_values(builder: Any) -> None:
    b = builder
    cas = b.add_op(0, "cas", [1, 2], 10, 20)
    non_json_write = b.add_op(1, "write", {("a", 1): {2}}, 30, 40)
    read = b.add_op(2, "read", None, 50, 60, result=list(range(5000)))
    history = b.build_history()
    anomaly = b.build_anomaly(history, [cas, non_json_write, read], read, [], "said")
    core: Any = anomaly_to_dict(anomaly, index_calls(history))["counterexample"]
    assert [op["type"] for op in core] == ["ok", "ok", "ok"]
    assert (core[0]["value"], core[2]["value"]) == ([1, 2], None)
    assert isinstance(core[1]["value"], str)
    assert len(core[2]["result"]) < 300
    assert msgspec.json.encode(core)
