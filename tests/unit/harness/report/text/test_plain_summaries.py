"""The sentences in which a summary names faults, episodes, outages and errors."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.episodes import episode_rows
from tests.support.builders.histories import build_history, fault_op, ok_op
from weaklink.harness.analysis.frequent_errors import find_frequent_errors
from weaklink.harness.analysis.outages import Outage, describe_outage
from weaklink.harness.base.durations import MS
from weaklink.harness.base.run_notes import NoteCode, RunNote, merge_node_notes
from weaklink.harness.build.build import load_plan
from weaklink.harness.cli.summary import format_checks, format_run_summary
from weaklink.harness.history.history import History
from weaklink.harness.report.text.evidence import collect_evidence
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.episodes import find_episodes
from weaklink.nemesis.recorded.intervals import find_fault_intervals

PLANS = Path(__file__).parents[5] / "plans"


def inject(time: int, f: str, nodes: str, description: str = "") -> list[Any]:
    return fault_op(time, f, state="installed", targets=nodes.split(), description=description)


@pytest.mark.parametrize(
    ("f", "nodes", "description", "label"),
    [
        ("start-partition", "n1", "[n1] | [n2 n3 m1 z1]", "partition of n1 from the other nodes"),
        ("start-partition", "n1 n2", "[n3] | [n1 n2]", "partition of n3 from the other nodes"),
        (
            "start-partition",
            "n1",
            "[n1] | [n2 n3], clients too",
            "partition of n1 from the other nodes and the clients",
        ),
        (  # The clients still reach n3.
            "start-partition",
            "n1 n2",
            "[n3] | [n1 n2], clients too",
            "partition [n3] | [n1 n2], clients too",
        ),
        ("start-partition", "n1", "[n1] | clients", "partition [n1] | clients"),
        ("torn-write", "n1 n2", "n1 n2 torn", "torn-write n1 n2: power failure during a write"),
        ("lose-unsynced", "n1", "n1 lost unsynced writes", "lose-unsynced n1: power failure"),
        ("fill-disk", "n1", "n1 full", "fill-disk n1"),
        ("slow-disk", "n1", "n1 syncs +20 ms", "slow-disk n1: syncs +20 ms"),
        ("io-error", "n1", "n1 syncs of * fail", "io-error n1: syncs fail"),
        ("io-error", "n1", "n1 syncs of *.wal fail", "io-error n1: syncs of *.wal fail"),
        ("kill", "n1 n2", "", "kill n1 n2"),
    ],
)
def test_label_of_a_fault(f: str, nodes: str, description: str, label: str) -> None:
    [fault] = find_fault_intervals(build_history(inject(1, f, nodes, description)))
    assert fault.label == label


@pytest.mark.parametrize(
    ("start", "end", "context"),
    [
        (100, 150, "during the fault `restart` on n1"),
        (190, 290, "during the fault `restart` on n1. Most of it came after that fault had ended"),
        (250, 290, "after the fault `restart` on n1 had ended"),
        (
            190,
            350,
            "during the fault `restart` on n1. It continued during the fault `restart` on n2",
        ),
        (10, 50, "while no fault was active"),
    ],
)
def test_outage_tells_the_steps_of_one_fault_apart(start: int, end: int, context: str) -> None:
    history = build_history(
        inject(99, "restart", "n1"),
        fault_op(199, "restarted", state="healed"),
        inject(299, "restart", "n2"),
        fault_op(399, "restarted", state="healed"),
    )
    text = describe_outage("", Outage(start * MS, end * MS), find_fault_intervals(history))
    assert text == f"{end - start} ms, from {start} ms, and began {context}"


@pytest.mark.parametrize(
    ("name", "end", "nodes", "label"),
    [
        ("isolate leader", 9, ["n2"], "isolate leader (n2)"),
        ("isolate busiest", 9, ["n2"], "isolate n2"),
        ("isolate busiest", None, [], "isolate"),
        ("crash-all all", 9, ["n1", "n2"], "crash-all"),
    ],
)
def test_label_of_an_episode(name: str, end: int | None, nodes: list[str], label: str) -> None:
    [episode] = find_episodes(build_history(episode_rows(name, 1, end, nodes=nodes)))
    assert episode.label == label


def build_results(f: str, ok_count: int, errors: list[Any]) -> History:
    rows = [ok_op(i, i + 0.5, 0, f, 1) for i in range(ok_count)]
    for i, error in enumerate(errors):
        rows.append([(i, 1, "invoke", f, 1), (i + 0.5, 1, "fail", f, 1, {"error": error})])
    return build_history(*rows)


def test_summary_gives_the_commonest_error_of_an_operation_that_often_failed() -> None:
    errors = ["timeout"] * 5 + [["status-500", f"no shard {i}"] for i in range(15)]
    plan = load_plan({"system": "raft", "workload": "register"})
    evidence = collect_evidence(plan, build_results("read", 10, errors), {})
    assert (
        "read: 20 of 30 requests got an error or no answer, "
        "most often `status-500: no shard 0` (15 times)"
    ) in "\n".join(format_checks({}, evidence))


def test_rare_errors_and_ordinary_rejections_are_not_listed() -> None:
    assert not find_frequent_errors(build_results("read", 200, ["timeout"] * 12))
    assert not find_frequent_errors(build_results("cas", 10, ["precondition-failed"] * 50))


def test_notes_of_one_kind_about_several_nodes_are_merged() -> None:
    exits = [RunNote(NoteCode.IO_ERROR_EXIT, f"n{i} exited", f"n{i}") for i in (1, 2, 3)]
    others = [
        RunNote(NoteCode.NODE_RESTARTED, "n2 restarted", "n2"),
        RunNote(NoteCode.REPORT_FAILED, "no graph"),
        RunNote(NoteCode.REPORT_FAILED, "no page"),
    ]
    first, *rest = merge_node_notes([*exits, *others])
    assert first.message == "n1 exited (and similarly n2 and n3)"
    assert rest == others


@pytest.mark.slow
def test_paused_lock_holder_has_one_account(tmp_path: Path) -> None:
    plan = load_plan(PLANS / "zookeeper/recipes/lock-no-fencing.yaml")
    run = run_plan(plan, RunOptions(results_dir=tmp_path))
    exits = tuple(RunNote(NoteCode.IO_ERROR_EXIT, "exited", node) for node in ("n1", "n2"))
    summary = format_run_summary(replace(run, notes=exits), plan)
    assert "the workload pauses process" in summary
    assert "before any fault" not in summary
    assert summary.count("Note: ") == 1
    assert run.directory
    page = (run.directory / "report.html").read_text()
    assert "learned that its session had expired" in page
    assert "without noticing" not in page
