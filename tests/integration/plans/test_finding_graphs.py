"""Each finding of a test with episodes has a graph that shows it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.integration.plans.test_episode_series import ISOLATE_LEADER, make_stale_plan
from tests.integration.plans.test_episodes import make_plan
from tests.support.fakes.failing_store import FailingStore
from weaklink.harness.executors.series import run_test
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report import anomaly_files
from weaklink.harness.report.plots.descriptions import read_description
from weaklink.harness.results.run_directory import find_first_plot, load_results
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan


def make_failing_plan(defect: str, *nemesis: Any, **keys: Any) -> Plan:
    system = {"name": f"{FailingStore.__module__}:FailingStore", "defect": defect}
    workload = {"name": "register", "keys": 2}
    return make_plan(*nemesis, system=system, workload=workload, rate=40, seed=1, **keys)


def kill(node: str) -> dict[str, str]:
    return {"episode": f"kill-{node}", "fault": "kill", "targets": node, "duration": "100ms"}


def run_saved(plan: Plan, results_dir: Path) -> RunResult:
    return run_test(plan, RunOptions(results_dir=results_dir), run_plan)


def list_graphs(result: RunResult) -> dict[str, Path]:
    """Return the graph of each finding by its symptom, and check that results.json has them."""
    findings = result.episode_table.findings
    saved = load_results(result.directory)["episode_table"]["findings"]
    assert [each["graph"] for each in saved] == [each.graph for each in findings]
    runs_dir = result.directory.parent
    return {each.symptom.name: runs_dir / each.run / each.graph for each in findings}


@pytest.mark.quick
def test_anomaly_of_a_finding_is_drawn_beyond_the_limit_of_plots(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(anomaly_files, "MAX_PLOTS", 0)
    result = run_saved(make_stale_plan(ISOLATE_LEADER), tmp_path)
    assert list_graphs(result) == {"stale read": find_first_plot(result.directory)}


def test_finding_has_no_graph_if_drawing_it_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(anomaly_files.picture, "plot_anomaly", lambda *_, **__: 1 / 0)
    result = run_saved(make_stale_plan(ISOLATE_LEADER), tmp_path)
    assert [finding.graph for finding in result.episode_table.findings] == [""]


def test_findings_of_different_runs_have_the_plots_of_their_incidents(tmp_path: Path) -> None:
    plan = make_failing_plan("deaf", kill("n3"), kill("n1"), recovery_time="5s")
    graphs = list_graphs(run_saved(plan, tmp_path))
    assert {path.stem for path in graphs.values()} >= {"replica-states", "outage"}
    assert len({path.parent for path in graphs.values()}) == 2
    assert all(path.is_file() for path in graphs.values())


def test_crash_has_its_plot(tmp_path: Path) -> None:
    graphs = list_graphs(run_saved(make_failing_plan("crash", kill("n2")), tmp_path))
    assert "KeyError" in " ".join(read_description(graphs["node crashed"]))


def test_missing_failover_shows_the_leader_during_the_fault(tmp_path: Path) -> None:
    isolate = {"episode": "isolate", "fault": "partition", "targets": "n1", "duration": "1s"}
    plan = make_failing_plan("crash", isolate, recovery_time="3s")
    graphs = list_graphs(run_saved(plan, tmp_path))
    assert "n1 was leader throughout (isolated)" in " ".join(
        read_description(graphs["no failover"])
    )
