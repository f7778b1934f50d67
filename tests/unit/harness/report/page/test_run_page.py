"""The data of a run's page: what it selects, what it says is missing, and its size."""

from __future__ import annotations

from itertools import groupby
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.anomalies import (
    AnomalyBuilder,
    many_processes_example,
    stale_read_example,
)
from tests.support.run_page import HOSTILE_TEXT, read_page_data, write_page
from weaklink import check
from weaklink.checker.interface import CheckResult, LogExcerpt, Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.history.history import History
from weaklink.harness.history.op import CLIENT_DIED, INFO, NEMESIS, WATCH, Op
from weaklink.harness.recording.builder import MAX_RECORDING_BYTES, save_recording
from weaklink.harness.recording.message_log import MessageLogWriter
from weaklink.harness.recording.recording import MessageOutcome, Recording, StateRecord
from weaklink.harness.report.page import page_data
from weaklink.harness.report.page.anomaly_panel import choose_linearization_points
from weaklink.harness.report.page.run_page import link_shrunk_run
from weaklink.harness.report.text.failure_report import ShrinkSummary


def make_stale_read() -> History:
    builder = AnomalyBuilder()
    partition = {"fault": "partition", "state": "installed", "description": "x"}
    builder.add_fault("start-partition", 50 * MS, partition)
    builder.add_op(0, "write", 4, 1 * MS, 2 * MS, node="n1")
    builder.add_op(1, "write", 7, 30 * MS, 90 * MS)
    builder.add_op(3, "read", None, 100 * MS, 120 * MS, result=4, node="n2")
    builder.add_op(2, "read", None, 95 * MS, 150 * MS, result=7)
    return builder.build_history()


def write_files(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)


def test_page_embeds_operations_linearizations_and_faults(tmp_path: Path) -> None:
    history = make_stale_read()
    result = check(history, "cas-register")
    page = write_page(tmp_path, history, result)
    data = read_page_data(page)
    (anomaly,) = data.anomalies
    assert [op.index for op in data.ops] == [0, 2, 6, 7]
    assert (anomaly.ops, anomaly.violating_op, anomaly.time) == ((0, 2, 7), 7, 120 * MS)
    (order,) = anomaly.linearizations
    assert [(step.op, step.after) for step in order.steps] == [(0, "4"), (2, "7")]
    assert order.illegal_next_ops == ((7, "returned 4, but the value is 7", 2),)
    assert [fault.label for fault in data.faults] == ["partition x"]
    assert sum(data.histogram["ok"]) == 4
    without_scripts = page.read_text().partition("<script")[0]
    assert result.anomalies[0].description in without_scripts
    assert "cannot come next: returned 4, but the value is 7" in without_scripts


def test_page_is_self_contained(example_anomaly: Any, tmp_path: Path) -> None:
    text = write_page(tmp_path, *example_anomaly).read_text()
    assert "@import" not in text and " src=" not in text and "<link" not in text
    assert text.count("http") == text.count("http://www.w3.org/2000/svg")


@pytest.mark.parametrize("field", ["value", "key", "node", "error"])
def test_html_in_history_values_is_escaped(field: str, tmp_path: Path) -> None:
    texts = {"value": "a", "key": "k", "node": "n1", "error": "timeout", field: HOSTILE_TEXT}
    key = texts["key"]
    builder = AnomalyBuilder()
    builder.add_op(0, "write", texts["value"], 1 * MS, 2 * MS, key=key, node=texts["node"])
    builder.add_op(1, "write", "b", 3 * MS, 4 * MS, key=key)
    builder.add_op(2, "read", None, 5 * MS, 6 * MS, result=texts["value"], key=key)
    builder.add_op(3, "write", "c", 5 * MS, 6 * MS, INFO, key=key, error=texts["error"])
    history = builder.build_history()
    page = write_page(tmp_path, history, check(history, "register"))
    text = page.read_text()
    assert text.count("<script") == text.count("</script") == 2
    assert "<img" not in text and text.count("<!--") == text.count("<!--shrinking-->")
    assert "</script><img" in str(read_page_data(page).ops)


@pytest.mark.parametrize("count", [4_000, pytest.param(100_000, marks=pytest.mark.slow)])
def test_long_run_keeps_what_is_near_the_anomaly_and_says_so(count: int, tmp_path: Path) -> None:
    middle = count // 2 * MS
    builder = AnomalyBuilder()
    for number in range(count):
        start = (10 + number) * MS
        builder.add_op(number % 20 + 10, "read", None, start, start + 15 * MS, result="x" * 200)
    first_write = builder.add_op(0, "write", 1, 1 * MS, 2 * MS)
    stale_read = builder.add_op(2, "read", None, middle, middle + MS, result=1)
    history = builder.build_history()
    anomaly = builder.build_anomaly(history, [first_write, stale_read], stale_read, [], "stale")
    log = "".join(f"{number / 1000:12.6f} {'y' * 500}\n" for number in range(count))
    write_files(tmp_path, {"n1/node.log": log})

    page = write_page(tmp_path, history, anomaly)
    data = read_page_data(page)
    assert page.stat().st_size + MAX_RECORDING_BYTES < 5_000_000  # Even with the largest recording.
    assert sum(data.histogram["ok"]) == count + 2
    assert data.ops[0].text == "write 1 ✓"
    assert len(data.ops) == page_data.MAX_OPS + 1
    assert all(abs(op.start - middle) < 800 * MS for op in data.ops[1:])
    assert all(abs(line.time - middle) < 1_100 * MS for line in data.logs)
    assert [start < middle for start, _ in data.op_gaps] == [True, False]
    assert f"1,500 of {count + 2:,} operations nearest to the anomalies" in page.read_text()
    assert f"2,000 of {count:,} lines of n1's log" in " ".join(data.notes)


@pytest.mark.parametrize(
    ("files", "note"),
    [
        ({}, "This run has no logs."),
        ({}, "This run has no recording of messages and states."),
        ({"n1/node.log": "a\n"}, "The log of n2 is missing."),
        ({"n1/node.log": "a\nb"}, "The log of n1 is truncated."),
        ({"n1/node.log": "a\n", "n1/log-times.json": "[[2, 5]]"}, "The log of n1 is truncated."),
        ({"n1/node.log": "a\n", "n1/log-times.json": "[[2,"}, "The log of n1 cannot be read."),
        ({"recording.json": '{"steps": ['}, "recording.json is truncated or damaged."),
        (
            {"recording.json": '{"steps": [{"time": 1, "node": "n1", "message": 3}]}'},
            "recording.json is truncated or damaged.",
        ),
    ],
)
def test_missing_or_damaged_file_is_reported(
    files: dict[str, str], note: str, tmp_path: Path
) -> None:
    write_files(tmp_path, files)
    assert note in write_page(tmp_path, make_stale_read()).read_text()


def test_complete_files_need_no_note(tmp_path: Path) -> None:
    write_files(tmp_path, {"n1/node.log": "a\n", "n2/node.log": "", "recording.json": "{}"})
    assert read_page_data(write_page(tmp_path, make_stale_read())).notes == []


@pytest.mark.parametrize("recording", ["{}", '{"nodes": ["z1", "n2", "n10", "m1"]}'])
def test_order_of_nodes_does_not_depend_on_the_recording(recording: str, tmp_path: Path) -> None:
    nodes = ["n2", "n10", "m1", "z1"]
    write_files(
        tmp_path, {f"{node}/node.log": "" for node in nodes} | {"recording.json": recording}
    )
    assert read_page_data(write_page(tmp_path, make_stale_read())).nodes == nodes


def test_crash_of_a_client_is_marked_but_a_timeout_is_not(tmp_path: Path) -> None:
    builder = AnomalyBuilder()
    builder.add_op(0, "write", 1, 1 * MS, 2 * MS, INFO, error="timeout")
    builder.add_op(1, "write", 2, 3 * MS, 4 * MS, INFO, error=CLIENT_DIED)
    (mark,) = read_page_data(write_page(tmp_path, builder.build_history())).marks
    assert (mark.time, mark.lane, mark.is_fault) == (4 * MS, "process 1", True)


def test_crash_is_placed_at_its_node_and_time(tmp_path: Path) -> None:
    excerpt = LogExcerpt("n2 crashed", "n2", 70 * MS, ("panic: no such entry",))
    result = CheckResult(Verdict.INVALID, "n2 crashed", log_excerpts=(excerpt,))
    page = write_page(tmp_path, make_stale_read(), result)
    (failure,) = read_page_data(page).anomalies
    assert (failure.node, failure.time, failure.ops) == ("n2", 70 * MS, ())
    assert "n2 crashed\npanic: no such entry" in page.read_text()


def test_node_that_crashes_while_it_starts_stays_crashed(tmp_path: Path) -> None:
    report = {"fault": "kill", "targets": ["n1"]}
    history = History(
        [
            Op(0, 1, NEMESIS, INFO, "kill", {"package": "kill"}),
            Op(1, 2, NEMESIS, INFO, "kill", {**report, "state": "installed"}),
            Op(2, 5, NEMESIS, INFO, "start", {"package": "kill"}),
            Op(3, 7, WATCH, INFO, "exit", node="n1"),
            Op(4, 8, NEMESIS, INFO, "start", {**report, "state": "healed", "reason": "it exited"}),
        ]
    )
    crash = Finding(ErrorCode.NODE_CRASHED, "n1 exited", {}, {"node": "n1", "time_ns": 7})
    data = read_page_data(write_page(tmp_path, history, CheckResult.invalid(crash)))
    assert data.anomalies[0].time == 7
    assert [(fault.requested, fault.start) for fault in data.faults] == [(1, 2)]
    assert [(period.start, period.faults) for period in data.periods] == [
        (0, ()),
        (1, ("stopping",)),
        (2, ("down",)),
        (5, ("starting",)),
        (7, ("crashed", "starting")),
        (8, ("crashed",)),
    ]


def test_long_transaction_is_embedded_in_full(tmp_path: Path) -> None:
    builder = AnomalyBuilder()
    builder.add_op(0, "txn", [["w", key, 7] for key in range(20)], 1 * MS, 2 * MS)
    (op,) = read_page_data(write_page(tmp_path, builder.build_history())).ops
    assert all(f"write 7 to key {key}" in op.facts["in full"] for key in range(20))


def test_logged_maelstrom_messages_become_arrows(tmp_path: Path) -> None:
    log = MessageLogWriter(tmp_path)
    request = b'{"src": "c1", "dest": "n1", "body": {"type": "write", "value": 7}}'
    log.write(31 * MS, 32 * MS, "c1", request, is_lost=False)
    copy = b'{"src": "n1", "dest": "n2", "body": {"type": "copy", "value": 7}}'
    log.write(60 * MS, 61 * MS, "n1", copy, is_lost=True)
    log.close()
    history = make_stale_read()
    data = read_page_data(write_page(tmp_path, history, check(history, "register")))
    assert [(sent.source, sent.target, sent.outcome) for sent in data.recording.messages] == [
        ("process 1", "n1", MessageOutcome.DELIVERED),
        ("n1", "n2", MessageOutcome.DROPPED),
    ]


def test_shrinking_links_the_two_pages(tmp_path: Path) -> None:
    for name, other in (("first", "small"), ("small", "first")):
        (tmp_path / name).mkdir()
        page = write_page(tmp_path / name, make_stale_read())
        link_shrunk_run(tmp_path / name, ShrinkSummary("smaller", (), "first", "small"))
        assert f'href="../{other}/report.html"' in page.read_text()


def test_linearization_points_are_ordered_and_within_their_intervals() -> None:
    spans = [(0, 10), (0, 3), (2, 9), (2, 9), (2, 50), (40, 41), (40, 41)]
    positions = choose_linearization_points(spans)
    assert positions == sorted(positions)
    for (start, end), point in zip(spans, positions, strict=True):
        assert start <= point <= end


def test_proof_lists_the_cycle_or_else_the_operations(tmp_path: Path) -> None:
    assert "impossible cycle" in write_page(tmp_path, *stale_read_example()).read_text()
    history, anomaly = many_processes_example(200)
    page = write_page(tmp_path, history, anomaly)
    assert "The operations involved" in page.read_text()
    assert set(read_page_data(page).anomalies[0].ops) >= set(anomaly.proof.ops)


@pytest.mark.parametrize(("key_count", "remark"), [(5, ""), (7, "2 more keys on which")])
def test_page_accounts_for_keys_that_have_no_proof(
    key_count: int, remark: str, tmp_path: Path
) -> None:
    builder = AnomalyBuilder()
    for key in range(key_count):
        builder.add_op(0, "write", 1, (4 * key + 1) * MS, (4 * key + 2) * MS, key=key)
        builder.add_op(0, "read", None, (4 * key + 3) * MS, (4 * key + 4) * MS, result=2, key=key)
    history = builder.build_history()
    text = write_page(tmp_path, history, check(history, "register")).read_text()
    expected = f"No proof is shown for {remark} <code>linearizable</code> fails: 5, 6."
    assert f'id="unexplained" class="soft">{expected if remark else ""}<' in text


def test_backticks_of_a_message_become_code_and_its_markup_stays_text(tmp_path: Path) -> None:
    result = CheckResult(Verdict.INVALID, "set `<b>` to 1, or ` to 2")
    text = write_page(tmp_path, make_stale_read(), result).read_text()
    assert "set <code>&lt;b&gt;</code> to 1, or ` to 2" in text


def test_recorded_roles_prevail_over_reports_only_within_the_recording(tmp_path: Path) -> None:
    reports = [(0, "follower", 1), (31, "leader", 2), (80, "follower", 3)]
    history = History(
        [
            Op(index=i, time=time, process=WATCH, type=INFO, f="role", value=value, node="n1")
            for i, (time, *value) in enumerate(reports)
        ]
    )
    recorded = [(10, "follower"), (20, "candidate"), (30, "leader"), (40, "candidate"), (70, "x")]
    states = tuple(StateRecord(time, "n1", {"role": role}) for time, role in recorded)
    save_recording(tmp_path, Recording(("n1",), ((10, 50),), states=states))
    periods = read_page_data(write_page(tmp_path, history)).periods
    changes = [next(group) for _, group in groupby(periods, lambda p: (p.role, p.epoch))]
    assert [(period.start, period.role, period.epoch) for period in changes] == [
        (0, "follower", 1),
        (20, "candidate", 0),
        (30, "leader", 0),
        (31, "leader", 2),
        (40, "candidate", 0),
        (51, "leader", 2),
        (80, "follower", 3),
    ]
