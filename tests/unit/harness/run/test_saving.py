"""A search saves a failed simulated run with the same files as a single run."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.build.build import load_plan
from weaklink.harness.results.node_logs import read_all_logs
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan


def test_failure_has_its_logs_although_the_directory_was_postponed(tmp_path: Path) -> None:
    fault = {"fault": "partition", "targets": "leader", "at": "100ms", "duration": "1s"}
    keys = {"system": "raft", "workload": "register", "nemesis": fault, "time_limit": "1500ms"}
    plan = load_plan({**keys, "rate": 20, "seed": 1, "limits": {"max_outage": "1ms"}})
    logs = []
    for retention in (Retention.ALL, Retention.FAILURES):
        result = run_plan(plan, RunOptions(results_dir=tmp_path / retention, retention=retention))
        assert result.signature and result.directory
        logs.append(read_all_logs(result.directory))
        assert "role role=leader" in (result.directory / "failure.md").read_text()
    assert logs[0] == logs[1]
