"""The reports of a run show its episodes, and name the one in which a violation appeared."""

from __future__ import annotations

import codecs
import json
import re
from pathlib import Path

import pytest

from tests.support.builders.episodes import episode_rows, fault_rows
from tests.support.builders.histories import build_history, ok_op
from weaklink.checker.interface import Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.proof import Proof, ProofVertex
from weaklink.harness.base.durations import MS
from weaklink.harness.cli.main import main
from weaklink.harness.cli.progress import RunProgress
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.report.fault_bands import (
    list_background_bands,
    list_episode_names,
    pack_into_rows,
)
from weaklink.harness.report.text.coverage_table import (
    MAX_BRIEF_ROWS,
    format_coverage,
    tabulate_episodes,
)
from weaklink.harness.report.text.failure_faults import describe_cause
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.results.run_evidence import Coverage, CoverageRow
from weaklink.nemesis.recorded.episodes import FailoverOutcome, ReplicaOutcome, describe_episode_at
from weaklink.nemesis.recorded.intervals import find_fault_intervals

HISTORY = build_history(
    episode_rows("crash n1", 10, 100, 1, 3),
    fault_rows("slow-disk", 20, 60, "n1"),
    ok_op(25, 26, 0, "write", 1),  # During the preparation.
    fault_rows("kill", 40, 70, "n1"),
    ok_op(45, 46, 0, "read", 1),
    episode_rows("crash n2", 110, 200, 2, 3, failover="unserved", replicas="behind"),
    fault_rows("kill", 140, 170, "n2"),
    ok_op(145, 146, 0, "read", 1),
    episode_rows("pause n1", 210, None, 3, 3),
    fault_rows("pause", 220, 230, "n1"),
)
PLAN = """\
system: {name: raft, bug: reads-without-round}
workload: {name: register, keys: 1}
nemesis:
  - {fault: slow-disk, episode: slow, targets: n1, duration: 100ms}
  - {fault: partition, episode: isolate, targets: leader, duration: 2s}
driver_options: {invariants: false}
time_limit: 1s
"""


def test_row_adds_up_the_last_faults_of_its_visits() -> None:
    plan = Plan(
        name="plan",
        system=ComponentSpec("raft"),
        workload=ComponentSpec("register"),
        excluded_episodes={"a": "b"},
    )
    coverage = tabulate_episodes(plan, HISTORY, find_fault_intervals(HISTORY))
    worst = FailoverOutcome.UNSERVED, ReplicaOutcome.BEHIND
    assert coverage.rows == (
        CoverageRow("crash", 2, ("n1", "n2"), {"read": 2, "write": 0}, *worst),
        CoverageRow("pause", 1, ("n1",), {"read": 0, "write": 0}),
    )
    assert coverage.excluded == {"a": "b"}


def test_brief_table_has_a_bounded_size() -> None:
    nodes = tuple(f"n{number}" for number in range(100))
    row = CoverageRow("kill one", 100, nodes, dict.fromkeys("abcdefghijklmnopqrstuvwxyz", 1000))
    lines = format_coverage(Coverage((row,) * 100))
    assert len(lines) == MAX_BRIEF_ROWS + 2 and max(map(len, lines)) <= 100


@pytest.mark.parametrize(
    ("time", "phrase"),
    [
        (5, ""),
        (50, "in the episode crash n1"),
        (105, "after the episode crash n1"),
        (900, "in the episode pause n1"),
    ],
)
def test_each_moment_has_its_episode(time: int, phrase: str) -> None:
    assert describe_episode_at(HISTORY, time * MS) == phrase


@pytest.mark.parametrize(("written", "is_earlier"), [(50, True), (899, False)])
def test_lost_write_also_names_the_episode_that_acknowledged_it(
    written: int, is_earlier: bool
) -> None:
    write = Call(Op(0, 0, 0, "invoke", "write", 1), Op(1, written * MS, 0, "ok", "write", 1))
    replaced = Call(Op(0, 0, 1, "invoke", "write", 0), Op(1, MS, 1, "ok", "write", 0))
    read = Call(Op(0, 0, 2, "invoke", "read", None), Op(1, 900 * MS, 2, "ok", "read", 0))
    phrase = describe_episode_at(HISTORY, 900 * MS, [replaced, write, read])
    assert phrase.startswith("in the episode pause n1")
    assert phrase.endswith("an earlier operation, from the episode crash n1") == is_earlier


def test_faults_of_episodes_share_the_rows_of_a_plot() -> None:
    rows = pack_into_rows(list_background_bands(HISTORY))
    assert [[band.kind for band in row] for row in rows] == [
        ["episode"] * 3,
        ["disk", "kill", "pause"],
        ["kill"],
    ]


def test_key_of_a_chart_joins_the_visits_of_an_episode() -> None:
    assert list_episode_names(list_background_bands(HISTORY)) == ["1-2 crash", "3 pause"]


def test_progress_follows_the_episodes_instead_of_the_time_limit() -> None:
    progress = RunProgress(["crash", "pause"])
    progress.update([op for op in HISTORY.ops if op.time < 150 * MS])
    assert progress.format_time_left(150 * MS, 30 * MS) == "episode 1 of 2: crash n2"
    assert progress.estimate_elapsed(150 * MS, 30 * MS) == 10 * MS


@pytest.mark.slow
def test_every_report_names_the_episode_of_an_anomaly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("plan.yaml").write_text(PLAN)
    assert main(["run", "plan.yaml", "--plot", "--results-dir", "out"]) == 1

    run = Path("out/latest")
    plot = min((run / "anomalies").glob("*.svg"))
    files = [run / "failure.md", run / "report.html", run / "timeline.svg", plot]
    assert "Seen in:   isolate leader" in capsys.readouterr().out
    for path in files:
        assert re.search("(episode|2:) isolate leader", path.read_text())
    markdown = (run / "failure.md").read_bytes()
    assert markdown.startswith(codecs.BOM_UTF8)  # A browser then needs no header to decode it.
    assert markdown.index(b"**Likely cause") < markdown.index(b"| episode |")
    rows = json.loads((run / "results.json").read_text())["evidence"]["coverage"]["rows"]
    assert [(row["name"], row["failover"]) for row in rows] == [
        ("slow", None),
        ("isolate", "served"),
    ]


def test_lost_write_is_blamed_on_the_crash_and_not_only_on_its_preparation() -> None:
    write = next(call for call in HISTORY.calls if call.invoke.f == "write")
    anomaly = Anomaly(
        "gone",
        Proof((ProofVertex(write.invoke.index),)),
        (write.end_time, 90 * MS),
        finding=FindingCode.LOST_WRITE.finding("gone"),
        next_fault_time=write.end_time,
    )
    outcome = CheckOutcome(Verdict.INVALID, Verdict.VALID)
    assert "`kill" in describe_cause(HISTORY, outcome, anomaly, {write.invoke.index: write}, "")
